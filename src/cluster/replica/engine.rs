//! A replica whose log belongs to a raft engine.

use std::path::PathBuf;

use super::{Cluster, Command, Outcome, Replica, audit};
use crate::audit_file::AuditAnchor;
use crate::error::{Misuse, Result};
use crate::keyring::Keyring;

/// A marker for a [`Replica`] whose log belongs to a raft engine.
#[derive(Debug)]
#[non_exhaustive]
pub struct Engine;

impl Replica<Engine> {
    /// Creates an empty replica, to which an engine supplies a snapshot ([`Replica::install`]) and the entries after it
    /// ([`Replica::apply`]).
    ///
    /// `audit` is the path of the audit file, on the keyring's file system. The file is created on first start, and its
    /// key is attached to the keyring. `anchor` is the last value of
    /// [`FileSink::anchor`](crate::audit_file::FileSink::anchor), and causes an older audit file to be refused.
    /// [`Replica::note_audit`] saves it in the metadata of the engine's [`Store`](crate::Store), and
    /// [`Replica::audit_anchor`] returns it.
    ///
    /// `last` is the index of the last entry in the engine's log, or of its snapshot if no entries follow.
    ///
    /// # Errors
    ///
    /// Fails like [`FileSink::open`](crate::audit_file::FileSink::open), or with
    /// [`Error::RolledBack`](crate::Error::RolledBack) if the audit file has events beyond `last`. In that case, either
    /// an older copy of the log was restored, or its tail was lost and the node needs a new audit file
    /// ([`Replica::with_new_audit`]).
    pub fn with_engine(
        keyring: &Keyring,
        audit: impl Into<PathBuf>,
        anchor: Option<&AuditAnchor>,
        last: u64,
    ) -> Result<Self> {
        let audit = audit::open(keyring.shared().fs(), keyring, audit.into(), anchor)?;
        audit::check_log(&audit, last)?;
        Ok(Self::new(Engine, keyring.clone(), audit, Cluster::new()))
    }

    /// Like [`Replica::with_engine`], but replaces an audit file that is corrupted, missing, or ahead of a log whose
    /// tail was lost.
    ///
    /// Also returns the path where the old file is kept, if there was one. `by` names the requester in the first line.
    ///
    /// Record the new file in the store ([`Replica::note_audit`]) before reopening the replica.
    ///
    /// # Errors
    ///
    /// Fails like [`FileSink::restart`](crate::audit_file::FileSink::restart).
    pub fn with_new_audit(
        keyring: &Keyring,
        audit: impl Into<PathBuf>,
        by: &str,
    ) -> Result<(Self, Option<PathBuf>)> {
        let fs = keyring.shared().fs();
        let (audit, aside) = audit::restart(fs, keyring, audit.into(), by)?;
        Ok((Self::new(Engine, keyring.clone(), audit, Cluster::new()), aside))
    }

    /// Applies a committed log entry, as encoded by [`Command::encode`]. An entry that was already applied changes
    /// nothing.
    ///
    /// The entry must be durable on this node. After a power cut, an audit file that is ahead of the log is treated as
    /// evidence that the log was rolled back.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`](crate::Error::Corrupted) or [`Error::Unsupported`](crate::Error::Unsupported) if
    /// this version cannot decode the command, or with an audit file error. The engine must then stop, or the replicas
    /// would diverge. A refused command is not an error (see [`Outcome::result`]).
    pub fn apply(&self, index: u64, command: &[u8]) -> Result<Outcome> {
        let mut order = self.changing()?;
        self.take(&mut order, index, Command::decode(command)?)
    }

    /// Replaces the state with a snapshot, produced by calling [`Cluster::encode`] on a [`Replica::view`]. Call
    /// [`Replica::follow_lock`] afterwards.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::NotIncreasing`] if the snapshot is older than the current state, and like
    /// [`Cluster::decode`]. The state is then unchanged.
    pub fn install(&self, state: &[u8]) -> Result<()> {
        let _order = self.changing()?;
        let state = Cluster::decode(state)?;
        let (index, after) = (state.applied(), self.cluster().applied());
        if index < after {
            return Err(Misuse::NotIncreasing { index, after }.into());
        }
        *self.cluster_mut() = state;
        Ok(())
    }
}
