//! The end mark: a separate file that records the position of the last audit line.

use std::path::{Path, PathBuf};

use super::AuditAnchor;
use crate::crypto::hmac;
use crate::error::{Error, Result};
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
        replace(fs, &path, &mark, &mark)?;
        let file = fs.at(&path).open_write()?;
        Ok(Self { file, path, key, second: false })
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
        replace(fs, &self.path, &mark(&self.key, at), &mark(key, next))
    }

    /// Returns the newest authentic mark in the file.
    pub(super) fn read(fs: &dyn Fs, log: &Path, key: &SecretKey) -> Result<AuditAnchor> {
        let path = path(log);
        let bytes = fs::read(fs, &path, 2 * PLACE)?;
        let marks = [0, PLACE].map(|at| {
            let (anchor, code) = bytes.get(at..at + MARK)?.split_at(48);
            let whole = hmac::is_code(key, &[anchor], code);
            whole.then(|| AuditAnchor::from_bytes(anchor).ok()).flatten()
        });
        let latest = marks.into_iter().flatten().max_by_key(AuditAnchor::place);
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

fn replace(fs: &dyn Fs, path: &Path, first: &[u8; MARK], second: &[u8; MARK]) -> Result<()> {
    let mut bytes = first.to_vec();
    bytes.resize(PLACE, 0);
    bytes.extend_from_slice(second);
    fs::replace(fs, path, &bytes)
}

fn mark(key: &SecretKey, at: &AuditAnchor) -> [u8; MARK] {
    let anchor = at.to_bytes();
    let mut mark = [0; MARK];
    mark[..48].copy_from_slice(&anchor);
    mark[48..].copy_from_slice(&hmac::code(key, &[&anchor]));
    mark
}
