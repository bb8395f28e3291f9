//! The messages between nodes, as `docs/formats.md` specifies them.
//!
//! Nodes of two releases talk during an upgrade, so add variants only at the end, and change none. Whatever may be secret is
//! in a message's tail, which is copied only into buffers that are wiped.

use std::hash::{BuildHasher, RandomState};
use std::io;

use nodeseal::secret::SecretBytes;
use nodeseal_raft::format::{LogId, Vote};
use nodeseal_raft::machine::ClusterOutcome;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;

/// The greatest length of a request, in bytes. A route with a lower limit works too, down to 128 KiB: after a request
/// has failed, the sender keeps to shorter ones for a minute.
pub const MAX_REQUEST: usize = 1_000_000;
/// The greatest length of a request in parts: the store's largest entry, after a full batch.
pub(super) const MAX_CALL: usize = 80 << 20;
/// The most entries in a call. A full batch of blank ones has fewer.
pub(super) const MAX_ENTRIES: usize = 1 << 16;

/// A request's value is the receiver's id, and one of these.
#[derive(Serialize, Deserialize)]
pub(super) enum Call<N> {
    /// Asks for a [`Reply::Ticket`].
    Hello,
    /// Asks again for the reply, after [`Reply::Working`].
    Wait(u64),
    /// The tail is a part of a request that is too long. The last part gets that request's reply.
    Part {
        of: u64,
        at: usize,
        is_last: bool,
    },
    /// The tail has the entries that follow `before`, each after its length.
    Append {
        vote: Vote<N>,
        before: Option<LogId<N>>,
        committed: Option<LogId<N>>,
    },
    Vote {
        is_trial: bool,
        vote: Vote<N>,
        last: Option<LogId<N>>,
        handed_by: Option<Vote<N>>,
    },
    HandOver {
        from: Vote<N>,
        to: N,
        last: Option<LogId<N>>,
    },
    /// Writes an empty key command, which may be repeated.
    Sync,
    /// The tail is a key command.
    Forward {
        ticket: u64,
    },
    /// The tail is a snapshot's metadata.
    Begin {
        of: u64,
    },
    /// The tail is a piece of that snapshot.
    Piece {
        of: u64,
        at: u64,
    },
    Install {
        of: u64,
        len: u64,
        vote: Vote<N>,
    },
}

impl<N> Call<N> {
    /// Returns `true` if the call uses up what the receiver has held for it, so that a repeat would fail.
    pub(super) const fn is_final(&self) -> bool {
        matches!(
            self,
            Self::Wait(_)
                | Self::Part { is_last: true, .. }
                | Self::Forward { .. }
                | Self::Install { .. }
        )
    }
}

/// A reply's value. It holds no secret.
#[derive(Serialize, Deserialize)]
pub(super) enum Reply<N> {
    Failed(String),
    Working(u64),
    Done,
    Ticket(u64),
    Appended(Option<LogId<N>>),
    Conflict(LogId<N>, Option<Vec<LogId<N>>>),
    HigherVote(Vote<N>),
    Voted { vote: Vote<N>, is_granted: bool, last: Option<LogId<N>> },
    Written(Option<ClusterOutcome>),
    Installed(Vote<N>),
}

impl<N> Reply<N> {
    /// Returns the receiver's refusal as an error.
    pub(super) fn unless_failed(self) -> io::Result<Self> {
        match self {
            Self::Failed(why) => Err(io::Error::other(why)),
            reply => Ok(reply),
        }
    }
}

/// Returns an id that no other call has, from this process or another.
pub(super) fn new_id() -> u64 {
    RandomState::new().hash_one(())
}

/// Returns a message without its tail.
pub(super) fn head(id: u64, value: &impl Serialize) -> io::Result<Vec<u8>> {
    postcard::to_stdvec(&(VERSION, id.to_le_bytes(), value)).map_err(io::Error::other)
}

/// Takes the tail in slices, so that a batch of entries is copied only once.
pub(super) fn encode(id: u64, value: &impl Serialize, tail: &[&[u8]]) -> io::Result<SecretBytes> {
    let head = head(id, value)?;
    let mut message =
        SecretBytes::with_capacity(head.len() + tail.iter().map(|it| it.len()).sum::<usize>());
    message.extend_from_slice(&head);
    tail.iter().for_each(|bytes| message.extend_from_slice(bytes));
    Ok(message)
}

/// Returns the call's id, which every version has in the same place, and the value with the tail.
pub(super) fn decode<T: DeserializeOwned>(message: &[u8]) -> (u64, io::Result<(T, &[u8])>) {
    let Ok(((version, id), rest)) = postcard::take_from_bytes::<(u8, _)>(message) else {
        return (0, Err(invalid("the message is cut short")));
    };
    let value = (version == VERSION).then(|| postcard::take_from_bytes(rest).ok()).flatten();
    let why = "the message is damaged, or needs a later version of nodeseal";
    (u64::from_le_bytes(id), value.ok_or_else(|| invalid(why)))
}

/// Returns what precedes an entry in the tail of [`Call::Append`].
pub(super) fn length_of(entry: &[u8]) -> io::Result<[u8; 4]> {
    u32::try_from(entry.len()).map(u32::to_le_bytes).map_err(io::Error::other)
}

/// Takes the first entry out of such a tail.
pub(super) fn take_entry<'a>(tail: &mut &'a [u8]) -> io::Result<&'a [u8]> {
    let split = |(len, rest): (&[u8; 4], &'a [u8])| {
        rest.split_at_checked(u32::from_le_bytes(*len).try_into().ok()?)
    };
    let found = tail.split_first_chunk().and_then(split);
    let (entry, rest) = found.ok_or_else(|| invalid("an entry is cut short"))?;
    *tail = rest;
    Ok(entry)
}

pub(super) fn invalid(text: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

pub(super) fn unexpected() -> io::Error {
    invalid("the reply does not fit the call")
}
