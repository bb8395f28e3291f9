//! Adapts a snapshot's file to `Read`, `Write` and `Seek`.

use core::fmt;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::{Arc, Weak};

use super::HEADER;
use crate::fs::{File, is_full};
use crate::process::Process;
use crate::seal::STREAM_HEADER_LEN;
use crate::store::Inner;
use crate::store::format::SnapshotHeader;

/// A snapshot file whose header is stored elsewhere.
pub struct SnapshotFile {
    pub(super) file: Arc<dyn File>,
    pub(super) header: SnapshotHeader,
    position: u64,
    /// The process that may write.
    process: Process,
    /// The store that can free space for a write.
    pub(super) store: Weak<Inner>,
}

impl SnapshotFile {
    pub(super) fn new(file: Arc<dyn File>, header: SnapshotHeader) -> Self {
        Self { file, header, position: 0, process: Process::current(), store: Weak::new() }
    }

    /// Writes to the file, on a full disk in the space of the previous snapshot's spare.
    pub(super) fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        match self.file.write_all_at(bytes, offset) {
            Err(e) if is_full(&e) && self.store.upgrade().is_some_and(|it| it.give_up_spare()) => {
                self.file.write_all_at(bytes, offset)
            }
            written => written,
        }
    }

    /// Returns the position if it is within the header.
    fn in_header(&self) -> Option<usize> {
        usize::try_from(self.position).ok().filter(|at| *at < STREAM_HEADER_LEN)
    }

    fn advance(&mut self, count: usize) -> io::Result<usize> {
        let more = u64::try_from(count).map_err(io::Error::other)?;
        self.position = self.position.checked_add(more).ok_or(io::ErrorKind::FileTooLarge)?;
        Ok(count)
    }
}

impl Read for SnapshotFile {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = match self.in_header() {
            Some(at) => {
                let rest = self.header.get(at..).unwrap_or_default();
                let count = rest.len().min(out.len());
                for (to, from) in out.iter_mut().zip(rest) {
                    *to = *from;
                }
                count
            }
            None => self.file.read_at(out, self.position)?,
        };
        self.advance(count)
    }
}

impl Write for SnapshotFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = match self.in_header() {
            Some(at) => {
                let rest = self.header.get_mut(at..).unwrap_or_default();
                let count = rest.len().min(bytes.len());
                for (to, from) in rest.iter_mut().zip(bytes) {
                    *to = *from;
                }
                count
            }
            None => {
                self.process.check().map_err(io::Error::other)?;
                self.write_at(bytes, self.position)?;
                bytes.len()
            }
        };
        self.advance(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for SnapshotFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(at) => Some(at),
            SeekFrom::End(offset) => self.file.len()?.max(HEADER).checked_add_signed(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

impl fmt::Debug for SnapshotFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotFile").field("position", &self.position).finish_non_exhaustive()
    }
}
