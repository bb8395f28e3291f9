//! Reads a store of the first release.
//!
//! It differs from today's in its keys and in these parts:
//!
//! - A segment's opening record names no keyspace, and there is no table of segments and no chain.
//! - The vote in the state cell follows `snapshot's index 8 · its era 8 · the metadata's sequence 8`.
//! - The metadata's row is `name · 0 · sequence 8`, and the snapshot's stream is `<name>.snapshot`.
//! - `store.witness` is the high-water mark: cells of the table `nodeseal/witness`, whose row is the name.

mod convert;
mod new_store;

use core::fmt;
use std::io::{Read, Seek};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use convert::{StoreUpgrade, StoreUpgraded};
pub use new_store::NewStore;

use super::records::EarlierKeys;
use super::segment::{self, Run};
use crate::error::{Error, ErrorCause, Result};
use crate::fs::{self, Fs, Positioned};
use crate::keyring::Location;
use crate::seal::{LogId, LogState, StreamReader};
use crate::secret::SecretBytes;
use crate::store::earlier::WITNESS;
use crate::store::format::{Meta, RECORD, decode_meta, number, parse_record};
use crate::wal::{self, SegmentItem, SegmentReader};

/// The length of each of the witness's two cells, and the distance between them.
const CELL: usize = 57;
const SECTOR: usize = 512;
/// The longest head that an embedder is expected to put before a command or a state of the cluster, in bytes.
#[cfg(feature = "cluster")]
const WRAPPER: usize = 16;

/// A store of the first release, open for reading. It takes no lock and writes nothing.
///
/// Its memory grows with the number of segments and truncations, not with that of the entries.
///
/// # Examples
///
/// ```no_run
/// use nodeseal::upgrade::{EarlierKeys, OldStore};
///
/// # fn list(keyring: &nodeseal::Keyring) -> nodeseal::Result<()> {
/// let keys = EarlierKeys::of(keyring)?;
/// OldStore::open("data/raft", &keys, "raft")?.read(|id, entry| {
///     println!("{}: {} bytes", id.index, entry.len());
///     Ok(())
/// })
/// # }
/// ```
pub struct OldStore<'a> {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    keys: &'a EarlierKeys,
    name: String,
    state: LogState,
    meta: Meta,
    header: Option<Vec<u8>>,
    /// The index of the first entry.
    start: u64,
    runs: Vec<Run>,
}

impl<'a> OldStore<'a> {
    /// Opens the store `name` under the rules of the release that wrote it. Like that release, it skips a write at the
    /// end that never became durable.
    ///
    /// # Errors
    ///
    /// - [`Error::Missing`] if there is no log, or its witness or snapshot is missing.
    /// - [`Error::RolledBack`] if the log, key file, metadata or snapshot was rolled back.
    /// - [`Error::UnknownDek`] or [`Error::Unauthentic`] for other keys or another name.
    /// - [`Error::Unsupported`] for a store of today's format, [`Error::Corrupted`] or [`Error::Io`].
    pub fn open(location: impl Into<Location>, keys: &'a EarlierKeys, name: &str) -> Result<Self> {
        let (fs, dir) = location.into().into_parts();
        if wal::list(&*fs, &dir)?.0.is_empty() {
            return Err(Error::Missing(dir));
        }
        let witness = witness(&*fs, &dir.join(WITNESS), keys, name)?;
        let mut found = segment::replay(&*fs, &dir, witness)?;
        let corrupted = |what| Error::corrupted(what).in_file(&dir);
        let stateless = || corrupted("a log without a state cell");
        let (sequence, sealed) = found.state.take().ok_or_else(stateless)?;
        let mut state = keys.open_state(name, &sealed)?;
        let foreign = || corrupted("the state cell does not belong to a store");
        let (meta_at, vote) = state.vote.get(16..).and_then(number).ok_or_else(foreign)?;
        state.vote = vote.to_vec();
        if state.sequence != sequence {
            return Err(corrupted("the state cell has the wrong sequence number"));
        }
        if sequence < witness {
            return Err(Error::rolled_back("log", sequence, witness).because(ErrorCause::OlderLog));
        }
        let meta = match found.meta.take() {
            None if meta_at == 0 => Meta::new(),
            Some((at, sealed)) if at == meta_at => {
                let row = [name.as_bytes(), &[0], &at.to_le_bytes()].concat();
                decode_meta(keys.open_cell("nodeseal/meta", &row, &sealed)?.expose())?
            }
            other => {
                let found = other.map_or(0, |(at, _)| at);
                return Err(Error::rolled_back("metadata", found, meta_at));
            }
        };
        let start = found.trim_to(&state).map_err(|error| error.in_file(&dir))?;
        let (name, header, runs) = (name.to_owned(), found.header, found.runs);
        let store = Self { fs, dir, keys, name, state, meta, header, start, runs };
        store.snapshot()?;
        Ok(store)
    }

    /// Returns the bounds of the log, the vote, the commit mark and the sequence number.
    #[must_use]
    pub const fn state(&self) -> &LogState {
        &self.state
    }

    /// Returns the names and values of the metadata.
    pub fn meta(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.meta.iter().map(|(name, value)| (name.as_str(), value.expose()))
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.runs.last().map_or(0, |run| run.end - self.start)
    }

    /// Returns `true` if the log holds no entry.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Passes every entry to `each`, in order, including those that the snapshot covers. The entries are known to be
    /// this log's, and all of it, only once the call has succeeded.
    ///
    /// # Errors
    ///
    /// Fails with the error of `each`, [`Error::Unauthentic`], [`Error::UnknownDek`], [`Error::Corrupted`] or
    /// [`Error::Io`].
    pub fn read(&self, mut each: impl FnMut(LogId, &[u8]) -> Result<()>) -> Result<()> {
        let (mut before, mut record) = (self.state.purged, SecretBytes::new());
        for Run { path, offset, first, end } in &self.runs {
            let file = self.fs.at(path).open_read()?;
            let mut reader = SegmentReader::new(&*file, path, false, None)?.from(*offset, None);
            for index in *first..*end {
                let placed = |error: Error| error.in_file(path).at_index(index);
                let changed = || placed(Error::corrupted("the segment changed while it was read"));
                let (id, _, sealed) = loop {
                    match reader.next()? {
                        Some(SegmentItem::Record(frame)) if frame.kind == RECORD => {
                            break parse_record(reader.data()).map_err(placed)?;
                        }
                        Some(SegmentItem::Record(_)) => {}
                        _ => return Err(changed()),
                    }
                };
                if id.index != index {
                    return Err(changed());
                }
                if index >= self.start {
                    record.clear();
                    record.extend_from_slice(sealed);
                    let plain =
                        self.keys.open_record(&self.name, id, before.era, record.expose_mut());
                    each(id, plain.map_err(placed)?)?;
                    before = id;
                }
            }
        }
        if before != self.state.last {
            let error = Error::corrupted("an entry of another history");
            return Err(error.in_file(&self.dir).at_index(before.index));
        }
        Ok(())
    }

    /// Returns a reader for the snapshot, or `None` if there is none. A damaged chunk fails when it is read.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Missing`], [`Error::Corrupted`], [`Error::Unauthentic`], [`Error::UnknownDek`],
    /// [`Error::RolledBack`] or [`Error::Io`].
    pub fn snapshot(&self) -> Result<Option<StreamReader<impl Read + Seek + use<>>>> {
        let Some(id) = self.state.snapshot else { return Ok(None) };
        let path = self.dir.join(format!("{id}.snap"));
        let header = self.header.as_deref().and_then(|header| header.try_into().ok());
        let headless = || Error::corrupted("a snapshot without its header").in_file(&path);
        let header = Some(header.ok_or_else(headless)?);
        let file = Positioned::new(self.fs.at(&path).open_read()?);
        let reader = self.keys.open_stream_under(&format!("{}.snapshot", self.name), header, file);
        let reader = reader.map_err(|error| error.in_file(&path))?;
        if reader.info().id != id {
            let (found, expected) = (reader.info().at.index, self.state.purged.index);
            return Err(Error::rolled_back("snapshot", found, expected));
        }
        Ok(Some(reader))
    }

    /// Returns `true` if a cluster's state begins within the snapshot's first 16 bytes. Only an
    /// [`OldCluster`](super::OldCluster) reads such a state.
    ///
    /// # Errors
    ///
    /// Fails like [`OldStore::snapshot`] and [`StreamReader::verify`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use nodeseal::upgrade::{EarlierKeys, OldStore};
    /// # fn check(keys: &EarlierKeys) -> nodeseal::Result<()> {
    /// assert!(OldStore::open("data/log", keys, "cluster")?.has_cluster_state()?);
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "cluster")]
    pub fn has_cluster_state(&self) -> Result<bool> {
        let Some(mut reader) = self.snapshot()? else { return Ok(false) };
        let mut decoded = unwrapped(reader.next_chunk()?).map(crate::cluster::Cluster::decode);
        Ok(decoded.any(|it| matches!(it, Err(Error::EarlierRelease { .. }))))
    }
}

/// Returns the ends of `bytes` that may be a command or a state, by their format byte.
#[cfg(feature = "cluster")]
fn unwrapped(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    (0..WRAPPER).filter_map(move |at| bytes.get(at..)).filter(|rest| rest.starts_with(&[1]))
}

/// Returns the greater of the witness's two sequence numbers. One that opens is enough.
fn witness(fs: &dyn Fs, path: &Path, keys: &EarlierKeys, name: &str) -> Result<u64> {
    let bytes = fs::read(fs, path, 2 * SECTOR)?;
    let open = |at: usize| {
        let malformed = || Error::corrupted("malformed witness");
        let cell = bytes.get(at..at + CELL).ok_or_else(malformed)?;
        let plain = keys.open_cell("nodeseal/witness", name.as_bytes(), cell)?;
        plain.expose().try_into().map(u64::from_le_bytes).map_err(|_| malformed())
    };
    match [0, SECTOR].map(open) {
        [Ok(one), Ok(two)] => Ok(one.max(two)),
        [Ok(one), Err(_)] | [Err(_), Ok(one)] => Ok(one),
        [Err(error), Err(_)] => Err(error.in_file(path)),
    }
}

impl fmt::Debug for OldStore<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OldStore").field("dir", &self.dir).finish_non_exhaustive()
    }
}

/// Replays `data` as a segment, and as frames of `type 1 · length 1 · data`, whose CRCs no fuzzer would find.
#[cfg(all(any(test, nodeseal_fuzzing), feature = "cluster", feature = "swarm"))]
pub(super) fn fuzz(data: &[u8]) {
    let (mut frames, mut rest) = (wal::Frames::new(0), data);
    while let [kind, len, tail @ ..] = rest
        && let Some((frame, tail)) = tail.split_at_checked(usize::from(*len))
    {
        let _ = frames.put(wal::RecordType::Own(16 + kind % 4), &[frame]);
        rest = tail;
    }
    let id = |at| LogId::new(data.get(at).copied().map_or(0, u64::from), crate::seal::Era::NONE);
    let state = LogState { last: id(2), purged: id(3), ..LogState::default() };
    for bytes in [data, frames.bytes()] {
        let disk = fs::SimFs::new();
        for sequence in 1..=2 {
            let name = wal::SegmentName { sequence, first_index: 1 }.to_string();
            let _ = disk.write_file(Path::new(&name), bytes);
        }
        let _ = segment::replay(&disk, Path::new("/"), 0).map(|mut found| found.trim_to(&state));
    }
    let _ = decode_meta(data);
}
