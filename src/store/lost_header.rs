//! Finds a snapshot's header, and the key in it, that the log has lost: in its copy, or in a corrupted frame.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::accept::Accept;
use super::examine::Looked;
use super::format::SnapshotHeader;
use super::names;
use super::read::read_exact;
use super::replay::{Corruption, Found};
use super::snapshot::{STREAM, open_stream};
use crate::error::{Error, Result};
use crate::fs::{self, File, Fs};
use crate::keyring::Keyspace;
use crate::seal::{LogState, STREAM_HEADER_LEN, StreamId, Streams};
use crate::wal::Appender;

/// The most bytes between the start of a frame and its data.
const HEAD: usize = 32;
/// The most corrupted frames that are tried.
const TRIES: usize = 256;

impl Found {
    /// Leaves everything as it is if the log has the header of the snapshot `id`, or if it cannot be found.
    pub(super) fn mend_header(&mut self, fs: &dyn Fs, dir: &Path, streams: &Streams, id: StreamId) {
        let fits = |header: &SnapshotHeader| streams.id_of(STREAM, header).ok() == Some(id);
        if self.snapshot.as_ref().is_some_and(fits) {
            return;
        }
        let mend = |Corruption { location, .. }: &Corruption| {
            let (path, mut frame) = (location.file.as_ref()?, [0; 256]);
            read_exact(&*fs.open_read(path).ok()?, path, location.offset?, &mut frame).ok()?;
            (0..=HEAD).find_map(|at| streams.mend_header(STREAM, id, &frame[at..]))
        };
        let mended = || self.corruptions.iter().rev().take(TRIES).find_map(mend);
        let found = read_copy(fs, dir).filter(fits).or_else(mended);
        if found.is_some() {
            // Without a hash, a snapshot under an exposed DEK is refused.
            (self.snapshot, self.snapshot_file) = (found, None);
        }
    }
}

fn read_copy(fs: &dyn Fs, dir: &Path) -> Option<SnapshotHeader> {
    let bytes = fs::read(fs, &dir.join(names::HEADER), STREAM_HEADER_LEN).ok()?;
    bytes.into_boxed_slice().try_into().ok()
}

/// Describes a store that has nothing but its snapshot, if the `log` does not open or was cut off before the snapshot.
pub(super) fn snapshot_alone(
    fs: &dyn Fs,
    dir: &Path,
    keyspace: &Keyspace,
    log: Result<&Looked, &Error>,
) -> Option<(Looked, Appender)> {
    let (header, streams) = (read_copy(fs, dir)?, keyspace.streams());
    // Only a hash in the log could tell it from a forgery.
    if streams.must_rewrite(&header).ok()? {
        return None;
    }
    let id = streams.id_of(STREAM, &header).ok()?;
    let open = |path: PathBuf| {
        let file: Arc<dyn File> = fs.open_read(&path).ok()?.into();
        let at = open_stream(&streams, Arc::clone(&file), header.clone()).ok()?.info().at;
        // Never written to.
        Some((at, Appender::new(file, path, (0, 0), 0)))
    };
    let first = dir.join(format!("{id}.snap"));
    let spare = names::spare(&first);
    let (at, out) = open(first).or_else(|| open(spare))?;
    let is_better = match log {
        Ok(Looked { state, needed, .. }) => {
            let is_ahead = match state.snapshot {
                Some(other) => other != id && state.last.index <= at.index,
                None => state.last.index < at.index,
            };
            is_ahead && (needed.has(Accept::HighWater) || needed.has(Accept::Floor))
        }
        Err(error) => matches!(error, Error::Missing(_) | Error::Corrupted { .. }),
    };
    if !is_better {
        return None;
    }
    let (snapshot, sequence) = (Some(id), keyspace.floor());
    let state =
        LogState { last: at, committed: at, purged: at, snapshot, sequence, vote: Vec::new() };
    let mut looked = Looked::empty(state, keyspace.shared().epoch());
    looked.found.snapshot = Some(header);
    (looked.found.index.purged, looked.extra.snapshot_at) = (at, at);
    looked.needed.add(Accept::Log);
    if log.is_ok_and(|log| log.needed.has(Accept::OlderKeyFile)) {
        looked.needed.add(Accept::OlderKeyFile);
    }
    Some((looked, out))
}
