//! A file with a cursor, for stream readers and writers.

use std::io::{self, Read, Seek, SeekFrom, Write};

use super::File;

pub(crate) struct Positioned {
    file: Box<dyn File>,
    position: u64,
}

impl Positioned {
    pub(crate) const fn new(file: Box<dyn File>) -> Self {
        Self { file, position: 0 }
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn advance(&mut self, count: usize) -> io::Result<usize> {
        let more = u64::try_from(count).map_err(io::Error::other)?;
        self.position = self.position.checked_add(more).ok_or(io::ErrorKind::FileTooLarge)?;
        Ok(count)
    }
}

impl Read for Positioned {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(out, self.position)?;
        self.advance(count)
    }
}

impl Write for Positioned {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_all_at(bytes, self.position)?;
        self.advance(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for Positioned {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(at) => Some(at),
            SeekFrom::End(offset) => self.file.len()?.checked_add_signed(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
