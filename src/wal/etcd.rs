//! Writing etcd's own segments.

mod writer;

use core::fmt;
use std::path::{Path, PathBuf};

use super::frame::RecordType;
use super::frames::Frames;
use super::name::SegmentName;
use super::segment::{SegmentItem, SegmentReader, Tail};
use crate::error::{Error, Result};
use crate::fs::{self, File, Fs, Lock};
use crate::length::wide;

#[allow(unused_imports, reason = "for whole logs: what is salvaged or imported")]
pub(crate) use writer::EtcdWriter;

/// The size in bytes to which a segment is preallocated, and at which it is rolled. It is smaller for fuzzing,
/// which would otherwise spend its time reading zeros.
pub(crate) const SEGMENT_SIZE: u64 = if cfg!(nodeseal_fuzzing) { 8 << 10 } else { 64_000_000 };
/// The number of frame bytes buffered before a write.
const BUFFER: usize = 128 << 10;

/// A segment that is being written, under a temporary name until [`Draft::publish`].
///
/// etcd ignores and overwrites files with the temporary name, so a crash never leaves a partial
/// segment.
pub(crate) struct Draft<'a> {
    fs: &'a dyn Fs,
    dir: PathBuf,
    temp: PathBuf,
    out: Segment,
}

/// An open segment: its frames, up to its end.
struct Segment {
    name: SegmentName,
    path: PathBuf,
    file: Box<dyn File>,
    frames: Frames,
    /// Offset after the frames that were written.
    written: u64,
}

impl<'a> Draft<'a> {
    /// Begins the segment that will be named `name` in `dir`, preallocated to `size` bytes.
    /// `chain` is the CRC where the segment before it ends, 0 for the first one; `metadata` must
    /// be the same in all segments of a log.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    pub(crate) fn begin(
        fs: &'a dyn Fs,
        dir: &Path,
        name: SegmentName,
        chain: u32,
        metadata: &[u8],
        size: u64,
    ) -> Result<Self> {
        // Etcd's own names, which alternate.
        let temp = dir.join(format!("{}.tmp", name.sequence % 2));
        fs::remove_if_there(fs, &temp)?;
        let file = fs::create_in_dir(fs, &temp)?;
        // Not `allocate`, which writes zeros: dockerd reserves the blocks itself when it opens.
        file.set_len(size).map_err(|e| Error::io("allocate", &temp, e))?;
        let path = dir.join(name.to_string());
        let mut out = Segment { name, path, file, frames: Frames::new(chain), written: 0 };
        out.frames.put_crc()?;
        out.put(RecordType::Metadata, &[metadata])?;
        Ok(Self { fs, dir: dir.to_owned(), temp, out })
    }

    /// Adds a record.
    ///
    /// # Errors
    ///
    /// Returns any I/O error, or [`Misuse::TooLarge`](crate::Misuse::TooLarge).
    pub(crate) fn put(&mut self, kind: RecordType, parts: &[&[u8]]) -> Result<()> {
        self.out.put(kind, parts)
    }

    /// Returns the CRC after its frames.
    pub(crate) const fn chain(&self) -> u32 {
        self.out.frames.chain()
    }

    /// Takes the lock that a process needs to open the log. The lock survives the rename.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Busy`], or any other I/O error.
    pub(crate) fn lock(&self) -> Result<Box<dyn Lock>> {
        self.fs.at(&self.temp).lock_open()
    }

    /// Makes all of it durable, still under its temporary name.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    pub(crate) fn sync(&mut self) -> Result<()> {
        self.out.flush()?;
        self.out.file.at(&self.temp).sync()
    }

    /// Reads it again as it is on the disk: every frame, and that the chain ends where it should.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] if it does not, or any other I/O error.
    pub(crate) fn read_back(&self) -> Result<()> {
        let file = self.fs.at(&self.temp).open_read()?;
        let mut reader = SegmentReader::new(&*file, &self.temp, true, None)?;
        let mut sound = true;
        while let Some(step) = reader.next()? {
            sound &= match step {
                SegmentItem::Record(record) => record.check.is_sound(),
                SegmentItem::End { tail, .. } => tail == Tail::Clean,
                SegmentItem::Corruption { .. } | SegmentItem::ChainBroken { .. } => false,
            };
        }
        if sound && reader.chain() == Some(self.chain()) {
            return Ok(());
        }
        let what = "the segment that was just written cannot be read back";
        Err(Error::corrupted(what).in_file(&self.temp))
    }

    /// Gives the segment its name, once [`Draft::sync`] returned, and makes that durable.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    pub(crate) fn publish(self) -> Result<PathBuf> {
        self.named().map(|segment| segment.path)
    }

    fn named(self) -> Result<Segment> {
        let path = &self.out.path;
        self.fs.at(&self.temp).rename(path)?;
        self.fs.at(&self.dir).sync_dir()?;
        Ok(self.out)
    }

    /// Removes what was written, after a failure.
    pub(crate) fn discard(self) {
        let _ = self.fs.remove(&self.temp);
    }
}

impl Segment {
    fn put(&mut self, kind: RecordType, parts: &[&[u8]]) -> Result<()> {
        self.frames.put(kind, parts)?;
        if self.frames.bytes().len() >= BUFFER { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        let chain = self.frames.chain();
        let frames = core::mem::replace(&mut self.frames, Frames::new(chain));
        let bytes = frames.bytes();
        self.file.at(&self.path).write_all_at(bytes, self.written)?;
        self.written = self.written.saturating_add(wide(bytes.len()));
        self.frames = Frames::reuse(frames.into_bytes(), chain);
        Ok(())
    }
}

/// Cuts a segment off after its last frame, which ends at `end`: zeros that were preallocated, or a
/// write that did not finish.
///
/// # Errors
///
/// Returns any I/O error.
pub(crate) fn cut_off(file: &dyn File, path: &Path, end: u64) -> Result<()> {
    file.at(path).set_len(end)?;
    file.at(path).sync()
}

impl fmt::Debug for Draft<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Draft").field("name", &self.out.name).finish_non_exhaustive()
    }
}
