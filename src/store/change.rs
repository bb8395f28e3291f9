//! Building a change and validating it against the log.

use core::fmt;
use core::ops::Range;

use super::format::ENTRY_HEAD;
use super::index::Index;
use crate::error::{Error, Misuse, Result};
use crate::seal::{Entry, Era, LogId, LogState, Plaintext, RECORD_OVERHEAD};
use crate::secret::SecretBytes;
use crate::wal::Use;

/// Largest entry, in bytes. It is public for `nodeseal-raft`.
pub const MAX_ENTRY: usize = 64 << 20;
/// Largest vote, in bytes: the state cell holds it.
const MAX_VOTE: usize = 4000;
/// Largest sum of all metadata, in bytes.
pub(super) const MAX_META: usize = 1 << 20;

const NOT_IN_LOG: Misuse = Misuse::State("cannot commit an entry that is not in the log");

/// An atomic set of modifications to a [`Store`](super::Store).
///
/// Regardless of the order of the calls, the truncation is applied first, then the entries, then
/// the purge.
///
/// # Examples
///
/// ```
/// use nodeseal::seal::{Era, LogId};
/// use nodeseal::store::Change;
///
/// let mut change = Change::new();
/// change.truncate(8); // from entry 8 on
/// change.push(LogId::new(8, Era::term(2)), |out| out.extend_from_slice(b"another entry"))?;
/// change.vote(b"term 2, for m1");
/// # Ok::<(), nodeseal::Error>(())
/// ```
#[derive(Default)]
pub struct Change {
    pub(super) truncate: Option<u64>,
    /// The plaintext of each entry at its final position in its frame, preceded by zeros.
    pub(super) buffer: SecretBytes,
    /// Each entry's id and the range that its sealed record will occupy.
    pub(super) entries: Vec<(LogId, Range<usize>)>,
    pub(super) purge: Option<LogId>,
    pub(super) restart: Option<LogId>,
    pub(super) clear_accepted: bool,
    pub(super) committed: Option<LogId>,
    pub(super) vote: Option<Vec<u8>>,
    pub(super) meta: Vec<(String, Option<SecretBytes>)>,
    is_urgent: bool,
}

impl Change {
    /// Creates an empty change.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty change that reuses the buffer of another.
    pub(super) fn reuse(buffer: SecretBytes) -> Self {
        Self { buffer, ..Self::default() }
    }

    /// Adds the entry `id`. `write` appends the entry's plaintext to the given buffer.
    ///
    /// Entries must be consecutive, and the first must directly follow the log's last entry. A log
    /// that never had an entry and has no snapshot may begin at any index.
    ///
    /// # Errors
    ///
    /// On error, the change is left unmodified.
    ///
    /// - [`Misuse::NotIncreasing`] if the entry does not follow the previous one.
    /// - [`Misuse::TooLarge`] if it exceeds 64 MiB.
    /// - [`Misuse::OutOfBounds`] for [`LogId::START`], which is not an entry, and for the index
    ///   2⁶⁴−1.
    pub fn push(&mut self, id: LogId, write: impl FnOnce(&mut Plaintext<'_>)) -> Result<()> {
        self.try_push(id, |out| {
            write(out);
            Ok(())
        })
    }

    /// Like [`Change::push`], but `write` may fail, in which case its output is wiped.
    ///
    /// # Errors
    ///
    /// Fails like [`Change::push`], or with the error from `write`. The change is then left
    /// unmodified, even if `write` panics.
    pub fn try_push<E: From<Error>>(
        &mut self,
        id: LogId,
        write: impl FnOnce(&mut Plaintext<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        if id == LogId::START || id.index == u64::MAX {
            return Err(Error::from(Misuse::OutOfBounds(
                "an entry's id must not be LogId::START or have the largest index",
            ))
            .into());
        }
        if let Some((before, _)) = self.entries.last()
            && before.index.checked_add(1) != Some(id.index)
        {
            let (index, after) = (id.index, before.index);
            return Err(Error::from(Misuse::NotIncreasing { index, after }).into());
        }
        let mut entry = Entry::begin(&mut self.buffer, ENTRY_HEAD);
        entry.fill(MAX_ENTRY, write)?;
        let Range { start, end } = entry.end();
        self.buffer.resize(end.next_multiple_of(8));
        self.entries.push((id, start + ENTRY_HEAD - RECORD_OVERHEAD..end));
        Ok(())
    }

    /// Returns `true` if merging this change with `next` is equivalent to applying them in order.
    pub(super) fn joins(&self, next: &Self) -> bool {
        let plain = |change: &Self| {
            change.truncate.is_none()
                && change.purge.is_none()
                && change.restart.is_none()
                && !change.clear_accepted
                && change.meta.is_empty()
        };
        let last = self.entries.last().map(|(last, _)| last.index);
        let first = next.entries.first().map(|(first, _)| first.index);
        let follows =
            last.zip(first).is_none_or(|(last, first)| last.checked_add(1) == Some(first));
        // Alone it would be refused if it committed anything but an entry of its own, or with a longer vote.
        let own = |id: LogId| {
            let at = id.index.checked_sub(self.entries.first()?.0.index)?;
            self.entries.get(usize::try_from(at).ok()?).filter(|(entry, _)| *entry == id)
        };
        let fits = self.committed.is_none_or(|id| own(id).is_some())
            && self.vote.as_ref().is_none_or(|vote| vote.len() <= MAX_VOTE);
        plain(self) && plain(next) && follows && fits
    }

    /// Merges `next` into this change if possible, and returns `true` if it did.
    pub(super) fn join(&mut self, next: &Self) -> bool {
        if !self.joins(next) {
            return false;
        }
        let start = self.buffer.len();
        self.buffer.extend_from_slice(next.buffer.expose());
        let moved = |range: &Range<usize>| start + range.start..start + range.end;
        self.entries.extend(next.entries.iter().map(|(id, range)| (*id, moved(range))));
        if next.committed.map(|id| id.index) > self.committed.map(|id| id.index) {
            self.committed = next.committed;
        }
        if next.vote.is_some() {
            self.vote.clone_from(&next.vote);
        }
        true
    }

    /// Splits off the entries that come right after `at`, up to which the change purges.
    pub(super) fn split_behind(&mut self, at: LogId) -> Result<Option<Self>> {
        let first = self.entries.first().map(|(first, _)| first.index);
        if self.purge != Some(at)
            || first.is_none_or(|first| at.index.checked_add(1) != Some(first))
        {
            return Ok(None);
        }
        let mut behind = Self::reuse(core::mem::take(&mut self.buffer));
        behind.entries = core::mem::take(&mut self.entries);
        behind.committed = self.committed.take_if(|id| id.position() > at.position());
        // Their own plan comes too late: by then the snapshot has replaced the log.
        if behind.committed.is_some_and(|id| behind.entries.iter().all(|(entry, _)| *entry != id)) {
            return Err(NOT_IN_LOG.into());
        }
        Ok(Some(behind))
    }

    /// Returns a copy of a change that purges, and adds no entries.
    pub(super) fn copy_of_purge(&self) -> Option<Self> {
        let meta = |(name, value): &(String, Option<SecretBytes>)| {
            (name.clone(), value.as_ref().map(|it| it.expose().into()))
        };
        (self.entries.is_empty() && self.purge.or(self.restart).is_some()).then(|| Self {
            buffer: SecretBytes::new(),
            entries: Vec::new(),
            vote: self.vote.clone(),
            meta: self.meta.iter().map(meta).collect(),
            ..*self
        })
    }

    /// Returns the size of the entries in bytes.
    pub(super) const fn len(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the size of the entries, the vote and the metadata in bytes.
    pub(super) fn size(&self) -> usize {
        let meta = self.meta.iter();
        let meta =
            meta.map(|(name, value)| name.len() + value.as_ref().map_or(0, SecretBytes::len));
        self.len() + self.vote.as_ref().map_or(0, Vec::len) + meta.sum::<usize>()
    }

    /// Removes the entries from `index` on. The store refuses the change if any of them is known to
    /// be committed, or if the log would end at a [lost](super::Accept::Corruption) entry.
    pub const fn truncate(&mut self, index: u64) -> &mut Self {
        self.truncate = Some(index);
        self
    }

    /// Removes the entries up to and including `id`.
    ///
    /// `id` must be an entry that the snapshot covers. It may be the snapshot's last entry even if
    /// the log does not hold that entry: all entries are then removed, and the log continues after
    /// `id`. In a store without a snapshot, `id` must be known to be committed. An `id` that is
    /// already purged has no effect.
    pub const fn purge(&mut self, id: LogId) -> &mut Self {
        self.purge = Some(id);
        self
    }

    /// Removes all entries and continues the log after `id`, which must be beyond its end.
    ///
    /// Use this when a snapshot that covers `id` is stored elsewhere. A store that has its own
    /// snapshot refuses the change.
    pub const fn restart_after(&mut self, id: LogId) -> &mut Self {
        self.restart = Some(id);
        self
    }

    /// Records the last entry known to be committed, which must be in the log. An `id` before the
    /// recorded one has no effect.
    pub const fn committed(&mut self, id: LogId) -> &mut Self {
        self.committed = Some(id);
        self
    }

    /// Clears the overrides recorded by [`Options::accept`](super::Options::accept), declaring that
    /// a peer's snapshot has replaced the log.
    pub const fn clear_accepted(&mut self) -> &mut Self {
        self.clear_accepted = true;
        self
    }

    /// Saves the vote, in the engine's encoding, at most 4000 bytes.
    pub fn vote(&mut self, vote: &[u8]) -> &mut Self {
        self.vote = Some(vote.to_vec());
        self
    }

    /// Saves or replaces a small value under `name`. Metadata is limited to 1 MiB in total. All of
    /// it is rewritten with every new segment and whenever any value changes.
    pub fn put_meta(&mut self, name: &str, value: &[u8]) -> &mut Self {
        self.meta.push((name.to_owned(), Some(SecretBytes::from(value))));
        self
    }

    /// Removes the metadata saved under `name`.
    pub fn remove_meta(&mut self, name: &str) -> &mut Self {
        self.meta.push((name.to_owned(), None));
        self
    }

    /// Lets the metadata use the 16 KiB that the store reserves for a full disk, unless the change has entries.
    ///
    /// Use it only for rare changes that a purge or a repair depends on. Votes fail once the reserve is used up.
    pub const fn urgent(&mut self) -> &mut Self {
        self.is_urgent = true;
        self
    }

    /// Validates the change against `state`. Returns the predecessor of the first new entry, and
    /// the resulting state without its sequence number. `snapshot` is the last entry that the
    /// snapshot covers after the change.
    pub(super) fn plan(
        &self,
        state: &LogState,
        snapshot: Option<LogId>,
        index: &Index,
    ) -> Result<(LogId, LogState)> {
        let mut next = state.clone();
        if let Some(from) = self.truncate {
            next.last = before(from, state, index)?;
        }
        if let Some((first, _)) = self.entries.first() {
            follow(first.index, &mut next, snapshot)?;
        }
        let after = next.last;
        if let Some((last, _)) = self.entries.last() {
            next.last = *last;
        }
        let is_healed = |id| snapshot == Some(id) && self.heals(id, state.committed, index);
        let held = |id: LogId, next: &LogState| {
            let mut new = self.entries.iter().map(|(id, _)| *id);
            match new.find(|entry| entry.index == id.index) {
                Some(entry) => entry == id,
                None if id.position() <= after.position() => index.holds(id) && !is_healed(id),
                None => id == next.purged,
            }
        };
        let is_open = |id: LogId, next: &LogState| id.position() > next.committed.position();
        if let Some(at) = snapshot.filter(|at| is_open(*at, &next) && held(*at, &next)) {
            // A snapshot covers only committed entries.
            next.committed = at;
        }
        let committed = self.committed.filter(|id| is_open(*id, &next));
        if let Some(id) = committed.filter(|id| held(*id, &next)) {
            next.committed = id;
        }
        // A log that begins with entry 1 has nothing to purge at index 0.
        let begins_at_one = after != LogId::START && index.get(0).is_none();
        if let Some(id) = self.purge
            && id.position() > next.purged.position().or(begins_at_one.then_some(0))
        {
            let held = held(id, &next);
            let covered = match snapshot {
                Some(at) => (held && id.position() <= at.position()) || id == at,
                None => held && !is_open(id, &next),
            };
            if !covered {
                let what = "cannot purge past the snapshot, or past the last committed entry";
                return Err(Misuse::State(what).into());
            }
            next.purged = id;
            if !held {
                self.all_go(&mut next, id)?;
            }
        }
        if let Some(id) = self.restart {
            if snapshot.is_some() || id.position() <= next.last.position() {
                let what =
                    "cannot restart the log: it has a snapshot or already reaches that index";
                return Err(Misuse::State(what).into());
            }
            next.purged = id;
            self.all_go(&mut next, id)?;
        }
        if (self.purge.is_some() || self.restart.is_some()) && is_open(next.purged, &next) {
            next.committed = next.purged;
        }
        // The era of a lost entry is unknown, so neither the state nor the next entry can name it.
        let kept = self.truncate.and_then(|from| from.checked_sub(1));
        let is_lost = kept.is_some_and(|last| last < state.last.index && index.is_lost(last));
        if is_lost && (!self.entries.is_empty() || next.last != next.purged) {
            return Err(Misuse::State("a truncation cannot end the log at a lost entry").into());
        }
        let contradicted = snapshot.is_some_and(|at| {
            let old = at.position() <= after.position() && index.contradicts(at);
            let new = || self.entries.iter().any(|(id, _)| id.index == at.index && *id != at);
            next.purged.position() < at.position() && !is_open(at, &next) && (old || new())
        });
        if contradicted && next.committed != state.committed {
            return Err(Misuse::State("the entries to commit conflict with the snapshot").into());
        }
        if let Some(id) = committed
            && is_open(id, &next)
        {
            return Err(NOT_IN_LOG.into());
        }
        if let Some(vote) = &self.vote {
            if vote.len() > MAX_VOTE {
                return Err(Error::too_large("a vote", vote.len(), MAX_VOTE));
            }
            next.vote.clone_from(vote);
        }
        let sizes = self.meta.iter().map(|(name, value)| {
            if name.len() > 255 {
                return Err(Error::too_large("a metadata name", name.len(), 255));
            }
            Ok(value.as_ref().map_or(0, SecretBytes::len))
        });
        let sum: usize = sizes.sum::<Result<usize>>()?;
        if sum > MAX_META {
            return Err(Error::too_large("metadata", sum, MAX_META));
        }
        Ok((after, next))
    }

    /// Returns `true` if a peer's snapshot ends at a lost entry, which may have been another than `at`.
    pub(super) fn heals(&self, at: LogId, committed: LogId, index: &Index) -> bool {
        self.clear_accepted && at.position() > committed.position() && index.is_lost(at.index)
    }

    /// Returns the space that the change may use on a full disk. Changes that are small or free
    /// space may use the reserve.
    pub(super) const fn use_of_room(&self) -> Use {
        let is_small = self.entries.is_empty() && (self.meta.is_empty() || self.is_urgent);
        if is_small { Use::Reserve } else { Use::Entries }
    }

    /// Empties the log and continues it after `id`.
    fn all_go(&self, next: &mut LogState, id: LogId) -> Result<()> {
        if !self.entries.is_empty() {
            return Err(Misuse::State("the purge would drop entries of the same change").into());
        }
        if id.position() <= next.committed.position() {
            return Err(
                Misuse::State("the snapshot conflicts with already committed entries").into()
            );
        }
        next.last = id;
        Ok(())
    }
}

/// Refuses a gap before the entry `first`. A new log may begin at any index, and everything before
/// that counts as purged.
fn follow(first: u64, next: &mut LogState, snapshot: Option<LogId>) -> Result<()> {
    let hole = Misuse::State("the first new entry does not follow the log's last entry");
    if next.last != LogId::START {
        let follows = next.last.index.checked_add(1) == Some(first);
        return if follows { Ok(()) } else { Err(hole.into()) };
    }
    let before = match snapshot {
        Some(at) if at.index.checked_add(1) == Some(first) => {
            next.committed = at;
            at
        }
        Some(at) if at.index < first => return Err(hole.into()),
        _ if first <= 1 => return Ok(()),
        _ => LogId::new(first - 1, Era::NONE),
    };
    (next.last, next.purged) = (before, before);
    Ok(())
}

/// Returns the entry before `from`, where the log ends after a truncation.
fn before(from: u64, state: &LogState, index: &Index) -> Result<LogId> {
    let outside =
        Error::from(Misuse::OutOfBounds("a truncation must begin after the purged entries"));
    if Some(from) > state.last.position() {
        // Nothing to remove.
        return Ok(state.last);
    }
    if Some(from) <= state.committed.position() {
        return Err(Misuse::State("cannot truncate entries that are known to be committed").into());
    }
    match from.checked_sub(1) {
        Some(last) if Some(last) == state.purged.position() => Ok(state.purged),
        Some(last) => match index.id_at(last) {
            Some(id) => Ok(id),
            None if state.purged == LogId::START => Ok(LogId::START),
            None => Err(outside),
        },
        None if state.purged == LogId::START => Ok(LogId::START),
        None => Err(outside),
    }
}

impl zeroize::ZeroizeOnDrop for Change {}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Change")
            .field("truncate", &self.truncate)
            .field("entries", &self.entries.len())
            .field("purge", &self.purge)
            .field("committed", &self.committed)
            .finish_non_exhaustive()
    }
}
