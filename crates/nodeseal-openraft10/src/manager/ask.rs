//! Asking other managers, and reading after the leader has answered.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use nodeseal_raft::manager::{Consensus, ManagerError};
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;

use super::{ClusterTypes, Forward, Manager};
use crate::peer::{Answer, Member, PeerClient, PeerRequest};

/// The time between two attempts.
pub(super) const PAUSE: Duration = Duration::from_millis(50);
/// The time after which another node may lead, although this one still says that it works on a request.
const ATTEMPT: Duration = Duration::from_secs(10);

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Waits until this node has applied everything that was acknowledged before the call, so that a read of its state is
    /// linearizable. It works on any node, and waits out an election.
    ///
    /// Unlike [`Manager::sync`], it writes no entry. But under a leader of version 0.2, or on a hand-written network, it calls `sync`.
    ///
    /// # Errors
    ///
    /// Fails with [`ManagerError::Failed`] if this node has stopped or was removed. At the [deadline](Manager::with_deadline), as
    /// without a majority, that error has the kind `TimedOut`. After any error, do not serve the read.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::*;
    /// # async fn get<C, F, S>(manager: Manager<C, F, S>, read: fn() -> String) -> Result<String, ManagerError>
    /// # where C: ClusterTypes, F: Forward<C>, S: openraft::storage::RaftStateMachine<C> {
    /// manager.barrier().await?;
    /// Ok(read()) // from your own state
    /// # }
    /// ```
    pub async fn barrier(&self) -> Result<(), ManagerError> {
        let barrier = async {
            match self.catch_up().await {
                Err(error) if error.kind() == io::ErrorKind::Unsupported => self.sync().await,
                caught_up => Ok(caught_up.map(drop)?),
            }
        };
        self.shared.in_time(Box::pin(barrier)).await.map_err(|error| match error {
            ManagerError::OutcomeUnknown => {
                let why = "this node has not caught up in time: there is no leader or no majority, or the node is behind";
                io::Error::new(io::ErrorKind::TimedOut, why).into()
            }
            error => error,
        })
    }

    /// Like [`Manager::barrier`], without a deadline or a fallback. Returns the index that it has applied.
    pub(super) async fn catch_up(&self) -> io::Result<u64> {
        match self
            .on_leader(&PeerRequest::ReadIndex, || self.leader().into_iter().collect())
            .await?
        {
            Answer::Index(index) => self.shared.engine().applied(index).await.map(|()| index),
            other => Err(other.into_error()),
        }
    }

    /// Repeats a request on this node and on the `candidates`, until a leader answers it.
    pub(super) async fn on_leader(
        &self,
        request: &PeerRequest<C::NodeId>,
        candidates: impl Fn() -> Vec<Member<C>>,
    ) -> io::Result<Answer> {
        loop {
            let mut answer =
                C::timeout(ATTEMPT, self.as_leader(request)).await.unwrap_or(Ok(Answer::Later))?;
            let leader = self.leader().map(|(id, _)| id);
            for to in candidates() {
                if !matches!(answer, Answer::Later) {
                    break;
                }
                let may_lead = leader.as_ref() == Some(&to.0);
                answer = match C::timeout(ATTEMPT, self.ask(to, request)).await {
                    Ok(Ok(answer)) => answer,
                    Ok(Err(error)) if may_lead && is_final(&error) => return Err(error),
                    _ => Answer::Later,
                };
            }
            match answer {
                Answer::Later => C::sleep(PAUSE).await,
                answer => return Ok(answer),
            }
        }
    }

    /// Sends a request that may arrive twice.
    pub(super) async fn ask(
        &self,
        to: Member<C>,
        request: &PeerRequest<C::NodeId>,
    ) -> io::Result<Answer> {
        self.carry(to, request, &[], None).await
    }

    /// Sends a request and what follows it, like [`PeerClient::carry`].
    pub(super) async fn carry(
        &self,
        to: Member<C>,
        request: &PeerRequest<C::NodeId>,
        rest: &[u8],
        is_sent: Option<&AtomicBool>,
    ) -> io::Result<Answer> {
        let head = postcard::to_stdvec(request).map_err(io::Error::other)?;
        let answer = self.client()?.carry(to, &[&head, rest], is_sent).await?;
        postcard::from_bytes(&answer).map_err(io::Error::other)
    }

    pub(super) fn client(&self) -> io::Result<&Arc<dyn PeerClient<C>>> {
        let why = "this call needs the adapter's `Network`, but the node runs on another network";
        self.peers.client.as_ref().ok_or_else(|| io::Error::new(io::ErrorKind::Unsupported, why))
    }

    pub(super) fn metrics(&self) -> RaftMetrics<C> {
        self.raft().metrics().borrow_watched().clone()
    }

    /// Returns the leader that this node knows, unless it leads itself.
    pub(super) fn leader(&self) -> Option<Member<C>> {
        let watched = self.raft().metrics();
        let now = watched.borrow_watched();
        let leader = now.current_leader.as_ref().filter(|id| **id != now.id)?;
        Some((leader.clone(), now.membership_config.membership().get_node(leader)?.clone()))
    }

    pub(super) fn all_members(&self) -> Vec<Member<C>> {
        let members = self.metrics().membership_config;
        members.nodes().map(|(id, node)| (id.clone(), node.clone())).collect()
    }

    /// Returns the other members, the leader first.
    pub(super) fn others(&self) -> Vec<Member<C>> {
        let (mut others, leader) = (self.all_members(), self.metrics().current_leader);
        others.retain(|(id, _)| id != self.raft().node_id());
        others.sort_by_key(|(id, _)| Some(id) != leader.as_ref());
        others
    }
}

/// Returns `true` if the leader would fail a repetition too: it runs an earlier release, or has removed this node.
pub(super) fn is_final(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::PermissionDenied)
}
