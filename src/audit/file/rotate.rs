//! Where one file ends and the next begins.

use core::time::Duration;
use std::io::ErrorKind::NotFound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use sha2::{Digest, Sha256};

use super::read::Reader;
use super::{End, FileSink, Tail, beside, earlier, lock};
use crate::audit::{AuditKey, Event};
use crate::error::{Error, Result};
use crate::fs::{self, Fs, RealFs};
use crate::grant::Time;

/// Size after which a file ends, in bytes: some 4500 lines, which are checked in about 10 ms.
pub(super) const SIZE: u64 = 1 << 20;

impl FileSink {
    /// Sets the size from which on the next event begins another file, in bytes; 1 MiB if it is not called.
    /// Opening reads one file whole.
    #[must_use]
    pub fn rotate_at(mut self, bytes: u64) -> Self {
        self.size = bytes;
        self
    }

    /// Sets the age of a file's first line from which on the next event begins another file, by the
    /// times of the events, in whole seconds. Without it a file has any age.
    #[must_use]
    pub fn rotate_after(mut self, age: Duration) -> Self {
        self.age = Some(age);
        self
    }

    /// Begins a new audit file in the place of one that is corrupted or missing, with `event` as its first
    /// line. Whatever is there becomes the latest of the earlier files, and its name is returned.
    ///
    /// The new file has a new random key, so that nothing from before can be put in its place. `keep` must
    /// store the key durably, in the place of the old one. The first line binds the latest earlier file as it
    /// is now, and through it the ones before, if its own first line is whole.
    ///
    /// # Errors
    ///
    /// [`Error::Busy`]; [`Error::Io`]; the error of `keep`. What is there may not open then: call this again.
    pub fn restart(
        path: impl Into<PathBuf>,
        event: &Event,
        keep: impl FnOnce(&AuditKey) -> Result<()>,
    ) -> Result<(Self, Option<PathBuf>)> {
        Self::restart_on(Arc::new(RealFs), path.into(), event, keep)
    }

    pub(crate) fn restart_on(
        fs: Arc<dyn Fs>,
        path: PathBuf,
        event: &Event,
        keep: impl FnOnce(&AuditKey) -> Result<()>,
    ) -> Result<(Self, Option<PathBuf>)> {
        let lock = lock(&*fs, &path)?;
        let key = AuditKey::generate()?;
        keep(&key)?;
        let mut last = earlier::numbers(&*fs, &path)?.into_iter().max().unwrap_or(0);
        let aside = earlier::name(&path, last + 1);
        let aside = match fs.rename(&path, &aside) {
            Err(e) if e.kind() == NotFound => None,
            renamed => renamed.map(|()| Some(aside)).map_err(|e| Error::io("rename", &path, e))?,
        };
        last += u64::from(aside.is_some());
        // Before the next one takes the name: a rename that is lost after it would lose the file.
        let dir = fs::folder(&path);
        fs.sync_dir(dir).map_err(|e| Error::io("sync", dir, e))?;
        let before = match last {
            0 => Sha256::new(),
            _ => digest(&*fs, &earlier::name(&path, last))?,
        };
        let (mut tail, mut text) = (Tail::begin(last + 1, before), Vec::new());
        tail.write(event, false, &key.for_lines()?, &mut text);
        fs::replace(&*fs, &path, &text)?;
        let file = fs.open_write(&path).map_err(|e| Error::io("open", &path, e))?;
        let end = End::create(&*fs, &path, key.for_end()?, &tail.at)?;
        Ok((Self::new(fs, path, lock, &key, file, end, tail)?, aside))
    }

    /// Reports whether an event of this time is to begin another file.
    pub(super) fn is_due(&self, tail: &Tail, time: Time) -> bool {
        let old = |age: Duration| {
            let age = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
            let oldest = Time::from_nanos(time.nanos().saturating_sub(age)).to_string();
            // As texts, times are in their own order up to the seconds.
            tail.since.get(..SECONDS) <= oldest.get(..SECONDS)
        };
        tail.len > 0 && (tail.len >= self.size || self.age.is_some_and(old))
    }

    /// Copies the file to the name that it has as an earlier one. Returns `false` if there is no room for
    /// that: then it goes on growing.
    ///
    /// A copy, so that the file itself can be replaced at once, and is never missing.
    pub(super) fn keep(&self, number: u64) -> Result<bool> {
        let (fs, kept) = (&*self.fs, earlier::name(&self.path, number));
        let temp = beside(&kept, ".tmp");
        fs::remove_if_there(fs, &temp)?;
        match fs::copy(fs, &self.path, &temp) {
            Err(Error::Io { source, .. }) if fs::is_full(&source) => {
                fs::remove_if_there(fs, &temp)?;
                return Ok(false);
            }
            copied => copied?,
        }
        fs.rename(&temp, &kept).map_err(|e| Error::io("rename", &temp, e))?;
        let dir = fs::folder(&kept);
        fs.sync_dir(dir).map_err(|e| Error::io("sync", dir, e))?;
        Ok(true)
    }
}

/// The length of a time's text up to the seconds.
const SECONDS: usize = "2026-11-24T23:26:50".len();

fn digest(fs: &dyn Fs, path: &Path) -> Result<Sha256> {
    let file = fs.open_read(path).map_err(|e| Error::io("open", path, e))?;
    let (mut reader, mut digest) = (Reader::new(&*file, path), Sha256::new());
    while let Some(text) = reader.line()? {
        digest.update(text);
    }
    Ok(digest)
}
