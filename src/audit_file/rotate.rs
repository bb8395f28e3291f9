//! Rotation and restart of audit files.

use core::time::Duration;
use std::io::ErrorKind::NotFound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use sha2::{Digest, Sha256};

use super::read::Reader;
use super::{End, FileSink, Tail, earlier, lock};
use crate::audit::Event;
use crate::audit_file::AuditKey;
use crate::error::{Error, Result};
use crate::fs::{self, Fs, RealFs, with_suffix};
use crate::time::Time;

/// The default rotation size, in bytes: about 4,500 lines, which take about 10 ms to verify.
pub(super) const SIZE: u64 = 1 << 20;

impl FileSink {
    /// Sets the size in bytes at which the next event starts a new file. The default is 1 MiB. Opening reads the entire
    /// current file.
    #[must_use]
    pub fn rotate_at(mut self, bytes: u64) -> Self {
        self.size = bytes;
        self
    }

    /// Sets the age at which the next event starts a new file. Age is measured from the first line, in whole seconds of
    /// event time. By default there is no limit.
    #[must_use]
    pub fn rotate_after(mut self, age: Duration) -> Self {
        self.age = Some(age);
        self
    }

    /// Replaces a corrupted or missing audit file with a new one whose first line is `event`. An existing file becomes
    /// the newest earlier file, and its new path is returned.
    ///
    /// The new file has a new random key, so no older file can be substituted for it. `keep` must durably replace the
    /// old key with the new one. The first line binds the current contents of the newest earlier file. If that file's
    /// first line is intact, it binds the older files in turn.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Busy`], [`Error::Io`] or the error of `keep`. The audit file may then fail to open, so call
    /// this again.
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
        // Sync before reusing the name: losing the rename afterwards would lose the file.
        let dir = fs::parent_dir(&path);
        fs.at(dir).sync_dir().inspect_err(|_| {
            // A sync after a failed one proves nothing, so make the next attempt rename again.
            if let Some(aside) = &aside {
                let _ = fs.rename(aside, &path);
            }
        })?;
        let before = match last {
            0 => Sha256::new(),
            _ => digest(&*fs, &earlier::name(&path, last))?,
        };
        let (mut tail, mut text) = (Tail::begin(last + 1, before), Vec::new());
        tail.write(event, false, &key.for_lines()?, &mut text);
        fs::replace(&*fs, &path, &text)?;
        let file = fs.at(&path).open_write()?;
        let end = End::create(&*fs, &path, key.for_end()?, &tail.at)?;
        Ok((Self::new(fs, path, lock, &key, file, end, tail)?, aside))
    }

    /// Returns `true` if an event at `time` should start a new file.
    pub(super) fn is_due(&self, tail: &Tail, time: Time) -> bool {
        let old = |age: Duration| {
            let age = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
            let oldest = Time::from_nanos(time.nanos().saturating_sub(age)).to_string();
            // Up to the seconds, timestamps sort correctly as strings.
            tail.since.get(..SECONDS) <= oldest.get(..SECONDS)
        };
        tail.len > 0 && (tail.len >= self.size || self.age.is_some_and(old))
    }

    /// Copies the file to its rotated name. Returns `false` for lack of space or descriptors: the file then keeps
    /// growing.
    ///
    /// Copying lets the file be replaced atomically, so it is never missing.
    pub(super) fn keep(&self, number: u64) -> Result<bool> {
        let (fs, kept) = (&*self.fs, earlier::name(&self.path, number));
        let temp = with_suffix(&kept, ".tmp");
        fs::remove_if_there(fs, &temp)?;
        match fs::copy(fs, &self.path, &temp) {
            Err(Error::Io { source, .. })
                if fs::is_full(&source) || fs::lacks_descriptor(&source) =>
            {
                fs::remove_if_there(fs, &temp)?;
                return Ok(false);
            }
            copied => copied?,
        }
        fs.at(&temp).rename(&kept)?;
        let dir = fs::parent_dir(&kept);
        fs.at(dir).sync_dir()?;
        Ok(true)
    }
}

/// The length of a time's text up to the seconds.
const SECONDS: usize = "2026-11-24T23:26:50".len();

fn digest(fs: &dyn Fs, path: &Path) -> Result<Sha256> {
    let file = fs.at(path).open_read()?;
    let (mut reader, mut digest) = (Reader::new(&*file, path), Sha256::new());
    while let Some(text) = reader.line()? {
        digest.update(text);
    }
    Ok(digest)
}
