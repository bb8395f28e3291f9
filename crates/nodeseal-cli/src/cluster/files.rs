//! The files in a data directory, and how its keys and its log are opened.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use nodeseal::audit_file::{FileSink, Verified};
use nodeseal::cluster::Replica;
use nodeseal::fs::hand_over::other_user;
use nodeseal::store::Options;
use nodeseal::{Error, ErrorCause, ErrorKind, ErrorLocation, Keyring, Store};

use super::attempts::Attempts;
use crate::fail::{Failure, Result};
use crate::key::Key;
use crate::keys::{self, Access};
use crate::stdio;

/// The store's name in the keyring.
pub(super) const LOG: &str = "cluster";
/// The name and the directory of a `NodeDir`'s log, by default.
const NODE_LOG: &str = "raft";

/// The marker of an unfinished `restore`. `init` refuses such a directory rather than create an empty store in it.
pub(super) const RESTORE: &[u8] = b"restore";
/// The longest marker file, in bytes. Each interrupted attempt adds at most 39.
pub(super) const MAX_MARKER: u64 = 1 << 20;

pub(super) struct Files {
    pub(super) keys: PathBuf,
    pub(super) log: PathBuf,
    pub(super) audit: PathBuf,
    /// Exists until `init` has finished.
    pub(super) unfinished: PathBuf,
    /// Exists during a change to an unlock key that the operator has not presented yet.
    pub(super) key_change: PathBuf,
    pub(super) dir: PathBuf,
}

impl Files {
    pub(super) fn of(dir: &Path) -> Self {
        Self {
            keys: dir.join("keys"),
            log: dir.join("log"),
            audit: dir.join("audit.log"),
            unfinished: dir.join("init.unfinished"),
            key_change: dir.join("unlock-key.unfinished"),
            dir: dir.to_owned(),
        }
    }

    pub(super) fn attempts(&self) -> Attempts {
        Attempts::of(&self.dir)
    }

    /// Attributes a replica error to the audit file or to a rolled-back log, if either caused it.
    pub(super) fn explain(&self, error: Error) -> Failure {
        let is_audit = |path: &Path| {
            let name =
                |path: &Path| path.file_name().map(|name| name.to_string_lossy().into_owned());
            name(path).zip(name(&self.audit)).is_some_and(|(path, audit)| path.starts_with(&audit))
        };
        match &error {
            Error::RolledBack {
                cause: Some(ErrorCause::LogBehindAudit),
                found: log,
                expected: audit,
                ..
            } => Failure::OlderLog { log: *log, audit: *audit },
            Error::RolledBack { cause: Some(ErrorCause::OlderAuditFile), .. } => {
                Failure::Audit(error)
            }
            Error::Missing(path)
            | Error::Corrupted { location: ErrorLocation { file: Some(path), .. }, .. }
                if is_audit(path) =>
            {
                Failure::Audit(error)
            }
            _ => error.into(),
        }
    }

    pub(super) fn keyring(&self, key: Option<&Key>, access: Access) -> Result<Keyring> {
        if exists(&self.unfinished)? {
            return Err(unfinished(self));
        }
        self.check_exists()?;
        if access == Access::Write {
            self.is_for_root()?;
        }
        let keyring = keys::open(&self.keys, key, access, Some(Arc::new(self.attempts())))?;
        if access == Access::Read && matches!(key, Some(Key::Recovery(_))) {
            super::recovery_use::note(&self.dir);
        }
        Ok(keyring)
    }

    /// Fails if the directory has no part of a store. One that has lost only some files must not be created again.
    pub(super) fn check_exists(&self) -> Result<()> {
        let parts = [&self.keys, &self.log, &self.audit, &self.unfinished];
        if parts.iter().all(|path| matches!(path.try_exists(), Ok(false))) {
            return Err(Failure::Refused(format!(
                "there is no store in {}: check --data-dir and that its volume is mounted, or \
                 run `init` to create one",
                self.dir.display()
            )));
        }
        Ok(())
    }

    /// Returns the store's user and group, if root runs the command on another user's store.
    pub(super) fn other_user(&self) -> Option<(u32, u32)> {
        fs::File::open(self.dir.join(".")).and_then(|dir| other_user(&dir)).ok()?
    }

    /// Keeps root from writing to another user's store, because the owner could not open the new files.
    fn is_for_root(&self) -> Result<()> {
        match self.other_user() {
            Some((owner, _)) => Err(Failure::Refused(format!(
                "{} belongs to user {owner}, who could not open files written by root: run \
                 the command as that user",
                self.dir.display()
            ))),
            _ => Ok(()),
        }
    }

    pub(super) fn store(&self, keyring: &Keyring, options: Options<'_>) -> Result<Store> {
        let keyspaces = keyring.status().keyspaces;
        if keyspaces.iter().all(|keyspace| keyspace.name != LOG)
            && let Some(other) =
                keyspaces.into_iter().min_by_key(|it| (it.name != NODE_LOG, !it.store))
        {
            return Err(Failure::OtherProgram(self.dir.clone(), other.name));
        }
        let store = Store::open(&self.log, keyring, options);
        store.map_err(|error| self.lost(error)).inspect(crate::healed::warn)
    }

    /// Opens the log `name` of another program's `NodeDir`.
    pub(super) fn node_log(&self, name: &str, key: Option<&Key>, access: Access) -> Result<Store> {
        let entries = fs::read_dir(&self.dir).map_err(Failure::io(&self.dir))?.flatten();
        let mut logs = entries.map(|it| it.path()).filter(|it| it.join("store.lock").exists());
        // A program may have chosen another directory.
        let log = match (logs.next(), logs.next()) {
            (Some(only), None) => only,
            _ => self.dir.join(NODE_LOG),
        };
        let options = Options::new(name);
        let options = if access == Access::Read { options.read_only() } else { options };
        Ok(Store::open(log, &self.keyring(key, access)?, options)?)
    }

    /// Checks that all audit files verify, and that the log in `store` has the commands in them.
    pub(super) fn verify_audit(&self, store: &Store) -> Result<Verified> {
        let (key, anchor) = Replica::audit_key(store)?;
        let recorded = FileSink::peek(&self.audit, &key, anchor.as_ref());
        let log = store.state().last.index.max(store.snapshot_at().map_or(0, |at| at.index));
        match recorded.map_err(|error| lost(error, Failure::Audit))? {
            Some(audit) if audit > log => Err(Failure::OlderLog { log, audit }),
            _ => FileSink::verify(&self.audit, &key, anchor.as_ref())
                .map_err(|error| lost(error, Failure::EarlierAudit)),
        }
    }

    /// Adds repair advice to an error if the log is corrupted or missing.
    pub(super) fn lost(&self, error: Error) -> Failure {
        match error {
            // The log is not at fault.
            Error::RolledBack { cause: Some(ErrorCause::OlderKeyFile), .. }
            | Error::Corrupted { cause: Some(ErrorCause::OtherKeyspace), .. } => error.into(),
            _ => lost(error, |error| Failure::Log(error, self.dir.clone())),
        }
    }
}

/// Checks for a marker file. Unlike [`Path::exists`], does not take an error for its absence.
pub(super) fn exists(marker: &Path) -> Result<bool> {
    marker.try_exists().map_err(|error| {
        // The operator has named the data directory, not the marker.
        let dir = marker.parent().filter(|_| error.kind() == io::ErrorKind::NotADirectory);
        Failure::io(dir.unwrap_or(marker))(error)
    })
}

/// Applies `failure` to errors about corrupted or missing files, and passes other errors through.
pub(super) fn lost(error: Error, failure: impl FnOnce(Error) -> Failure) -> Failure {
    let lost = matches!(error.kind(), ErrorKind::Corrupted | ErrorKind::Missing);
    if lost { failure(error) } else { error.into() }
}

/// Returns an error that names the interrupted command.
pub(super) fn unfinished(files: &Files) -> Failure {
    let restore =
        stdio::bounded(&files.unfinished, MAX_MARKER).is_ok_and(|noted| noted.ends_with(RESTORE));
    Failure::Unfinished(files.dir.clone(), if restore { "restore" } else { "init" })
}
