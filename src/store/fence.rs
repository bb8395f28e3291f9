//! Authenticating a log after one of its DEKs was exposed.
//!
//! The chain protects a log only from attackers without a DEK. An attacker with the DEK can forge a
//! record with the same tag, so data under an exposed DEK needs a hash over every byte. Each file
//! that names an exposed DEK has such a hash, in the table or after the snapshot header, sealed
//! under an unexposed DEK. Until that state is written, the key file stores the *fence*: one hash
//! over all the file hashes.

use std::path::Path;
use std::sync::MutexGuard;

use sha2::{Digest, Sha256};

use super::Inner;
use super::accept::{Accept, Accepted};
use super::file_hash::hash_file;
use super::format::{Extra, FileHash};
use super::index::Index;
use super::log_writer::LogWriter;
use super::names;
use super::options::Options;
use super::replay::Found;
use super::snapshot::unless_short;
use super::sync::Synced;
use crate::error::{Error, Result};
use crate::fs::Fs;
use crate::key::DekId;
use crate::keyring::{Fence, Keyspace, KeyspaceId, Quiet};
use crate::seal::{Cells, LogState, StreamId, Streams};

const LABEL: &[u8] = b"nodeseal/v1/fence";

/// Computes the fence: `SHA-256("nodeseal/v1/fence" · keyspace 16 · sequence 8 · (segment number 8
/// · file 32)… · snapshot 16 · file 32)`, without the last two if there is no snapshot, and zeros
/// for a file that is lost.
fn fence(
    keyspace: KeyspaceId,
    sequence: u64,
    segments: &[(u64, FileHash)],
    snapshot: Option<(StreamId, Option<FileHash>)>,
) -> Fence {
    let mut hash = Sha256::new().chain_update(LABEL).chain_update(keyspace.as_bytes());
    hash.update(sequence.to_le_bytes());
    for (number, file) in segments {
        hash.update(number.to_le_bytes());
        hash.update(file);
    }
    if let Some((id, file)) = snapshot {
        hash.update(id.to_bytes());
        hash.update(file.unwrap_or_default());
    }
    Fence { sequence, hash: hash.finalize().into() }
}

/// Returns the segments that count, with the hashes of their files.
fn hashed(index: &Index, last: u32, hash: FileHash) -> Vec<(u64, FileHash)> {
    let before = index.segments.range(..last).filter(|(_, entry)| entry.listed);
    let last = index.segments.get(&last).map(|entry| (entry.number, hash));
    before.filter_map(|(_, entry)| Some((entry.number, entry.file?))).chain(last).collect()
}

/// The trust status of a store's contents when it was examined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// Under a DEK that nobody else is known to have.
    Clean,
    /// The contents match the fence or were accepted. Nothing may be appended until a new segment
    /// is started.
    Behind,
}

impl Found {
    /// Refuses data that an attacker with an exposed DEK may have written.
    pub(super) fn hold_to_fence(
        &mut self,
        (fs, dir): (&dyn Fs, &Path),
        keyspace: &Keyspace,
        (state, extra): (&LogState, &Extra),
        options: &Options<'_>,
        needed: &mut Accepted,
    ) -> Result<Standing> {
        let exposed = |dek: &DekId| keyspace.shared().is_exposed_unlike_active(*dek);
        let snapshot = state.snapshot.map(|id| (id, dir.join(format!("{id}.snap"))));
        if exposed(&Cells::dek_of(&self.state)?) {
            let last = self.last_path().ok_or_else(|| Error::Missing(dir.to_owned()))?;
            let last = hash_file(fs, &last, Some(self.end))?;
            for entry in self.index.segments.values_mut().filter(|entry| entry.listed) {
                entry.file = Some(hash_file(fs, &entry.path, None)?);
            }
            let segments = hashed(&self.index, self.last, last);
            let fenced = |file| {
                let snapshot = snapshot.as_ref().map(|(id, _)| (*id, file));
                let found = fence(keyspace.id(), state.sequence, &segments, snapshot);
                keyspace.fence() == Some(found)
            };
            if let Some((_, path)) = &snapshot {
                self.look_at_snapshot((fs, path), |hash| fenced(Some(hash)), options, needed)?;
            }
            match &snapshot {
                _ if fenced(self.snapshot_file) => {}
                // It could not be read when the leak was declared.
                Some((_, path)) if fenced(None) => self.doubt_snapshot(options, needed, path)?,
                _ => accept(options, needed, dir)?,
            }
            return Ok(Standing::Behind);
        }
        // Only the chain authenticates the hashes and the metadata.
        let bound = self.heads.chain() == extra.chain;
        let mut standing = Standing::Clean;
        let meta = self.meta.as_ref().map(|(_, sealed)| Cells::dek_of(sealed)).transpose()?;
        if !bound && meta.is_some_and(|dek| exposed(&dek)) {
            accept(options, needed, dir)?;
        }
        for (id, entry) in &mut self.index.segments {
            let listed = entry.file.take().filter(|_| bound);
            if !self.under.get(id).is_some_and(|deks| deks.iter().any(exposed)) {
                continue;
            }
            if *id != self.last {
                entry.file = Some(hash_file(fs, &entry.path, None)?);
            }
            // In the last segment there is none.
            if entry.file.is_none() || entry.file != listed {
                accept(options, needed, &entry.path)?;
                standing = Standing::Behind;
            }
        }
        let Some((_, path)) = snapshot else { return Ok(standing) };
        let Some(header) = &self.snapshot else { return Ok(standing) };
        let listed = self.snapshot_file.take().filter(|_| bound);
        if exposed(&Streams::dek_of(&header[..])?) {
            self.look_at_snapshot((fs, &path), |hash| listed == Some(hash), options, needed)?;
            if self.snapshot_file.is_some() && self.snapshot_file != listed {
                self.doubt_snapshot(options, needed, &path)?;
                standing = Standing::Behind;
            }
        }
        Ok(standing)
    }

    /// Hashes the snapshot's file, unless it is lost or an operator accepts it as lost. Takes the spare instead
    /// if only its hash is `expected`.
    fn look_at_snapshot(
        &mut self,
        (fs, path): (&dyn Fs, &Path),
        expected: impl Fn(FileHash) -> bool,
        options: &Options<'_>,
        needed: &mut Accepted,
    ) -> Result<()> {
        let mut hashed = hash_file(fs, path, None);
        if !hashed.as_ref().is_ok_and(|hash| expected(*hash))
            && let Ok(hash) = unless_short(hash_file(fs, &names::spare(path), None))?
            && expected(hash)
        {
            (hashed, self.only_spare) = (Ok(hash), true);
        }
        match hashed {
            Ok(hash) => self.snapshot_file = Some(hash),
            // The loss is detected when the snapshot is opened.
            Err(Error::Missing(_)) => self.snapshot_file = None,
            // The next read may succeed, and return a forgery.
            Err(_) if options.accept.has(Accept::Snapshot) => self.abandon_snapshot(needed),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Refuses a snapshot that may be forged, or abandons it if an operator accepts it as lost.
    fn doubt_snapshot(
        &mut self,
        options: &Options<'_>,
        needed: &mut Accepted,
        path: &Path,
    ) -> Result<()> {
        if options.accept.has(Accept::Fence) || !options.accept.has(Accept::Snapshot) {
            return accept(options, needed, path);
        }
        self.abandon_snapshot(needed);
        Ok(())
    }

    fn abandon_snapshot(&mut self, needed: &mut Accepted) {
        needed.add(Accept::Snapshot);
        // Without its header nobody reads it.
        (self.snapshot, self.snapshot_file) = (None, None);
    }
}

fn accept(options: &Options<'_>, needed: &mut Accepted, path: &Path) -> Result<()> {
    if !options.accept.has(Accept::Fence) {
        return Err(Error::Exposed(path.to_owned()));
    }
    needed.add(Accept::Fence);
    Ok(())
}

/// A paused store: all of its contents are durable, and nothing can be added.
pub(super) struct Held<'a> {
    inner: &'a Inner,
    synced: MutexGuard<'a, Synced>,
    writer: MutexGuard<'a, LogWriter>,
    fence: Fence,
    /// The hash of the last segment.
    last: FileHash,
}

impl Inner {
    /// Hashes the finished segments that have no hash yet.
    pub(super) fn hash_segments(&self) -> Result<()> {
        let last = self.writer().segment;
        loop {
            let next = {
                let index = self.index();
                let mut rest = index.segments.range(..last);
                let next = rest.find(|(_, entry)| entry.listed && entry.file.is_none());
                next.and_then(|(id, entry)| Some((index.place(*id)?, entry.path.clone())))
            };
            let Some((place, path)) = next else { break };
            let hash = hash_file(&*self.fs, &path, None);
            let mut index = self.index_mut();
            // A rotation may have put another file in its place, a purge may have removed it.
            if index.place(place.segment) == Some(place)
                && let Some(entry) = index.segments.get_mut(&place.segment).filter(|e| e.listed)
            {
                entry.file = Some(hash?);
            }
        }
        Ok(())
    }

    /// Hashes the snapshot `id`, and keeps the hash if it is still installed.
    pub(super) fn hash_installed(&self, id: StreamId) -> Result<()> {
        let listed = self.current().ok().flatten().and_then(|it| self.listed_hash(&it));
        let file = self.hash_snapshot(id, listed)?;
        let mut writer = self.writer();
        if writer.state.snapshot == Some(id) {
            // If it cannot be read now, the hash from an earlier declaration stands.
            writer.snapshot_file = file.or(writer.snapshot_file);
        }
        Ok(())
    }

    /// Hashes a snapshot's file; `None` if it cannot be read, which must not prevent a leak from
    /// being declared. `listed` is the hash from an earlier declaration.
    fn hash_snapshot(&self, id: StreamId, listed: Option<FileHash>) -> Result<Option<FileHash>> {
        let mut path = self.snapshot_path(id);
        // The hash of a damaged file would rule out the intact one.
        if (self.snapshot_spare.is_wanted || self.doubts.has(id))
            && let Some(current) = self.current().ok().flatten().filter(|it| it.id == id)
            && let Ok((good, _)) = unless_short(self.choose(&current, listed))?
        {
            path = good.path;
        }
        Ok(unless_short(hash_file(&*self.fs, &path, None))?.ok())
    }

    /// Makes everything durable and holds the store.
    pub(super) fn hold(&self) -> Result<Held<'_>> {
        let mut synced = self.synced();
        let mut writer = self.writer();
        self.intact()?;
        // The next change must not fail for lack of space.
        self.free_reserve(u64::MAX);
        self.make_room_for_next(&writer)?;
        let done = self.sync_held(&mut synced, &mut writer).and_then(|()| self.sync_dir());
        self.or_poison(done)?;
        let hash = |path: &Path, end| hash_file(&*self.fs, path, end);
        for entry in self.index_mut().segments.range_mut(..writer.segment).map(|(_, entry)| entry) {
            if entry.listed && entry.file.is_none() {
                entry.file = Some(hash(&entry.path, None)?);
            }
        }
        let last = hash(writer.out.path(), Some(writer.out.end()))?;
        if let Some(id) = writer.state.snapshot.filter(|_| writer.snapshot_file.is_none()) {
            writer.snapshot_file = self.hash_snapshot(id, None)?;
        }
        let segments = hashed(&self.index(), writer.segment, last);
        let snapshot = writer.state.snapshot.map(|id| (id, writer.snapshot_file));
        let fence = fence(self.keyspace.id(), writer.state.sequence, &segments, snapshot);
        Ok(Held { inner: self, synced, writer, fence, last })
    }
}

impl Quiet for Held<'_> {
    fn fence(&self) -> Fence {
        self.fence
    }

    fn resume(self: Box<Self>) -> Result<()> {
        (*self).begin_again()
    }
}

impl Held<'_> {
    /// Begins a segment under the active DEK, which has the hashes of all files before it.
    pub(super) fn begin_again(mut self) -> Result<()> {
        let inner = self.inner;
        if let Some(id) = self.writer.state.snapshot.filter(|_| self.writer.snapshot_file.is_none())
        {
            // It may be readable by now. Without a hash it is lost at the next open.
            self.writer.snapshot_file = inner.hash_snapshot(id, None).unwrap_or_default();
        }
        if let Some(entry) = inner.index_mut().segments.get_mut(&self.writer.segment) {
            entry.file = Some(self.last);
        }
        let begun = inner.roll(&mut self.synced, &mut self.writer).and_then(|()| {
            let sequence = self.synced.sequence;
            match &mut self.synced.high_water {
                Some(high_water) => high_water.write_both(&inner.cells, sequence),
                None => Ok(()),
            }
        });
        // The old segment must not be added to.
        let begun = inner.or_poison(begun);
        begun.map_err(|e| Error::Unrecorded { store: inner.dir.clone(), source: Box::new(e) })
    }
}
