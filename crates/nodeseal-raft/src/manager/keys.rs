//! A manager's key changes, duties and backups.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use nodeseal::Alert;
use nodeseal::cluster::{BackupInfo, Duty, KeyIntent, KeyRefusal, KeyStep, Refusal, Unopened};
use nodeseal::id::NodeId;
use nodeseal::store::StoreBackupInfo;

use super::{Again, Consensus, Manager, ManagerError, Members, OVERTAKEN, PAUSE, REBUILDING};
use crate::io_error;
use crate::machine::SavedRows;
use crate::survivor::with_term;

/// The number of times in a row that the maintenance may leave a key change where it was.
const UPKEEPS: usize = 8;
const BACKUP_ALONE: &str = "the order `backup-alone` (`Manager::backup_alone`)";

impl<E: Consensus> Manager<E> {
    /// Changes the cluster's keys, in the order that
    /// [`Replica::next_step`](nodeseal::cluster::Replica::next_step) gives. `by` names the requester, for the audit
    /// files. Returns the payloads that did not open when they were re-sealed.
    ///
    /// When it returns, the change is committed, and this node has followed it. It does not wait for the other
    /// managers: [`Manager::duties`] lists what is left. After any error, call it again with the same intent to resume.
    /// [`KeyRefusal::KeyInUse`] then means that the cluster already has your key, and [`KeyRefusal::Superseded`] that a later
    /// change has replaced it.
    ///
    /// A leak pauses writes while each node verifies and hashes its files, so that nothing can be forged under the leaked
    /// keys later. This call waits a minute for each command, so with several GiB, allow more with
    /// [`Manager::with_deadline`]. Each node also builds several snapshots before its duties end.
    ///
    /// # Errors
    ///
    /// Fails with [`ManagerError::Keys`] if the change is refused. [`KeyRefusal::Lagging`] names the managers that
    /// must run their maintenance first. If a rebuild of this node's [rows](nodeseal::keyring::RowKeys) outlasts the deadline,
    /// the error is [`ManagerError::Failed`], of the kind `TimedOut`. Otherwise fails like [`Manager::propose`] and
    /// [`Manager::maintain`].
    pub async fn change_keys(
        &self,
        by: &str,
        intent: &KeyIntent,
    ) -> Result<Vec<Unopened>, ManagerError> {
        self.change_keys_noting(by, intent, &AtomicBool::new(false)).await
    }

    /// Like [`Manager::change_keys`], and sets `has_begun` before the first step, so that a later refusal can be told from one that
    /// has changed nothing. It is public for the adapters.
    #[doc(hidden)]
    pub async fn change_keys_noting(
        &self,
        by: &str,
        intent: &KeyIntent,
        has_begun: &AtomicBool,
    ) -> Result<Vec<Unopened>, ManagerError> {
        Box::pin(self.take_steps(by, intent, has_begun))
            .await
            .map_err(|error| self.name_cause(error))
    }

    /// Checks the key of the leak `intent` for an eviction, like `Replica::check_eviction`. It is public for the adapters.
    #[doc(hidden)]
    pub async fn check_eviction(
        &self,
        intent: KeyIntent,
        node: Option<NodeId>,
    ) -> io::Result<Result<bool, KeyRefusal>> {
        let checked = self.replica.on_store(move |replica, store| {
            Ok(replica.check_eviction(store, &intent, node.as_ref()))
        });
        checked.await
    }

    /// Says so if a call has failed because of a rebuild, or of an earlier I/O error.
    fn name_cause(&self, error: ManagerError) -> ManagerError {
        match error {
            ManagerError::OutcomeUnknown if self.replica.is_rebuilding() => io::Error::new(
                io::ErrorKind::TimedOut,
                format!("{REBUILDING}; repeat this call afterward"),
            )
            .into(),
            ManagerError::Failed(error) => ManagerError::Failed(self.with_first_failure(error)),
            error => error,
        }
    }

    async fn take_steps(
        &self,
        by: &str,
        intent: &KeyIntent,
        has_begun: &AtomicBool,
    ) -> Result<Vec<Unopened>, ManagerError> {
        self.sync().await?;
        let (mut unopened, mut overtaken, mut upkeeps) = (Vec::new(), 0, 0);
        loop {
            if let Some(node) = intent.evicted()
                && Members::of(&self.engine, &self.replica)?.include(node)
            {
                return Err(KeyRefusal::StillMember(node.clone()).into());
            }
            let intent = intent.clone();
            let step =
                self.replica.on_store(move |replica, store| replica.next_step(store, &intent));
            let step = step.await??;
            // Before the step, because the cluster judges each new key by the managers that lag at that moment.
            if let Some(request) = self.due_for_members(true)? {
                match self.in_time(self.ask("", request, Again::IfUnknown)).await {
                    Err(ManagerError::Refused(_)) if overtaken < OVERTAKEN => overtaken += 1,
                    asked => drop(asked.map_err(not_refused)?),
                }
                continue;
            }
            match step {
                KeyStep::Done => return Ok(unopened),
                KeyStep::Wait(nodes) => return Err(KeyRefusal::Lagging(nodes).into()),
                KeyStep::Propose(request) => {
                    has_begun.store(true, SeqCst);
                    // Each step may come twice: the second one is refused, or changes nothing.
                    match self.in_time(self.ask(by, request, Again::IfUnknown)).await {
                        Ok(_) => (overtaken, upkeeps) = (0, 0),
                        Err(ManagerError::Refused(
                            Refusal::OutOfSequence { .. } | Refusal::NotFound { .. },
                        )) if overtaken < OVERTAKEN => {
                            overtaken += 1;
                        }
                        Err(ManagerError::Refused(refusal)) => {
                            return Err(KeyRefusal::Cluster(refusal).into());
                        }
                        Err(error) => return Err(error),
                    }
                }
                KeyStep::Upkeep if upkeeps < UPKEEPS => {
                    upkeeps += 1;
                    unopened = self.maintain_synced().await.map_err(not_refused)?;
                }
                _ => return Err(io::Error::other("the key change makes no progress").into()),
            }
        }
    }

    /// Returns what the operator still has to do, as far as this node knows. It needs no leader: call
    /// [`Manager::sync`] first for a current answer.
    ///
    /// Once the keys have changed, [`Duty::AwaitManagers`] also lists each [member](Consensus::members) that has never
    /// run its maintenance, as `unreported-raft-id.<id>`. Without a [`WithKeys`](crate::machine::WithKeys), the manager
    /// can only count the reports: the id is then `unknown`, and the report of a manager that has left the raft group
    /// counts until you remove its node.
    ///
    /// A change ends with [`Duty::Maintain`], until the entries that hold replaced keys are purged. That takes a snapshot, for
    /// which a full disk must first get room. A manager from an adapter's `open` or `open_with` does this duty by itself. On
    /// another engine, **it stays until you call [`Manager::maintain`]**, perhaps more than once. A node that is
    /// [migrating](nodeseal::NodeDir::migrating) lists it only after a leak.
    ///
    /// # Errors
    ///
    /// Fails with [`ManagerError::Failed`] if a thread of the store panics.
    pub async fn duties(&self) -> Result<Vec<Duty>, ManagerError> {
        // In this order, so that a report which arrives in between is judged by one of the two.
        let members = Members::of(&self.engine, &self.replica)?;
        let found = self.replica.on_store(|replica, store| {
            Ok((replica.duties(store), replica.replaced_keys_end(store).is_some()))
        });
        let (mut duties, is_unpurged) = found.await?;
        let enroll = duties.pop_if(|last| *last == Duty::EnrollRecoveryKey);
        if self.keyring().has_exposed_rows() {
            // The maintenance waits for this room.
            let at = duties.iter().position(|duty| *duty == Duty::Maintain).unwrap_or(0);
            let needs = self.replica.shortages().rebuild_needs().clone();
            duties.splice(at..at, needs.into_iter().map(|(bytes, dir)| Duty::MakeRoom(bytes, dir)));
        }
        members.add_to(&mut duties)?;
        if duties.is_empty() && is_unpurged {
            duties.push(Duty::Maintain);
        }
        // Only a leak cannot wait for the end of a migration.
        if self.is_migrating && !self.replica.view().has_open_leak() {
            duties.retain(|duty| *duty != Duty::Maintain);
        }
        duties.extend(enroll);
        Ok(duties)
    }

    /// Writes a backup, with the changes that any manager acknowledged before the call.
    ///
    /// | The state machine | The backup holds | Restore it with |
    /// |---|---|---|
    /// | [`Machine`](crate::machine::Machine) | the cluster's secrets and keys | [`restore`](crate::machine::restore) |
    /// | [`WithKeys`](crate::machine::WithKeys) | also the application's state, as a [`StoreBackup`](nodeseal::store::StoreBackup) | [`restore_with`](crate::machine::restore_with) |
    /// | your own, around an [`AsyncReplica`](crate::machine::AsyncReplica) | the cluster's part, and **none of your state** | your own code |
    ///
    /// It has none of the keyring's attachments, and so no row keys. If the program uses those, and no `save` has shown that the
    /// snapshot holds opened rows, the call first waits for a new snapshot, and fails if the disk has no room for that. It
    /// does the same if the snapshot's files are missing.
    ///
    /// It needs a running majority, so that a timer on a node that is cut off saves no old state. If the majority is
    /// lost, call [`Manager::backup_alone`].
    ///
    /// # Errors
    ///
    /// Fails with [`ManagerError::Failed`]: of the kind `TimedOut` without a majority, or around the error of
    /// [`Replica::backup`](nodeseal::cluster::Replica::backup), which refuses to replace a newer backup or another kind
    /// of file. It is of the kind `InvalidData` while [`Alert::RowsUnopened`] lasts, because no restore could read the rows.
    pub async fn backup(&self, path: impl Into<PathBuf>) -> Result<BackupInfo, ManagerError> {
        let path = path.into();
        let synced = self.in_time(self.sync_after_election()).await;
        let synced = synced.map_err(|error| without_majority(self.name_cause(error)))?;
        self.renew_snapshot(synced).await?;
        if SavedRows::of(self.replica.store()) == SavedRows::Unopened {
            let why = format!("no backup was written: {}", Alert::RowsUnopened);
            return Err(io::Error::new(io::ErrorKind::InvalidData, why).into());
        }
        Ok(self.replica.run(move |replica| replica.backup(path)).await?.map_err(io_error)?)
    }

    /// Waits for a new snapshot if the last one is missing, or may have rows that are sealed for this node. The present `save` may
    /// differ from the one that wrote it.
    async fn renew_snapshot(&self, synced: u64) -> io::Result<()> {
        let store = self.replica.store();
        let is_in_doubt = store.keyring().uses_row_keys()
            && SavedRows::of(store) != SavedRows::Opened
            || self.replica.on_store(|_, store| Ok(store.missing_snapshot())).await?.is_some();
        while is_in_doubt && store.snapshot_at().is_some_and(|at| at.index < synced) {
            if self.replica.shortages().puts_off_snapshots() {
                let why = format!(
                    "no backup was written: it needs a new snapshot, for which the disk has no room; free some \
                     space, or use {BACKUP_ALONE}"
                );
                return Err(io::Error::new(io::ErrorKind::StorageFull, why));
            }
            self.engine.compact(u64::MAX).await?;
            self.engine.sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Writes a backup of this node's whole log, without a majority and without attachments. It is for a cluster that
    /// has lost its majority for good. [`backup_alone`](crate::backup_alone) says how to choose among survivors, and
    /// how to restore. It also works during a [migration](nodeseal::NodeDir::migrating), and while [`Alert::RowsUnopened`] lasts.
    /// In that last case, keep the node's key file too: only its row keys open the rows in the backup's snapshot.
    ///
    /// # Errors
    ///
    /// Fails with [`ManagerError::Failed`] around the error of that function, or if the key file cannot follow the
    /// cluster's lock record. Then stop the node, and call that function.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_raft::manager::{Consensus, Manager, ManagerError};
    /// # async fn rescue(manager: &Manager<impl Consensus>) -> Result<(), ManagerError> {
    /// let info = manager.backup_alone("m1.rescue").await?;
    /// println!("term {:?}, index {}", info.term, info.index);
    /// # Ok(()) }
    /// ```
    pub async fn backup_alone(
        &self,
        path: impl Into<PathBuf>,
    ) -> Result<StoreBackupInfo, ManagerError> {
        let (path, store) = (path.into(), self.replica.store().clone());
        let written = self
            .replica
            .run(move |replica| with_term(&store, || replica.back_up_member(&store, &path)));
        Ok(written.await?.map_err(io_error)?)
    }
}

/// Turns a refusal of the maintenance into a failure. It would tell the caller that the keys have not changed.
fn not_refused(error: ManagerError) -> ManagerError {
    match error {
        ManagerError::Refused(refusal) => io::Error::other(refusal).into(),
        error => error,
    }
}

/// Names the way out in the error of a backup's sync.
fn without_majority(error: ManagerError) -> ManagerError {
    let (kind, why) = match error {
        ManagerError::Migrating => return error,
        ManagerError::Failed(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            return error.into();
        }
        ManagerError::Failed(error) => (error.kind(), error.to_string()),
        _ => (
            io::ErrorKind::TimedOut,
            "no majority has confirmed in time that this node is up to date; if a node has a new address, record \
             that with `move`"
                .to_owned(),
        ),
    };
    let advice =
        format!("if the majority is lost for good, use {BACKUP_ALONE} or `nodeseal store backup`");
    io::Error::new(kind, format!("no backup was written: {why}; {advice}")).into()
}
