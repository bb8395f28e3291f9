//! Streams that are written and read in one pass: a value that holds a content key, then the chunks of a sealed stream.
//!
//! All chunks are full but the last, which may be empty. So a reader knows the last one without looking ahead.

use std::io::{self, Read, Write};

use super::DataKeys;
use super::head::{HEAD_LEN, Kind};
use crate::crypto::{random, xchacha};
use crate::error::{Error, Result};
use crate::seal::{CHUNK_OVERHEAD, fill, open_chunk, seal_chunk};
use crate::secret::{KEY_LEN, SecretBytes, SecretKey};

const HEADER_LEN: usize = HEAD_LEN + xchacha::OVERHEAD + KEY_LEN;
/// The length of a full chunk, in bytes.
const FULL: usize = CHUNK_OVERHEAD + (64 << 10);

impl DataKeys {
    /// Seals what `write` writes, to `out`, in constant memory. The stream is complete only if this succeeds.
    ///
    /// A stream has a key and a buffer of its own, so it pays from about 64 KiB. Seal anything shorter as a value.
    ///
    /// `name` is a declared name with a place, such as `state@m1`. The stream opens under any name with this label.
    /// **Keep the stored keys outside the stream**, or a sealed backup locks them in.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{DataKeys, UnlockKey};
    /// # let unlock_key = UnlockKey::generate()?;
    /// # let stored = DataKeys::create("prod", &["state@m1", "state@m2"], &unlock_key)?;
    /// # let keys = DataKeys::unlock(&stored, "prod", &unlock_key)?;
    /// let mut sent = Vec::new();
    /// keys.check(&stored)?.seal_stream("state@m1", &mut sent, |out| out.write_all(b"the whole state"))?;
    /// let backup = (stored, sent);
    ///
    /// let keys = DataKeys::unlock(&backup.0, "prod", &unlock_key)?;
    /// let mut state = nodeseal::secret::SecretBytes::new();
    /// keys.open_stream("state@m2", &backup.1[..], |input| std::io::copy(input, &mut state))?;
    /// assert_eq!(state.expose(), b"the whole state");
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::seal_entry`], or with [`Error::Stream`] if `out` or `write` fails.
    pub fn seal_stream<T>(
        &self,
        name: &str,
        mut out: impl Write,
        write: impl FnOnce(&mut dyn Write) -> io::Result<T>,
    ) -> Result<T> {
        let (label, content) = (self.names.placed(name)?, random::key()?);
        let header = self.seal_as(Kind::Stream, label, &[], content.expose())?;
        out.write_all(&header).map_err(Error::Stream)?;
        let mut chunks = Chunks::new(&mut out as &mut dyn Write, content);
        let written = write(&mut chunks);
        let written = chunks.outcome(written)?;
        chunks.seal()?;
        out.flush().map_err(Error::Stream)?;
        Ok(written)
    }

    /// Lets `read` read the plaintext of the stream that fills the rest of `input`, in constant memory.
    ///
    /// `read` gets only authentic bytes, but the stream may turn out to be truncated. Its result is returned once the
    /// whole stream has opened: install nothing before that. Reload the keys first, because a call that fails has already
    /// consumed the stream's header.
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::open_entry`], or with [`Error::Stream`] if `input` or `read` fails.
    pub fn open_stream<T>(
        &self,
        name: &str,
        mut input: impl Read,
        read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
    ) -> Result<T> {
        let (label, mut header) = (self.names.placed(name)?, [0; HEADER_LEN]);
        let len = fill(&mut header, &mut input).map_err(Error::Stream)?;
        let opened = self.open_as(Kind::Stream, label, &[], &header[..len])?;
        let opened: &[u8; KEY_LEN] = opened.expose().try_into().map_err(|_| truncated())?;
        let content = SecretKey::init(|key| key.copy_from_slice(opened));
        let mut chunks = Chunks::new(&mut input as &mut dyn Read, content);
        chunks.open()?;
        let result = read(&mut chunks);
        let result = chunks.outcome(result)?;
        while chunks.chunk.len() == FULL {
            chunks.open()?;
        }
        Ok(result)
    }
}

fn truncated() -> Error {
    Error::corrupted("the stream is truncated")
}

/// The chunks of one stream, on their way to or from `io`.
struct Chunks<Io> {
    io: Io,
    content: SecretKey,
    /// Prefix, tag and the plaintext of one chunk.
    chunk: SecretBytes,
    index: u64,
    /// The part of `chunk` that was read.
    at: usize,
    /// Kept here, so that it counts even if the caller's function ignores it.
    failed: Option<Error>,
}

impl<Io> Chunks<Io> {
    fn new(io: Io, content: SecretKey) -> Self {
        let mut chunk = SecretBytes::with_capacity(FULL);
        chunk.resize(CHUNK_OVERHEAD);
        Self { io, content, chunk, index: 0, at: CHUNK_OVERHEAD, failed: None }
    }

    /// Takes a step if it is due. After a failure none is taken.
    fn step(&mut self, due: bool, step: fn(&mut Self) -> Result<()>) -> io::Result<()> {
        if due && self.failed.is_none() {
            // This stays if `io` panics.
            self.failed = Some(Error::Poisoned);
            self.failed = step(self).err();
        }
        self.failed.as_ref().map_or(Ok(()), |error| Err(io::Error::other(error.to_string())))
    }

    fn outcome<T>(&mut self, result: io::Result<T>) -> Result<T> {
        self.failed.take().map_or_else(|| result.map_err(Error::Stream), Err)
    }
}

impl Chunks<&mut dyn Write> {
    fn seal(&mut self) -> Result<()> {
        let last = self.chunk.len() < FULL;
        seal_chunk(&self.content, self.chunk.expose_mut(), self.index, last)?;
        self.io.write_all(self.chunk.expose()).map_err(Error::Stream)?;
        self.chunk.cut_sealed(CHUNK_OVERHEAD);
        self.index += 1;
        Ok(())
    }
}

impl Write for Chunks<&mut dyn Write> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.get(..FULL - self.chunk.len()).unwrap_or(bytes);
        self.chunk.extend_from_slice(taken);
        self.step(self.chunk.len() == FULL, Self::seal).map(|()| taken.len())
    }

    /// Does nothing: a chunk is written when it is full.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Chunks<&mut dyn Read> {
    fn open(&mut self) -> Result<()> {
        self.chunk.resize(FULL);
        let len = fill(self.chunk.expose_mut(), &mut self.io).map_err(Error::Stream)?;
        if len < CHUNK_OVERHEAD {
            return Err(truncated());
        }
        self.chunk.resize(len);
        open_chunk(&self.content, self.chunk.expose_mut(), self.index, len < FULL)?;
        (self.index, self.at) = (self.index + 1, CHUNK_OVERHEAD);
        Ok(())
    }
}

impl Read for Chunks<&mut dyn Read> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.step(self.at == FULL, Self::open)?;
        let count = self.chunk.expose().get(self.at..).unwrap_or_default().read(out)?;
        self.at += count;
        Ok(count)
    }
}
