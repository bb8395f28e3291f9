//! The loop that carries out a [plan](nodeseal_raft::membership) for the members: it asks, steps and waits.

mod questions;
mod steps;

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::BoxFuture;
use nodeseal::cluster::{Cluster, Unopened};
use nodeseal::{NodeDir, UnlockKey};
use nodeseal_raft::manager::{ManagerError, Members};
use nodeseal_raft::membership::{Answers, Change, Facts, Goal, Group, Next, Wait};
use nodeseal_raft::peer_client::PeerError;
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;
use openraft::{Instant, LogIdOptionExt};

use super::ask::{PAUSE, timed_out};
use super::{ClusterTypes, Forward, Manager};
use crate::order::{Order, address_text};
use crate::peer::Member;
use crate::{Invitation, MemberError, MemberRefusal};

/// A question that the deadline ends sooner than this is not the reason why the call is late.
const BRIEF: Duration = Duration::from_secs(1);

/// One call's arguments, and what it has found and done so far.
pub(super) struct Run<'a, C: ClusterTypes> {
    pub(super) by: &'a str,
    pub(super) id: C::NodeId,
    /// The address for `add` and `move_to`.
    pub(super) node: Option<C::Node>,
    /// The key for an eviction.
    pub(super) new_key: Option<&'a UnlockKey>,
    pub(super) answers: Answers,
    /// The index of the members that the checks have seen. A step holds only for those.
    pub(super) seen: Option<u64>,
    /// What the present question or step waits for.
    pub(super) waiting: Wait,
    /// A step may have changed something, so the call can no longer be refused or dropped.
    pub(super) has_begun: &'a AtomicBool,
    pub(super) results: Results,
}

/// What the calls return.
#[derive(Default)]
pub(super) struct Results {
    pub(super) invitation: Option<Invitation>,
    pub(super) unopened: Vec<Unopened>,
    /// A node of version 0.3 has kept the leader from looking for a copy of the member that has moved.
    pub(super) is_unchecked: bool,
}

impl<'a, C: ClusterTypes> Run<'a, C> {
    pub(super) fn new(
        by: &'a str,
        id: C::NodeId,
        node: Option<C::Node>,
        has_begun: &'a AtomicBool,
    ) -> Self {
        let (answers, results) = Default::default();
        Self {
            by,
            id,
            node,
            new_key: None,
            answers,
            seen: None,
            waiting: Wait::Leader,
            has_begun,
            results,
        }
    }

    /// Returns the order that the audit file gets for this call. A removal has events of its own.
    fn order(&self, goal: &Goal) -> Option<Order> {
        let (id, address) = (self.id.to_string(), self.node.as_ref().map(address_text));
        match goal {
            Goal::Invite => Some(Order::Invite { id }),
            Goal::Add => Some(Order::Add { id, address: address? }),
            Goal::Move => Some(Order::Move { id, address: address? }),
            Goal::Remove { .. } => None,
        }
    }

    /// Returns the node at the call's address.
    pub(super) fn member(&self) -> io::Result<Member<C>> {
        let node = self.node.clone().ok_or_else(|| io::Error::other("the call has no address"))?;
        Ok((self.id.clone(), node))
    }
}

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Follows the plan for `goal` to its end. The future's type is erased, so that a caller's stays far from the compiler's
    /// recursion limit.
    pub(super) fn reach_goal<'a>(
        &'a self,
        goal: Goal,
        mut run: Run<'a, C>,
    ) -> BoxFuture<'a, Result<Results, MemberError>> {
        Box::pin(async move {
            let change = Change { id: run.id.to_string(), goal };
            self.client()?;
            if self.peers.dir.as_ref().is_some_and(NodeDir::is_migrating) {
                return Err(MemberRefusal::Migrating.into());
            } else if !Cluster::can_record(&change.id) {
                return Err(MemberRefusal::InvalidId.into());
            }
            match self.follow(&change, &mut run).await {
                Ok(()) => Ok(run.results),
                Err(MemberError::Refused(refusal)) if run.has_begun.load(SeqCst) => {
                    Err(io::Error::other(refusal).into())
                }
                Err(error) => Err(error),
            }
        })
    }

    async fn follow(&self, change: &Change, run: &mut Run<'_, C>) -> Result<(), MemberError> {
        let (began, mut last_index, mut last_wait) = (C::now(), None, None);
        // Each step has the whole deadline, as each command of a key change has.
        let (mut stepped, mut unrecorded) = (began, run.order(&change.goal));
        loop {
            let (facts, index) = self.facts(run.node.as_ref())?;
            if last_index.replace(index) != Some(index) {
                run.seen = index;
                run.answers.forget();
            }
            (run.answers.kept.elapsed, run.waiting) = (began.elapsed(), Wait::Leader);
            let left = self.shared.deadline().saturating_sub(stepped.elapsed());
            let next = change.next(&facts, &run.answers);
            // After the checks, and before the order gives anything away.
            if (matches!(next, Next::Step(_))
                || next == Next::Done && run.results.invitation.is_some())
                && let Some(order) = unrecorded.take()
            {
                let recorded = C::timeout(left, self.record_order(run.by, order.to_string())).await;
                recorded.map_err(|_| timed_out(&Wait::Disk))??;
                continue;
            }
            match next {
                Next::Done => return Ok(()),
                Next::Refuse(refusal) => return Err(refusal.into()),
                Next::Wait(wait) if left.is_zero() => return Err(timed_out(&wait).into()),
                Next::Wait(wait) => {
                    last_wait = Some(wait);
                    C::sleep(PAUSE).await;
                    run.answers.forget();
                }
                Next::Ask(question) => match C::timeout(left, self.find_out(question, run)).await {
                    Ok(answered) => answered?,
                    Err(_) => {
                        let wait = last_wait.as_ref().filter(|_| left < BRIEF);
                        return Err(timed_out(wait.unwrap_or(&run.waiting)).into());
                    }
                },
                Next::Step(step) => {
                    match self.take(step, left, run).await {
                        Ok(true) => (stepped, last_wait) = (C::now(), None),
                        Ok(false) if left.is_zero() => return Err(timed_out(&run.waiting).into()),
                        Ok(false) => C::sleep(PAUSE).await,
                        Err(MemberError::Unfinished(ManagerError::OutcomeUnknown)) => {
                            return Err(timed_out(&run.waiting).into());
                        }
                        Err(error) => return Err(error),
                    }
                    run.answers.forget();
                }
            }
        }
    }

    /// Returns what this node knows of the members, and the index of their entry. `address` is that of the change.
    pub(super) fn facts(&self, address: Option<&C::Node>) -> io::Result<(Facts, Option<u64>)> {
        let now = self.metrics();
        let (members, index) =
            (now.membership_config.membership(), now.membership_config.log_id().index());
        let texts = |ids: &BTreeSet<C::NodeId>| ids.iter().map(ToString::to_string).collect();
        let at_address = members.nodes().filter(|(_, node)| Some(*node) == address);
        let group = Group {
            me: now.id.to_string(),
            leader: now.current_leader.as_ref().map(ToString::to_string),
            members: members.nodes().map(|(id, _)| id.to_string()).collect(),
            voters: members.get_joint_config().iter().map(texts).collect(),
            is_applied: index <= now.last_applied.index(),
            at_address: at_address.map(|(id, _)| id.to_string()).collect(),
        };
        Ok((Members::of(self.shared.engine(), self.shared.replica())?.facts(group), index))
    }
}

impl From<PeerError> for MemberError {
    fn from(error: PeerError) -> Self {
        match error.is_final() {
            true => MemberRefusal::from(error).into(),
            false => io::Error::from(error).into(),
        }
    }
}
