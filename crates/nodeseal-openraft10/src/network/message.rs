//! The messages between nodes, as `docs/formats.md` specifies them.
//!
//! Nodes of two releases talk during an upgrade, so add variants only at the end, and change none. Whatever may be secret is
//! in a message's tail, which is copied only into buffers that are wiped.

use std::io;

use nodeseal::secret::SecretBytes;
use nodeseal_raft::format::{LogId, Vote};
use nodeseal_raft::machine::ClusterOutcome;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(super) use crate::peer::new_id;

const VERSION: u8 = 1;
/// The version of a request that has a [`Stamp`].
const STAMPED: u8 = 2;
/// The reply of every release to a request that it cannot read, which has had no effect. Never change it.
const TOO_NEW: &str = "the message is damaged, or needs a later version of nodeseal";

/// The greatest length of a request, in bytes. A route with a lower limit works too, down to 128 KiB: after a request
/// has failed, the sender keeps to shorter ones for a minute.
pub const MAX_REQUEST: usize = 1_000_000;
/// The greatest length of a request in parts: the store's largest entry, after a full batch.
pub(super) const MAX_CALL: usize = 80 << 20;
/// The most entries in a call. A full batch of blank ones has fewer.
pub(super) const MAX_ENTRIES: usize = 1 << 16;

pub(super) struct Request<'a, N> {
    pub(super) stamp: Option<Stamp>,
    /// The receiver's id.
    pub(super) to: N,
    pub(super) call: Call<N>,
    pub(super) tail: &'a [u8],
}

/// What a sender knows of its cluster, and of the receiver.
#[derive(Serialize, Deserialize)]
pub(super) struct Stamp {
    pub(super) clusters: Vec<String>,
    /// The sender's raft id, as text.
    pub(super) from: String,
    /// The receiver has held the log before.
    pub(super) has_begun: bool,
}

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
    /// Asks whether the receiver stamps its requests.
    Probe,
    /// Like [`Call::Hello`], but a node that knows no `Peer` refuses it.
    Prepare,
    /// The tail is a manager's `PeerRequest`. One with a ticket is done at most once.
    Peer {
        ticket: Option<u64>,
    },
}

impl<N> Call<N> {
    /// Returns the leader or candidate that makes the call.
    pub(super) const fn leader(&self) -> Option<&N> {
        match self {
            Self::Append { vote, .. } | Self::Vote { vote, .. } => vote.leader.node.as_ref(),
            _ => None,
        }
    }

    /// Returns `true` if the call uses up what the receiver has held for it, so that a repeat would fail.
    pub(super) const fn is_final(&self) -> bool {
        matches!(
            self,
            Self::Wait(_)
                | Self::Part { is_last: true, .. }
                | Self::Forward { .. }
                | Self::Install { .. }
                | Self::Peer { ticket: Some(_) }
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
    Probed { stamps: bool },
    Peer(Vec<u8>),
}

impl<N> Reply<N> {
    pub(super) fn is_too_new(&self) -> bool {
        matches!(self, Self::Failed(why) if why == TOO_NEW)
    }

    /// Returns the receiver's refusal as an error.
    pub(super) fn unless_failed(self) -> io::Result<Self> {
        match self {
            Self::Failed(why) => Err(io::Error::other(why)),
            reply => Ok(reply),
        }
    }
}

/// Returns a reply, or an unstamped request without its tail.
pub(super) fn head(id: u64, value: &impl Serialize) -> io::Result<Vec<u8>> {
    postcard::to_stdvec(&(VERSION, id.to_le_bytes(), value)).map_err(io::Error::other)
}

/// Returns a request. It takes the tail in slices, so that a batch of entries is copied only once.
pub(super) fn encode<N: Serialize>(
    id: u64,
    stamp: Option<&Stamp>,
    call: (&N, &Call<N>),
    tail: &[&[u8]],
) -> io::Result<SecretBytes> {
    let stamped = |stamp| postcard::to_stdvec(&(STAMPED, id.to_le_bytes(), stamp, call));
    let head = stamp.map_or_else(|| head(id, &call), |it| stamped(it).map_err(io::Error::other))?;
    let mut message =
        SecretBytes::with_capacity(head.len() + tail.iter().map(|it| it.len()).sum::<usize>());
    message.extend_from_slice(&head);
    tail.iter().for_each(|bytes| message.extend_from_slice(bytes));
    Ok(message)
}

/// Returns the call's id, and the request.
pub(super) fn decode_request<N: DeserializeOwned>(
    message: &[u8],
) -> (u64, io::Result<Request<'_, N>>) {
    decode(message, |version, rest| {
        let (stamp, rest) = match version {
            VERSION => (None, rest),
            STAMPED => postcard::take_from_bytes(rest).map(|(it, rest)| (Some(it), rest)).ok()?,
            _ => return None,
        };
        let ((to, call), tail) = postcard::take_from_bytes(rest).ok()?;
        Some(Request { stamp, to, call, tail })
    })
}

/// Returns the call's id, and the reply.
pub(super) fn decode_reply<N: DeserializeOwned>(message: &[u8]) -> (u64, io::Result<Reply<N>>) {
    decode(message, |version, rest| postcard::from_bytes(rest).ok().filter(|_| version == VERSION))
}

/// Every version has the call's id in the same place. `read` gets the version, and what follows the id.
fn decode<'a, T>(
    message: &'a [u8],
    read: impl FnOnce(u8, &'a [u8]) -> Option<T>,
) -> (u64, io::Result<T>) {
    let Ok(((version, id), rest)) = postcard::take_from_bytes(message) else {
        return (0, Err(invalid("the message is cut short")));
    };
    (u64::from_le_bytes(id), read(version, rest).ok_or_else(|| invalid(TOO_NEW)))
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
