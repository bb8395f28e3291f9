//! The state cell, which detects truncation and rollback of a log.

use core::fmt;

use super::cell::{Cells, SealedCell};
use super::log_id::{Era, LogId};
use super::stream::StreamId;
use crate::error::{Error, Misuse, Result};
use crate::secret::SecretBytes;

const TABLE: &str = "nodeseal/state";
const FORMAT: u8 = 1;
/// The size of the largest vote, in bytes.
const MAX_VOTE: usize = 4096;

/// The end of a log and other state that must not be rolled back, sealed as the log's *state cell*.
///
/// It is rewritten with every append, truncation, purge and vote, under the same fsync. When the log is opened, it must
/// end at `last` and begin after `purged`, and the key file must not be older. This detects a truncated tail, and a
/// vote, log, snapshot or key file that was rolled back on its own. A rollback of all of them together is detected only
/// by an external monotonic store that keeps `(epoch, sequence)`.
///
/// # Format
///
/// The plaintext of a cell in the table `nodeseal/state`, its row empty:
/// `1 (0x01) · last 16 · committed 16 · purged 16 · sequence 8 · epoch 8 · snapshot 1 or 17 ·
/// vote`; a log id is index and era, integers are u64 little-endian, the snapshot is `0x00` for
/// none, else `0x01` and the stream's id.
#[derive(Clone, PartialEq, Eq, Default)]
#[expect(clippy::exhaustive_structs, reason = "its fields are the format's")]
pub struct LogState {
    /// The last entry of the log.
    pub last: LogId,
    /// The last entry that is known to be committed.
    pub committed: LogId,
    /// The last entry that was purged.
    pub purged: LogId,
    /// The snapshot that the log continues from.
    pub snapshot: Option<StreamId>,
    /// A counter that increases by one whenever the cell is written.
    pub sequence: u64,
    /// The vote, in the engine's encoding, at most 4096 bytes.
    pub vote: Vec<u8>,
}

impl Cells {
    /// Seals the state cell of the keyspace's log, with the key file's epoch.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::TooLarge`] for a vote over 4096 bytes, or with any error of
    /// [`Cells::seal`].
    pub fn seal_state(&self, state: &LogState) -> Result<SealedCell> {
        self.seal_state_with(state, &[])
    }

    /// Like [`Cells::seal_state`], with `extra` before the vote, of which it counts as a part.
    pub(crate) fn seal_state_with(&self, state: &LogState, extra: &[u8]) -> Result<SealedCell> {
        let vote_len = extra.len() + state.vote.len();
        if vote_len > MAX_VOTE {
            return Err(Error::too_large("a vote", vote_len, MAX_VOTE));
        }
        // Read the epoch after acquiring the DEK, which may write the key file.
        let pin = self.acquire()?;
        let mut plain = SecretBytes::with_capacity(128 + vote_len);
        plain.extend_from_slice(&[FORMAT]);
        let ids = [state.last, state.committed, state.purged];
        let numbers = ids.iter().flat_map(|id| [id.index, id.era.get()]);
        for number in numbers.chain([state.sequence, self.shared().epoch()]) {
            plain.extend_from_slice(&number.to_le_bytes());
        }
        match &state.snapshot {
            None => plain.extend_from_slice(&[0]),
            Some(id) => {
                plain.extend_from_slice(&[1]);
                plain.extend_from_slice(&id.to_bytes());
            }
        }
        plain.extend_from_slice(extra);
        plain.extend_from_slice(&state.vote);
        self.seal_under(pin, TABLE, &[], plain.expose())
    }

    /// Opens the state cell of the keyspace's log.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::RolledBack`] if the key file is older than the one with which the cell was written
    /// ([`Error::UnknownDek`] if it is so old that it does not hold the cell's DEK), or with any error of
    /// [`Cells::open`].
    pub fn open_state(&self, sealed: &[u8]) -> Result<LogState> {
        self.open_state_at(sealed, false).map(|(state, _)| state)
    }

    /// Like [`Cells::open_state`], but accepts an older key file, so that an operator can restore the log under new
    /// keys. The key file must be [open read-only](crate::Keyring::open_read_only): a write under it would revive
    /// leaked DEKs and removed slots.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::State`] if the key file can be written, or with any error of [`Cells::open`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # fn rescue(read_only: &nodeseal::Keyring, sealed: &[u8]) -> nodeseal::Result<()> {
    /// let state = read_only.keyspace("raft")?.cells().salvage_state(sealed)?;
    /// println!("restoring the entries up to {}", state.last.index);
    /// # Ok(()) }
    /// ```
    pub fn salvage_state(&self, sealed: &[u8]) -> Result<LogState> {
        if self.shared().is_writable() {
            return Err(Misuse::State("an older key file is accepted only for reading").into());
        }
        self.open_state_at(sealed, true).map(|(state, _)| state)
    }

    /// Like [`Cells::open_state`], with the epoch of the key file when the cell was sealed. `older` accepts an
    /// older key file.
    pub(crate) fn open_state_at(&self, sealed: &[u8], older: bool) -> Result<(LogState, u64)> {
        let plain = self.open_any(TABLE, &[], sealed)?;
        let (state, epoch) = LogState::decode(plain.expose())?;
        let found = self.shared().epoch();
        if found < epoch && !older {
            return Err(Error::older_key_file(found, epoch));
        }
        Ok((state, epoch))
    }
}

impl fmt::Debug for LogState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogState")
            .field("last", &self.last)
            .field("committed", &self.committed)
            .field("purged", &self.purged)
            .field("snapshot", &self.snapshot)
            .field("sequence", &self.sequence)
            .field("vote", &format_args!("{} bytes", self.vote.len()))
            .finish()
    }
}

impl LogState {
    /// Returns the state in a cell's plaintext, and the epoch of the key file.
    pub(crate) fn decode(plain: &[u8]) -> Result<(Self, u64)> {
        let damaged = || Error::corrupted("a state cell is malformed");
        let (format, rest) = plain.split_first().ok_or_else(damaged)?;
        if *format != FORMAT {
            return Err(Error::unsupported("state cell format", format));
        }
        let (numbers, rest) = rest.split_first_chunk::<64>().ok_or_else(damaged)?;
        let (numbers, _) = numbers.as_chunks::<8>();
        let mut numbers = numbers.iter().map(|bytes| u64::from_le_bytes(*bytes));
        let mut number = || numbers.next().ok_or_else(damaged);
        let mut id = || Ok::<_, Error>(LogId::new(number()?, Era::term(number()?)));
        let (last, committed, purged) = (id()?, id()?, id()?);
        let (sequence, epoch) = (number()?, number()?);
        let (snapshot, vote) = match rest.split_first() {
            Some((0, vote)) => (None, vote),
            Some((1, rest)) => {
                let (id, vote) = rest.split_first_chunk().ok_or_else(damaged)?;
                (Some(StreamId::from_bytes(*id)), vote)
            }
            _ => return Err(damaged()),
        };
        if vote.len() > MAX_VOTE {
            return Err(damaged());
        }
        Ok((Self { last, committed, purged, snapshot, sequence, vote: vote.to_vec() }, epoch))
    }
}
