//! Reading an installed snapshot and its metadata.

use core::fmt;
use std::io::{self, Read, Seek, SeekFrom};

use nodeseal::seal::StreamId;
use nodeseal::{Error, Store};

use crate::format::MAX_SNAPSHOT_META;
use crate::stream;

/// First byte of what a snapshot's header holds. The length of the state machine's part follows, in 8
/// bytes, little-endian.
const FORM: u8 = 1;

/// A seekable reader of the plaintext that the state machine wrote to an installed snapshot.
pub struct SnapshotReader {
    stream: nodeseal::store::SnapshotReader,
    /// Length of the state machine's part; the metadata comes after it.
    len: u64,
    position: u64,
}

/// The metadata of a snapshot, encoded, and its reader.
pub(super) type Found = (Vec<u8>, SnapshotReader);

/// Returns what the header of a snapshot holds whose state machine wrote `len` bytes.
pub(crate) fn header(len: u64) -> [u8; 9] {
    let mut header = [FORM; 9];
    header[1..].copy_from_slice(&len.to_le_bytes());
    header
}

/// Returns the length in a [`header`].
pub(crate) fn state_len(header: &[u8]) -> Result<u64, Error> {
    let len = header.strip_prefix(&[FORM]).and_then(|len| len.try_into().ok());
    len.map(u64::from_le_bytes).ok_or_else(stream_of_another_form)
}

/// Opens the snapshot of a store.
pub(crate) fn current(store: &Store) -> Result<Option<Found>, Error> {
    store.snapshot()?.map(open).transpose()
}

pub(super) fn open(mut stream: nodeseal::store::SnapshotReader) -> Result<Found, Error> {
    let info = stream.info();
    let len = state_len(&info.meta)?;
    let size = info.len.checked_sub(len).and_then(|size| usize::try_from(size).ok());
    let size = size.filter(|size| *size <= MAX_SNAPSHOT_META).ok_or_else(stream_of_another_form)?;
    let mut meta = vec![0; size];
    stream.seek(SeekFrom::Start(len)).map_err(Error::Stream)?;
    stream.read_exact(&mut meta).map_err(Error::Stream)?;
    stream.rewind().map_err(Error::Stream)?;
    Ok((meta, SnapshotReader { stream, len, position: 0 }))
}

fn stream_of_another_form() -> Error {
    stream("this version of nodeseal-raft cannot read the snapshot's format")
}

impl SnapshotReader {
    pub(super) fn id(&self) -> StreamId {
        self.stream.info().id
    }

    /// Returns the length of what the state machine wrote, in bytes.
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.len
    }

    /// Returns `true` if the state machine wrote nothing.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }
}

impl Read for SnapshotReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let left = self.len.saturating_sub(self.position);
        let count = usize::try_from(left).unwrap_or(usize::MAX).min(out.len());
        let count = self.stream.read(out.get_mut(..count).unwrap_or_default())?;
        self.position += count as u64;
        Ok(count)
    }
}

impl Seek for SnapshotReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = resolve(to, self.position, self.len)?;
        self.stream.seek(SeekFrom::Start(position))?;
        self.position = position;
        Ok(position)
    }
}

impl fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader")
            .field("len", &self.len)
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

/// Returns the position that a seek leads to.
pub(super) fn resolve(to: SeekFrom, position: u64, len: u64) -> io::Result<u64> {
    let position = match to {
        SeekFrom::Start(at) => Some(at),
        SeekFrom::Current(by) => position.checked_add_signed(by),
        SeekFrom::End(by) => len.checked_add_signed(by),
    };
    position.ok_or_else(|| io::ErrorKind::InvalidInput.into())
}
