//! Asking other managers, and reading after the leader has answered.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use nodeseal_raft::address;
use nodeseal_raft::manager::{Consensus, ManagerError};
use nodeseal_raft::membership::{Process, Wait};
use nodeseal_raft::peer_client::{PeerClient, PeerError};
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;

use super::{ClusterTypes, Forward, Manager};
use crate::peer::{Answer, Edit, Member, PeerRequest, TOO_NEW};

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
        let mut waiting = Wait::Leader;
        let barrier = async {
            match self.catch_up(&mut waiting).await {
                Err(error) if error.is_unsupported() => self.sync().await,
                caught_up => Ok(caught_up.map(drop).map_err(io::Error::from)?),
            }
        };
        match self.shared.in_time(Box::pin(barrier)).await {
            Err(ManagerError::OutcomeUnknown) => Err(timed_out(&waiting).into()),
            done => done,
        }
    }

    /// Like [`Manager::barrier`], without a deadline or a fallback. Returns the index that it has applied, and keeps `waiting` up to
    /// date.
    pub(super) async fn catch_up(&self, waiting: &mut Wait) -> Result<u64, PeerError> {
        let index = self.read_index().await?;
        *waiting = Wait::Entries;
        self.shared.engine().applied(index).await?;
        Ok(index)
    }

    /// Returns an index that covers all acknowledged writes, once a leader with a majority answers.
    pub(super) async fn read_index(&self) -> Result<u64, PeerError> {
        let leader = || self.leader().into_iter().collect();
        match self.on_leader(&PeerRequest::ReadIndex, leader, &AtomicBool::new(false)).await? {
            Answer::Index(index) => Ok(index),
            other => Err(other.into_error()),
        }
    }

    /// Repeats a request on this node and on the `candidates`, until a leader answers it. `has_begun` is set if a change may have
    /// been made.
    pub(super) async fn on_leader(
        &self,
        request: &PeerRequest<C::NodeId>,
        candidates: impl Fn() -> Vec<Member<C>>,
        has_begun: &AtomicBool,
    ) -> Result<Answer, PeerError> {
        loop {
            self.shared.check_membership()?;
            let here = C::timeout(ATTEMPT, self.as_leader(request, has_begun)).await;
            let (mut answer, leader) = (here.unwrap_or(Ok(Answer::Later))?, self.leader());
            for to in candidates() {
                if !matches!(answer, Answer::Later) {
                    break;
                }
                let may_lead = leader.as_ref().is_some_and(|leader| leader.0 == to.0);
                answer = match C::timeout(ATTEMPT, self.ask_leader(to, request, has_begun)).await {
                    Ok(Ok(answer)) => answer,
                    Ok(Err(error)) if may_lead && error.is_final() => return Err(error),
                    _ => Answer::Later,
                };
            }
            match answer {
                Answer::Later => C::sleep(PAUSE).await,
                answer => return Ok(answer),
            }
        }
    }

    async fn ask_leader(
        &self,
        to: Member<C>,
        request: &PeerRequest<C::NodeId>,
        has_begun: &AtomicBool,
    ) -> Result<Answer, PeerError> {
        let PeerRequest::Change { edit, seen } = request else {
            return self.ask(to, request).await;
        };
        match (self.ask_once(to.clone(), request, has_begun).await, edit) {
            (Err(PeerError::EarlierRelease(_)), Edit::CheckedMove(member)) => {
                let unchecked =
                    PeerRequest::Change { edit: Edit::Move(member.clone()), seen: *seen };
                self.ask_once(to, &unchecked, has_begun).await
            }
            (answer, _) => answer,
        }
    }

    /// Sends a request that may arrive twice.
    pub(super) async fn ask(
        &self,
        to: Member<C>,
        request: &PeerRequest<C::NodeId>,
    ) -> Result<Answer, PeerError> {
        self.send(to, request, &[], None).await
    }

    /// Sends a request that arrives at most once, and sets `has_begun` unless it is known to have had no effect. So no late copy
    /// of a request that was refused can make its change after all.
    pub(super) async fn ask_once(
        &self,
        to: Member<C>,
        request: &PeerRequest<C::NodeId>,
        has_begun: &AtomicBool,
    ) -> Result<Answer, PeerError> {
        let before = has_begun.load(SeqCst);
        let answer = self.send(to, request, &[], Some(has_begun)).await;
        if answer.as_ref().map_or_else(PeerError::is_unsupported, Answer::is_without_effect) {
            has_begun.store(before, SeqCst);
        }
        answer
    }

    /// Sends a request and what follows it, like [`PeerClient::send`].
    pub(super) async fn send(
        &self,
        (id, node): Member<C>,
        request: &PeerRequest<C::NodeId>,
        rest: &[u8],
        is_sent: Option<&AtomicBool>,
    ) -> Result<Answer, PeerError> {
        let head = postcard::to_stdvec(request).map_err(io::Error::other)?;
        let to = address::encode(id.clone(), node)?;
        let answer = self.client()?.send(&to, &[&head, rest], is_sent).await?;
        match postcard::from_bytes(&answer).map_err(io::Error::other)? {
            Answer::Declined(why) if why == TOO_NEW => {
                Err(PeerError::EarlierRelease(id.to_string()))
            }
            answer => Ok(answer),
        }
    }

    /// Asks which process answers as this member.
    pub(super) async fn process_of(&self, member: Member<C>) -> Result<Process, PeerError> {
        match self.ask(member, &PeerRequest::Identify).await? {
            Answer::Process(process) => Ok(process),
            other => Err(other.into_error()),
        }
    }

    pub(super) fn client(&self) -> Result<&Arc<dyn PeerClient>, PeerError> {
        self.peers.client.as_ref().ok_or(PeerError::NoNetwork)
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

    /// Returns the members whose raft ids have these texts.
    pub(super) fn members_among(&self, ids: &[String]) -> Vec<Member<C>> {
        self.all_members().into_iter().filter(|(id, _)| ids.contains(&id.to_string())).collect()
    }

    /// Returns the other members, the leader first.
    pub(super) fn others(&self) -> Vec<Member<C>> {
        let (mut others, leader) = (self.all_members(), self.metrics().current_leader);
        others.retain(|(id, _)| id != self.raft().node_id());
        others.sort_by_key(|(id, _)| Some(id) != leader.as_ref());
        others
    }
}

/// Returns the error of a call that has waited for this until its deadline.
pub(super) fn timed_out(wait: &Wait) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, wait.to_string())
}
