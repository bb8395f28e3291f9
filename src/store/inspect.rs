//! Inspection of every file and frame in a store's directory, even a corrupted one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::accept::Accept;
use super::examine::{look, missing_or};
use super::format::{self, META, RECORD, SNAPSHOT, STATE, SnapshotHeader, TABLE};
use super::high_water::{self, HighWater};
use super::options::Options;
use super::snapshot::{STREAM, is_marked, open_stream};
use super::{Store, earlier, frames, names, table};
use crate::error::{Error, ErrorCause, Result};
use crate::fs::{self, Fs};
use crate::keyring::{Keyring, Keyspace, Location};
use crate::seal::{Cells, Log, LogId, STREAM_HEADER_LEN, StreamId, Streams};
use crate::wal::{self, Check, RecordType as Frame, SegmentItem, SegmentReader, Tail};

/// The kind of a file in a store's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreFileKind {
    /// A part of the log.
    Segment,
    /// A snapshot, or its spare.
    Snapshot,
    /// The high-water mark.
    HighWater,
    /// The lock file, the reserve for a leak, the copy of the snapshot's header, the marker of an accepted loss, or an
    /// unfinished temporary file.
    Temporary,
    /// A file that does not belong to the store.
    Foreign,
}

/// The result of checking a file or frame.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// It opens successfully.
    Good,
    /// It cannot be checked further without the keys, or without a part of the log that is lost. It may be needed.
    Unopened,
    /// It is a leftover: an unreferenced snapshot or an unfinished temporary file, in a store that is not known to be
    /// damaged. Foreign files and the store's small auxiliary files have this condition too.
    Unused,
    /// An incomplete write at the end of the log.
    Torn(&'static str),
    /// It differs from what was written. The text describes the problem.
    Corrupted(&'static str),
    /// It is well formed but fails authentication: it was altered or moved, or belongs to another
    /// node.
    Unauthentic,
    /// It is sealed under a DEK that the keyring does not hold (id in hexadecimal).
    UnknownDek(String),
    /// It is expected but missing.
    Missing,
}

/// A report on one frame of a segment, or on one of the two copies of the high-water mark.
#[derive(Debug)]
#[non_exhaustive]
pub struct FrameReport<'a> {
    /// The path of the file.
    pub path: &'a Path,
    /// The byte offset in the file.
    pub offset: u64,
    /// The id that the frame claims, if it is an entry.
    pub entry: Option<LogId>,
    /// The result of the check.
    pub condition: Condition,
}

/// A report on one file in a store's directory.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileReport {
    /// The path of the file.
    pub path: PathBuf,
    /// The kind of file.
    pub kind: StoreFileKind,
    /// The worst result for any part of the file.
    pub condition: Condition,
    /// The number of frames found.
    pub frames: u64,
}

/// The findings of [`Store::inspect`].
#[derive(Debug)]
#[non_exhaustive]
pub struct StoreInspection {
    /// The files in name order, and any missing files.
    pub files: Vec<FileReport>,
    /// The error that [`Store::open`] would return with these options. `None` if the store would
    /// open, or if no keys were given.
    pub refusal: Option<Error>,
}

/// The keys used to open frames.
struct Keys {
    keyspace: Keyspace,
    log: Log,
    cells: Cells,
    streams: Streams,
}

impl Store {
    /// Checks every file and frame in a store's directory, whatever its condition, and reports each
    /// frame to `each`.
    ///
    /// With keys, all sealed data is opened. Without them, only its structure is checked. This
    /// takes no lock and writes nothing, so it can run while another process has the store open.
    /// If that process is writing, a finding may be transient, and a file that is removed or trimmed
    /// meanwhile fails the call with [`Error::Missing`] or [`Error::Corrupted`]. Inspect again.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Missing`] if the directory does not exist, or with [`Error::EarlierRelease`],
    /// [`Error::Io`] or [`Misuse::Name`](crate::Misuse::Name). Problems in the store are findings, not errors.
    pub fn inspect(
        location: impl Into<Location>,
        keyring: Option<&Keyring>,
        options: &Options<'_>,
        mut each: impl FnMut(&FrameReport<'_>),
    ) -> Result<StoreInspection> {
        options.check()?;
        let (fs, dir) = location.into().into_parts();
        earlier::refuse(&*fs, &dir)?;
        let keyspace = keyring.map(|keyring| keyring.keyspace_to_read(&options.name));
        let (keyspace, mut refusal) = match keyspace {
            Some(Ok(keyspace)) => (Some(keyspace), None),
            Some(Err(error)) => (None, Some(missing_or(error, &*fs, &dir))),
            None => (None, None),
        };
        let keys = keyspace.clone().map(|keyspace| Keys {
            log: keyspace.log(),
            cells: keyspace.cells(),
            streams: keyspace.streams(),
            keyspace,
        });
        let (name, headers) = (&options.name, BTreeMap::new());
        let mut looking = Looking { fs: &*fs, name, keys, each: &mut each, headers };
        let mut files = Vec::new();
        let segments = names::segments(&*fs, &dir)?;
        let count = segments.len();
        for (n, segment) in segments.iter().enumerate() {
            files.push(looking.segment(&segment.path, n + 1 == count)?);
        }
        let others = wal::list(&*fs, &dir)?.1.into_iter();
        for path in others.filter(|path| names::settled(path).is_none()) {
            files.push(looking.other(&dir, path)?);
        }
        for path in [HighWater::path(&dir)].into_iter().filter(|_| count > 0) {
            if files.iter().all(|file| file.path != path) {
                files.push(FileReport::of(path, StoreFileKind::HighWater, Condition::Missing));
            }
        }
        let mut is_rescued = false;
        if let Some(keyspace) = keyspace {
            match look(&*fs, &dir, &keyspace, options, false) {
                Ok(looked) => {
                    is_rescued = !looked.needed.is_empty();
                    let opened = looked.snapshot().map(|(id, header)| {
                        let path = dir.join(format!("{id}.snap"));
                        if files.iter().all(|known| known.path != path) {
                            files.push(FileReport::of(
                                path.clone(),
                                StoreFileKind::Snapshot,
                                Condition::Missing,
                            ));
                        }
                        let header = header
                            .ok_or_else(|| Error::corrupted("a snapshot without its header"))?;
                        let (spare, streams) = (names::spare(&path), keyspace.streams());
                        let is_good =
                            |it: &FileReport| it.path == spare && it.condition == Condition::Good;
                        let is_trusted =
                            looked.found.only_spare || !streams.must_rewrite(&header)?;
                        if is_trusted && files.iter().any(is_good) {
                            return Ok(());
                        }
                        let file = fs.at(&path).open_read()?;
                        open_stream(&streams, file.into(), header)
                            .map(drop)
                            .map_err(|e| e.in_file(&path))
                    });
                    let accepted = options.accept.has(Accept::Snapshot);
                    refusal = opened.and_then(Result::err).filter(|_| !accepted);
                }
                Err(error) => refusal = Some(error),
            }
        }
        if let Some(refusal) = &refusal {
            blame(&mut files, refusal);
        }
        let is_in_doubt = is_rescued
            || refusal.is_some()
            || count == 0
            || files.iter().any(|file| file.condition == Condition::Missing);
        looking.weigh_unused(&dir, &mut files, is_in_doubt)?;
        files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(StoreInspection { files, refusal })
    }
}

/// Marks the file that the store is refused for, which may be intact in each of its frames.
fn blame(files: &mut [FileReport], refusal: &Error) {
    let mut segments = files.iter().filter(|file| file.kind == StoreFileKind::Segment);
    let last = segments.next_back().map(|file| file.path.clone());
    let (path, what) = match refusal {
        Error::Corrupted { what, location, .. } => (location.file.clone().or(last), *what),
        Error::RolledBack { cause: Some(ErrorCause::OlderLog), .. } => {
            (last, "the log ends too early")
        }
        Error::Exposed(path) => (Some(path.clone()), "it may be forged"),
        _ => return,
    };
    let is_mild =
        |file: &FileReport| matches!(file.condition, Condition::Good | Condition::Torn(_));
    for file in files.iter_mut().filter(|file| Some(&file.path) == path.as_ref() && is_mild(file)) {
        file.condition = Condition::Corrupted(what);
    }
}

struct Looking<'a> {
    fs: &'a dyn Fs,
    /// The store's name.
    name: &'a str,
    keys: Option<Keys>,
    each: &'a mut dyn FnMut(&FrameReport<'_>),
    /// Headers of snapshots that the log has, the last of each.
    headers: BTreeMap<StreamId, SnapshotHeader>,
}

impl Looking<'_> {
    fn segment(&mut self, path: &Path, last: bool) -> Result<FileReport> {
        let mut report = FileReport::of(path.to_owned(), StoreFileKind::Segment, Condition::Good);
        let file = self.fs.at(path).open_read()?;
        let mut reader = SegmentReader::new(&*file, path, last, Some(0))?;
        while let Some(step) = reader.next()? {
            let (offset, entry, condition) = match step {
                SegmentItem::Record(record) => {
                    let (entry, opened) = self.frame(record.kind, reader.data());
                    if let Some(Err(error @ Error::EarlierRelease { .. })) = opened {
                        return Err(error.in_file(path));
                    }
                    let condition = match record.check {
                        Check::DataAltered | Check::Unfollowed => {
                            Condition::Corrupted("an altered frame")
                        }
                        Check::FieldAltered => Condition::Corrupted("an altered CRC"),
                        Check::Good | Check::Unverified => Condition::of(opened),
                    };
                    (record.offset, entry, condition)
                }
                SegmentItem::ChainBroken { offset } => {
                    (offset, None, Condition::Corrupted("a broken chain of CRCs"))
                }
                SegmentItem::Corruption { offset, what, .. } => {
                    (offset, None, Condition::Corrupted(what))
                }
                SegmentItem::End { offset, tail } => match tail {
                    Tail::Clean => continue,
                    Tail::Torn(what) => (offset, None, Condition::Torn(what)),
                    Tail::Corrupted(what) => (offset, None, Condition::Corrupted(what)),
                    Tail::Garbage { at, .. } if last => {
                        (at, None, Condition::Torn("bytes after the last frame"))
                    }
                    Tail::Garbage { at, .. } => {
                        (at, None, Condition::Corrupted("bytes after the last frame"))
                    }
                },
            };
            self.report(&mut report, offset, entry, condition);
        }
        if report.frames == 0 {
            report.condition = Condition::Corrupted("a segment without frames");
        }
        Ok(report)
    }

    fn report(
        &mut self,
        file: &mut FileReport,
        offset: u64,
        entry: Option<LogId>,
        condition: Condition,
    ) {
        (self.each)(&FrameReport { path: &file.path, offset, entry, condition: condition.clone() });
        file.frames += 1;
        if condition.severity() > file.condition.severity() {
            file.condition = condition;
        }
    }

    /// Returns the entry id that a frame claims and the result of opening it, which is `None`
    /// without keys.
    fn frame(&mut self, kind: Frame, data: &[u8]) -> (Option<LogId>, Option<Result<()>>) {
        let short = || Error::corrupted("the frame is too short");
        let mut entry = None;
        let mut open = || match kind {
            RECORD => {
                let (id, prev, sealed) = format::parse_record(data)?;
                entry = Some(id);
                Log::dek_of(sealed)?;
                let mut record = sealed.to_vec();
                let Some(keys) = &self.keys else { return Ok(false) };
                let after = LogId { era: prev, ..LogId::START };
                let opened = keys.log.open_batch(after, &mut [(id, &mut record)]);
                let opened = opened.map_err(|(_, error)| error);
                // What was opened is plaintext.
                drop(crate::secret::SecretBytes::from_vec(record));
                opened.map(|()| true)
            }
            STATE => {
                let sealed = data.get(16..).ok_or_else(short)?;
                Cells::dek_of(sealed)?;
                let Some(keys) = &self.keys else { return Ok(false) };
                format::without_extra(keys.cells.open_state(sealed)?).map(|_| true)
            }
            META => {
                let (sequence, sealed) = format::number(data).ok_or_else(short)?;
                Cells::dek_of(sealed)?;
                let Some(keys) = &self.keys else { return Ok(false) };
                frames::open_meta(&keys.cells, sequence, sealed).map(|_| true)
            }
            SNAPSHOT => {
                let (header, _) = format::parse_snapshot(data)?;
                Streams::dek_of(&header[..])?;
                let Some(keys) = &self.keys else { return Ok(false) };
                let id = keys.streams.id_of(STREAM, &header)?;
                self.headers.insert(id, header);
                Ok(true)
            }
            TABLE => table::decode(data).map(|_| true),
            Frame::Metadata => {
                let owner = format::parse_owner(data)?;
                match &self.keys {
                    Some(keys) if keys.keyspace.id() != owner => {
                        Err(Error::corrupted("of another keyspace"))
                    }
                    _ => Ok(true),
                }
            }
            _ => Ok(true),
        };
        let opened = match open() {
            Ok(true) => Some(Ok(())),
            Ok(false) => None,
            Err(error) => Some(Err(error)),
        };
        (entry, opened)
    }

    fn other(&mut self, dir: &Path, path: PathBuf) -> Result<FileReport> {
        if path == HighWater::path(dir) {
            return self.high_water(dir, path);
        }
        if names::is_temp(&path)
            || [names::LOCK, names::RESERVE, names::HEADER, names::LOSS]
                .iter()
                .any(|it| path.ends_with(it))
        {
            return Ok(FileReport::of(path, StoreFileKind::Temporary, Condition::Unused));
        }
        if !names::is_snapshot(&path) {
            return Ok(FileReport::of(path, StoreFileKind::Foreign, Condition::Unused));
        }
        let named = self.headers.iter().find(|(id, _)| is_named(&path, **id));
        let condition = match (&self.keys, named) {
            (Some(keys), Some((_, header))) => self.snapshot(&keys.streams, &path, header)?,
            (None, _) => Condition::Unopened,
            (Some(_), None) => Condition::Unused,
        };
        Ok(FileReport::of(path, StoreFileKind::Snapshot, condition))
    }

    fn snapshot(
        &self,
        streams: &Streams,
        path: &Path,
        header: &SnapshotHeader,
    ) -> Result<Condition> {
        let file = Arc::from(self.fs.at(path).open_read()?);
        let reader = open_stream(streams, file, header.clone());
        let opened = reader.and_then(|mut reader| reader.verify()).and_then(|()| {
            let is_marked = is_marked(self.fs, path, self.name, true)?;
            is_marked.then_some(()).ok_or_else(|| Error::corrupted("an altered marker"))
        });
        Ok(Condition::of(Some(opened)))
    }

    /// Checks the copy of the snapshot's header, and with it a snapshot that the log does not name. A log that
    /// `is_in_doubt` cannot show that any file is unused.
    fn weigh_unused(&self, dir: &Path, files: &mut [FileReport], is_in_doubt: bool) -> Result<()> {
        let path = dir.join(names::HEADER);
        let copy = self.keys.as_ref().map(|keys| {
            let bytes = fs::read(self.fs, &path, STREAM_HEADER_LEN)?.into_boxed_slice();
            let header: SnapshotHeader =
                bytes.try_into().map_err(|_| Error::corrupted("the header is too short"))?;
            Ok((keys.streams.id_of(STREAM, &header)?, header, &keys.streams))
        });
        let (copy, mut fault) = match copy.transpose() {
            Ok(copy) => (copy, None),
            Err(error) => (None, Some(error)),
        };
        for file in files.iter_mut().filter(|file| file.condition == Condition::Unused) {
            let is_data = file.kind == StoreFileKind::Snapshot || names::is_temp(&file.path);
            file.condition = match &copy {
                None if file.path == path && fault.is_some() => {
                    Condition::of(fault.take().map(Err))
                }
                Some((id, header, streams)) if is_data && is_named(&file.path, *id) => {
                    self.snapshot(streams, &file.path, header)?
                }
                _ if is_data && is_in_doubt => Condition::Unopened,
                _ => continue,
            };
        }
        Ok(())
    }

    fn high_water(&mut self, dir: &Path, path: PathBuf) -> Result<FileReport> {
        let mut report = FileReport::of(path, StoreFileKind::HighWater, Condition::Good);
        let mut conditions = Vec::new();
        let cells = match HighWater::sealed(self.fs, dir) {
            Err(Error::Corrupted { what, .. }) => {
                report.condition = Condition::Corrupted(what);
                return Ok(report);
            }
            cells => cells?,
        };
        for cell in cells {
            conditions.push(Condition::of(match &self.keys {
                Some(keys) => Some(high_water::open(&keys.cells, &cell).map(drop)),
                None => Cells::dek_of(&cell).map(drop).map_or_else(|e| Some(Err(e)), |()| None),
            }));
        }
        for (offset, condition) in [0, 512].into_iter().zip(&conditions) {
            self.report(&mut report, offset, None, condition.clone());
        }
        // One of the two is enough.
        if let Some(condition) = conditions.into_iter().min_by_key(Condition::severity) {
            report.condition = condition;
        }
        Ok(report)
    }
}

/// Returns `true` for the files of the snapshot `id`.
fn is_named(path: &Path, id: StreamId) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&id.to_string()))
}

impl FileReport {
    const fn of(path: PathBuf, kind: StoreFileKind, condition: Condition) -> Self {
        Self { path, kind, condition, frames: 0 }
    }
}

impl Condition {
    fn of(opened: Option<Result<()>>) -> Self {
        match opened {
            None => Self::Unopened,
            Some(Ok(())) => Self::Good,
            Some(Err(Error::Corrupted { what, .. })) => Self::Corrupted(what),
            Some(Err(Error::UnknownDek(id))) => Self::UnknownDek(id),
            Some(Err(Error::Unauthentic)) => Self::Unauthentic,
            Some(Err(Error::RolledBack { .. })) => Self::Corrupted("newer than the key file"),
            Some(Err(Error::Unsupported { .. })) => Self::Corrupted("of another version"),
            Some(Err(_)) => Self::Corrupted("it cannot be read"),
        }
    }

    const fn severity(&self) -> u8 {
        match self {
            Self::Good => 0,
            Self::Unopened => 1,
            Self::Unused => 2,
            Self::Torn(_) => 3,
            Self::UnknownDek(_) => 4,
            Self::Unauthentic => 5,
            Self::Corrupted(_) => 6,
            Self::Missing => 7,
        }
    }
}
