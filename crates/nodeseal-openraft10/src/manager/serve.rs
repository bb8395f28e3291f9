//! Serving other managers' requests.

use core::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use futures_util::stream::{FuturesUnordered, StreamExt};
use nodeseal::NodeDir;
use nodeseal::secret::SecretBytes;
use nodeseal_raft::address;
use nodeseal_raft::manager::Consensus;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::storage::RaftStateMachine;
use openraft::{ChangeMembers, LogIdOptionExt, Precondition, ReadPolicy};

use super::submit::Attempt;
use super::{ClusterTypes, Forward, Manager, Removal};
use crate::MemberError;
use crate::peer::{About, Answer, PeerClient, PeerHandler, PeerRequest, Step, removed};

/// The time for which [`PeerRequest::About`] waits for its entry.
const APPLYING: Duration = Duration::from_secs(1);

impl<C: ClusterTypes, F: Forward<C> + Clone + 'static, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Takes what the adapter's network has left, and initializes the cluster of a founder.
    pub(super) async fn seated(
        mut self,
        bound: Option<Box<dyn Any + Send>>,
        dir: &NodeDir,
    ) -> io::Result<Self> {
        self.peers.dir = Some(dir.clone());
        self.peers.client =
            bound.and_then(|it| it.downcast::<Arc<dyn PeerClient<C>>>().ok()).map(|it| *it);
        let (raft, stored) = (self.raft(), self.node_view().record().founds.as_ref());
        // openraft's metrics are empty until it has answered once.
        let is_initialized = raft.is_initialized().await.map_err(io::Error::other)?;
        if let Some(stored) = stored.filter(|_| !is_initialized) {
            let alone = BTreeMap::<C::NodeId, C::Node>::from([address::decode(stored)?]);
            raft.initialize(alone).await.map_err(io::Error::other)?;
        }
        Ok(self.with_handler())
    }

    pub(super) fn with_handler(mut self) -> Self {
        self.peers.handler = Some(Arc::new(self.clone()));
        self
    }
}

impl<C: ClusterTypes, F: Forward<C> + 'static, S: RaftStateMachine<C>> PeerHandler
    for Manager<C, F, S>
{
    fn serve(
        self: Arc<Self>,
        bytes: SecretBytes,
        former: Option<String>,
    ) -> BoxFuture<'static, io::Result<Vec<u8>>> {
        Box::pin(async move {
            let is_allowed = |request: &PeerRequest<C::NodeId>| {
                let is_own = |caller| matches!(request, PeerRequest::Remove { id, .. } if id.to_string() == caller);
                former.as_deref().is_none_or(is_own)
            };
            let answer = match postcard::take_from_bytes(bytes.expose()) {
                Ok((request, _)) if !is_allowed(&request) => {
                    return Err(removed());
                }
                Ok((request, rest)) => self.attend(request, rest).await?,
                Err(_) => {
                    Answer::Declined("the request needs a later version of nodeseal".to_owned())
                }
            };
            postcard::to_stdvec(&answer).map_err(io::Error::other)
        })
    }

    fn has_unstamped_member(self: Arc<Self>) -> BoxFuture<'static, bool> {
        // A hand-written network cannot tell.
        let Some(client) = self.peers.client.clone() else { return Box::pin(ready(true)) };
        let others = self.others();
        Box::pin(async move {
            let probes = FuturesUnordered::from_iter(others.into_iter().map(|to| client.probe(to)));
            probes.any(|stamps| ready(matches!(stamps, Ok(false)))).await
        })
    }
}

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    async fn attend(&self, request: PeerRequest<C::NodeId>, rest: &[u8]) -> io::Result<Answer> {
        let declined = |error: io::Error| Answer::Declined(error.to_string());
        Ok(match request {
            PeerRequest::Write => {
                let command = self.shared.decode_own(rest).and_then(|it| self.shared.check_own(it));
                match command {
                    Ok(command) => match self.write_here(command, rest.len()).await? {
                        Attempt::Written(index, _) => Answer::Index(index),
                        Attempt::Not => Answer::Later,
                    },
                    Err(error) => declined(error),
                }
            }
            PeerRequest::About(index) => Answer::About(self.about(index).await?),
            PeerRequest::Reach(member) => {
                let probed = self.client()?.probe(address::decode(&member)?).await;
                probed.map_or_else(declined, |_| Answer::Done)
            }
            PeerRequest::Remove { by, id } => {
                match self.remove_other(&by, &id, &Removal::default()).await {
                    Ok(_) => Answer::Done,
                    Err(MemberError::Refused(refusal)) => Answer::Refused(refusal),
                    Err(MemberError::Unfinished(error)) => Answer::Declined(error.to_string()),
                }
            }
            PeerRequest::Status(index) => {
                Answer::Status(serde_json::to_string(&self.status(index).await)?)
            }
            PeerRequest::Provide(order) => {
                self.provide_here(order).await.map_or_else(declined, Answer::Provided)
            }
            PeerRequest::ReadIndex | PeerRequest::Change { .. } => self.as_leader(&request).await?,
        })
    }

    /// Does a request that only the leader can do. Fails only if this node has stopped, or cannot read the request.
    pub(super) async fn as_leader(&self, request: &PeerRequest<C::NodeId>) -> io::Result<Answer> {
        let read = match self.raft().ensure_linearizable(ReadPolicy::ReadIndex).await {
            Ok(read) => read.index(),
            Err(RaftError::APIError(_)) => return Ok(Answer::Later),
            Err(fatal) => return Err(io::Error::other(fatal)),
        };
        let PeerRequest::Change { step, seen } = request else { return Ok(Answer::Index(read)) };
        self.shared.engine().applied(read).await?;
        self.change(step, *seen).await
    }

    /// Makes one change of the members. One that is committed already succeeds.
    async fn change(&self, step: &Step<C::NodeId>, seen: Option<u64>) -> io::Result<Answer> {
        let now = self.metrics();
        let (members, at) = (now.membership_config.membership(), now.membership_config.log_id());
        if !now.state.is_leader() || at.index() > now.last_applied.index() {
            return Ok(Answer::Later);
        }
        let is_known = |id: &C::NodeId| members.get_node(id).is_some();
        let is_voter = |id: &C::NodeId| members.voter_ids().any(|it| it == *id);
        let changed = || Answer::Declined("the members have changed meanwhile".to_owned());
        let edit = match step {
            Step::Learn(member) => match address::decode(member)? {
                (id, node) if !is_known(&id) => Some(ChangeMembers::AddNodes([(id, node)].into())),
                (id, node) if members.get_node(&id) == Some(&node) => None,
                _ => return Ok(changed()),
            },
            Step::Promote(id) if !is_known(id) => return Ok(changed()),
            // This also ends a joint membership that an interrupted change has left.
            Step::Promote(id) => (!is_voter(id) || members.get_joint_config().len() > 1)
                .then(|| ChangeMembers::AddVoterIds([id.clone()].into())),
            Step::Move(member) => match address::decode(member)? {
                (id, node) if is_known(&id) => Some(ChangeMembers::SetNodes([(id, node)].into())),
                _ => return Ok(changed()),
            },
            Step::Leave(id) if is_voter(id) => {
                Some(ChangeMembers::RemoveVoters([id.clone()].into()))
            }
            Step::Leave(id) => {
                is_known(id).then(|| ChangeMembers::RemoveNodes([id.clone()].into()))
            }
        };
        let Some(edit) = edit else { return Ok(Answer::Index(at.index().unwrap_or(0))) };
        if seen != at.index() {
            return Ok(Answer::Changed(at.index()));
        }
        let same = Precondition::LastMembershipLogId { last_membership_log_id: at.clone() };
        match self.raft().change_membership_if(edit, false, [same]).await {
            Ok(written) => Ok(Answer::Index(written.log_id.index)),
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => {
                Ok(Answer::Declined(error.to_string()))
            }
            // The step may be done all the same, which its repetition then finds.
            Err(RaftError::APIError(_)) => Ok(Answer::Later),
            Err(fatal) => Err(io::Error::other(fatal)),
        }
    }

    async fn about(&self, index: Option<u64>) -> io::Result<About> {
        let applied =
            self.raft().wait(Some(APPLYING)).applied_index_at_least(index, "it is asked").await;
        // This waits for a write of the key file.
        let lock_version = self.run(|replica| replica.keyring().lock_record().version()).await?;
        Ok(About {
            name: self.keyring().identity().node_id().to_string(),
            lock_version,
            has_other_log: self.metrics().last_log_index.is_some()
                && self.node_view().clusters(&self.view()).is_empty(),
            has_applied: applied.is_ok_and(|now| now.running_state.is_ok()),
        })
    }
}
