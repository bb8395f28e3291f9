//! A state machine: the values that were applied, in order, in memory and in the snapshot.

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::{Stream, StreamExt};
use nodeseal_openraft10::{EntryData, Snapshots, Transfer, Types};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{BasicNode, OptionalSend, RaftSnapshotBuilder};
use openraft_rt_tokio::TokioRuntime;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// Several leaders in one term, as openraft 0.9 without its feature `single-term-leader`.
    pub Several:
        D = Value,
        R = Option<u64>,
        AsyncRuntime = TokioRuntime,
);

openraft::declare_raft_types!(
    /// One leader in each term.
    pub Single:
        D = Value,
        R = Option<u64>,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = TokioRuntime,
);

/// The types that the state machine serves.
pub trait App: Types<D = Value, R = Option<u64>, NodeId = u64, Node = BasicNode> {}

impl<C: Types<D = Value, R = Option<u64>, NodeId = u64, Node = BasicNode>> App for C {}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Value(pub String);

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

struct State<C: App> {
    applied: Option<LogIdOf<C>>,
    membership: StoredMembershipOf<C>,
    order: Vec<Value>,
}

#[derive(Clone)]
pub struct Machine<C: App> {
    snapshots: Snapshots<C>,
    state: Arc<Mutex<State<C>>>,
}

impl<C: App> Machine<C> {
    /// Begins with what the snapshot holds.
    pub async fn new(snapshots: Snapshots<C>) -> io::Result<Self> {
        let state = State { applied: None, membership: Default::default(), order: Vec::new() };
        let machine = Self { snapshots, state: Arc::new(Mutex::new(state)) };
        if let Some(snapshot) = machine.snapshots.current().await? {
            machine.load(snapshot).await?;
        }
        Ok(machine)
    }

    /// Returns the values that were applied, in order.
    pub fn order(&self) -> Vec<Value> {
        self.state().order.clone()
    }

    fn state(&self) -> MutexGuard<'_, State<C>> {
        self.state.lock().unwrap()
    }

    async fn load(&self, snapshot: SnapshotOf<C, Transfer>) -> io::Result<()> {
        let Snapshot { meta, snapshot } = snapshot;
        let loaded = snapshot.load(|reader| {
            let mut content = Vec::new();
            io::Read::read_to_end(reader, &mut content)?;
            postcard::from_bytes(&content).map_err(io::Error::other)
        });
        let order = loaded.await?;
        *self.state() =
            State { applied: meta.last_log_id, membership: meta.last_membership, order };
        Ok(())
    }

    fn apply_one(&self, entry: C::Entry) -> Option<u64> {
        let mut state = self.state();
        let (id, members) = (entry.log_id(), entry.get_membership());
        state.applied = Some(id.clone());
        if let Some(members) = members {
            state.membership = StoredMembershipOf::<C>::new(Some(id), members);
            return None;
        }
        state.order.push(entry.into_data()?);
        Some(state.order.len() as u64)
    }
}

impl<C: App> RaftSnapshotBuilder<C> for Machine<C> {
    type SnapshotData = Transfer;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<C, Transfer>> {
        let (meta, order) = {
            let state = self.state();
            let (last_log_id, last_membership) = (state.applied.clone(), state.membership.clone());
            (SnapshotMetaOf::<C> { last_log_id, last_membership }, state.order.clone())
        };
        let built = self.snapshots.build(&meta, move |out| {
            postcard::to_io(&order, out).map(drop).map_err(io::Error::other)
        });
        built.await
    }
}

impl<C: App> RaftStateMachine<C> for Machine<C> {
    type SnapshotData = Transfer;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<C>>, StoredMembershipOf<C>)> {
        let state = self.state();
        Ok((state.applied.clone(), state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<C>>> + Unpin + OptionalSend,
    {
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            let reply = self.apply_one(entry);
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<C>,
        snapshot: Transfer,
    ) -> io::Result<()> {
        let installed = self.snapshots.install(meta, snapshot).await?;
        self.load(installed).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<C, Transfer>>> {
        self.snapshots.current().await
    }
}
