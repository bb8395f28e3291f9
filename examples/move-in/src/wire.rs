//! A network inside one process, whose messages are JSON. The move does not change it. Between machines, use mutually
//! authenticated, encrypted connections.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::{RaftStateMachine, Snapshot};
use openraft::type_config::alias::{LogIdOf, SnapshotOf};
use openraft::{Raft, RaftTypeConfig};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{from_slice, to_vec};

use crate::Result;

type Server =
    Arc<dyn Fn(&'static str, Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>>> + Send + Sync>;

/// The servers that are up.
#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<BTreeMap<u64, Server>>>);

pub struct Link(Network, u64);

/// The reply to an append. openraft's own type cannot be serialized.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
enum Appended<C: RaftTypeConfig> {
    UpTo(Option<LogIdOf<C>>),
    Conflict(LogIdOf<C>),
    HigherVote(C::Vote),
}

/// The types of a program on this network.
pub trait Carried: RaftTypeConfig<NodeId = u64> {
    type SnapshotData: Send + 'static;

    fn bytes_of(snapshot: Self::SnapshotData) -> impl Future<Output = io::Result<Vec<u8>>> + Send;
}

impl Network {
    pub fn listen<F>(
        &self,
        id: u64,
        serve: impl Fn(&'static str, Vec<u8>) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<Vec<u8>>> + Send + 'static,
    {
        self.up().insert(id, Arc::new(move |path, body| Box::pin(serve(path, body))));
    }

    pub async fn call<T: DeserializeOwned>(
        &self,
        id: u64,
        path: &'static str,
        body: impl Serialize,
    ) -> io::Result<T> {
        let server = self.up().get(&id).cloned().ok_or(io::ErrorKind::NotConnected)?;
        let body = to_vec(&body)?;
        Ok(from_slice(&server(path, body).await.map_err(io::Error::other)?)?)
    }

    pub async fn stop(&self, id: u64) -> Result {
        let server = self.up().remove(&id).ok_or("the node is down")?;
        server("stop", Vec::new()).await.map(drop)
    }

    pub fn running(&self) -> Vec<u64> {
        self.up().keys().copied().collect()
    }

    fn up(&self) -> MutexGuard<'_, BTreeMap<u64, Server>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Answers the calls that are the same in both programs.
pub async fn serve_raft<C: Carried, S: RaftStateMachine<C>>(
    raft: &Raft<C, S>,
    path: &str,
    body: &[u8],
) -> Result<Vec<u8>> {
    let metrics = raft.metrics().borrow_watched().clone();
    Ok(match path {
        "append" => to_vec(&match raft.append_entries(from_slice(body)?).await? {
            Ok(last) => Appended::<C>::UpTo(last),
            Err(AppendError::Conflict { log_id, .. }) => Appended::Conflict(log_id),
            Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
        })?,
        "vote" => to_vec(&raft.vote(from_slice(body)?).await?)?,
        "purged" => to_vec(&metrics.purged.map(|id| id.index))?,
        "last" => to_vec(&metrics.last_log_index)?,
        "members" => to_vec(&*metrics.membership_config)?,
        _ => return Err("no such path".into()),
    })
}

impl<C: Carried> RaftNetworkFactory<C> for Network {
    type Network = Link;

    async fn new_client(&mut self, to: u64, _: &C::Node) -> Link {
        Link(self.clone(), to)
    }
}

impl<C: Carried> RaftNetworkV2<C> for Link {
    type SnapshotData = C::SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C>,
        _: RPCOption,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        Ok(match self.0.call::<Appended<C>>(self.1, "append", request).await.map_err(down)? {
            Appended::UpTo(last) => Ok(last),
            Appended::Conflict(log_id) => Err(AppendError::Conflict { log_id, hint: None }),
            Appended::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<C>,
        _: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        Ok(self.0.call(self.1, "vote", request).await.map_err(down)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: C::Vote,
        Snapshot { meta, snapshot }: SnapshotOf<C, C::SnapshotData>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let bytes = C::bytes_of(snapshot).await.map_err(down)?;
        Ok(self.0.call(self.1, "snapshot", (vote, meta, bytes)).await.map_err(down)?)
    }
}

fn down<C: RaftTypeConfig>(error: io::Error) -> Unreachable<C> {
    Unreachable::new(&error)
}
