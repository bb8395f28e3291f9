//! The end mark: a separate file that records the position of the last audit line.

use std::path::{Path, PathBuf};

use super::AuditAnchor;
use crate::crypto::hmac;
use crate::error::{Error, Result};
use crate::fs::Unreplaced::{Kept, Unknown};
use crate::fs::{self, File, Fs, with_suffix};
use crate::secret::SecretKey;

/// Length of an anchor and its MAC, in bytes.
const MARK: usize = 48 + hmac::CODE_LEN;
/// The unit that a disk writes atomically, in bytes.
const PLACE: usize = 512;

pub(super) struct End {
    file: Box<dyn File>,
    path: PathBuf,
    key: SecretKey,
    second: bool,
}

pub(super) fn path(log: &Path) -> PathBuf {
    with_suffix(log, ".end")
}

impl End {
    /// Creates or replaces the file durably.
    pub(super) fn create(
        fs: &dyn Fs,
        log: &Path,
        key: SecretKey,
        at: &AuditAnchor,
    ) -> Result<Self> {
        let path = path(log);
        let mark = mark(&key, at);
        fs::replace(fs, &path, &join(&mark, &mark))?;
        let file = fs.at(&path).open_write()?;
        Ok(Self { file, path, key, second: false })
    }

    #[cfg(feature = "cluster")]
    pub(super) fn is_displaced(&self, fs: &dyn Fs) -> bool {
        self.file.len().is_ok_and(|len| len == 0) || super::is_moved(fs, &*self.file, &self.path)
    }

    /// Like [`End::create`], but rewrites the existing file if the disk is full, so that events can still be recorded.
    /// Rewriting does not make up for an earlier failed sync.
    pub(super) fn reopen(
        fs: &dyn Fs,
        log: &Path,
        key: SecretKey,
        at: &AuditAnchor,
    ) -> Result<Self> {
        let path = path(log);
        let mark = mark(&key, at);
        let replaced = match fs::try_replace(fs, &path, &join(&mark, &mark)) {
            Ok(()) => true,
            Err(Kept(Error::Io { source, .. })) if fs::is_full(&source) => false,
            Err(Kept(error) | Unknown(error)) => return Err(error),
        };
        let file = fs.at(&path).open_write()?;
        let mut end = Self { file, path, key, second: false };
        if !replaced {
            // The newest mark is overwritten only once the other one is durable.
            let [first, second] = marks(fs, &end.path, &end.key)?.map(|it| it.map(|it| it.place()));
            end.second = second < first;
            for _ in 0..2 {
                end.write(at)?;
                end.file.at(&end.path).sync()?;
            }
            fs.at(fs::parent_dir(log)).sync_dir()?;
        }
        Ok(end)
    }

    /// Durably replaces the file with one that holds `at` under the current key and `next` under `key`. Neither has a
    /// spare sector, so call [`End::create`] before the next write.
    pub(super) fn share(
        &self,
        fs: &dyn Fs,
        at: &AuditAnchor,
        key: &SecretKey,
        next: &AuditAnchor,
    ) -> Result<()> {
        fs::replace(fs, &self.path, &join(&mark(&self.key, at), &mark(key, next)))
    }

    /// Returns the newest authentic mark in the file.
    pub(super) fn read(fs: &dyn Fs, log: &Path, key: &SecretKey) -> Result<AuditAnchor> {
        let path = path(log);
        let latest = marks(fs, &path, key)?.into_iter().flatten().max_by_key(AuditAnchor::place);
        let what = "the audit file's end mark was altered, or is under another key";
        latest.ok_or_else(|| Error::corrupted(what).in_file(&path))
    }

    pub(super) fn write(&mut self, at: &AuditAnchor) -> Result<()> {
        let place = if self.second { 512 } else { 0 };
        let written = self.file.write_all_at(&mark(&self.key, at), place);
        self.second = !self.second;
        written.map_err(|e| Error::io("write", &self.path, e))
    }
}

/// Returns the file's two marks, where they are authentic.
fn marks(fs: &dyn Fs, path: &Path, key: &SecretKey) -> Result<[Option<AuditAnchor>; 2]> {
    let bytes = fs::read(fs, path, 2 * PLACE)?;
    Ok([0, PLACE].map(|at| {
        let (anchor, code) = bytes.get(at..at + MARK)?.split_at(48);
        let whole = hmac::is_code(key, &[anchor], code);
        whole.then(|| AuditAnchor::from_bytes(anchor).ok()).flatten()
    }))
}

fn join(first: &[u8; MARK], second: &[u8; MARK]) -> Vec<u8> {
    let mut bytes = first.to_vec();
    bytes.resize(PLACE, 0);
    bytes.extend_from_slice(second);
    bytes
}

fn mark(key: &SecretKey, at: &AuditAnchor) -> [u8; MARK] {
    let anchor = at.to_bytes();
    let mut mark = [0; MARK];
    mark[..48].copy_from_slice(&anchor);
    mark[48..].copy_from_slice(&hmac::code(key, &[&anchor]));
    mark
}
