//! A manager's key changes, duties and backups.

use std::io;
use std::path::PathBuf;

use nodeseal::cluster::{BackupInfo, Duty, KeyIntent, KeyRefusal, KeyStep, Refusal, Unopened};

use super::{Again, Consensus, Manager, ManagerError, OVERTAKEN};
use crate::io_error;

/// The number of times in a row that the maintenance may leave a key change where it was.
const UPKEEPS: usize = 8;

impl<E: Consensus> Manager<E> {
    /// Changes the cluster's keys, in the order that
    /// [`Replica::next_step`](nodeseal::cluster::Replica::next_step) gives. `by` names the requester, for the audit
    /// files. Returns the payloads that did not open when they were re-sealed.
    ///
    /// When it returns, the change is committed, and this node has followed it. It does not wait for the other
    /// managers: [`Manager::duties`] lists what is left. After any error, call it again with the same intent to resume.
    ///
    /// # Errors
    ///
    /// Fails with [`ManagerError::Keys`] if the change is refused. [`KeyRefusal::Lagging`] names the managers that
    /// must run their maintenance first. Otherwise fails like [`Manager::propose`] and [`Manager::maintain`].
    pub async fn change_keys(
        &self,
        by: &str,
        intent: &KeyIntent,
    ) -> Result<Vec<Unopened>, ManagerError> {
        self.in_time(self.sync()).await?;
        let (mut unopened, mut overtaken, mut upkeeps) = (Vec::new(), 0, 0);
        loop {
            let intent = intent.clone();
            match self
                .replica
                .on_store(move |replica, store| replica.next_step(store, &intent))
                .await??
            {
                KeyStep::Done => return Ok(unopened),
                KeyStep::Wait(nodes) => return Err(KeyRefusal::Lagging(nodes).into()),
                KeyStep::Propose(request) => {
                    // Each step may come twice: the second one is refused, or changes nothing.
                    match self.in_time(self.ask(by, request, Again::IfUnknown)).await {
                        Ok(_) => (overtaken, upkeeps) = (0, 0),
                        Err(ManagerError::Refused(Refusal::OutOfSequence { .. }))
                            if overtaken < OVERTAKEN =>
                        {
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
                    unopened = self.maintain_synced().await.map_err(|error| match error {
                        // A refusal would tell the caller that nothing has changed.
                        ManagerError::Refused(refusal) => io::Error::other(refusal).into(),
                        error => error,
                    })?;
                }
                _ => return Err(io::Error::other("the key change makes no progress").into()),
            }
        }
    }

    /// Returns what the operator still has to do, as far as this node knows. It needs no leader: call
    /// [`Manager::sync`] first for a current answer.
    ///
    /// # Errors
    ///
    /// Fails with [`ManagerError::Failed`] if a thread of the store panics.
    pub async fn duties(&self) -> Result<Vec<Duty>, ManagerError> {
        Ok(self.replica.on_store(|replica, store| Ok(replica.duties(store))).await?)
    }

    /// Writes a backup of everything that any manager acknowledged before the call.
    ///
    /// # Errors
    ///
    /// Fails like [`Manager::propose`], and with [`ManagerError::Failed`] around the error of
    /// [`Replica::backup`](nodeseal::cluster::Replica::backup), which refuses to replace a newer backup or another kind
    /// of file.
    pub async fn backup(&self, path: impl Into<PathBuf>) -> Result<BackupInfo, ManagerError> {
        let path = path.into();
        self.in_time(self.sync()).await?;
        Ok(self.replica.run(move |replica| replica.backup(path)).await?.map_err(io_error)?)
    }
}
