//! The cluster of `nodeseal` as the state machine of a raft engine.
//!
//! An adapter implements its engine's trait with a [`Machine`], and proposes what
//! [`AsyncReplica::due`] returns. An application with its own state machine implements
//! [`Application`], and the adapter uses a [`WithKeys`] instead.

mod application;
mod both_parts;
mod dispatch;
mod own_command;
mod replay;
mod replica;
mod restore;
mod saved_rows;
mod with_keys;

use core::fmt;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use nodeseal::cluster::{Cluster, Engine, Replica};
use nodeseal::fs::is_full;
use nodeseal::secret::SecretBytes;
use nodeseal::store::Change;
use nodeseal::{Error, Store};

pub use application::{Application, Reply};
pub use own_command::Command;
pub use replica::AsyncReplica;
pub use restore::{restore, restore_with, state_in};
pub(crate) use saved_rows::SavedRows;
pub use with_keys::WithKeys;

pub use crate::command::{ClusterCommand, ClusterOutcome};
use crate::diverged::diverged;
use crate::format::{Entry, LogId, Membership, Payload, SnapshotMeta};
use crate::snapshot::Check;
use crate::{Data, Log, NodeId, Snapshot, SnapshotReader, Snapshots, Transfer};

/// Starts a new audit file on a stopped node, replacing one that is corrupted, missing, or ahead of
/// the log, for example after [`accept_loss`](crate::accept_loss). `by` names the requester, for
/// the first line. Returns the name under which the old file is kept, if there was one. The call
/// waits for the disk.
///
/// Pass the store from [`NodeDir::open`](nodeseal::NodeDir::open), and then start the manager. Its duties then list
/// `Duty::BeginIncarnation`, which ends once you propose the request from `manager.view().next_incarnation()?`.
///
/// # Errors
///
/// Fails like [`Replica::with_new_audit`] and [`Store::apply`]. Retry after an error.
pub fn restart_audit(
    store: &Store,
    audit: impl Into<PathBuf>,
    by: &str,
) -> Result<Option<PathBuf>, Error> {
    Replica::restart_audit_in(store, audit.into(), by)
}

/// The cluster's state, with what an engine asks of a state machine: the entry that was applied
/// last, the last membership, and snapshots in the log's store.
///
/// # Examples
///
/// ```
/// # use nodeseal::{Identity, Keyring, Protector, Store, store::Options};
/// use nodeseal_raft::Log;
/// use nodeseal_raft::format::{Entry, LeaderId, LogId, Payload};
/// use nodeseal_raft::machine::Machine;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// # let me = Identity::new("prod", "m1")?;
/// # let keyring = Keyring::create(dir.path().join("keys"), &me, Protector::none(), &[])?;
/// # let store = Store::create(dir.path().join("raft"), &keyring, Options::new("raft"))?;
/// let log = Log::new(store)?;
/// let mut machine = Machine::<u64, ()>::start(&log, dir.path().join("audit.log")).await?;
///
/// // The engine has committed a new leader's first entry.
/// let id = LogId { leader: LeaderId { term: 1, node: Some(7) }, index: 0 };
/// let entry = || Entry { id: id.clone(), payload: Payload::Blank };
/// log.append([entry()], |durable| assert!(durable.is_ok())).await?;
/// machine.apply([entry()]).await?;
/// assert_eq!(machine.covers().last, Some(id));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Machine<N, M> {
    replica: AsyncReplica,
    snapshots: Snapshots,
    covers: SnapshotMeta<N, M>,
    begins_blank: bool,
}

/// A builder for a point-in-time snapshot. The state machine keeps running during the build.
pub struct SnapshotBuilder<N, M> {
    replica: AsyncReplica,
    snapshots: Snapshots,
    covers: SnapshotMeta<N, M>,
    /// The lock only makes the builder `Sync`.
    write: Mutex<Contents>,
}

/// Writes the state that was captured, and returns the change to install with it.
type Contents = Box<dyn FnOnce(&mut dyn Write) -> io::Result<Change> + Send>;

impl<N: NodeId, M: Data + Clone> Machine<N, M> {
    /// Starts from the snapshot in the store of `log`, or with an empty state. `audit` is the path
    /// of the node's audit file. The engine then applies the entries after that again; none of
    /// their events is recorded twice.
    ///
    /// # Errors
    ///
    /// Fails like [`Log::check_types`], [`AsyncReplica::open`] and [`AsyncReplica::install`].
    pub async fn start(log: &Log<N>, audit: impl Into<PathBuf>) -> io::Result<Self> {
        // Now, because the check may take long before the replica opens.
        log.threads.store().keyring().expect_replica();
        log.check_types::<M, ClusterCommand>().await?;
        let mut machine = Self::empty(AsyncReplica::open(log, audit).await?);
        if let Some(snapshot) = machine.snapshots.current().await? {
            machine.load(snapshot).await?;
        }
        Ok(machine)
    }

    fn empty(replica: AsyncReplica) -> Self {
        Self { snapshots: replica.snapshots(), replica, covers: nothing(), begins_blank: false }
    }

    /// Returns the cluster's replica, which can be used concurrently with the engine.
    #[must_use]
    pub const fn replica(&self) -> &AsyncReplica {
        &self.replica
    }

    /// Returns the snapshots in the log's store.
    #[must_use]
    pub const fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    /// Returns the last entry that was applied and the last membership, as a snapshot taken now
    /// would record them.
    #[must_use]
    pub const fn covers(&self) -> &SnapshotMeta<N, M> {
        &self.covers
    }

    /// Declares that every leader's first entry is blank, as openraft's is. [`Machine::apply`] then fails with
    /// `InvalidData` at one that is not: the engine has taken an entry that this node had committed for the leader's
    /// replacement of it, after [`accept_loss`](crate::accept_loss).
    pub const fn expect_blank_first_entries(&mut self) {
        self.begins_blank = true;
    }

    /// Applies committed entries in order. See [`AsyncReplica::apply`].
    ///
    /// # Errors
    ///
    /// Fails like [`AsyncReplica::apply`]. The engine must then stop.
    pub async fn apply(
        &mut self,
        entries: impl IntoIterator<Item = Entry<N, M, ClusterCommand>>,
    ) -> io::Result<Vec<ClusterOutcome>> {
        Ok(self.apply_then(entries, |_| ()).await?.0)
    }

    async fn apply_then<T: Send + 'static>(
        &mut self,
        entries: impl IntoIterator<Item = Entry<N, M, ClusterCommand>>,
        then: impl FnOnce(&Replica<Engine>) -> T + Send + 'static,
    ) -> io::Result<(Vec<ClusterOutcome>, T)> {
        let (mut commands, mut membership, mut last) = (Vec::new(), None, None);
        for Entry { id, payload } in entries {
            let before: Option<&LogId<N>> = last.as_ref().or(self.covers.last.as_ref());
            if let Some(before) = before.filter(|before| before.leader != id.leader)
                && self.begins_blank
                && !matches!(payload, Payload::Blank)
            {
                return Err(diverged(before.index));
            }
            let command = match payload {
                Payload::Blank => ClusterCommand::default(),
                Payload::Normal(command) => command,
                Payload::Membership(members) => {
                    membership = Some((id.clone(), members));
                    ClusterCommand::default()
                }
            };
            commands.push((id.index, command));
            last = Some(id);
        }
        let outcomes = self.replica.apply_then(commands, then).await?;
        self.covers.last = last.or(self.covers.last.take());
        if let Some((at, members)) = membership {
            (self.covers.membership_at, self.covers.membership) = (Some(at), members);
        }
        Ok(outcomes)
    }

    /// Captures the current state for building a snapshot.
    #[must_use]
    pub fn snapshot_builder(&self) -> SnapshotBuilder<N, M> {
        let state = self.replica.view();
        self.builder_of(Box::new(move |out| {
            out.write_all(state.encode().expose()).map(|()| Change::new())
        }))
    }

    fn builder_of(&self, write: Contents) -> SnapshotBuilder<N, M> {
        SnapshotBuilder {
            replica: self.replica.clone(),
            snapshots: self.snapshots.clone(),
            covers: self.covers.clone(),
            write: Mutex::new(write),
        }
    }

    /// Installs a received snapshot and loads its state. One that does not decode replaces nothing.
    ///
    /// # Errors
    ///
    /// Fails like [`Snapshots::install`], [`AsyncReplica::install`], and
    /// [`LogId::check_kept`] of the entry that was applied last.
    pub async fn install(&mut self, meta: &SnapshotMeta<N, M>, data: Transfer) -> io::Result<()> {
        let decodes = |reader: &mut SnapshotReader| {
            Cluster::decode(read_state(reader).map_err(Error::Stream)?.expose()).map(drop)
        };
        match self.store_received(meta, data, decodes).await? {
            Some(installed) => self.load(installed).await,
            None => Ok(()),
        }
    }

    /// Returns the snapshot that the store then holds, unless more than that was applied already.
    async fn store_received(
        &mut self,
        meta: &SnapshotMeta<N, M>,
        data: Transfer,
        check: Check,
    ) -> io::Result<Option<Snapshot<N, M>>> {
        if let Some((applied, last)) = self.covers.last.as_ref().zip(meta.last.as_ref()) {
            applied.check_kept(last)?;
        }
        let installed = self.snapshots.install_checked(meta, data, Some(check)).await?;
        Ok((last_index(&installed.meta) >= last_index(&self.covers)).then_some(installed))
    }

    async fn load(&mut self, Snapshot { meta, data }: Snapshot<N, M>) -> io::Result<()> {
        self.replica.install(data.load(read_state).await?).await?;
        self.covers = SnapshotMeta { id: String::new(), ..meta };
        Ok(())
    }
}

fn last_index<N, M>(meta: &SnapshotMeta<N, M>) -> Option<u64> {
    meta.last.as_ref().map(|last| last.index)
}

/// Reads a snapshot's state. `io::copy` would leave payload keys in a buffer of its own.
fn read_state(reader: &mut SnapshotReader) -> io::Result<SecretBytes> {
    let mut state = SecretBytes::new();
    state.resize(usize::try_from(reader.len()).map_err(io::Error::other)?);
    reader.read_exact(state.expose_mut()).map(|()| state)
}

/// Returns the metadata of a state that covers no entry.
fn nothing<N, M>() -> SnapshotMeta<N, M> {
    let membership = Membership { configs: Vec::new(), nodes: Default::default() };
    SnapshotMeta { last: None, membership_at: None, membership, id: String::new() }
}

impl<N: NodeId, M: Data> SnapshotBuilder<N, M> {
    /// Builds the snapshot, and records the audit file's position. Returns the snapshot that the
    /// store then holds.
    ///
    /// Without the space or a file descriptor for it, that is the previous one, or else one without content that covers
    /// nothing. An error would stop the engine, although the log may have room for a revocation. On a full disk, the engine
    /// gets the same answer for a minute, or until a manager sees the free space change.
    ///
    /// # Errors
    ///
    /// Otherwise fails like [`Snapshots::build`].
    pub async fn build(self) -> io::Result<Snapshot<N, M>> {
        let Self { replica, snapshots, covers, write } = self;
        let write = write.into_inner().unwrap_or_else(PoisonError::into_inner);
        if !replica.shortages().puts_off_snapshots() {
            let built = async {
                let _work = replica.budget().work();
                replica.note_audit().await?;
                snapshots.build_with_change(&covers, write).await
            };
            match built.await {
                Err(error) if is_full(&error) => replica.shortages().put_off_snapshots(),
                Err(error) if replica.store().is_shortage(&error) => {}
                built => return built,
            }
        }
        let none = || Snapshot { meta: nothing(), data: snapshots.empty() };
        Ok(snapshots.current().await?.unwrap_or_else(none))
    }
}

impl<N: fmt::Debug, M: fmt::Debug> fmt::Debug for SnapshotBuilder<N, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotBuilder").field("covers", &self.covers).finish_non_exhaustive()
    }
}
