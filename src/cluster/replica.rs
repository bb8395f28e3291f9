//! One node's copy of the cluster: the state machine with the node's log, keys and audit file.

use core::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::{Backup, BackupInfo, Cluster, Command, NotDispatched, Outcome, Unopened};
use crate::audit::{FileSink, record_each};
use crate::error::{Error, Result};
use crate::grant::{Assignment, NodeId, Progress, Time};
use crate::keyring::{Keyring, Protector};
use crate::seal::Era;
use crate::store::Store;

mod audit;
mod due;
mod engine;
mod log;
mod single;
#[cfg(test)]
mod tests;
mod untrusted;

pub use engine::Engine;
pub use untrusted::Untrusted;

/// A node's copy of the cluster: [`Cluster`] with the log that its commands come from, the node's keys, and
/// an audit file.
///
/// | the log belongs to | begin with | change with |
/// |---|---|---|
/// | the replica, on a single node | [`Replica::open`] | [`Replica::propose`] |
/// | a raft engine | [`Replica::with_engine`] | [`Replica::apply`], for each entry that is committed |
///
/// Either way
///
/// - a command is durable before it changes the state, and its events are in the audit file before the call
///   returns, each once, also if the process is killed in between;
/// - the key file follows the cluster's lock record ([`Replica::follow_lock`]);
/// - [`Replica::view`] reads without waiting for the disk.
///
/// Calls block. All of them take `&self`; threads that change the state wait for each other.
///
/// `docs/cluster-life.md` shows what to do at a first start, when a manager joins, when the unlock key changes,
/// after a leak, and to restore a backup.
///
/// # Failures
///
/// If the audit file cannot take the events of a command that is durable, everything that changes the state
/// returns [`Error::Poisoned`] until the replica is opened again. Opening adds the missing events.
///
/// ```
/// use nodeseal::cluster::{Labels, NewSecret, Replica, Request};
/// use nodeseal::grant::{NodeId, Progress, SecretId};
/// use nodeseal::store::Options;
/// use nodeseal::{Identity, Keyring, Protector, Store, UnlockKey};
///
/// # let dir = tempfile::tempdir()?;
/// # let dir = dir.path();
/// let me = Identity::new("prod", "m1")?;
/// let protector = Protector::unlock_key(&UnlockKey::generate()?);
/// let keyring = Keyring::create(dir.join("keys"), &me, protector, &[])?;
/// let store = Store::create(dir.join("log"), &keyring, Options::new("cluster"))?;
/// let replica = Replica::open(store, dir.join("audit.log"))?;
///
/// let key = replica.view().payload_key().ok_or("no payload key")?;
/// let secret = NewSecret::new(SecretId::random()?, "db_password");
/// replica.propose("alice", key.create_secret(secret, b"correct horse")?)?.result?;
/// assert_eq!(replica.view().stats().secrets, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Replica<L = Store> {
    log: L,
    keyring: Keyring,
    audit: Arc<FileSink>,
    /// Held while a command is written, applied and recorded, so that all three have one order.
    order: Mutex<Order>,
    cluster: RwLock<Cluster>,
}

/// Locked by [`Replica::changing`].
#[derive(Default)]
struct Order {
    /// The audit file lacks events of a command that was applied.
    poisoned: bool,
    /// Version of the lock record that the key file follows, and how often a DEK had been exposed by then.
    followed: Option<(u64, u64)>,
    /// Version of a lock record that is about to be replaced: the key file does not follow it.
    skipped: Option<u64>,
    /// This node was seen in the cluster.
    joined: bool,
    /// The term of the entries that this replica writes, from the first one on.
    term: Option<Era>,
}

impl<L> Replica<L> {
    fn new(log: L, keyring: Keyring, audit: FileSink, cluster: Cluster) -> Self {
        let order = Mutex::default();
        Self { log, keyring, audit: Arc::new(audit), order, cluster: RwLock::new(cluster) }
    }

    /// Returns the state as it is now. It stays as it is while the replica changes, and costs next to
    /// nothing.
    #[must_use]
    pub fn view(&self) -> Cluster {
        self.cluster().clone()
    }

    /// Returns the node's keys.
    #[must_use]
    pub const fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Returns the audit file, for events of the embedder's own and as the sink of deliveries.
    #[must_use]
    pub const fn audit(&self) -> &Arc<FileSink> {
        &self.audit
    }

    /// Returns what a node is to be sent after what it shows of its `progress`, with the payloads opened,
    /// and those that are kept back. Each opening is in the audit file before it happens.
    ///
    /// [`Cluster::dispatch`] has the rules. To leave out payloads or to seal the assignment for the node,
    /// call that on a [view](Replica::view).
    ///
    /// # Errors
    ///
    /// [`NotDispatched`], for which there is nothing to send.
    pub fn dispatch(
        &self,
        node: &NodeId,
        progress: &Progress,
    ) -> Result<(Assignment, Vec<Unopened>), NotDispatched> {
        let dispatch = self.cluster().dispatch(node, progress)?;
        Ok(dispatch.open(Time::now(), self.keyring.identity().node(), &*self.audit))
    }

    /// Like [`Replica::dispatch`] for each of several nodes, with one sync of the audit file for all of them. Returns one
    /// result for each node, in their order: [`NotDispatched`] if there is nothing to send. The assignments, with their
    /// payloads, are in memory together: pass a few hundred nodes at a time.
    pub fn dispatch_all<'a>(
        &self,
        asked: impl IntoIterator<Item = (&'a NodeId, &'a Progress)>,
    ) -> Vec<Result<(Assignment, Vec<Unopened>), NotDispatched>> {
        let (view, now, me) = (self.view(), Time::now(), self.keyring.identity().node());
        let asked = asked.into_iter();
        let found: Vec<_> = asked.map(|(node, progress)| view.dispatch(node, progress)).collect();
        let events: Vec<_> = found.iter().flatten().flat_map(|one| one.events(now, me)).collect();
        let mut recorded = record_each(&*self.audit, &events).into_iter();
        found.into_iter().map(|one| Ok(one?.open_recorded(&mut recorded))).collect()
    }

    /// Writes a [`Backup`] of the state as it is now, while the replica is in use. It opens with the unlock
    /// keys and the recovery key of the cluster's lock record ([`Backup::lock_record`]). If the cluster is not locked, anyone can
    /// open the backup.
    ///
    /// # Errors
    ///
    /// Like [`Backup::write`].
    pub fn backup(&self, path: impl AsRef<Path>) -> Result<BackupInfo> {
        self.keyring.shared().check_process()?;
        // In this order, so that a leak declared meanwhile counts.
        let cluster = self.view();
        let protector = Protector::lock_record(&Backup::lock_record(&cluster, &self.keyring));
        Backup::write(path, &cluster, self.keyring.identity(), protector)
    }

    /// Brings the key file in line with the cluster's lock record, if it is not yet. If the key of the audit file
    /// was exposed until then, it gets another one.
    ///
    /// [`Replica::propose`] does this after each command. With an engine, call it after
    /// [`Replica::apply`]: its errors are no reason to stop the engine. It may be repeated, and opening the
    /// replica again repeats it.
    ///
    /// # Errors
    ///
    /// Like [`Keyring::reconcile`]. A store of this keyring that is not open is the most common reason:
    /// [`Misuse::Unfenced`](crate::Misuse::Unfenced).
    pub fn follow_lock(&self) -> Result<()> {
        let mut order = self.order();
        let cluster = self.view();
        let Some(record) = cluster.lock_record() else { return Ok(()) };
        // Read first: what is exposed meanwhile is seen by the next call.
        let now = (record.version(), self.keyring.shared().exposures());
        if order.followed != Some(now) && order.skipped != Some(now.0) {
            self.keyring.reconcile(record)?;
            audit::renew_exposed(&self.keyring, &self.audit)?;
            order.followed = Some(now);
        }
        Ok(())
    }

    /// Applies a command that is durable in the log, and records its events.
    fn take(&self, order: &mut Order, index: u64, command: Command) -> Result<Outcome> {
        let outcome = self.cluster_mut().apply(index, command);
        order.poisoned = true;
        self.audit.record_applied(&outcome.events)?;
        order.poisoned = false;
        Ok(outcome)
    }

    /// Waits until nobody else changes the state.
    fn changing(&self) -> Result<MutexGuard<'_, Order>> {
        let order = self.order();
        if order.poisoned { Err(Error::Poisoned) } else { Ok(order) }
    }

    fn order(&self) -> MutexGuard<'_, Order> {
        self.order.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cluster(&self) -> RwLockReadGuard<'_, Cluster> {
        self.cluster.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn cluster_mut(&self) -> RwLockWriteGuard<'_, Cluster> {
        self.cluster.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<L> fmt::Debug for Replica<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("cluster", &*self.cluster()).finish_non_exhaustive()
    }
}
