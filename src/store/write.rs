//! The write path: a change is validated, written in one call, and made durable by a possibly
//! shared fsync.

use core::cmp::Ordering;
use std::sync::{Arc, atomic};

use super::accept::Accepted;
use super::change::{Change, MAX_META};
use super::file_hash::hash_file;
use super::format::{Header, Meta, SnapshotHeader};
use super::frames::Sealed;
use super::log_writer::LogWriter;
use super::reserve::lacks_space;
use super::table::Part;
use super::{Inner, Store};
use crate::error::{Error, Misuse, Result};
use crate::fs;
use crate::keyring::Follower;
use crate::length::wide;
use crate::seal::{Era, InFlight, LogId, LogState, SealedCell, StreamId};
use crate::secret::SecretBytes;
use crate::wal::{Appender, Frames, Unwritten, Use};

/// A snapshot that is being installed.
#[derive(Clone)]
pub(super) struct Installed {
    pub(super) id: StreamId,
    pub(super) at: LogId,
    pub(super) header: SnapshotHeader,
    /// The original, if this is a copy. A copy may replace only its original.
    pub(super) copy_of: Option<StreamId>,
}

/// A change that is written and readable, but not yet durable.
#[derive(Debug)]
#[must_use = "wait until it is durable before it is acknowledged"]
pub struct Pending {
    store: Store,
    sequence: u64,
}

impl Pending {
    /// Waits until the change is durable. Concurrent waiters share one fsync.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Io`] if the fsync failed, or with [`Error::Poisoned`] if an earlier
    /// write did. The change may or may not be present when the store is reopened.
    pub fn wait(self) -> Result<()> {
        self.store.inner.process.check()?;
        self.wait_here()
    }

    /// Another handle to the same change.
    pub(super) fn again(&self) -> Self {
        Self { store: self.store.clone(), sequence: self.sequence }
    }

    /// Like [`Pending::wait`], in the process that wrote the change.
    pub(super) fn wait_here(self) -> Result<()> {
        self.store.inner.sync(self.sequence).inspect_err(|e| self.store.inner.stats.failed(e))
    }
}

impl Store {
    /// Returns an empty change, like [`Change::new`], but reuses the buffer of an earlier one. Use
    /// it for repeated appends.
    #[must_use]
    pub fn change(&self) -> Change {
        Change::reuse(self.inner.spare.take())
    }

    /// Applies a change and returns once it is durable. This takes one write and one fsync, which
    /// concurrent changes may share.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse`] if the change is invalid for this log or the store is read-only, and
    /// with [`Error::Io`] of kind [`StorageFull`](std::io::ErrorKind::StorageFull) if the disk is
    /// full. In both cases nothing changes and the store remains usable. A purge that empties a
    /// segment still succeeds on a full disk, as do some other purges, truncations and votes. A copy-on-write file system
    /// needs a few free blocks for each of them.
    ///
    /// The first change after [`Keyring::set_anchor`](crate::Keyring::set_anchor) may write the key file, and fail with
    /// [`Error::Unanchored`] or for lack of space. Nothing changes then either, and the next one tries again.
    ///
    /// For [`Error::Poisoned`] and other cases of [`Error::Io`], see [`Pending::wait`].
    pub fn apply(&self, change: Change) -> Result<()> {
        self.write(change)?.wait_here()
    }

    /// Writes a change without waiting for it to become durable. Its contents are readable
    /// immediately.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::apply`].
    pub fn write(&self, change: Change) -> Result<Pending> {
        self.try_write(change).inspect_err(|e| self.inner.stats.failed(e))
    }

    /// Like [`Store::write`], for a caller that has a fallback if it fails.
    pub(super) fn try_write(&self, change: Change) -> Result<Pending> {
        let sequence = self.inner.write(change, None)?;
        Ok(Pending { store: self.clone(), sequence })
    }
}

impl Inner {
    pub(super) fn write(&self, change: Change, snapshot: Option<Installed>) -> Result<u64> {
        self.stamp_if_due();
        let again = change.copy_of_purge().map(|purge| (purge, snapshot.clone()));
        match (self.write_alone(change, snapshot), again) {
            // Any other change would leave no reserve for the purge that makes room.
            (Err(error), Some((purge, snapshot)))
                if (snapshot.is_some() || self.empties_a_segment(&purge))
                    && lacks_space(&error)
                    && self.intact().is_ok() =>
            {
                // Also without a reserve, because the failed write has freed the segment's preallocated end.
                self.free_reserve(u64::MAX);
                self.write_alone(purge, snapshot)
            }
            (written, _) => written,
        }
    }

    fn empties_a_segment(&self, change: &Change) -> bool {
        let last = self.writer().segment;
        let index = self.index();
        let to = change.purge.or(change.restart);
        let kept = to.and_then(|to| index.get(to.index.checked_add(1)?));
        index.segments.range(..kept.map_or(last, |entry| entry.segment)).next().is_some()
    }

    pub(super) fn write_alone(&self, change: Change, snapshot: Option<Installed>) -> Result<u64> {
        self.writable()?;
        self.outdate_copies(snapshot.is_none() && at_most_purges(&change))?;
        let mut rolled = false;
        let (mut guard, plan) = loop {
            let guard = self.writer();
            self.intact()?;
            let plan = self.plan(&guard, &change, snapshot.as_ref())?;
            if rolled || guard.out.end() < self.segment_size && !self.leaves_damage(&guard, &change)
            {
                break (guard, plan);
            }
            drop(guard);
            rolled = true;
            self.roll_before(&change)?;
        };
        self.check_purge(&plan)?;
        let gone = self.healed(&plan);
        if gone.is_empty() {
            return self.write_planned(&mut guard, change, snapshot, plan, None);
        }
        let sequence = self.write_planned(&mut guard, change, snapshot, plan, Some(&gone))?;
        self.index_mut().missing.clear();
        Ok(sequence)
    }

    /// Makes the checkpoint of the start, if it was put off. Otherwise a copy of the stopped node could undo the run.
    fn outdate_copies(&self, is_harmless_to_undo: bool) -> Result<()> {
        let keys = self.keyring.shared();
        match keys.checkpoint_if_owed() {
            // A purge makes space, and a key change is recorded whatever the anchor does.
            _ if is_harmless_to_undo => Ok(()),
            Err(Error::Io { source, .. }) if fs::is_full(&source) && self.free_space(u64::MAX) => {
                keys.checkpoint_if_owed()
            }
            done => done,
        }
    }

    /// Refuses a purge at a lost entry if the next entry names another era for it. The log would not open again.
    fn check_purge(&self, (after, state): &(LogId, LogState)) -> Result<()> {
        let at = state.purged;
        if at == LogId::START || at == state.last || !self.index().is_lost(at.index) {
            return Ok(());
        }
        let named = match at.index.cmp(&after.index) {
            Ordering::Less => self.era_before(at.index + 1)?,
            Ordering::Equal => Some(after.era),
            Ordering::Greater => None,
        };
        if named.is_some_and(|era| era != at.era) {
            return Err(Misuse::State("the purge conflicts with the entry after it").into());
        }
        Ok(())
    }

    /// Returns the rows that unlist the missing segments, if the planned change leaves no lost entry.
    fn healed(&self, (after, state): &(LogId, LogState)) -> Vec<Part> {
        let index = self.index();
        let first = state.purged.position().map_or(0, |at| at.saturating_add(1));
        let mut kept = first.max(index.range().start)..=after.index.min(state.last.index);
        if index.missing.is_empty() || kept.any(|at| index.is_lost(at)) {
            return Vec::new();
        }
        index.missing.iter().map(|part| Part::gone(part.number)).collect()
    }

    /// Writes a change that adds `parts` to the table.
    pub(super) fn write_table(&self, writer: &mut LogWriter, parts: &[Part]) -> Result<u64> {
        let change = Change::new();
        let plan = self.plan(writer, &change, None)?;
        self.write_planned(writer, change, None, plan, Some(parts))
    }

    fn write_planned(
        &self,
        writer: &mut LogWriter,
        mut change: Change,
        snapshot: Option<Installed>,
        (after, mut state): (LogId, LogState),
        parts: Option<&[Part]>,
    ) -> Result<u64> {
        // After a failed roll, the next segment may exist, with the chain that this one has now.
        self.intact()?;
        state.sequence = writer
            .state
            .sequence
            .checked_add(1)
            .ok_or(Misuse::OutOfBounds("the store has used up its sequence numbers"))?;
        let mut extra = writer.extra;
        // Before the metadata is taken out of the change.
        let use_of_room = change.use_of_room();
        let meta = changed_meta(&writer.meta, &mut change)?;
        if meta.is_some() {
            extra.meta = state.sequence;
        }
        if change.clear_accepted {
            extra.accepted = Accepted::default();
        }
        if let Some(installed) = &snapshot {
            (state.snapshot, extra.snapshot_at) = (Some(installed.id), installed.at);
        }
        let header = snapshot.map(|installed| self.with_hash(installed)).transpose()?;
        let sealed = self.seal(writer, after, &mut change, (state, extra, meta, header), parts)?;
        let allocated = writer.out.allocated();
        self.append(&mut writer.out, &sealed.frames, use_of_room)?;
        if use_of_room == Use::Entries && writer.out.allocated() > allocated {
            self.has_grown.store(true, atomic::Ordering::Relaxed);
        }
        if writer.out.end() >= self.segment_size / 2 {
            self.want_next();
        }
        self.take_effect(writer, &change, sealed);
        Ok(writer.state.sequence)
    }

    /// Validates a change against the current log.
    fn plan(
        &self,
        writer: &LogWriter,
        change: &Change,
        installed: Option<&Installed>,
    ) -> Result<(LogId, LogState)> {
        let state = &writer.state;
        let copied = installed.and_then(|installed| installed.copy_of);
        if copied.is_some() && copied != state.snapshot {
            return Err(Misuse::State("the snapshot was replaced while being copied").into());
        }
        let current = state.snapshot.map(|_| writer.extra.snapshot_at);
        // A copy covers what is covered already.
        let Some(at) = installed.filter(|_| copied.is_none()).map(|installed| installed.at) else {
            return change.plan(state, current, &self.index());
        };
        // A snapshot's coverage must not shrink: purged entries exist nowhere else.
        for known in current.into_iter().chain([state.purged]) {
            // A purge point that no snapshot gave has no era.
            let other = at.index == known.index && at.era != known.era && known.era != Era::NONE;
            if at.position() < known.position() || other {
                let (index, after) = (at.index, known.index);
                return Err(Misuse::NotIncreasing { index, after }.into());
            }
        }
        let index = self.index();
        if at.position() <= state.committed.position() && index.contradicts(at) {
            return Err(
                Misuse::State("the snapshot conflicts with already committed entries").into()
            );
        }
        change.plan(state, Some(at), &index)
    }

    /// A snapshot's header as the log has it: with the hash of its file if the DEK was exposed since it was
    /// sealed.
    fn with_hash(&self, Installed { id, header, .. }: Installed) -> Result<Header> {
        let exposed = self.streams.must_rewrite(&header)?;
        let hash = exposed.then(|| hash_file(&*self.fs, &self.snapshot_path(id), None));
        Ok((header, hash.transpose()?))
    }

    /// Appends frames, reclaiming the next segment's space if necessary.
    fn append(&self, out: &mut Appender, frames: &Frames, for_what: Use) -> Result<()> {
        let written = match out.append(frames, self.segment_size, for_what) {
            Err(Unwritten::Full(_)) if self.give_back() => {
                out.append(frames, self.segment_size, for_what)
            }
            written => written,
        };
        match written {
            Ok(()) => Ok(()),
            Err(Unwritten::Full(error)) => Err(error),
            Err(Unwritten::Unknown(error)) => self.or_poison(Err(error)),
        }
    }

    /// Makes a written change visible to readers and to the next change.
    fn take_effect(&self, writer: &mut LogWriter, change: &Change, sealed: Sealed) {
        let mut index = self.index_mut();
        if let Some(from) = change.truncate {
            index.truncate(from);
        }
        if let Some((first, _)) = change.entries.first() {
            index.extend(first.index, &sealed.slots);
        }
        let state = &sealed.state;
        index.purged = state.purged;
        if state.purged != LogId::START {
            let first = state.purged.index.saturating_add(1);
            if state.last == state.purged {
                index.truncate(first);
            }
            index.drop_before(first);
        } else if state.last == LogId::START {
            index.truncate(0);
        }
        if let Some(segment) = index.segments.get_mut(&writer.segment) {
            let cells = sealed.meta.iter().map(|(_, cell)| cell).chain([&sealed.state_cell]);
            let named = sealed.entries.iter().chain(cells.map(SealedCell::in_flight));
            segment.deks.extend(named.map(|held| held.dek()));
            segment.deks.extend(sealed.header.iter().map(|(_, dek)| *dek));
        }

        let entries = sealed.entries.as_ref().map(InFlight::dek);
        writer.in_flight.extend(sealed.entries);
        writer.in_flight.push(sealed.state_cell.into_in_flight());
        if let Some(old) = writer.state.snapshot.filter(|_| sealed.header.is_some()) {
            writer.replaced.push(old);
        }
        (writer.state, writer.extra, writer.heads) = (sealed.state, sealed.extra, sealed.heads);
        let meta = sealed.meta.is_some();
        if let Some((meta, cell)) = sealed.meta {
            writer.meta = meta;
            writer.in_flight.push(cell.into_in_flight());
        }
        let header = sealed.header.is_some();
        if let Some(((header, file), _)) = sealed.header {
            (writer.snapshot, writer.snapshot_file) = (Some(header), file);
        }
        // Under the index's lock, so that a reader who finds entries purged also finds the snapshot that covers them.
        self.view.show(writer, meta, header);
        drop(index);

        self.spare.put(sealed.frames);
        let mut stats = self.stats.add();
        stats.changes += 1;
        if let Some(dek) = entries {
            let bytes = change.entries.iter().map(|(_, range)| range.len()).sum::<usize>();
            stats.sealed(dek, wide(change.entries.len()), wide(bytes));
        }
    }
}

/// Returns `true` if `change` is empty, or a purge and nothing else.
fn at_most_purges(change: &Change) -> bool {
    change.entries.is_empty()
        && change.meta.is_empty()
        && change.vote.is_none()
        && change.truncate.is_none()
        && change.restart.or(change.committed).is_none()
        && !change.clear_accepted
}

/// Returns the metadata after `change`, if it changes it.
fn changed_meta(meta: &Meta, change: &mut Change) -> Result<Option<Meta>> {
    if change.meta.is_empty() {
        return Ok(None);
    }
    let mut next = meta.clone();
    for (name, value) in change.meta.drain(..) {
        match value {
            Some(value) => next.insert(name, Arc::new(value)),
            None => next.remove(&name),
        };
    }
    let sum = next
        .iter()
        .map(|(name, value): (&String, &Arc<SecretBytes>)| name.len() + value.len())
        .sum();
    if sum > MAX_META {
        return Err(Error::too_large("metadata", sum, MAX_META));
    }
    Ok(Some(next))
}
