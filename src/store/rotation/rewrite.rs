//! The snapshot, copied piece by piece under a new content key.
//!
//! An attacker who had the DEK that its header is under knows its content key, which alone
//! authenticates the chunks. Re-sealing only the header would not revoke that key.

use std::path::PathBuf;
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::length::wide;
use crate::seal::StreamId;
use crate::store::change::Change;
use crate::store::snapshot::{Snapshot, SnapshotReader, SnapshotWriter, in_snapshot};
use crate::store::{Inner, Store};

/// A snapshot that is being copied, then read back.
///
/// Nothing depends on the copy until it is installed. Dropping it earlier removes it, and copying
/// starts over.
pub(super) struct Rewrite {
    store: Store,
    old: StreamId,
    /// Reads the old snapshot first, then its copy.
    reader: SnapshotReader,
    path: PathBuf,
    stage: Stage,
    /// Bytes to copy and to read back.
    left: u64,
}

enum Stage {
    Begun(SnapshotWriter),
    Ended(Snapshot),
    ReadBack(Snapshot),
    /// Another snapshot was installed meanwhile.
    Moot,
}

impl Rewrite {
    /// Begins if the snapshot's content key was exposed.
    pub(super) fn begin(store: &Store) -> Result<Option<Self>> {
        // Under the view's lock, or another rotation could replace the header and drop its DEK first.
        let seen = store.inner.view.seen();
        let Some(header) = &seen.header else { return Ok(None) };
        if !store.inner.streams.must_rewrite(header)? {
            return Ok(None);
        }
        drop(seen);
        let Some(reader) = store.inner.snapshot()? else { return Ok(None) };
        let (old, left) = (reader.info().id, reader.info().len.saturating_mul(2));
        let path = store.inner.snapshot_path(old);
        let stage = Stage::Begun(store.write_snapshot()?);
        Ok(Some(Self { store: store.clone(), old, reader, path, stage, left }))
    }

    pub(super) const fn left(&self) -> u64 {
        self.left
    }

    /// Returns `true` if nothing is left but to install the copy, or to drop it.
    pub(super) const fn is_read_back(&self) -> bool {
        matches!(self.stage, Stage::ReadBack(_) | Stage::Moot)
    }

    /// Copies or reads back the next chunks, `budget` bytes of them or a single longer one. Returns
    /// how many bytes there were.
    pub(super) fn advance(&mut self, budget: u64) -> Result<u64> {
        if !self.is_current() {
            (self.stage, self.left) = (Stage::Moot, 0);
            return Ok(0);
        }
        let mut done = 0;
        let ended = loop {
            let chunk = self.reader.next_chunk().map_err(|error| {
                // The next attempt considers the spare.
                self.store.inner.doubts.set(self.old, true);
                in_snapshot(error, &self.path)
            })?;
            if chunk.is_empty() {
                break true;
            }
            if let Stage::Begun(writer) = &mut self.stage {
                writer.put(chunk)?;
            }
            done += wide(chunk.len());
            if done >= budget {
                break false;
            }
        };
        self.left = self.left.saturating_sub(done);
        self.stage = match core::mem::replace(&mut self.stage, Stage::Moot) {
            Stage::Begun(writer) if ended => {
                let (at, meta) = (self.reader.info().at, self.reader.info().meta.clone());
                self.path = writer.path().to_owned();
                let (snapshot, reader) = writer.end(at, &meta)?;
                self.reader = reader;
                Stage::Ended(snapshot)
            }
            Stage::Begun(writer) => {
                writer.sync()?;
                Stage::Begun(writer)
            }
            Stage::Ended(snapshot) if ended => Stage::ReadBack(snapshot),
            other => other,
        };
        Ok(done)
    }

    /// Makes the copy the store's snapshot by a change of its own, unless another was installed.
    pub(super) fn put_in_place(self: Box<Self>) -> Result<()> {
        let Stage::ReadBack(snapshot) = self.stage else { return Ok(()) };
        let inner: Arc<Inner> = Arc::clone(&self.store.inner);
        match self.store.put_in_place(snapshot, Change::new(), Some(self.old)) {
            // Another snapshot was installed, and it has its own content key.
            Err(Error::Misuse(_)) if !is_current(&inner, self.old) => Ok(()),
            placed => {
                placed?;
                inner.stats.add().snapshots_rewritten += 1;
                Ok(())
            }
        }
    }

    fn is_current(&self) -> bool {
        is_current(&self.store.inner, self.old)
    }
}

fn is_current(inner: &Inner, old: StreamId) -> bool {
    inner.view.seen().state.snapshot == Some(old)
}
