//! Writes the store that replaces an old one, and checks it against what it was given.

use core::fmt;
use std::io::{self, Read, Seek, Write};

use sha2::{Digest, Sha256};

use super::OldStore;
use crate::error::{Error, Misuse, Result};
use crate::length::wide;
use crate::seal::{LogId, StreamReader};
use crate::store::{Change, SnapshotWriter, Store};
use crate::upgrade::switch::{UpgradeProgress, UpgradeStep};

/// The number of bytes of entries that are written at a time.
const BATCH: usize = 1 << 20;

/// The store that [`StoreUpgrade::run_with`](super::StoreUpgrade::run_with) builds. It has the old one's metadata.
///
/// Give it the start of the log, then the entries, then the rest. In a dry run it discards them.
///
/// # Examples
///
/// The [`run_with` example](super::StoreUpgrade::run_with) fills one.
pub struct NewStore<'a> {
    store: Option<Store>,
    change: Change,
    batched: usize,
    given: Contents,
    /// The number of entries in the old store.
    of: u64,
    progress: &'a mut dyn FnMut(UpgradeProgress),
}

/// A summary of a store's contents, in constant memory.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) count: u64,
    purged: LogId,
    committed: LogId,
    vote: Vec<u8>,
    entries: Sha256,
    snapshot: Option<(LogId, Vec<u8>, [u8; 32])>,
}

impl<'a> NewStore<'a> {
    pub(super) fn new(
        store: Option<Store>,
        old: &OldStore<'_>,
        progress: &'a mut dyn FnMut(UpgradeProgress),
    ) -> Self {
        let mut change = Change::new();
        for (name, value) in old.meta() {
            change.put_meta(name, value);
        }
        Self { store, change, batched: 0, given: Contents::default(), of: old.len(), progress }
    }

    /// Takes everything from `old` as it is.
    ///
    /// # Errors
    ///
    /// Fails like [`OldStore::read`], [`OldStore::snapshot`] and the other methods.
    pub fn copy(&mut self, old: &OldStore<'_>) -> Result<()> {
        self.copy_checked(old, |_, _| Ok(()))
    }

    pub(super) fn copy_checked(
        &mut self,
        old: &OldStore<'_>,
        check: impl Fn(LogId, &[u8]) -> Result<()>,
    ) -> Result<()> {
        self.start_after(old.state().purged)?;
        old.read(|id, entry| check(id, entry).and_then(|()| self.push(id, entry)))?;
        self.vote(&old.state().vote);
        self.committed(old.state().committed)?;
        let Some(mut reader) = old.snapshot()? else { return Ok(()) };
        let info = reader.info().clone();
        self.snapshot(info.at, |out| Self::copy_snapshot(&mut reader, out).map(|()| info.meta))
    }

    /// Copies a snapshot through no buffer that is not wiped.
    ///
    /// # Errors
    ///
    /// Fails like [`StreamReader::verify`], or with [`Error::Stream`] if `out` does.
    pub fn copy_snapshot(
        reader: &mut StreamReader<impl Read + Seek>,
        out: &mut dyn Write,
    ) -> Result<()> {
        loop {
            match reader.next_chunk()? {
                [] => return Ok(()),
                chunk => out.write_all(chunk).map_err(Error::Stream)?,
            }
        }
    }

    /// Begins the log after `purged`, which counts as committed.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::apply`].
    pub fn start_after(&mut self, purged: LogId) -> Result<()> {
        if purged != LogId::START {
            self.change.restart_after(purged);
        }
        self.given.purged = purged;
        self.flush()
    }

    /// Appends an entry.
    ///
    /// # Errors
    ///
    /// Fails like [`Change::push`] and [`Store::apply`].
    pub fn push(&mut self, id: LogId, entry: &[u8]) -> Result<()> {
        self.change.push(id, |out| out.extend_from_slice(entry))?;
        self.given.add(id, entry);
        // Empty entries take memory too.
        self.batched += entry.len() + 128;
        if self.batched >= BATCH { self.flush() } else { Ok(()) }
    }

    /// Sets the vote.
    pub fn vote(&mut self, vote: &[u8]) {
        self.change.vote(vote);
        self.given.vote = vote.to_vec();
    }

    /// Sets the last entry that is known to be committed. The first release also accepted one that the log does not
    /// hold. That says nothing about the entries that it does hold, and is ignored.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::apply`].
    pub fn committed(&mut self, id: LogId) -> Result<()> {
        self.flush()?;
        if self.store.as_ref().is_some_and(|store| store.id_at(id.index) == Some(id)) {
            self.change.committed(id);
            self.given.committed = id;
        }
        Ok(())
    }

    /// Installs the snapshot that `write` writes, which covers the entries up to `at`. `write` returns the `meta` of
    /// [`SnapshotWriter::finish`].
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::State`] if entries after `at` are purged, with the error of `write`, or like
    /// [`Store::install`].
    pub fn snapshot(
        &mut self,
        at: LogId,
        write: impl FnOnce(&mut dyn Write) -> Result<Vec<u8>>,
    ) -> Result<()> {
        if at.position() < self.given.purged.position() {
            let why = "the snapshot covers less than was purged: leave it out, or give a newer one, with \
                       StoreUpgrade::run_with";
            return Err(Misuse::State(why).into());
        }
        self.flush()?;
        let writer = self.store.as_ref().map(Store::write_snapshot).transpose()?;
        let mut out = Hashed(Sha256::new(), writer);
        let meta = write(&mut out)?;
        if let Some((store, writer)) = self.store.as_ref().zip(out.1) {
            store.install(writer.finish(at, &meta)?, Change::new())?;
        }
        self.given.snapshot = Some((at, meta, out.0.finalize().into()));
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        let change = core::mem::take(&mut self.change);
        let step = match &self.store {
            Some(store) => store.apply(change).map(|()| UpgradeStep::Write)?,
            None => UpgradeStep::Read,
        };
        if core::mem::take(&mut self.batched) > 0 {
            (self.progress)(UpgradeProgress { step, done: self.given.count, of: self.of });
        }
        Ok(())
    }

    /// Closes the store, and returns what it must hold.
    pub(super) fn close(mut self) -> Result<Contents> {
        self.flush().map(|()| self.given)
    }
}

impl Contents {
    fn add(&mut self, id: LogId, entry: &[u8]) {
        for number in [id.index, id.era.get(), wide(entry.len())] {
            self.entries.update(number.to_le_bytes());
        }
        self.entries.update(entry);
        self.count += 1;
    }

    /// Reads all of `store`, and fails unless it holds these contents and the metadata of `old`.
    pub(super) fn verify(
        self,
        store: &Store,
        old: &OldStore<'_>,
        progress: &mut dyn FnMut(UpgradeProgress),
    ) -> Result<()> {
        let (mut found, of) = (Self::default(), self.count);
        store.read(.., |id, entry| {
            found.add(id, entry);
            if found.count.is_multiple_of(4096) || found.count == of {
                progress(UpgradeProgress { step: UpgradeStep::Verify, done: found.count, of });
            }
            Ok::<(), Error>(())
        })?;
        if let Some(mut reader) = store.snapshot()? {
            let mut out = Hashed(Sha256::new(), None);
            NewStore::copy_snapshot(&mut reader, &mut out)?;
            let info = reader.info();
            found.snapshot = Some((info.at, info.meta.clone(), out.0.finalize().into()));
        }
        let state = store.state();
        let is_same = found.entries.finalize() == self.entries.finalize()
            && found.snapshot == self.snapshot
            && (state.purged, state.vote) == (self.purged, self.vote)
            // A purge and a snapshot commit what they cover.
            && state.committed.position() >= self.committed.position()
            && old.meta().all(|(name, value)| store.meta(name).is_some_and(|it| it.expose() == value));
        let differs = || Error::corrupted("the converted store does not read back as written");
        is_same.then_some(()).ok_or_else(differs)
    }
}

/// Hashes a snapshot on its way to the store, if there is one.
struct Hashed(Sha256, Option<SnapshotWriter>);

impl Write for Hashed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.as_mut().map_or(Ok(()), |writer| writer.write_all(bytes))?;
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl fmt::Debug for NewStore<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewStore").field("store", &self.store).finish_non_exhaustive()
    }
}
