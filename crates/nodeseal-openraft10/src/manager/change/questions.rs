//! The answers to a plan's questions.

use std::io;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use nodeseal::LockRecord;
use nodeseal::cluster::{KeyIntent, KeyRefusal};
use nodeseal::id::NodeId;
use nodeseal_raft::membership::{About, Question, Wait};
use nodeseal_raft::peer_client::PeerError;
use nodeseal_raft::{address, one_line};
use openraft::LogIdOptionExt;
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;

use super::Run;
use crate::manager::ask::PAUSE;
use crate::manager::{ClusterTypes, Forward, Manager};
use crate::peer::{Answer, Member, PeerRequest};
use crate::{Invitation, MemberError, MemberRefusal};

/// The time in which a node must store an entry to count.
const STORING: Duration = Duration::from_secs(10);

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Puts the answer into `run`.
    pub(super) async fn find_out(
        &self,
        question: Question,
        run: &mut Run<'_, C>,
    ) -> Result<(), MemberError> {
        match question {
            Question::CatchUp => {
                self.catch_up(&mut run.waiting).await?;
                run.answers.is_current = true;
            }
            Question::Invitation => {
                run.waiting = Wait::Disk;
                run.results.invitation = self.invitation(run.id.to_string()).await?;
                run.answers.can_invite = Some(run.results.invitation.is_some());
            }
            Question::About => {
                run.waiting = Wait::Answer(run.id.to_string());
                run.answers.node = Some(self.about_of(run.member()?, None).await);
            }
            Question::LostEntries => {
                run.waiting = Wait::Answer(run.id.to_string());
                let process = self.process_of(run.member()?).await;
                run.answers.has_lost_entries = Some(process.is_ok_and(|it| it.has_lost_entries));
            }
            Question::ReachLeader(leader) => {
                run.waiting = Wait::Answer(run.id.to_string());
                // Without that member, the facts have changed, and the plan begins again.
                if let Some(leader) = self.members_among(&[leader]).pop() {
                    run.answers.kept.reach = Some(self.let_call(run.member()?, leader).await?);
                }
            }
            Question::Witness => run.answers.kept.reach = Some(self.witness(run.member()?).await),
            Question::Key(record) => {
                run.waiting = Wait::Disk;
                run.answers.key = Some(self.judge_key(run, record).await?);
            }
            Question::Store { nodes, needed } => {
                self.sync().await?;
                let id = run.id.to_string();
                run.waiting = if nodes.contains(&id) { Wait::Learner(id) } else { Wait::Voters };
                let counted = C::timeout(STORING, self.await_storage(&nodes, needed)).await;
                run.answers.is_stored = Some(counted.unwrap_or(false));
            }
        }
        Ok(())
    }

    /// Returns `None` until the first leader has recorded the cluster's id and lock record.
    async fn invitation(&self, id: String) -> io::Result<Option<Invitation>> {
        let (view, own) = self.run(|it| (it.view(), it.keyring().lock_record())).await?;
        let clusters = Vec::from_iter(view.ids().map(str::to_owned));
        // A cluster that was never locked has no record.
        let record = view.lock_record().map(|it| &**it).or(Some(&own).filter(|it| !it.is_locked()));
        let record = record.filter(|_| !clusters.is_empty()).map(LockRecord::encode);
        Ok(record.map(|lock_record| Invitation { id, clusters, lock_record }))
    }

    async fn about_of(&self, member: Member<C>, index: Option<u64>) -> Result<About, PeerError> {
        match self.ask(member, &PeerRequest::About(index)).await? {
            Answer::About(about) => Ok(About { name: one_line(&about.name), ..about }),
            other => Err(other.into_error()),
        }
    }

    /// Asks `caller` to call `callee`. The inner error is the failure of that call, or the caller's silence.
    async fn let_call(
        &self,
        caller: Member<C>,
        (id, node): Member<C>,
    ) -> io::Result<Result<(), PeerError>> {
        let answer = self.ask(caller, &PeerRequest::Reach(address::encode(id, node)?)).await;
        Ok(answer.and_then(Answer::into_done))
    }

    /// Lets the first other member that answers call this node at its new address.
    async fn witness(&self, (id, node): Member<C>) -> Result<(), PeerError> {
        let request = PeerRequest::Reach(address::encode(id, node)?);
        for other in self.others() {
            if let Ok(answer) = self.ask(other, &request).await {
                return answer.into_done();
            }
        }
        Ok(())
    }

    async fn judge_key(
        &self,
        run: &Run<'_, C>,
        record: Option<String>,
    ) -> io::Result<Result<bool, MemberRefusal>> {
        let key = run.new_key.ok_or_else(|| io::Error::other("the call has no key"))?;
        let record = record.as_deref().map(NodeId::new).transpose()?;
        let checked = self.shared.check_eviction(KeyIntent::leak(key), record).await?;
        Ok(checked.map_err(|refusal| match refusal {
            KeyRefusal::NotLocked => MemberRefusal::NotLocked,
            KeyRefusal::KeyInUse => MemberRefusal::KeyInUse,
            _ => MemberRefusal::OldKey,
        }))
    }

    /// Waits until `needed` of these members have applied what this node has. A node applies only what its disk has.
    async fn await_storage(&self, ids: &[String], needed: usize) -> bool {
        let index = self.metrics().last_applied.index();
        let stored = self.members_among(ids).into_iter().map(|member| async move {
            while member.0 != *self.raft().node_id()
                && !self.about_of(member.clone(), index).await.is_ok_and(|it| it.has_applied)
            {
                C::sleep(4 * PAUSE).await;
            }
        });
        FuturesUnordered::from_iter(stored).take(needed).count().await == needed
    }
}
