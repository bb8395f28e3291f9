//! Serialized syncs: a failure is recorded under the same lock that admits the next sync.
//!
//! On Linux, pages that a sync failed to write are marked clean, and only one of two concurrent
//! syncs may see the error. Every segment sync therefore holds [`Inner::synced`], every directory
//! sync holds [`Inner::names`], and each first checks for an earlier failure.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Instant;

use super::Inner;
use super::change::Change;
use super::high_water::HighWater;
use super::log_writer::LogWriter;
use super::path_check::Named;
use super::table::Part;
use crate::error::{Error, Result};
use crate::fs::{self, File, FileId};
use crate::keyring::{Follower, Quiet};
use crate::seal::{InFlight, StreamId};

/// The state guarded by the sync lock.
pub(super) struct Synced {
    pub(super) sequence: u64,
    /// `None` in a store that is open read-only, or whose opening has yet to record an override.
    pub(super) high_water: Option<HighWater>,
    pub(super) named: Named,
    /// Holds the DEKs of what a sync makes durable; kept for its memory.
    pub(super) in_flight: Vec<InFlight>,
    /// Snapshots that were replaced in a state which a segment's end made durable.
    pub(super) replaced: Vec<StreamId>,
}

/// Files that a durable state no longer needs.
#[derive(Default)]
pub(super) struct Freed {
    segments: Vec<u32>,
    snapshots: Vec<StreamId>,
}

impl Follower for Inner {
    /// Writes a state, which holds the key file's epoch.
    fn record(&self) -> Result<()> {
        let recorded = self.write(Change::new(), None).and_then(|sequence| self.sync(sequence));
        recorded.map_err(|e| Error::Unrecorded { store: self.dir.clone(), source: Box::new(e) })?;
        // The change may have been a leak.
        self.fill_reserve();
        Ok(())
    }

    fn sync_written(&self) -> Result<()> {
        let sequence = self.writer().state.sequence;
        self.sync(sequence)
    }

    fn hash_ahead(&self, hashed: &mut Option<[u8; 16]>) -> Result<bool> {
        self.intact()?;
        let snapshot = self.view.seen().state.snapshot;
        let new = snapshot.filter(|id| hashed.replace(id.to_bytes()) != Some(id.to_bytes()));
        new.map(|id| self.hash_installed(id)).transpose()?;
        // Last, because segments end while a large snapshot is hashed.
        self.hash_segments()?;
        Ok(new.is_some() || self.view.seen().state.snapshot != snapshot)
    }

    fn quiesce(&self) -> Result<Box<dyn Quiet + '_>> {
        Ok(Box::new(self.hold()?))
    }

    fn free_space(&self, bytes: u64) -> bool {
        let mut writer = self.writer();
        // The end of a poisoned store's segment is unknown.
        let trimmed = self.intact().is_ok() && writer.out.trim(bytes);
        // A leak has to wait for the audit events before it, so they may take the little that they need.
        let reserve = !trimmed && bytes != u64::MAX && self.free_reserve(bytes);
        self.give_back() || trimmed || reserve
    }
}

impl Inner {
    /// Makes everything up to `sequence` durable, and anything else already written.
    pub(super) fn sync(&self, sequence: u64) -> Result<()> {
        let freed = self.sync_up_to(sequence, true)?;
        let has_room = self.has_grown.swap(false, Ordering::Relaxed) || !freed.segments.is_empty();
        // The change is durable. What could not be removed is removed at the next open.
        if let Err(error) = self.remove(freed) {
            self.stats.failed(&error);
        }
        if has_room {
            self.fill_reserve();
        }
        Ok(())
    }

    /// Like [`Inner::sync`], but leaves files that hold nothing anymore.
    pub(super) fn sync_keeping(&self, sequence: u64) -> Result<()> {
        self.sync_up_to(sequence, false).map(drop)
    }

    fn sync_up_to(&self, sequence: u64, free: bool) -> Result<Freed> {
        let mut synced = self.synced();
        self.intact()?;
        if synced.sequence >= sequence {
            let snapshots = core::mem::take(&mut synced.replaced);
            return Ok(Freed { segments: Vec::new(), snapshots });
        }
        let done = self.sync_all(&mut synced, free);
        // Before the lock is released: nothing is acknowledged by a sync that comes after a failed one.
        self.or_poison(done)
    }

    fn sync_all(&self, synced: &mut Synced, free: bool) -> Result<Freed> {
        let (file, id, path, sequence, freed) = {
            let mut writer = self.writer();
            // Collect these now: a change that arrives during the fsync is not covered by it, and
            // may free more.
            let segments = if free { self.unlist_dead(&mut writer)? } else { Vec::new() };
            synced.in_flight.append(&mut writer.in_flight);
            let file = Arc::clone(writer.out.file());
            let (id, path) = (writer.out.id(), Arc::clone(writer.out.path()));
            let mut snapshots = core::mem::take(&mut synced.replaced);
            snapshots.append(&mut writer.replaced);
            let freed = Freed { segments, snapshots };
            (file, id, path, writer.state.sequence, freed)
        };
        // The writer may continue meanwhile, up to the end of the segment.
        self.sync_segment(synced, (&*file, id, &path), sequence)?;
        Ok(freed)
    }

    /// Makes everything durable that is written.
    pub(super) fn sync_held(&self, synced: &mut Synced, writer: &mut LogWriter) -> Result<()> {
        synced.in_flight.append(&mut writer.in_flight);
        synced.replaced.append(&mut writer.replaced);
        let out = &writer.out;
        self.sync_segment(synced, (&**out.file(), out.id(), out.path()), writer.state.sequence)
    }

    fn sync_segment(
        &self,
        synced: &mut Synced,
        (file, id, path): (&dyn File, Option<FileId>, &Path),
        sequence: u64,
    ) -> Result<()> {
        let begun = Instant::now();
        file.at(path).sync_data()?;
        synced.named.check(&*self.fs, id, path)?;
        synced.in_flight.drain(..).for_each(InFlight::durable);
        self.stats.synced(begun.elapsed());
        self.note_durable(synced, sequence)
    }

    /// Records that everything up to `sequence` is durable, also in the high-water mark.
    pub(super) fn note_durable(&self, synced: &mut Synced, sequence: u64) -> Result<()> {
        synced.sequence = sequence;
        self.view.set_durable(sequence);
        let Some(high_water) = &mut synced.high_water else { return Ok(()) };
        match high_water.write(&self.cells, sequence) {
            // A copy-on-write file system needs space even to overwrite. Here the mark may lag.
            Err(Error::Io { source, .. }) if fs::is_full(&source) => Ok(()),
            written => written,
        }
    }

    /// Unlists empty segments in the table. Returns all unlisted segments, to be removed once that
    /// is durable. Without free space, they stay listed.
    pub(super) fn unlist_dead(&self, writer: &mut LogWriter) -> Result<Vec<u32>> {
        let (mut unlisted, mut listed, mut parts) = (Vec::new(), Vec::new(), Vec::<Part>::new());
        {
            let index = self.index();
            for id in index.dead(writer.segment) {
                match index.segments.get(&id).filter(|entry| entry.listed) {
                    Some(entry) => {
                        listed.push(id);
                        parts.push(Part::gone(entry.number));
                    }
                    None => unlisted.push(id),
                }
            }
        }
        if listed.is_empty() {
            return Ok(unlisted);
        }
        let written = self.write_table(writer, &parts).or_else(|error| {
            if self.yields_to(&error) { self.write_table(writer, &parts) } else { Err(error) }
        });
        match written {
            Err(Error::Io { source, .. }) if fs::is_full(&source) => self.intact()?,
            written => {
                written?;
                self.index_mut().unlist(&listed);
                unlisted.append(&mut listed);
            }
        }
        Ok(unlisted)
    }

    /// Makes the names in the directory durable.
    pub(super) fn sync_dir(&self) -> Result<()> {
        let open_dir = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        self.intact()?;
        self.or_poison(self.fs.at(&self.dir).sync_dir_or(open_dir.as_deref()))
    }

    /// Removes the files that are no longer needed.
    fn remove(&self, freed: Freed) -> Result<()> {
        let removed = freed.snapshots.into_iter().try_for_each(|id| self.remove_snapshot(id));
        self.remove_segments(&freed.segments).and(removed)
    }

    /// Removes segments that hold no entry in a state that is durable.
    pub(super) fn remove_segments(&self, dead: &[u32]) -> Result<()> {
        if dead.is_empty() {
            return Ok(());
        }
        let mut going = Vec::new();
        {
            // A rotation may be about to put another file in the place of one.
            let _writer = self.writer();
            let mut index = self.index_mut();
            for id in dead {
                if let Some(entry) = index.segments.get_mut(id).filter(|entry| !entry.going) {
                    entry.going = true;
                    going.push((*id, entry.path.clone()));
                }
            }
        }
        if going.is_empty() {
            return Ok(());
        }
        let mut removed = Ok(());
        for (id, path) in going {
            let gone = fs::remove_if_there(&*self.fs, &path);
            let mut index = self.index_mut();
            match gone {
                Ok(()) => {
                    index.segments.remove(&id);
                    self.files.forget(id);
                }
                Err(error) => {
                    index.segments.entry(id).and_modify(|entry| entry.going = false);
                    removed = Err(error);
                }
            }
        }
        self.sync_dir().and(removed)
    }
}
