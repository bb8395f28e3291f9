//! Both sides of the calls between nodes.

use std::io;
use std::time::{Duration, Instant};

use nodeseal::secret::SecretBytes;
use nodeseal_openraft10::{
    ClusterCommand, ClusterOutcome, Forward, Transfer, WithKeys, check_leader, write_as_leader,
};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest,
    VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, VoteOf};
use openraft::{AnyError, BasicNode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::connection::{Connection, SILENCE};
use crate::rows::{Rows, Types};
use crate::tls::Tls;
use crate::{Error, Result};

pub(crate) type Manager = nodeseal_openraft10::Manager<Types, Network, WithKeys<Types, Rows>>;

/// The length of a snapshot's pieces.
const PIECE: usize = 256 << 10;

/// Each of these controls the cluster, so only a node's certificate may make them.
#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    Forward(ClusterCommand),
    /// The pieces follow, then an empty one, and then their total length.
    Snapshot(VoteOf<Types>, SnapshotMetaOf<Types>),
}

/// Answers one call.
pub(crate) async fn serve(manager: &Manager, from: &mut Connection) -> Result {
    let raft = manager.raft();
    match from.receive().await? {
        Call::Append(request) => {
            let appended = async {
                check_leader(raft, &request).await?;
                Ok(raft.append_entries(request).await?.map_err(Into::into))
            };
            // `AppendResult` itself has no encoding.
            from.answer::<StreamAppendResult<Types>>(appended).await
        }
        Call::Vote(request) => from.answer(async { Ok(raft.vote(request).await?) }).await,
        Call::Forward(command) => {
            from.answer(async { Ok(write_as_leader(raft, command).await?) }).await
        }
        Call::Snapshot(vote, meta) => {
            let (mut snapshot, mut at) = (manager.snapshots().begin().await?, 0);
            while let Some(piece) = Some(from.read().await?).filter(|it| !it.is_empty()) {
                snapshot.receive(at, piece.expose()).await?;
                at += piece.len() as u64;
            }
            let total = from.receive().await?;
            let installed = async {
                snapshot.finish(total).await?;
                Ok(raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await?)
            };
            from.answer(installed).await
        }
    }
}

#[derive(Clone)]
pub(crate) struct Network(pub(crate) Tls);

impl Forward<Types> for Network {
    async fn forward(
        &self,
        leader: u64,
        node: BasicNode,
        command: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        // Only a failure to connect proves that nothing has arrived, so each command gets a new connection.
        let Ok(mut to) = self.0.clone().connect(leader, node.addr).await else { return Ok(None) };
        to.call(&Call::Forward(command)).await.map_err(io::Error::other)
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, to: u64, node: &BasicNode) -> Link {
        Link { tls: self.0.clone(), to, address: node.addr.clone(), connecting: None, idle: None }
    }
}

pub(crate) struct Link {
    tls: Tls,
    to: u64,
    address: String,
    /// A handshake may take longer than a heartbeat, so it continues when openraft gives up on the call.
    connecting: Option<JoinHandle<Result<Connection>>>,
    /// The connection of the last call that got its reply, and the time of that.
    idle: Option<(Connection, Instant)>,
}

impl Link {
    async fn connection(&mut self) -> Result<Connection> {
        // The other side closes a connection that is silent for longer.
        if let Some((idle, _)) = self.idle.take().filter(|(_, at)| at.elapsed() < SILENCE / 2) {
            return Ok(idle);
        }
        let connect = || tokio::spawn(self.tls.clone().connect(self.to, self.address.clone()));
        let connected = self.connecting.get_or_insert_with(connect).await;
        self.connecting = None;
        connected?
    }

    async fn call<T: DeserializeOwned>(&mut self, call: Call, limit: Duration) -> Result<T> {
        let mut to = self.connection().await?;
        let reply = timeout(limit, to.call(&call)).await??;
        self.idle = Some((to, Instant::now()));
        Ok(reply)
    }

    async fn send_snapshot(
        &mut self,
        call: Call,
        mut data: Transfer,
    ) -> Result<SnapshotResponse<Types>> {
        let mut to = self.connection().await?;
        to.send(&call).await?;
        let (mut piece, mut total) = (SecretBytes::from(vec![0; PIECE]), 0);
        while let len @ 1.. = data.read(piece.expose_mut()).await? {
            to.write(&piece.expose()[..len]).await?;
            total += len as u64;
        }
        to.write(&[]).await?;
        to.call(&total).await
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Transfer;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let reply: StreamAppendResult<Types> =
            self.call(Call::Append(request), option.soft_ttl()).await.map_err(failed)?;
        Ok(reply.map_err(Into::into))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.call(Call::Vote(request), option.soft_ttl()).await.map_err(failed)?)
    }

    /// No limit for the whole transfer suits both a large snapshot and a silent link, so each piece has one.
    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        Snapshot { meta, snapshot }: SnapshotOf<Types, Transfer>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            sent = self.send_snapshot(Call::Snapshot(vote, meta), snapshot) => Ok(sent.map_err(failed)?),
            closed = cancel => Err(closed.into()),
        }
    }
}

/// `Unreachable` makes openraft pause before it tries again.
fn failed(error: Error) -> Unreachable<Types> {
    Unreachable::new(&AnyError::error(error))
}
