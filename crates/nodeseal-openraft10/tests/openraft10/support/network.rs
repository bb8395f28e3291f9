//! A network in memory that loses, delays and repeats messages, as a seed draws it.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use nodeseal_openraft10::{Rejoin, Transfer, check_leader};
use nodeseal_testkit::Random;
use openraft::errors::{
    Fatal, NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{AnyError, BasicNode, OptionalSend};

use super::machine::{Machine, Several};

pub type Raft = openraft::Raft<Several, Machine<Several>>;

/// Length of a piece of a snapshot, in bytes.
const PIECE: usize = 250;

/// Chances of what may happen to a message, in percent.
#[derive(Debug, Clone, Copy, Default)]
pub struct Faults {
    pub request_lost: u64,
    pub reply_lost: u64,
    pub repeated: u64,
    pub delayed: u64,
}

/// The server of a node: it passes messages to openraft, or to `Rejoin` until the node may vote again.
#[derive(Clone)]
pub enum Server {
    Member(Raft, Machine<Several>),
    Rejoining(Arc<Rejoin<Several>>),
}

struct State {
    nodes: BTreeMap<u64, Server>,
    /// Number of times that a node has left: nobody hears what still runs of it then.
    left: BTreeMap<u64, u64>,
    /// Each node's side of a partition. Nodes on different sides cannot communicate.
    sides: BTreeMap<u64, u64>,
    faults: Faults,
    random: Random,
}

#[derive(Clone)]
pub struct Network(Arc<Mutex<State>>);

/// The network as a node uses it.
#[derive(Clone)]
pub struct Port {
    network: Network,
    from: u64,
    left: u64,
}

pub struct Link {
    port: Port,
    to: u64,
}

/// A member, as a client sees it.
pub struct Peer {
    pub raft: Raft,
    pub machine: Machine<Several>,
}

impl Peer {
    /// Returns `true` if a read from the machine is linearizable now.
    pub async fn is_current(&self) -> bool {
        self.raft.ensure_linearizable(openraft::ReadPolicy::ReadIndex).await.is_ok()
    }
}

impl Network {
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            nodes: BTreeMap::new(),
            left: BTreeMap::new(),
            sides: BTreeMap::new(),
            faults: Faults::default(),
            random: Random::new(seed),
        })))
    }

    pub fn port(&self, from: u64) -> Port {
        let left = self.state().left.get(&from).copied().unwrap_or_default();
        Port { network: self.clone(), from, left }
    }

    pub fn join(&self, id: u64, server: Server) {
        self.state().nodes.insert(id, server);
    }

    pub fn leave(&self, id: u64) {
        let mut state = self.state();
        state.nodes.remove(&id);
        *state.left.entry(id).or_default() += 1;
    }

    /// Returns the members that are up.
    pub fn up(&self) -> BTreeMap<u64, Peer> {
        let state = self.state();
        let member = |(id, server): (&u64, &Server)| match server {
            Server::Member(raft, machine) => {
                Some((*id, Peer { raft: raft.clone(), machine: machine.clone() }))
            }
            Server::Rejoining(_) => None,
        };
        state.nodes.iter().filter_map(member).collect()
    }

    /// Puts a node on a side of its own, or back with all others: 0.
    pub fn side(&self, id: u64, side: u64) {
        self.state().sides.insert(id, side);
    }

    pub fn faults(&self, faults: Faults) {
        self.state().faults = faults;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Returns after which time something happens that happens so often.
    fn later(&self, percent: fn(&Faults) -> u64) -> Option<Duration> {
        let mut state = self.state();
        let drawn = Duration::from_millis(state.random.below(150));
        let percent = percent(&state.faults);
        state.random.percent(percent).then_some(drawn)
    }
}

impl Server {
    async fn append_entries(
        self,
        request: AppendEntriesRequest<Several>,
    ) -> Option<AppendResult<Several>> {
        match self {
            Self::Member(raft, _) => {
                check_leader(&raft, &request).await.ok()?;
                raft.append_entries(request).await.ok()
            }
            Self::Rejoining(rejoin) => rejoin.append_entries(request).await.ok(),
        }
    }

    async fn vote(self, request: VoteRequest<Several>) -> Option<VoteResponse<Several>> {
        match self {
            Self::Member(raft, _) => raft.vote(request).await.ok(),
            Self::Rejoining(_) => None,
        }
    }

    async fn begin(&self) -> std::io::Result<Transfer> {
        match self {
            Self::Member(_, machine) => machine.snapshots.begin().await,
            Self::Rejoining(rejoin) => rejoin.begin().await,
        }
    }

    async fn install(
        self,
        vote: VoteOf<Several>,
        snapshot: SnapshotOf<Several, Transfer>,
    ) -> Result<SnapshotResponse<Several>, Fatal<Several>> {
        match self {
            Self::Member(raft, _) => raft.install_full_snapshot(vote, snapshot).await,
            Self::Rejoining(rejoin) => rejoin.install_full_snapshot(vote, snapshot).await,
        }
    }
}

fn lost() -> NetworkError<Several> {
    NetworkError::new(&AnyError::error("lost"))
}

fn down() -> Unreachable<Several> {
    Unreachable::new(&AnyError::error("it is down"))
}

impl Link {
    /// Returns the receiver, if it is up and both hear each other.
    fn peer(&self) -> Result<Server, Unreachable<Several>> {
        let Port { network, from, left } = &self.port;
        let state = network.state();
        let alive = state.left.get(from).copied().unwrap_or_default() == *left;
        let side = |id| state.sides.get(id).copied().unwrap_or_default();
        let server = state.nodes.get(&self.to).filter(|_| alive && side(from) == side(&self.to));
        server.cloned().ok_or_else(down)
    }

    /// Takes a message to the receiver, or loses it.
    async fn request(&self) -> Result<Server, RPCError<Several>> {
        let network = &self.port.network;
        if let Some(delay) = network.later(|faults| faults.delayed) {
            tokio::time::sleep(delay).await;
        }
        if network.later(|faults| faults.request_lost).is_some() {
            tokio::time::sleep(Duration::from_millis(5)).await;
            return Err(lost().into());
        }
        Ok(self.peer()?)
    }

    /// Takes the reply back, or loses it.
    fn reply<T>(&self, reply: Option<T>) -> Result<T, RPCError<Several>> {
        // It may have become unreachable meanwhile.
        self.peer()?;
        if self.port.network.later(|faults| faults.reply_lost).is_some() {
            return Err(lost().into());
        }
        Ok(reply.ok_or_else(lost)?)
    }

    /// Sends a message, which may come once more later, and gets the reply.
    async fn send<T, F>(&self, handle: impl Fn(Server) -> F) -> Result<T, RPCError<Several>>
    where
        T: Send + 'static,
        F: Future<Output = Option<T>> + Send + 'static,
    {
        let peer = self.request().await?;
        if let Some(later) = self.port.network.later(|faults| faults.repeated) {
            let handled = handle(peer.clone());
            tokio::spawn(async move {
                tokio::time::sleep(later).await;
                handled.await.map(drop)
            });
        }
        self.reply(handle(peer).await)
    }
}

impl RaftNetworkFactory<Several> for Port {
    type Network = Link;

    async fn new_client(&mut self, to: u64, _: &BasicNode) -> Link {
        Link { port: self.clone(), to }
    }
}

impl RaftNetworkV2<Several> for Link {
    type SnapshotData = Transfer;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Several>,
        _: RPCOption,
    ) -> Result<AppendResult<Several>, RPCError<Several>> {
        self.send(|peer| peer.append_entries(request.clone())).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Several>,
        _: RPCOption,
    ) -> Result<VoteResponse<Several>, RPCError<Several>> {
        self.send(|peer| peer.vote(request.clone())).await
    }

    /// Sends the snapshot in pieces, each again until its reply comes.
    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Several>,
        snapshot: SnapshotOf<Several, Transfer>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Several>, StreamingError<Several>> {
        let Snapshot { meta, snapshot: mut data } = snapshot;
        let peer = self.request().await?;
        let mut received = peer.begin().await.map_err(|e| NetworkError::new(&e))?;
        let (mut at, mut piece) = (0, [0; PIECE]);
        loop {
            let len = data.read(&mut piece).await.map_err(|e| NetworkError::new(&e))?;
            if len == 0 {
                break;
            }
            // Again until the reply comes, unless the receiver is down.
            loop {
                self.peer()?;
                if self.request().await.is_err() {
                    continue;
                }
                let taken = received.receive(at, &piece[..len]).await;
                if self.reply(taken.ok()).is_ok() {
                    break;
                }
            }
            at += len as u64;
        }
        received.finish(at).await.map_err(|e| NetworkError::new(&e))?;
        let installed = peer.install(vote, Snapshot { meta, snapshot: received }).await;
        Ok(self.reply(installed.ok())?)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(Duration::from_millis(200))))
    }
}
