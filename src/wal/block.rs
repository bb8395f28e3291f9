//! Buffered reads of a segment file.

use std::io;
use std::path::Path;

use crate::error::{Error, Result};
use crate::fs::File;
use crate::length::wide;
use crate::secret::SecretBytes;

/// The read size in bytes. It is small under a fuzzer, so that small inputs also cross block
/// boundaries.
const BLOCK: usize = if cfg!(nodeseal_fuzzing) { 512 } else { 64 * 1024 };
static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// A file that is read mostly forwards, through one block of memory.
///
/// The block is wiped in the end: a log may hold entries that are not sealed.
#[derive(Debug)]
pub(crate) struct BlockFile<'a> {
    file: &'a dyn File,
    path: &'a Path,
    len: u64,
    start: u64,
    block: SecretBytes,
}

impl<'a> BlockFile<'a> {
    /// # Errors
    ///
    /// Returns an error if the length cannot be read.
    pub(crate) fn new(file: &'a dyn File, path: &'a Path) -> Result<Self> {
        let len = file.at(path).len()?;
        Ok(Self { file, path, len, start: 0, block: SecretBytes::with_capacity(BLOCK) })
    }

    /// Returns the file's length when it was opened, in bytes.
    pub(crate) const fn len(&self) -> u64 {
        self.len
    }

    /// Fills `out` from `offset`.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] if the file has shrunk, or with an I/O error.
    #[inline]
    pub(crate) fn read(&mut self, offset: u64, out: &mut [u8]) -> Result<()> {
        let Some(held) = self.inside(offset).get(..out.len()) else {
            return self.read_across(offset, out);
        };
        out.copy_from_slice(held);
        Ok(())
    }

    fn read_across(&mut self, mut offset: u64, out: &mut [u8]) -> Result<()> {
        let mut rest = out;
        while !rest.is_empty() {
            if rest.len() >= BLOCK {
                let read = self.read_some(offset, rest)?;
                rest = rest.get_mut(read..).unwrap_or_default();
                offset = offset.saturating_add(wide(read));
                continue;
            }
            let held = self.held(offset)?;
            let count = held.len().min(rest.len());
            let (now, later) = rest.split_at_mut(count);
            now.copy_from_slice(held.get(..count).unwrap_or_default());
            offset = offset.saturating_add(wide(count));
            rest = later;
        }
        Ok(())
    }

    /// Returns the offset of the first byte at or after `offset` that is not zero.
    pub(crate) fn find_nonzero(&mut self, mut offset: u64) -> Result<Option<u64>> {
        while offset < self.len {
            let held = self.held(offset)?;
            if ZEROS.get(..held.len()) != Some(held) {
                let at = held.iter().position(|byte| *byte != 0).unwrap_or(0);
                return Ok(Some(offset.saturating_add(wide(at))));
            }
            offset = offset.saturating_add(wide(held.len()));
        }
        Ok(None)
    }

    /// At least one byte from `offset` on, out of the block.
    fn held(&mut self, offset: u64) -> Result<&[u8]> {
        if self.inside(offset).is_empty() {
            let start = offset - offset % 8;
            self.block.resize(BLOCK);
            let mut block = core::mem::take(&mut self.block);
            let read = self.read_some(start, block.expose_mut());
            self.block = block;
            self.block.resize(*read.as_ref().unwrap_or(&0));
            self.start = start;
            read?;
        }
        match self.inside(offset) {
            [] => Err(self.shorter(offset)),
            held => Ok(held),
        }
    }

    /// Returns what the block holds from `offset` on.
    #[inline]
    fn inside(&self, offset: u64) -> &[u8] {
        let from = offset.checked_sub(self.start).and_then(|from| usize::try_from(from).ok());
        from.and_then(|from| self.block.expose().get(from..)).unwrap_or_default()
    }

    fn read_some(&self, offset: u64, out: &mut [u8]) -> Result<usize> {
        loop {
            match self.file.read_at(out, offset) {
                Ok(0) => return Err(self.shorter(offset)),
                Ok(read) => return Ok(read.min(out.len())),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(Error::io("read", self.path, e)),
            }
        }
    }

    fn shorter(&self, offset: u64) -> Error {
        Error::corrupted("the file became shorter while it was read")
            .in_file(self.path)
            .at_offset(offset)
    }
}
