//! The reserve: a file of zeros whose space lets a full disk declare a leak, purge the log and open the store.
//!
//! A declaration needs free blocks for a new segment and a new key file. Nothing reads the reserve, and no call fails
//! for its sake.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::{MutexGuard, PoisonError};

use super::{Inner, names};
use crate::error::{Error, Result};
use crate::fs::{Fs, is_full};

/// The bytes that a leak needs besides the next segment: for its entry, its audit events, and the key file twice.
/// XFS also creates no file unless about 256 KiB are free.
const BESIDES: u64 = 336 << 10;
/// The file grows by this many bytes, so that it does not follow every change of the metadata.
const STEP: u64 = 32 << 10;

impl Inner {
    /// Returns the length that the file is known to have. Its lock comes after the writer's.
    fn reserved(&self) -> MutexGuard<'_, u64> {
        self.reserved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the reserve large enough, if there is space.
    pub(super) fn fill_reserve(&self) {
        let len = self.room_for_next(&self.writer()).saturating_add(BESIDES).next_multiple_of(STEP);
        let mut reserved = self.reserved();
        if *reserved < len && self.extend_reserve(len).is_ok() {
            *reserved = len;
        }
    }

    fn extend_reserve(&self, len: u64) -> Result<()> {
        let path = self.dir.join(names::RESERVE);
        let file = match self.fs.open_write(&path) {
            Err(e) if e.kind() == ErrorKind::NotFound => names::create(&*self.fs, &path)?,
            opened => opened.map_err(|e| Error::io("open", &path, e))?,
        };
        let before = file.at(&path).len()?;
        if before >= len {
            return Ok(());
        }
        // Only if as much again stays free: the leak that took the reserve may not be finished.
        let made = file.at(&path).allocate(len.saturating_mul(2));
        file.at(&path).set_len(if made.is_ok() { len } else { before }).and(made)
    }

    /// Frees up to `bytes` of the reserve. Returns `true` if that freed any space.
    pub(super) fn free_reserve(&self, bytes: u64) -> bool {
        let mut reserved = self.reserved();
        *reserved = 0;
        free(&*self.fs, &self.dir, bytes)
    }

    /// Returns `true` if `error` is for lack of space, and the reserve has given some.
    pub(super) fn yields_to(&self, error: &Error) -> bool {
        lacks_space(error) && self.intact().is_ok() && self.free_reserve(u64::MAX)
    }
}

pub(super) fn lacks_space(error: &Error) -> bool {
    matches!(error, Error::Io { source, .. } if is_full(source))
}

/// Like [`Inner::free_reserve`], while the store opens.
pub(super) fn free(fs: &dyn Fs, dir: &Path, bytes: u64) -> bool {
    let freed = fs.open_write(&dir.join(names::RESERVE)).and_then(|file| {
        let len = file.len()?;
        file.set_len(len.saturating_sub(bytes)).map(|()| len > 0)
    });
    freed.unwrap_or(false)
}

#[cfg(feature = "cluster")]
impl super::Store {
    /// Frees the reserve for an entry that declares a leak.
    pub(crate) fn free_reserve(&self) {
        if self.inner.writable().is_ok() {
            self.inner.free_reserve(u64::MAX);
        }
    }
}
