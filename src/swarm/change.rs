//! Changes to the keys or the membership of a stopped manager.
//!
//! The key file is driven by the same state machine as the native one. A change reads everything, writes a snapshot of
//! the whole state and a segment that continues from it, both sealed under the new DEK, and removes the old files.
//! Nothing remains sealed under a retired DEK.
//!
//! # Order
//!
//! 1. Write and sync the new snapshot and segment under temporary names, which Swarm ignores.
//! 2. Write the key file with the old DEK as current and the new one as pending, wrapped with the new unlock key if
//!    there is one. A failure up to this point leaves the directory unchanged.
//! 3. Rename the segment into place, then the snapshot, and remove the old ones.
//! 4. Write the key file with only the new DEK.
//!
//! The directory opens after an interruption at any point: with the old unlock key before step 2, and with the new one
//! after it. This also holds for dockerd, which treats a pending DEK as a rotation of its own. A second run finishes
//! the change. That matters between steps 2 and 3, when the cluster object still has the old unlock key, which dockerd
//! would restore at its next change.

mod certificates;
mod checks;
mod keys;
mod report;
mod resolve;
mod rewrite;
#[cfg(test)]
mod tests;

use core::fmt;
use core::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use certificates::{Certificate, replaces_root};
use keys::KeyState;
pub use report::{ChangeReport, ChangeStage};
use resolve::{ResolvedChange, again};
use rewrite::{Edit, Reading, Rewrite};

use crate::error::{Error, Result};
use crate::fs::{self, Fs, Lock};
use crate::key::{Rekey, UnlockKey};
use crate::swarm::certificate;
use crate::swarm::clean::wipe;
use crate::swarm::layout::Layout;
use crate::swarm::start;
use crate::swarm::state::read_key_file;
use crate::wal::etcd::SEGMENT_SIZE;

/// A change to a manager's directory.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum ManagerChange<'a> {
    /// Finishes interrupted key changes.
    ///
    /// - Completes a DEK rotation that dockerd or an earlier run left unfinished.
    /// - Stores the unlock key of an interrupted change in the cluster object.
    /// - Rotates a DEK that is marked as having been stored unencrypted.
    /// - Corrects a `kek-version` beyond the end of the log, if the unlock key is the cluster's. [`ManagerChange::RotateDek`]
    ///   does this too.
    FinishRotation,
    /// Repairs faults that keep dockerd from starting although no data is lost.
    ///
    /// These are:
    ///
    /// - a torn write at the end of the log, which dockerd 25 and later do not always repair
    /// - a snapshot that is missing because of a crash
    /// - a missing, empty or torn `docker-state.json` or `state.json`
    /// - a certificate that is missing, has expired or was issued by another CA
    ///
    /// It also finishes interrupted changes, like [`ManagerChange::FinishRotation`], and removes files that a crash left
    /// half-written.
    Repair,
    /// Rotates the DEK. This also works on one of several managers, because only this node's own files change.
    RotateDek,
    /// Replaces the unlock key.
    ///
    /// In a cluster with several managers, the new key must be the one that the cluster already has according to this
    /// node's store: an entry that one manager writes to its own log does not bind the cluster.
    RotateUnlockKey {
        /// The new unlock key.
        new: &'a UnlockKey,
        /// Controls whether the DEK is rotated too. If it is not, the old unlock key and an old copy of the key file
        /// can still open everything that the node seals.
        rekey: Rekey,
    },
    /// Locks an unlocked manager and rotates the DEK, because the previous one was stored unencrypted. The TLS key was
    /// too, but only a rotation of the cluster's CA revokes it.
    Lock {
        /// The new unlock key.
        new: &'a UnlockKey,
    },
    /// Turns autolock off and rotates the DEK, so that the DEK used while locked is never stored unencrypted.
    AutolockOff,
    /// Reduces the membership to this node, so that dockerd starts as the only manager.
    ///
    /// Use this when a cluster has permanently lost its quorum. The other managers must never come back.
    ForceNewCluster {
        /// The node's new address (`IP:port`), if it has changed. Joining nodes are sent to the address that the
        /// cluster has on record. With an address, the change also applies to a single manager.
        address: Option<SocketAddr>,
    },
}

/// A stopped manager's directory, held for a change. Etcd's own locks keep dockerd from opening the log.
pub(crate) struct Manager {
    fs: Arc<dyn Fs>,
    layout: Layout,
    state: KeyState,
    locks: Vec<Box<dyn Lock>>,
    /// The log and snapshots as read during planning. They have been locked since, so they are unchanged.
    reading: Option<Reading>,
    segment_size: u64,
}

impl Manager {
    /// Opens and locks `dir`, which contains `certificates` and `raft`, without changing it. The key is ignored if the
    /// key file is not locked.
    ///
    /// # Errors
    ///
    /// - [`Error::Busy`] if dockerd is running.
    /// - [`Error::KeyRequired`] or [`Error::WrongKey`] if the unlock key is missing or wrong.
    /// - [`Error::Missing`] if there is no key file or no log.
    /// - [`Error::Corrupted`] if the key file is corrupted or has no DEK.
    /// - [`Error::Io`] if an I/O operation fails, and on systems other than Linux, which lack these locks.
    pub(crate) fn open(fs: Arc<dyn Fs>, dir: &Path, key: Option<&UnlockKey>) -> Result<Self> {
        let layout = Layout::new(dir);
        let locks = layout.lock(&*fs)?;
        if locks.is_empty() {
            return Err(Error::Missing(layout.log()));
        }
        let path = layout.key_file();
        let file = read_key_file(&*fs, &path)?;
        let keys = file.unlock(key).map_err(|error| error.in_file(&path))?;
        let state = KeyState::new(&file, keys, key).map_err(|error| error.in_file(&path))?;
        Ok(Self { fs, layout, state, locks, reading: None, segment_size: SEGMENT_SIZE })
    }

    /// Returns the report that [`Manager::apply`] would return, without changing anything.
    ///
    /// # Errors
    ///
    /// Fails like [`Manager::apply`].
    pub(crate) fn plan(&mut self, change: ManagerChange<'_>) -> Result<ChangeReport> {
        let mut reading = self.read()?;
        let certificate = self.certificate(change, &reading)?;
        // Finish any interrupted rotation before giving the state machine a new event.
        let (mut next, mut finished) = (self.state.duplicate(), None);
        while next.is_rotating() {
            next = next.without_retiring()?;
            finished = Some(reading.index);
            reading.index = reading.last_index_after(reading.index);
        }
        let change = again(change, &reading, &self.state);
        self.check_aside(change, &reading)?;
        if matches!(change, ManagerChange::ForceNewCluster { .. }) {
            reading.commit_all()?;
        }
        let turn = ResolvedChange::of(change, &reading, &next)?;
        let last = turn.apply(&next)?;
        let needed = turn.is_needed(&next, &last);
        let last = if last.is_rotating() { last.without_retiring()? } else { last };
        let mut report = turn.report(&reading);
        let mends = certificate.is_some();
        report.findings.extend(self.remarks(change, &reading, &self.state, mends)?);
        match finished {
            _ if needed => {}
            Some(index) => report.snapshot_index = index,
            None => report.replaced.clear(),
        }
        report.keys(&self.state, &last);
        report.restores_certificate = mends;
        if matches!(change, ManagerChange::Repair) {
            report.start_files = start::unfit(&*self.fs, self.layout.path())?;
        }
        report.leftovers = self.leftovers(change, &reading, mends)?;
        let root = self.root(&reading, replaces_root(change, certificate.as_ref()))?;
        report.start_files.extend(root.map(|_| self.layout.root_certificate()));
        let altered = finished.is_some() || matches!(change, ManagerChange::ForceNewCluster { .. });
        self.reading = (!altered).then_some(reading);
        Ok(report)
    }

    /// Applies a change durably, after finishing any rotation that dockerd left unfinished. Calls `progress` at each
    /// stage.
    ///
    /// After a failure the directory is either unchanged or opens with the new unlock key. A second run or
    /// [`ManagerChange::FinishRotation`] finishes the change.
    ///
    /// # Errors
    ///
    /// - [`Error::Corrupted`] if data in the log or snapshots would be lost, or the node has no certificate. Nothing is
    ///   changed in that case.
    /// - [`Error::Misuse`] if the change does not fit the state, such as locking a locked
    ///   manager, or if one of several managers cannot make it alone.
    /// - [`Error::Io`] if an I/O operation fails.
    pub(crate) fn apply(
        mut self,
        change: ManagerChange<'_>,
        progress: &mut dyn FnMut(ChangeStage),
    ) -> Result<ChangeReport> {
        let before = self.state.duplicate();
        progress(ChangeStage::Reading);
        let mut reading = match self.reading.take() {
            Some(reading) => reading,
            None => self.read()?,
        };
        let change = again(change, &reading, &before);
        // Refused before anything is changed.
        self.check_aside(change, &reading)?;
        ResolvedChange::of(change, &reading, &before)?;
        let certificate = self.certificate(change, &reading)?;
        let mends = certificate.is_some();
        let mut remarks = self.remarks(change, &reading, &before, mends)?;
        // List them first: the following steps may remove some.
        let leftovers = self.leftovers(change, &reading, mends)?;
        // First, because a second run finds the node's certificate fit, and would leave this one.
        let root = self.root(&reading, replaces_root(change, certificate.as_ref()))?;
        if let Some(root) = &root {
            fs::replace(&*self.fs, &self.layout.root_certificate(), root.as_bytes())?;
        }
        match &certificate {
            None => {}
            Some(Certificate::Beside(path)) => {
                certificate::put_in_place(&*self.fs, &self.layout, path)?;
            }
            Some(Certificate::Signed(text)) => {
                fs::replace(&*self.fs, &self.layout.certificate(), text.expose())?;
            }
        }
        let mut start_files = Vec::new();
        if matches!(change, ManagerChange::Repair) {
            start_files = start::mend(&*self.fs, self.layout.path(), &reading.me().address)?;
        }
        start_files.extend(root.map(|_| self.layout.root_certificate()));
        let (mut replaced, mut finished) = (Vec::new(), None);
        while self.state.is_rotating() {
            finished = Some(reading.index);
            replaced.extend(reading.report(Edit::Nothing).replaced);
            let next = self.state.duplicate();
            self.rewrite(Edit::Nothing, next, reading, progress)?;
            reading = self.read()?;
        }
        if matches!(change, ManagerChange::ForceNewCluster { .. }) {
            reading.commit_all()?;
            // The entries that now count may have changed the cluster's unlock key.
            remarks = self.remarks(change, &reading, &before, mends)?;
        }
        let state = self.state.duplicate();
        let turn = ResolvedChange::of(change, &reading, &state)?;
        let next = turn.apply(&state)?;
        let mut report = turn.report(&reading);
        if turn.is_needed(&self.state, &next) {
            replaced.append(&mut report.replaced);
            self.rewrite(turn.edit, next, reading, progress)?;
        } else if let Some(index) = finished {
            report.snapshot_index = index;
        }
        // This comes last: the node keeps its old address until the log has the new one.
        if let ManagerChange::ForceNewCluster { address: Some(address) } = change {
            start::move_to(&*self.fs, self.layout.path(), address)?;
        }
        for path in &leftovers {
            wipe(&*self.fs, path)?;
        }
        report.findings.extend(remarks);
        report.leftovers = leftovers;
        report.replaced = replaced;
        report.keys(&before, &self.state);
        report.restores_certificate = mends;
        report.start_files = start_files;
        Ok(report)
    }

    fn read(&self) -> Result<Reading> {
        Reading::of(&*self.fs, &self.layout, &self.state.node_keys())
    }

    /// Seals everything under the active DEK of `next` and drops the retiring DEK.
    fn rewrite(
        &mut self,
        edit: Edit<'_>,
        next: KeyState,
        reading: Reading,
        progress: &mut dyn FnMut(ChangeStage),
    ) -> Result<()> {
        let (fs, path) = (Arc::clone(&self.fs), self.layout.key_file());
        let mut next = next;
        next.cipher = next.cipher.max(reading.cipher());
        let with = Rewrite {
            edit,
            sealer: next.sealer(),
            segment_size: self.segment_size,
            keep_torn: !next.is_rotating(),
        };
        let prepared = reading.prepare(&*fs, &self.layout, &with, progress)?;
        progress(ChangeStage::KeyFile);
        // Write it even if unchanged: the existing file may not be durable.
        if let Err(error) = next.write(&*fs, &path) {
            prepared.discard();
            return Err(error);
        }
        let lock = prepared.publish(&self.layout, progress)?;
        self.locks.push(lock);
        self.state = next;
        if self.state.is_rotating() {
            let last = self.state.without_retiring()?;
            last.write(&*fs, &path)?;
            self.state = last;
        }
        Ok(())
    }
}

impl fmt::Debug for Manager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Manager")
            .field("key_file", &self.layout.key_file())
            .field("protection", &self.state.lifecycle.protection())
            .finish_non_exhaustive()
    }
}
