//! The requests that only the leader can answer.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join;
use nodeseal_raft::address;
use nodeseal_raft::manager::Consensus;
use nodeseal_raft::membership::{MemberRefusal, check_copies};
use nodeseal_raft::peer_client::PeerError;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;
use openraft::{ChangeMembers, LogIdOptionExt, Precondition, RaftMetrics, ReadPolicy};

use super::serve::position;
use super::{ClusterTypes, Forward, Manager};
use crate::peer::{Answer, Edit, Member, PeerRequest};

/// The time in which a process must answer at an address of a member that moves.
const IDENTIFYING: Duration = Duration::from_secs(4);

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Fails only if this node has stopped, or cannot read the request. It sets `has_begun` before it proposes a change.
    pub(super) async fn as_leader(
        &self,
        request: &PeerRequest<C::NodeId>,
        has_begun: &AtomicBool,
    ) -> io::Result<Answer> {
        let read = match self.raft().ensure_linearizable(ReadPolicy::ReadIndex).await {
            Ok(read) => read.index(),
            Err(RaftError::APIError(_)) => return Ok(Answer::Later),
            Err(fatal) => return Err(io::Error::other(fatal)),
        };
        let PeerRequest::Change { edit, seen } = request else { return Ok(Answer::Index(read)) };
        self.shared.engine().applied(read).await?;
        let now = self.metrics();
        if !now.state.is_leader()
            || now.membership_config.log_id().index() > now.last_applied.index()
        {
            return Ok(Answer::Later);
        }
        let Edit::CheckedMove(member) = edit else {
            return self.change(&now, edit, *seen, has_begun).await;
        };
        Ok(match self.look_for_copies(&now, address::decode(member)?).await? {
            Ok(is_checked) => match self.change(&now, edit, *seen, has_begun).await? {
                Answer::Index(index) => Answer::Moved { index, is_checked },
                answer => answer,
            },
            Err(refusal) => Answer::Refused(refusal),
        })
    }

    /// Returns the verdict of [`check_copies`] on a member's new address.
    async fn look_for_copies(
        &self,
        now: &RaftMetrics<C>,
        new: Member<C>,
    ) -> io::Result<Result<bool, MemberRefusal>> {
        let id = new.0.clone();
        let old = match now.membership_config.membership().get_node(&id) {
            None => return Ok(Err(MemberRefusal::UnknownId)),
            // A repetition is not refused, because the move has been made.
            Some(old) if *old == new.1 => return Ok(Ok(true)),
            Some(old) => (id.clone(), old.clone()),
        };
        let matched = now.replication.as_ref().and_then(|all| all.get(&id)?.as_ref());
        let acknowledged = matched.map(position::<C>).transpose()?;
        let identify = |member| async move {
            let late = || Err(PeerError::Silent("it has not answered in time".to_owned()));
            C::timeout(IDENTIFYING, self.process_of(member)).await.unwrap_or_else(|_| late())
        };
        let (new, old) = join(identify(new), identify(old)).await;
        let own = if id == now.id { Some(Ok(self.process().await?)) } else { None };
        Ok(check_copies(&new, &Vec::from_iter(own.into_iter().chain([old])), acknowledged))
    }

    /// Makes one change of the members in `now`. One that is committed already succeeds.
    async fn change(
        &self,
        now: &RaftMetrics<C>,
        edit: &Edit<C::NodeId>,
        seen: Option<u64>,
        has_begun: &AtomicBool,
    ) -> io::Result<Answer> {
        let (members, at) = (now.membership_config.membership(), now.membership_config.log_id());
        let is_known = |id: &C::NodeId| members.get_node(id).is_some();
        let is_voter = |id: &C::NodeId| members.voter_ids().any(|it| it == *id);
        let changed = || Answer::Declined("the members have changed meanwhile".to_owned());
        let change = match edit {
            Edit::Learn(member) => match address::decode(member)? {
                (id, node) if !is_known(&id) => Some(ChangeMembers::AddNodes([(id, node)].into())),
                (id, node) if members.get_node(&id) == Some(&node) => None,
                _ => return Ok(changed()),
            },
            Edit::Promote(id) if !is_known(id) => return Ok(changed()),
            // This also ends a joint membership that an interrupted change has left.
            Edit::Promote(id) => (!is_voter(id) || members.get_joint_config().len() > 1)
                .then(|| ChangeMembers::AddVoterIds([id.clone()].into())),
            Edit::Move(member) | Edit::CheckedMove(member) => match address::decode(member)? {
                (id, node) if members.get_node(&id) == Some(&node) => None,
                (id, node) if is_known(&id) => Some(ChangeMembers::SetNodes([(id, node)].into())),
                _ => return Ok(changed()),
            },
            Edit::Leave(id) if is_voter(id) => {
                Some(ChangeMembers::RemoveVoters([id.clone()].into()))
            }
            Edit::Leave(id) => {
                is_known(id).then(|| ChangeMembers::RemoveNodes([id.clone()].into()))
            }
        };
        let Some(change) = change else { return Ok(Answer::Index(at.index().unwrap_or(0))) };
        if seen != at.index() {
            return Ok(Answer::Changed(at.index()));
        }
        let same = Precondition::LastMembershipLogId { last_membership_log_id: at.clone() };
        has_begun.store(true, SeqCst);
        match self.raft().change_membership_if(change, false, [same]).await {
            Ok(written) => Ok(Answer::Index(written.log_id.index)),
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => {
                Ok(Answer::Declined(error.to_string()))
            }
            // The change may be made all the same, which its repetition then finds.
            Err(RaftError::APIError(_)) => Ok(Answer::Later),
            Err(fatal) => Err(io::Error::other(fatal)),
        }
    }
}
