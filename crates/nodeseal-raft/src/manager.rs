//! A cluster manager on any raft engine: proposals, maintenance and key changes.
//!
//! An adapter implements [`Consensus`], and offers a [`Manager`] on it under its engine's types.

mod behind;
mod bound;
mod consensus;
mod error;
mod hand_over;
mod keys;
mod members;
mod own;
mod slow_disk;
mod standstill;
mod timer;

use core::future::Future;
use core::pin::pin;
use std::io;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use nodeseal::Keyring;
use nodeseal::cluster::{Outcome, Request, Unopened};

pub use consensus::{Consensus, Written};
#[doc(hidden)]
pub use consensus::{Marks, Progress, Terms, silence_limit};
pub use error::ManagerError;
#[doc(hidden)]
pub use members::Members;

use crate::machine::{AsyncReplica, ClusterCommand, ClusterOutcome};
use crate::peer_client::PeerError;

/// The default of [`Manager::with_deadline`]: many elections, or a large snapshot.
const DEADLINE: Duration = Duration::from_secs(60);
/// The retry interval while no leader is known.
const PAUSE: Duration = Duration::from_millis(50);
/// Requests that are proposed at a time when payloads are re-sealed.
const AT_ONCE: usize = 4;
/// The number of pauses for which the maintenance waits for a snapshot and its purge.
const COMPACTION_PAUSES: usize = 100;
/// The number of further pauses for which it waits after a leak, for a snapshot of an application's state.
const SNAPSHOT_PAUSES: usize = 1200;
/// The number of pauses for which a stop waits for the engine's tasks, which may be amid a call to another node.
const READER_PAUSES: usize = 20;
/// The length up to which a key command, such as a revocation or a leak, never waits for room in the log.
const SMALL: usize = 16 << 10;
/// The number of consecutive refusals that races with other managers can explain.
const OVERTAKEN: usize = 8;
const REBUILDING: &str = "this node is rebuilding its rows after a leak, and applies nothing meanwhile, so wait, \
     and do not restart it";

/// A manager of a cluster: the replica of a node, and the engine that feeds it.
///
/// Every call can be made on every manager. Changes have been applied on this node when the call returns.
///
/// # Examples
///
/// ```
/// # use nodeseal::cluster::KeyIntent;
/// # use nodeseal_raft::machine::AsyncReplica;
/// use nodeseal_raft::manager::{Consensus, Manager, ManagerError};
///
/// # async fn start(engine: impl Consensus, replica: AsyncReplica, key: nodeseal::UnlockKey) -> Result<(), ManagerError> {
/// let manager = Manager::new(engine, replica);
/// manager.maintain().await?;
/// manager.change_keys("alice", &KeyIntent::lock(&key)).await?;
/// for duty in manager.duties().await? {
///     println!("{duty}");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Manager<E> {
    engine: E,
    replica: AsyncReplica,
    deadline: Duration,
    running: timer::Running,
    /// The setting of [`NodeDir::migrating`](nodeseal::NodeDir::migrating).
    is_migrating: bool,
}

/// The policy for retrying a write.
#[derive(Clone, Copy, PartialEq)]
enum Again {
    Never,
    /// Even if it may have been written.
    IfUnknown,
}

impl<E> Manager<E> {
    /// Creates a manager from a running engine, and the replica that its state machine applies entries to.
    #[must_use]
    pub const fn new(engine: E, replica: AsyncReplica) -> Self {
        Self { engine, replica, deadline: DEADLINE, running: None, is_migrating: false }
    }

    /// Sets how long a call waits for a command before it fails with [`ManagerError::OutcomeUnknown`]. The default is a
    /// minute.
    ///
    /// The outcome never arrives on a node that is removed from the cluster meanwhile, or if a snapshot replaced the entry.
    /// Only [`Manager::maintain`] does not count the time without a leader, because a node may start long before the others are
    /// unlocked.
    #[must_use]
    pub const fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Returns that setting. It is public for the adapters.
    #[doc(hidden)]
    #[must_use]
    pub const fn deadline(&self) -> Duration {
        self.deadline
    }

    /// Returns the engine.
    #[must_use]
    pub const fn engine(&self) -> &E {
        &self.engine
    }

    /// Returns the cluster's replica.
    #[must_use]
    pub const fn replica(&self) -> &AsyncReplica {
        &self.replica
    }

    /// Returns the node's keyring. A clone keeps the key file locked.
    #[must_use]
    pub fn keyring(&self) -> &Keyring {
        self.replica.store().keyring()
    }

    /// Adds the I/O error after which the store or the key file takes no write. Later calls only say that there was one.
    fn with_first_failure(&self, error: io::Error) -> io::Error {
        match self.replica.store().first_failure() {
            Some(cause) if !error.to_string().contains(cause) => {
                let why = format!("{error}; check this node's disk, and restart the node: {cause}");
                io::Error::new(error.kind(), why)
            }
            _ => error,
        }
    }

    /// Records the audit file's position, once the engine has stopped.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails.
    pub async fn close(self) -> io::Result<()> {
        let noted = self.replica.note_audit().await;
        // On a full disk there is no room for the note, but what was written can still be synced.
        self.replica.sync_log().await.and(noted)
    }
}

impl<E: Consensus> Manager<E> {
    /// Lets the tasks of an engine that was shut down end, which they cannot while a restart blocks their only thread.
    /// It is public for the adapters.
    #[doc(hidden)]
    pub async fn await_readers(&self) {
        for _ in (0..READER_PAUSES).take_while(|_| self.replica.has_readers()) {
            self.engine.sleep(PAUSE).await;
        }
    }

    /// Fails if this node has applied its own removal, as a leader does. It then knows no leader that would tell it. It is public
    /// for the adapters.
    #[doc(hidden)]
    pub fn check_membership(&self) -> Result<(), PeerError> {
        // A node is recorded only after it has become a member, so one that is still to join is not.
        let is_recorded = |id| self.replica.view().has_used(id);
        match self.engine.is_outside() && self.replica.node_view().id().is_some_and(is_recorded) {
            true => Err(PeerError::Removed),
            false => Ok(()),
        }
    }

    /// Proposes a change to the cluster. `by` names the requester, for the audit files.
    ///
    /// # Errors
    ///
    /// Fails with [`ManagerError::Refused`] if the cluster or
    /// [`Replica::check_request`](nodeseal::cluster::Replica::check_request) refuses it, which changes nothing. After
    /// any other error, such as [`ManagerError::OutcomeUnknown`] at the [deadline](Manager::with_deadline), the change
    /// may have been applied, or be applied later.
    pub async fn propose(&self, by: &str, request: Request) -> Result<Outcome, ManagerError> {
        self.in_time(async {
            if matches!(request, Request::SetLock { .. } | Request::WithdrawUnlockKey { .. }) {
                // A node that is behind does not know of the latest leak.
                self.sync().await?;
                let request = request.clone();
                let checked = self
                    .replica
                    .on_store(move |replica, store| replica.check_request(store, &request));
                checked.await?.map_err(|refusal| ManagerError::Refused(refusal.into()))?;
            }
            self.ask(by, request, Again::Never).await
        })
        .await
    }

    async fn ask(&self, by: &str, request: Request, again: Again) -> Result<Outcome, ManagerError> {
        let outcome = self.write(ClusterCommand::new(by, request)?, again).await?.outcome;
        let dropped = "the leader has dropped the command: its server must pass a forwarded command \
                       to `write_as_leader`";
        let outcome = outcome.ok_or_else(|| io::Error::other(dropped))?;
        match outcome.result {
            Ok(()) => Ok(outcome),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Waits until this node has applied everything that was acknowledged before the call, by any manager.
    ///
    /// # Errors
    ///
    /// Fails with [`ManagerError::Failed`] if the engine has stopped or the leader is lost meanwhile, and with
    /// [`ManagerError::OutcomeUnknown`] at the [deadline](Manager::with_deadline), as without a leader.
    pub async fn sync(&self) -> Result<(), ManagerError> {
        self.in_time(self.sync_after_election()).await.map(drop)
    }

    /// Like [`Manager::sync`], but waits for a leader without limit. Returns the index of its entry.
    async fn sync_after_election(&self) -> Result<u64, ManagerError> {
        Ok(self.write(ClusterCommand::default(), Again::IfUnknown).await?.index)
    }

    /// Runs the routine maintenance of the cluster and of this node. Call it on every manager: after its start, after a
    /// change of the keys, and periodically, for example every minute. It may be repeated and interrupted.
    ///
    /// - The node joins the cluster, and reports its keys.
    /// - A new cluster gets its first payload key, and the lock record of the key file.
    /// - The key file follows the cluster's lock record. The log is re-sealed under the active DEK,
    ///   and the old ones are dropped.
    /// - The leader replaces an exposed payload key once all managers are locked.
    /// - The leader seals all payloads again under the current payload key. Those that do not open are returned.
    /// - Entries that hold replaced keys are purged, after a snapshot.
    ///
    /// It waits for a leader without limit. Like [`Rotation::run`](nodeseal::store::Rotation::run), it also waits for as long as
    /// you hold a guard under a retiring DEK.
    ///
    /// # Errors
    ///
    /// Fails like [`AsyncReplica::maintain`] and [`Manager::sync`]. Completed steps are not undone.
    pub async fn maintain(&self) -> Result<Vec<Unopened>, ManagerError> {
        self.maintain_after(self.sync_after_election()).await
    }

    async fn maintain_after<T>(
        &self,
        sync: impl Future<Output = Result<T, ManagerError>>,
    ) -> Result<Vec<Unopened>, ManagerError> {
        // This works without a leader. Failures are retried below.
        let _ = self.upkeep().await;
        // A node that is behind does not know that it has joined, nor the newest lock record.
        sync.await?;
        self.maintain_synced().await
    }

    async fn maintain_synced(&self) -> Result<Vec<Unopened>, ManagerError> {
        let maintained = self.upkeep().await;
        // The payloads do not wait for another store that has to be shown to the rotation.
        let resealed = self.propose_due().await;
        let node_view = self.replica.node_view().clone();
        let saved = self.replica.on_store(move |_, store| node_view.save(store)).await;
        let compacted = self.compact(0).await;
        maintained.and(saved)?;
        resealed.and_then(|unopened| compacted.map(|()| unopened))
    }

    /// Runs this node's local maintenance.
    async fn upkeep(&self) -> io::Result<()> {
        if self.replica.upkeep(self.replica.is_wrapped()).await? {
            return Ok(());
        }
        // A new snapshot spares a leak the copy of the old one. The leaked DEK must go even if the engine builds none.
        let _ = self.compact(SNAPSHOT_PAUSES).await;
        self.replica.maintain().await
    }

    /// Removes the entries that hold replaced keys. The engine may put that off, for a follower or on a full disk: the
    /// next maintenance then continues. It waits `snapshot_pauses` longer for the snapshot than for the purge.
    async fn compact(&self, snapshot_pauses: usize) -> Result<(), ManagerError> {
        let mut index = 0;
        for pauses in 0..COMPACTION_PAUSES + snapshot_pauses {
            let wanted = self.replica.on_store(|replica, store| {
                let covered = store.snapshot_at().map_or(0, |at| at.index);
                let suffices = replica.replaced_keys_end(store).is_some_and(|end| end <= covered);
                let state = (covered, suffices, store.state().purged.index);
                Ok(replica.wants_snapshot(store).then_some(state))
            });
            let Some((covered, suffices, purged)) = wanted.await? else { break };
            // Also if another key was replaced meanwhile.
            if purged >= index {
                // A snapshot that takes longer than one call would never cover the latest command.
                index = if suffices { covered } else { self.replica.view().applied() };
            }
            self.engine.compact(index).await?;
            if self.replica.shortages().puts_off_snapshots()
                || (covered >= index && pauses >= COMPACTION_PAUSES)
            {
                break;
            }
            self.engine.sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn propose_due(&self) -> Result<Vec<Unopened>, ManagerError> {
        let mut overtaken = 0;
        loop {
            let leads = self.engine.leads().await?;
            let first = self.due_for_roster(leads)?;
            let (request, unopened) = match first.or(self.due_for_members(false)?) {
                None => self.replica.due(leads).await?,
                request => (request, Vec::new()),
            };
            let Some(request) = request else { return Ok(unopened) };
            match self.propose_with_following(request).await {
                Ok(()) => overtaken = 0,
                // Another manager did the same.
                Err(ManagerError::Refused(_)) if overtaken < OVERTAKEN => overtaken += 1,
                Err(error) => return Err(error),
            }
        }
    }

    fn due_for_roster(&self, leads: bool) -> io::Result<Option<Request>> {
        let node_view = self.replica.node_view();
        Ok(match node_view.due(self.replica.node(), leads)? {
            None if leads && node_view.id().is_some() => {
                Members::of(&self.engine, &self.replica)?.unrecorded()
            }
            due => due,
        })
    }

    /// Only a wrapped cluster gets labels and stand-ins: other programs do not expect them among their nodes.
    fn due_for_members(&self, is_changing: bool) -> io::Result<Option<Request>> {
        if !self.replica.is_wrapped() {
            return Ok(None);
        }
        Members::of(&self.engine, &self.replica)?.due(is_changing)
    }

    /// Proposes a request that is due, and those that follow it while it is being committed.
    async fn propose_with_following(&self, first: Request) -> Result<(), ManagerError> {
        let (mut next, mut committing, mut doing) = (Some(first), 0, FuturesUnordered::new());
        loop {
            if committing < AT_ONCE
                && let Some(request) = next.take()
            {
                let last = request.clone();
                let following = async move { Ok(Some(self.replica.due_after(&last).await?)) };
                // Each of these may come twice: the second one is refused, or changes nothing.
                let asked = self.in_time(self.ask("", request, Again::IfUnknown));
                let committed = async move { asked.await.map(|_| None) };
                doing.push(Either::Left(following));
                doing.push(Either::Right(committed));
                committing += 1;
            }
            match doing.next().await {
                Some(Ok(Some(following))) => next = following,
                Some(Ok(None)) => committing -= 1,
                Some(Err(error)) => return Err(error),
                None => return Ok(()),
            }
        }
    }

    /// Writes a command on the leader, and waits until this node has applied it.
    async fn write(
        &self,
        command: ClusterCommand,
        again: Again,
    ) -> Result<ClusterOutcome, ManagerError> {
        if self.is_migrating {
            return Err(ManagerError::Migrating);
        }
        loop {
            self.check_membership().map_err(io::Error::from)?;
            // Boxed, or the engine's futures would bring a caller's close to the compiler's recursion limit.
            match self.in_time(Box::pin(self.attempt(command.clone(), again))).await? {
                Some(written) => return Ok(written),
                None => self.engine.sleep(PAUSE).await,
            }
        }
    }

    /// Returns `None` if the command is to be sent again.
    async fn attempt(
        &self,
        command: ClusterCommand,
        again: Again,
    ) -> Result<Option<ClusterOutcome>, ManagerError> {
        let len = command.encoded().len();
        let _admitted = if len > SMALL { Some(self.admit(len).await) } else { None };
        let written = match self.engine.write(command).await? {
            Written::Unknown if again == Again::IfUnknown => None,
            written => written.reply()?,
        };
        if let Some(written) = &written {
            self.engine.applied(written.index).await?;
        }
        Ok(written)
    }

    /// Ends `work` at the deadline. It is public for the adapters.
    #[doc(hidden)]
    pub async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, ManagerError>>,
    ) -> Result<T, ManagerError> {
        match select(pin!(work), pin!(self.engine.sleep(self.deadline))).await {
            Either::Left((done, _)) => done,
            Either::Right(_) => Err(ManagerError::OutcomeUnknown),
        }
    }
}
