//! Choosing between a snapshot's file and its spare.
//!
//! Both are read with the header from the log, so neither can bring back another snapshot. If that header's DEK was
//! exposed, only a file with the hash from the log counts.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{SnapshotReader, is_marked};
use crate::error::{Error, Result};
use crate::fs;
use crate::seal::{LogId, StreamId};
use crate::store::file_hash::hash_file;
use crate::store::format::{FileHash, SnapshotHeader};
use crate::store::replay::Corruption;
use crate::store::{Inner, Store, names};

/// The installed snapshot, as the log describes it.
pub(in crate::store) struct Current {
    pub(in crate::store) id: StreamId,
    pub(super) at: LogId,
    pub(super) header: Arc<SnapshotHeader>,
}

/// A file that was read from end to end.
pub(in crate::store) struct Checked {
    pub(in crate::store) path: PathBuf,
    pub(super) reader: SnapshotReader,
    /// Nothing authenticates the marker, and the snapshot can be read without it.
    is_marked: bool,
}

/// The damage that was found in snapshot files.
#[derive(Default)]
pub(in crate::store) struct Doubts(Mutex<Findings>);

#[derive(Default)]
struct Findings {
    /// The snapshot whose first file must not be read unchecked.
    doubted: Option<StreamId>,
    healed: Vec<Corruption>,
}

impl Doubts {
    pub(in crate::store) fn about(doubted: Option<StreamId>) -> Self {
        Self(Mutex::new(Findings { doubted, healed: Vec::new() }))
    }

    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::store) fn has(&self, id: StreamId) -> bool {
        self.findings().doubted == Some(id)
    }

    pub(in crate::store) fn set(&self, id: StreamId, doubted: bool) {
        let mut findings = self.findings();
        findings.doubted = findings.doubted.filter(|other| *other != id).or(doubted.then_some(id));
    }

    fn report(&self, what: &'static str, path: &Path) {
        let (damage, mut findings) = (Corruption::in_file(what, path), self.findings());
        if !findings.healed.contains(&damage) {
            findings.healed.push(damage);
        }
    }
}

impl Store {
    /// Returns the snapshot files that were found damaged since the store was opened, while the other copy was intact.
    ///
    /// Nothing was lost, but the disk may be failing. Opening repairs such a file, unless the store is read-only or has
    /// [overrides](crate::store::Options::accept). A missing spare is not listed, because a full disk also causes that.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{Identity, Keyring, Protector, Store, store::Options};
    /// # let dir = tempfile::tempdir()?;
    /// # let me = Identity::new("prod", "m1")?;
    /// # let keyring = Keyring::create(dir.path().join("keys"), &me, Protector::none(), &[])?;
    /// # drop(Store::create(dir.path().join("raft"), &keyring, Options::new("raft"))?);
    /// let store = Store::open(dir.path().join("raft"), &keyring, Options::new("raft"))?;
    /// for damage in store.healed() {
    ///     eprintln!("check the disk: {}{}", damage.what, damage.location);
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn healed(&self) -> Vec<Corruption> {
        self.inner.doubts.findings().healed.clone()
    }
}

impl Inner {
    pub(in crate::store) fn current(&self) -> Result<Option<Current>> {
        let seen = self.view.seen();
        let Some(id) = seen.state.snapshot else { return Ok(None) };
        let header = seen.header.clone();
        let header = header.ok_or_else(|| Error::corrupted("a snapshot without its header"))?;
        Ok(Some(Current { id, at: seen.snapshot_at, header }))
    }

    /// Returns the hash of the snapshot's file, if its content key was exposed. Then it takes the writer's lock.
    pub(in crate::store) fn listed_hash(&self, current: &Current) -> Option<FileHash> {
        let writer = self.is_exposed(current).then(|| self.writer())?;
        writer.snapshot_file.filter(|_| writer.state.snapshot == Some(current.id))
    }

    fn is_exposed(&self, current: &Current) -> bool {
        self.streams.must_rewrite(&current.header).unwrap_or(true)
    }

    /// Reads both files. Returns the one to use, and `true` if the other is as good.
    ///
    /// # Errors
    ///
    /// Fails with the error of the first file if neither can be used.
    pub(in crate::store) fn choose(
        &self,
        current: &Current,
        hash: Option<FileHash>,
    ) -> Result<(Checked, bool)> {
        let path = self.snapshot_path(current.id);
        let spare = names::spare(&path);
        let first = unless_short(self.check(current, &path, hash))?;
        let second = if hash.is_none() && self.is_exposed(current) {
            Err(Error::Missing(spare.clone()))
        } else {
            unless_short(self.check(current, &spare, hash))?
        };
        let [one, two] = [&first, &second].map(|it| it.as_ref().ok().map(|it| it.is_marked));
        self.doubts.set(current.id, one.is_none() || one < two);
        if one < two {
            self.doubts.report("one copy of the snapshot is damaged or missing", &path);
            return second.map(|second| (second, false));
        }
        if two < one && !matches!(second, Err(Error::Missing(_))) {
            self.doubts.report("the spare copy of the snapshot is damaged", &spare);
        }
        match (first, second) {
            // The spare may be intact.
            (Err(_), Err(Error::Io { op, path, source })) if fs::lacks_means(&source) => {
                Err(Error::Io { op, path, source })
            }
            (first, _) => first.map(|first| (first, one == two)),
        }
    }

    /// Opens the file that is intact, or else the first one, whose other chunks can still be read.
    pub(super) fn open_best(&self, current: &Current) -> Result<SnapshotReader> {
        match self.choose(current, self.listed_hash(current)) {
            Err(Error::Corrupted { .. }) if !self.is_exposed(current) => self.open_first(current),
            chosen => chosen.map(|(good, _)| good.reader),
        }
    }

    /// Authenticates all of one file.
    pub(super) fn check(
        &self,
        current: &Current,
        path: &Path,
        hash: Option<FileHash>,
    ) -> Result<Checked> {
        let mut reader = self.open_installed(current, path)?;
        reader.verify().map_err(|error| in_snapshot(error, path))?;
        if hash.is_some() && hash != Some(hash_file(&*self.fs, path, None)?) {
            return Err(Error::Exposed(path.to_owned()));
        }
        let is_marked = match is_marked(&*self.fs, path, &self.name, true) {
            Err(error @ Error::Missing(_)) => return Err(error),
            marked => unless_short(marked)?.unwrap_or(false),
        };
        Ok(Checked { path: path.to_owned(), reader, is_marked })
    }
}

/// Separates a lack of descriptors or memory, which says nothing about a file, from other results.
pub(in crate::store) fn unless_short<T>(result: Result<T>) -> Result<Result<T>> {
    match &result {
        Err(Error::Io { source, .. } | Error::Stream(source)) if fs::is_exhausted(source) => {
            result.map(Ok)
        }
        _ => Ok(result),
    }
}

/// Names the file in an error from reading a snapshot's chunks.
pub(in crate::store) fn in_snapshot(error: Error, path: &Path) -> Error {
    match error {
        Error::Stream(source) => Error::io("read", path, source),
        Error::Unauthentic => Error::corrupted("the snapshot does not authenticate").in_file(path),
        other => other.in_file(path),
    }
}
