//! openraft's network: a manager's connections to the others.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use nodeseal_openraft::{ClusterCommand, ClusterOutcome, Forward};
use openraft::error::{
    InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use tokio::task::JoinHandle;

use super::Manager;
use crate::authority::Role;
use crate::labels::Place;
use crate::messages::{Answer, Ask, Member, Types};
use crate::tls::{Caller, Connection, Tls};

/// The time after which a manager that was not reached is tried again.
const AGAIN: Duration = Duration::from_millis(100);
/// The time after which a leader that hears from no majority reports that it does not lead, in milliseconds.
const ALONE: u64 = 1000;

/// Connects to the other managers.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) tls: Arc<Tls>,
    /// Set once openraft runs.
    pub(super) manager: Arc<OnceLock<Manager>>,
}

/// Sends openraft's messages to one of them.
pub(super) struct Link {
    network: Network,
    id: u64,
    member: Member,
    connection: Option<Connection>,
    /// A connection that is being made. openraft gives a call no more than the time between two heartbeats.
    connecting: Option<JoinHandle<io::Result<Connection>>>,
}

impl Network {
    /// Reports whether the holder of a certificate is a node of the cluster.
    ///
    /// - A worker has the key that it joined with.
    /// - So has a manager, or the newest authority has certified it: this manager may be behind, and not know a new key
    ///   or a new manager yet. A leader is not behind, and must not send new keys to a thief of the authority.
    /// - A manager that is being removed counts as one until it is out of the raft group, which needs its vote. It
    ///   knows the authority, which is replaced next.
    ///
    /// A manager that was down while another one was evicted knows only the old authority until it has caught up. Until
    /// then, an attacker who has the evicted manager's keys can impersonate a manager to it. If the attacker may be in
    /// the network, let the manager that was down join again as a new one instead.
    pub(super) fn knows(&self, caller: &Caller) -> bool {
        let Some(manager) = self.manager.get() else { return false };
        let row = caller.node.parse().ok().and_then(|node| manager.view().node(&node));
        let certified =
            caller.role == Role::Manager && self.tls.is_certified(caller) && !self.leads();
        let Some(place) = row.and_then(|row| Place::of(&row.labels)) else { return certified };
        let votes = |(id, _): &(u64, String)| {
            manager
                .raft()
                .metrics()
                .borrow()
                .membership_config
                .voter_ids()
                .any(|voter| voter == *id)
        };
        place.role() == caller.role
            && (!place.leaves || place.manager.as_ref().is_some_and(votes))
            && (certified || place.pins.contains(&caller.pin))
    }

    /// Reports whether this manager leads, and a majority has confirmed that recently.
    pub(super) fn leads(&self) -> bool {
        let Some(manager) = self.manager.get() else { return false };
        let metrics = manager.raft().metrics();
        let metrics = metrics.borrow();
        metrics.current_leader == Some(metrics.id)
            && (metrics.membership_config.voter_ids().count() == 1
                || metrics.millis_since_quorum_ack.is_some_and(|since| since < ALONE))
    }

    pub(super) async fn connect(&self, member: &Member) -> io::Result<Connection> {
        let connection = self.tls.connect(&member.address, Some(&member.node)).await?;
        match &connection.peer {
            Some(peer) if self.knows(peer) => Ok(connection),
            _ => Err(io::Error::other("the manager's key is not the one that it joined with")),
        }
    }
}

impl Forward<Types> for Network {
    async fn forward(
        &self,
        _: u64,
        leader: Member,
        command: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        // If the leader was not reached, the command was certainly not written.
        let Ok(mut connection) = self.connect(&leader).await else { return Ok(None) };
        let written: Answer<_> = connection.ask(&Ask::Write(command)).await?;
        written.map_err(io::Error::other)
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, id: u64, member: &Member) -> Link {
        Link {
            network: self.clone(),
            id,
            member: member.clone(),
            connection: None,
            connecting: None,
        }
    }
}

type Failed<E> = RPCError<u64, Member, RaftError<u64, E>>;

impl Link {
    async fn connected(&mut self) -> io::Result<Connection> {
        let connecting = self.connecting.get_or_insert_with(|| {
            let (network, member) = (self.network.clone(), self.member.clone());
            tokio::spawn(async move { network.connect(&member).await })
        });
        let connected = connecting.await;
        self.connecting = None;
        connected.map_err(io::Error::other)?
    }

    async fn ask<T, E>(&mut self, message: Ask<'_>) -> Result<T, Failed<E>>
    where
        T: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
    {
        // The connection is kept only if the answer came: openraft drops calls that take too long.
        let known = |kept: &Connection| kept.peer.as_ref().is_some_and(|it| self.network.knows(it));
        let mut connection = match self.connection.take().filter(known) {
            Some(connection) => connection,
            None => self.connected().await.map_err(|error| Unreachable::new(&error))?,
        };
        let answer: Result<T, RaftError<u64, E>> =
            connection.ask(&message).await.map_err(|error| NetworkError::new(&error))?;
        self.connection = Some(connection);
        answer.map_err(|error| RemoteError::new(self.id, error).into())
    }
}

impl RaftNetwork<Types> for Link {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RPCError<u64, Member, RaftError<u64>>> {
        self.ask(Ask::Append(request)).await
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failed<InstallSnapshotError>> {
        self.ask(Ask::Snapshot(request)).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _: RPCOption,
    ) -> Result<VoteResponse<u64>, RPCError<u64, Member, RaftError<u64>>> {
        self.ask(Ask::Vote(request)).await
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(AGAIN))
    }
}
