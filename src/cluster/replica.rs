//! One node's copy of the cluster: the state machine with the node's log, keys and audit file.

use core::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::{Cluster, Command, Dispatch, NotDispatched, Outcome, Unopened};
use crate::audit::Sink;
use crate::audit_file::FileSink;
use crate::error::{Error, Result};
use crate::grant::{Assignment, NodeProgress};
use crate::id::NodeId;
use crate::keyring::Keyring;
use crate::seal::Era;
use crate::store::Store;
use crate::time::Time;

mod application;
mod audit;
mod backup;
mod due;
mod duties;
mod engine;
mod leak;
mod local_events;
mod log;
mod methods;
mod procedure;
mod restore;
mod salvage;
mod single;
#[cfg(test)]
mod tests;
mod untrusted;
mod upkeep;

pub use duties::Duty;
pub use engine::Engine;
pub use salvage::Salvaged;
pub use untrusted::Untrusted;

/// A node's copy of the cluster: [`Cluster`] with the log that its commands come from, the node's keys, and
/// an audit file.
///
/// | the log belongs to | begin with | change with | maintain with |
/// |---|---|---|---|
/// | the replica, on a single node | [`Replica::open`] | [`Replica::propose`] | [`Replica::maintain`] |
/// | a raft engine | [`Replica::for_store`] | [`Replica::apply_committed`] | [`Replica::maintain_with`] |
///
/// In both cases:
///
/// - A command is durable before it changes the state, and its events are in the audit file before the call returns.
///   Each event is recorded exactly once, even if the process is killed in between. Commands that reach this node only
///   in a peer's snapshot are in the audit files of the nodes that applied them.
/// - The key file follows the cluster's [lock record](crate::glossary#lock-record) ([`Replica::follow_lock`]).
/// - [`Replica::duties`] lists what is left for the operator.
/// - [`Replica::view`] reads without waiting for the disk.
///
/// Methods block and take `&self`. State changes from different threads are serialized.
///
/// `docs/book/src/life` shows what to do at a first start, when a manager joins, when the unlock key changes,
/// after a leak, and to restore a backup.
///
/// # Snapshots
///
/// A replica that owns its log replaces it with a snapshot after 1,000 commands, or one for each 512 bytes of the last
/// snapshot if that is more. It also does so at 4 MiB of entries, or twice the last snapshot if that is more. The log
/// and the time to replay it therefore stay proportional to the state. A removed secret remains on disk, sealed, at
/// least until the next snapshot. [`Replica::maintain`] takes one after the unlock key or the payload key was replaced.
///
/// # Failures
///
/// If the events of a durable command cannot be written to the audit file, state changes fail with [`Error::Poisoned`]
/// until the replica is reopened. Reopening records the missing events. A replica that owns its log still takes
/// [revocations and leaks](Replica::open_to_withdraw).
///
/// # Examples
///
/// ```
/// use nodeseal::cluster::{Labels, NewSecret, Replica, Request};
/// use nodeseal::grant::NodeProgress;
/// use nodeseal::id::{NodeId, SecretId};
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
    /// Held while a command is written, applied and recorded, so that all three happen in the same order.
    order: Mutex<Order>,
    cluster: RwLock<Cluster>,
    /// The audit file was restarted, and [`Replica::note_audit`] has yet to note a loss.
    restarted: AtomicBool,
    payload_limit: AtomicUsize,
    /// The engine's store, if it also holds an application's state.
    shared: Option<Store>,
}

/// Locked by [`Replica::changing`].
#[derive(Default)]
struct Order {
    /// The audit file lacks events of a command that was applied.
    poisoned: bool,
    /// The log could not be compared with the audit file, and no loss has been noted yet.
    unchecked: bool,
    /// Version of the lock record that the key file follows, and how often a DEK had been exposed by then.
    followed: Option<(u64, u64)>,
    /// Version of a lock record that is about to be replaced: the key file does not follow it.
    skipped: Option<u64>,
    /// Version of a lock record that the key file has applied with other keys, from an entry that was lost.
    conflicting: Option<u64>,
    /// This node was seen in the cluster.
    joined: bool,
    /// The term of the entries that this replica writes, from the first one on.
    term: Option<Era>,
}

impl<L> Replica<L> {
    fn new(log: L, keyring: Keyring, audit: FileSink, cluster: Cluster) -> Self {
        keyring.expect_replica();
        let (order, restarted) = (Mutex::default(), AtomicBool::new(false));
        Self {
            log,
            keyring,
            audit: Arc::new(audit),
            order,
            cluster: RwLock::new(cluster),
            restarted,
            payload_limit: AtomicUsize::new(usize::MAX),
            shared: None,
        }
    }

    /// Returns a cheap point-in-time view of the state. Later changes to the replica do not affect it.
    #[must_use]
    pub fn view(&self) -> Cluster {
        self.cluster().clone()
    }

    /// Returns the node's keys.
    #[must_use]
    pub const fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Returns the audit file, for the embedder's own events and as the sink for deliveries.
    #[must_use]
    pub const fn audit(&self) -> &Arc<FileSink> {
        &self.audit
    }

    /// Returns the assignment for a node at `progress`, with its payloads opened, and a list of withheld payloads. Each
    /// opening is first recorded in the audit file.
    ///
    /// See [`Cluster::dispatch`] for the rules. To omit payloads or to seal the assignment for the node, call that
    /// method on a [view](Replica::view).
    ///
    /// # Errors
    ///
    /// Fails with [`NotDispatched`] if nothing can be sent.
    pub fn dispatch(
        &self,
        node: &NodeId,
        progress: &NodeProgress,
    ) -> Result<(Assignment, Vec<Unopened>), NotDispatched> {
        let dispatch = self.limited(self.cluster().dispatch(node, progress)?);
        Ok(dispatch.open(Time::now(), self.keyring.identity().node(), &*self.audit))
    }

    /// Like [`Replica::dispatch`] for several nodes, with a single sync of the audit file.
    ///
    /// Returns one result per node, in order: [`NotDispatched`] if nothing can be sent. All assignments and their
    /// payloads are in memory at once, so pass a few hundred nodes at a time.
    pub fn dispatch_all<'a>(
        &self,
        asked: impl IntoIterator<Item = (&'a NodeId, &'a NodeProgress)>,
    ) -> Vec<Result<(Assignment, Vec<Unopened>), NotDispatched>> {
        let (view, now, me) = (self.view(), Time::now(), self.keyring.identity().node());
        let asked = asked.into_iter();
        let found: Vec<_> = asked
            .map(|(node, progress)| view.dispatch(node, progress).map(|it| self.limited(it)))
            .collect();
        let events: Vec<_> = found.iter().flatten().flat_map(|one| one.events(now, me)).collect();
        let mut recorded = self.audit.record_each(&events).into_iter();
        found.into_iter().map(|one| Ok(one?.open_recorded(&mut recorded))).collect()
    }

    /// Limits the payloads of each later [`Replica::dispatch`] to `bytes`, like [`Dispatch::limit_payloads`]. If your
    /// transport has a largest message, set half of that at each start, so that revocations always arrive.
    ///
    /// # Examples
    ///
    /// ```
    /// # fn start(replica: &nodeseal::cluster::Replica) {
    /// replica.limit_payloads(2 << 20); // gRPC accepts 4 MiB by default
    /// # }
    /// ```
    pub fn limit_payloads(&self, bytes: usize) {
        self.payload_limit.store(bytes, Relaxed);
    }

    fn limited(&self, mut dispatch: Dispatch) -> Dispatch {
        dispatch.limit_payloads(self.payload_limit.load(Relaxed));
        dispatch
    }

    /// Applies a command that is durable in the log, and records its events.
    fn take(&self, order: &mut Order, index: u64, command: Command) -> Result<Outcome> {
        let (outcome, events) = self.cluster_mut().apply_noting(index, command);
        if order.poisoned {
            // Reopening records them, after those that are missing.
            return Ok(outcome);
        }
        order.poisoned = true;
        // Not under the state's lock: a writer that waited for it would hold up every view.
        let newest = leak::NewestLock::of(&self.cluster());
        leak::record_applied(&self.keyring, &self.audit, &newest, &events)?;
        order.poisoned = false;
        Ok(outcome)
    }

    /// Takes the lock that serializes state changes.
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
