//! Incremental re-sealing and replacement of one segment.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::fs;
use crate::key::DekId;
use crate::length::wide;
use crate::seal::{InFlight, Log, LogId};
use crate::secret::SecretBytes;
use crate::store::chain::Heads;
use crate::store::format::{MAGIC, RECORD, record_head};
use crate::store::frames::put;
use crate::store::index::{FrameRef, SegmentVersion};
use crate::store::names;
use crate::store::read::{Records, Span};
use crate::store::{Inner, Store};
use crate::wal::{Appender, Frames, RecordType, Unwritten, Use};

/// A segment that is being rewritten. The copy contains only its entries, under the active DEK.
///
/// Nothing depends on the copy until it replaces the original. Dropping it earlier removes it, and
/// the segment is started over.
pub(super) struct Reseal {
    store: Store,
    old: SegmentVersion,
    out: Appender,
    heads: Heads,
    temp: PathBuf,
    placed: bool,
    /// The entry that is looked at next.
    next: u64,
    moved: Vec<Moved>,
    moved_bytes: u64,
    in_flight: Vec<InFlight>,
    deks: BTreeSet<DekId>,
    /// Bytes of records that were re-sealed.
    bytes: u64,
    block: SecretBytes,
}

/// An entry of the segment: where it was, and where it will be.
struct Moved {
    id: LogId,
    old: FrameRef,
    new: FrameRef,
}

impl Reseal {
    /// Starts re-sealing `segment`. Returns `None` if it was removed.
    pub(super) fn begin(store: &Store, segment: u32) -> Result<Option<Self>> {
        let inner = &store.inner;
        let (old, number, next) = {
            let index = inner.index();
            let entry = index.segments.get(&segment).filter(|entry| !entry.going);
            let (Some(entry), Some(old)) = (entry, index.place(segment)) else { return Ok(None) };
            if index.has_gap_from(segment) {
                // The copy would hide the loss, or lack the states that vouch for the entries before it.
                let what = "a segment with or before corruption cannot be re-sealed";
                return Err(Error::corrupted(what).in_file(&entry.path));
            }
            (old, entry.number, index.first_in(segment))
        };
        let temp = inner.temp();
        let file = names::create(&*inner.fs, &temp)?;
        let out = Appender::new(file.into(), temp.clone(), (0, 0), 0);
        let mut begun = Self {
            store: store.clone(),
            old,
            out,
            heads: Heads::new(number),
            temp,
            placed: false,
            next,
            moved: Vec::new(),
            moved_bytes: 0,
            in_flight: Vec::new(),
            deks: BTreeSet::new(),
            bytes: 0,
            block: SecretBytes::new(),
        };
        let mut frames = Frames::new(0);
        frames.put_crc()?;
        put(
            &mut frames,
            &mut begun.heads,
            RecordType::Metadata,
            &[MAGIC, inner.keyspace.id_bytes()],
        )?;
        append(&mut begun.out, &frames)?;
        Ok(Some(begun))
    }

    /// Returns the number of entries that were copied, and the length of their old frames.
    pub(super) fn copied(&self) -> (u64, u64) {
        (wide(self.moved.len()), self.moved_bytes)
    }

    /// Writes the next entries, `budget` bytes of them or a single longer one, and makes them
    /// durable. Returns their number, or 0 after the last.
    pub(super) fn advance(&mut self, budget: u64) -> Result<u64> {
        let inner = Arc::clone(&self.store.inner);
        self.next = inner.index().skip_lost(self.next);
        let span = Span::of_any(self.next, u64::MAX);
        let Some(run) = inner.run(&span, budget)? else { return Ok(0) };
        if run.place != self.old {
            return Ok(0);
        }
        inner.load(&run, &mut self.block)?;
        let Records { after, mut records, failed } = run.records(self.block.expose_mut());
        if let Some(error) = failed {
            return Err(error);
        }
        let keys = inner.keyring.shared();
        let stale = |record: &[u8]| Ok(!keys.is_active(Log::dek_of(record)?));
        let stale = records.iter().map(|(_, record)| stale(record)).collect::<Result<Vec<_>>>()?;
        if stale.contains(&true) {
            if let Err((n, error)) = inner.log.open_batch(after, &mut records) {
                // The segment was replaced or removed since it was read, and another rotation dropped the DEK.
                if !inner.index().stays(self.old) {
                    return Ok(0);
                }
                return Err(match records.get(n) {
                    Some((id, _)) => run.placed(error, *id),
                    None => error,
                });
            }
            inner.stats.opened(records.iter().map(|(_, record)| &**record));
            let held = inner.log.seal_batch(after, &mut records)?;
            let bytes = records.iter().map(|(_, record)| len(record)).sum::<u64>();
            let count = wide(records.len());
            inner.stats.add().sealed(held.dek(), count, bytes);
            self.bytes += bytes;
            if self.in_flight.iter().all(|other| other.dek() != held.dek()) {
                self.in_flight.push(held);
            }
        }
        let mut frames = Frames::new(self.out.chain());
        let mut prev = after.era;
        for ((id, record), (_, old)) in records.iter().zip(&run.entries) {
            self.deks.insert(Log::dek_of(record)?);
            let head = record_head(*id, prev);
            self.heads.entry(&head, record);
            let frame = frames.put(RECORD, &[&head, record])?;
            let out_of_range = || Error::corrupted("a segment that is too long");
            let start = self.out.end() + wide(frame.start);
            let new = FrameRef {
                place: u32::try_from(start / 8).map_err(|_| out_of_range())?,
                len: u32::try_from(frame.len()).map_err(|_| out_of_range())?,
                ..*old
            };
            self.moved.push(Moved { id: *id, old: *old, new });
            self.moved_bytes += u64::from(old.len);
            (prev, self.next) = (id.era, id.index.saturating_add(1));
        }
        append(&mut self.out, &frames)?;
        // Sync now, to bound the work of any later fsync.
        self.out.file().at(&self.temp).sync_data()?;
        Ok(wide(records.len()))
    }

    /// Replaces the old file with the new one, unless the segment has been removed.
    pub(super) fn put_in_place(mut self) -> Result<()> {
        let inner = Arc::clone(&self.store.inner);
        self.out.close()?;
        // The removal of the omitted entries must be durable first.
        let announced = self.announce(&inner)?;
        announced.map(|sequence| inner.sync(sequence)).transpose()?;
        if let Some(replaced) = self.rename(&inner)? {
            withdraw_old(&inner, &replaced)?;
            let mut stats = inner.stats.add();
            stats.segments_resealed += 1;
            stats.bytes_resealed += self.bytes;
        }
        self.in_flight.drain(..).for_each(InFlight::durable);
        Ok(())
    }

    /// Returns `true` if the DEK of the copy was exposed since it was begun. Nothing but a hash
    /// over the old file tells that one from a forgery, and the copy has none.
    fn is_exposed(&self) -> bool {
        let keys = self.store.inner.keyring.shared();
        self.deks.iter().any(|dek| keys.is_exposed_unlike_active(*dek))
    }

    /// Records in the table that either file is valid. Returns `None` if the copy is obsolete.
    fn announce(&self, inner: &Inner) -> Result<Option<u64>> {
        let mut writer = inner.writer();
        inner.intact()?;
        let Some(part) = inner.index().segments.get(&self.old.segment).and_then(|entry| {
            let stays = entry.version == self.old.version && entry.listed && !entry.going;
            let stays = stays && !self.is_exposed();
            let mut part = entry.part();
            part.chains.push(self.heads.chain());
            stays.then_some(part)
        }) else {
            return Ok(None);
        };
        let sequence = inner.write_table(&mut writer, core::slice::from_ref(&part))?;
        if let Some(entry) = inner.index_mut().segments.get_mut(&self.old.segment) {
            entry.chains = part.chains;
        }
        Ok(Some(sequence))
    }

    /// Renames the copy durably. Returns its new location and what it replaced, or `None` if the copy is obsolete.
    fn rename(&mut self, inner: &Inner) -> Result<Option<Replaced>> {
        // Held until the new name is durable. Before that, no purge may remove the file, no table may omit the old
        // file's hash, and no sweep may finish.
        let _writer = inner.writer();
        inner.intact()?;
        // A key file whose write failed may hold a hash of the old file.
        inner.keyring.shared().intact()?;
        // Held over the rename: a reader that opens the file by its name must know which of the two
        // it is.
        let mut index = inner.index_mut();
        let segment = self.old.segment;
        let placed = index.place(segment) == Some(self.old) && !self.is_exposed();
        let entry = index.segments.get_mut(&segment);
        let Some(entry) = entry.filter(|entry| placed && entry.listed && !entry.going) else {
            return Ok(None);
        };
        if let Err(e) = inner.fs.rename(&self.temp, &entry.path) {
            return inner.or_poison(Err(Error::io("rename", &self.temp, e)));
        }
        self.placed = true;
        entry.version = entry.version.wrapping_add(1);
        entry.deks = core::mem::take(&mut self.deks);
        (entry.file, entry.copied) = (None, true);
        // Another rotation may have announced a copy of its own meanwhile.
        let chain = self.heads.chain();
        entry.chains.retain(|other| *other != chain);
        let chains = entry.chains.len();
        entry.chains.insert(0, chain);
        let place = SegmentVersion { segment, version: entry.version };
        inner.files.forget(segment);
        inner.files.put(place, Arc::clone(self.out.file()));
        for moved in &self.moved {
            if index.get(moved.id.index) == Some(moved.old) {
                index.replace(moved.id.index, moved.new);
            }
        }
        drop(index);
        // Until this returns, a crash may leave either file. Both are complete.
        inner.sync_dir()?;
        Ok(Some(Replaced { place, chains }))
    }
}

/// A copy that took a segment's place.
struct Replaced {
    place: SegmentVersion,
    /// The number of chains after its own that belong to files that it may have replaced.
    chains: usize,
}

/// Writes to the table that the files before do not count anymore. Another rotation may have
/// announced a copy of the one that is there now, even with the same chain as one of those.
fn withdraw_old(inner: &Inner, Replaced { place, chains }: &Replaced) -> Result<()> {
    let mut writer = inner.writer();
    let part = match inner.index_mut().segments.get_mut(&place.segment) {
        Some(entry) if entry.version == place.version && entry.listed => {
            entry.chains.drain(1..entry.chains.len().min(chains + 1));
            entry.part()
        }
        _ => return Ok(()),
    };
    match inner.write_table(&mut writer, &[part]) {
        // The next segment begins with it.
        Err(Error::Io { source, .. }) if fs::is_full(&source) => inner.intact(),
        written => written.map(drop),
    }
}

/// Adds frames to a copy, which is as long as it needs to be.
fn append(out: &mut Appender, frames: &Frames) -> Result<()> {
    let written = out.append(frames, 0, Use::Copy);
    written.map_err(|(Unwritten::Full(error) | Unwritten::Unknown(error))| error)
}

impl Drop for Reseal {
    fn drop(&mut self) {
        // In a forked child the file is the parent's.
        if !self.placed && self.store.inner.process.is_current() {
            // If this fails, the next open removes it.
            let _ = self.store.inner.fs.remove(&self.temp);
        }
    }
}

fn len(bytes: &[u8]) -> u64 {
    wide(bytes.len())
}

#[cfg(test)]
mod late;
#[cfg(test)]
mod tests;
