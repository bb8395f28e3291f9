//! The steps of a plan. The leader does only single steps, so an election interrupts nothing.

use std::io;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use nodeseal::cluster::{Cluster, KeyIntent, Refusal, Request};
use nodeseal::id::NodeId;
use nodeseal_raft::address;
use nodeseal_raft::manager::{Consensus, ManagerError};
use nodeseal_raft::membership::{Step, Wait};
use nodeseal_raft::peer_client::PeerError;
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;

use super::Run;
use crate::MemberError;
use crate::manager::{ClusterTypes, Forward, Manager};
use crate::peer::{Answer, Edit, Member, PeerRequest};

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Takes a step, and returns `false` if it has had no effect. It fails with `OutcomeUnknown` when the time that is `left` ends.
    pub(super) async fn take(
        &self,
        step: Step,
        left: Duration,
        run: &mut Run<'_, C>,
    ) -> Result<bool, MemberError> {
        let (id, text) = (run.id.clone(), run.id.to_string());
        let address = || run.member().and_then(|(id, node)| address::encode(id, node));
        let taken = match step {
            Step::Mark(is) => return self.record(run, Cluster::mark_joining(&text, is)).await,
            Step::Record(name) => {
                return self.record(run, Cluster::record_member(&text, name.as_deref())).await;
            }
            Step::RemoveRecord(name) => {
                let name = NodeId::new(&name).map_err(io::Error::from)?;
                return self.record(run, Request::remove_node(name)).await;
            }
            Step::Evict(record) => return self.evict(run, record).await,
            Step::Learn => C::timeout(left, self.edit(Edit::Learn(address()?), run)).await,
            Step::Promote => C::timeout(left, self.edit(Edit::Promote(id), run)).await,
            Step::Move => C::timeout(left, self.edit(Edit::CheckedMove(address()?), run)).await,
            Step::Leave => C::timeout(left, self.edit(Edit::Leave(id), run)).await,
            Step::Delegate(to) => C::timeout(left, self.delegate(to, run)).await,
        };
        taken.map_err(|_| ManagerError::OutcomeUnknown)?
    }

    async fn record(&self, run: &Run<'_, C>, request: Request) -> Result<bool, MemberError> {
        run.has_begun.store(true, SeqCst);
        match self.propose(run.by, request).await {
            // Another call has removed the same.
            Ok(_) | Err(ManagerError::Refused(Refusal::NotFound { .. })) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    async fn evict(
        &self,
        run: &mut Run<'_, C>,
        record: Option<String>,
    ) -> Result<bool, MemberError> {
        let key = run.new_key.ok_or_else(|| io::Error::other("the call has no key"))?;
        let evict = |name: String| KeyIntent::evict(&NodeId::new(&name)?, Some(key), &[]);
        let intent =
            record.map_or_else(|| Ok(KeyIntent::leak(key)), evict).map_err(io::Error::from)?;
        run.has_begun.store(true, SeqCst);
        run.results.unopened = self.change_keys(run.by, &intent).await?;
        run.answers.kept.has_evicted = true;
        Ok(true)
    }

    /// Has the leader edit the members, and waits until this node has applied that.
    async fn edit(&self, edit: Edit<C::NodeId>, run: &mut Run<'_, C>) -> Result<bool, MemberError> {
        // A node that has moved may lead, or may not have heard of the leader, so all members are asked.
        let moved = if let Edit::CheckedMove(_) = edit { Some(run.member()?) } else { None };
        let at_its_address =
            |it: Member<C>| moved.clone().filter(|moved| moved.0 == it.0).unwrap_or(it);
        let candidates = || self.others().into_iter().map(at_its_address).collect();
        let request = PeerRequest::Change { edit, seen: run.seen };
        let (index, is_checked) = match self.on_leader(&request, candidates, run.has_begun).await? {
            Answer::Index(index) => (index, false),
            Answer::Moved { index, is_checked } => (index, is_checked),
            Answer::Changed(latest) => {
                // A node cannot catch up before its own move, and no check of a move rests on the other members.
                run.seen = if moved.is_some() { latest } else { run.seen };
                return Ok(false);
            }
            Answer::Refused(refusal) => return Err(refusal.into()),
            other => return Err(other.into_error().into()),
        };
        run.waiting = Wait::Entries;
        self.shared.engine().applied(index).await?;
        run.answers.kept.is_finished = moved.is_some();
        run.results.is_unchecked = moved.is_some() && !is_checked;
        Ok(true)
    }

    /// Asks the member `to` to remove this node.
    async fn delegate(&self, to: String, run: &mut Run<'_, C>) -> Result<bool, MemberError> {
        let Some(to) = self.members_among(&[to]).pop() else { return Ok(false) };
        let request = PeerRequest::Remove { by: run.by.to_owned(), id: run.id.clone() };
        let answer = match self.ask_once(to.clone(), &request, run.has_begun).await {
            // A former member gets no ticket, but may finish its own removal.
            Err(PeerError::Removed) => self.ask(to, &request).await,
            answer => answer,
        };
        match answer {
            Ok(Answer::Refused(refusal)) => return Err(refusal.into()),
            Ok(answer) => answer.into_done()?,
            Err(error) if error.is_unsupported() => return Err(error.into()),
            Err(_) => {
                run.answers.kept.delegates += 1;
                return Ok(false);
            }
        }
        run.answers.kept.is_finished = true;
        Ok(true)
    }
}
