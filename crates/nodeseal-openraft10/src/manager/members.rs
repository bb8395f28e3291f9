//! Inviting, adding, moving and removing members, from any node. [`nodeseal_raft::membership`] has the rules.

use std::io;
use std::sync::atomic::AtomicBool;

use nodeseal::UnlockKey;
use nodeseal::cluster::Unopened;
use nodeseal::id::NodeId;
use nodeseal_raft::membership::Goal;
use openraft::storage::RaftStateMachine;

use super::change::Run;
use super::{ClusterTypes, Forward, Manager};
use crate::{Invitation, MemberError};

/// The options of [`Manager::remove`], which has an example. The default changes no key.
#[derive(Debug, Clone, Default)]
pub struct Removal<'a> {
    new_key: Option<&'a UnlockKey>,
    name: Option<NodeId>,
    has_never_run: bool,
}

impl<'a> Removal<'a> {
    /// Also [evicts](nodeseal::cluster::KeyIntent::evict) the node: declares every key that it knew leaked, and makes `new_key` the cluster's only key, in place of the recovery key too. Use
    /// it unless you can wipe the node's disk. The operator must have saved `new_key`.
    #[must_use]
    pub const fn evict(new_key: &'a UnlockKey) -> Self {
        Self { new_key: Some(new_key), name: None, has_never_run: false }
    }

    /// Names the node, after [`NameUnknown`](crate::MemberRefusal::NameUnknown). A name that the cluster has recorded overrules this one.
    #[must_use]
    pub fn named(self, name: NodeId) -> Self {
        Self { name: Some(name), ..self }
    }

    /// Says that the node has never run, so that none of the names in [`NameUnknown`](crate::MemberRefusal::NameUnknown) is its own.
    #[must_use]
    pub fn never_run(self) -> Self {
        Self { has_never_run: true, ..self }
    }
}

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Returns the invitation with which [`join`](crate::join) creates the node `id`. It works on any node, and writes only a line to that
    /// node's audit file. The order `invite` also names the operator there.
    ///
    /// A raft id is never used twice, so a machine that has lost its directory needs a new one.
    ///
    /// # Errors
    ///
    /// Refuses an id that a node has or had, unless that node is a learner from openraft's own call, and has never held the
    /// log. Otherwise fails like
    /// [`Manager::add`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::*;
    /// # async fn invite<C: ClusterTypes<NodeId = u64>, F: Forward<C>>(manager: Manager<C, F>) -> Result<(), MemberError>
    /// # where C: Types<D = ClusterCommand, R = ClusterOutcome> {
    /// manager.invite(4).await?.write_to(std::io::stdout())?;
    /// # Ok(()) }
    /// ```
    pub async fn invite(&self, id: C::NodeId) -> Result<Invitation, MemberError> {
        self.invite_for("", id).await
    }

    pub(super) async fn invite_for(
        &self,
        by: &str,
        id: C::NodeId,
    ) -> Result<Invitation, MemberError> {
        let results =
            self.reach_goal(Goal::Invite, Run::new(by, id, None, &AtomicBool::default())).await?;
        Ok(results.invitation.ok_or_else(|| io::Error::other("no invitation was made"))?)
    }

    /// Makes the running node `id` at `node` a voter. It works on any node. `by` names the requester, for the audit files.
    ///
    /// The new node has ten seconds to begin to answer. It must reach the leader at the leader's recorded address. It then becomes a
    /// learner, and votes only once it has caught up.
    ///
    /// # Errors
    ///
    /// Fails with [`MemberError::Refused`] if the node breaks one of the rules in [`MemberRefusal`](crate::MemberRefusal).
    ///
    /// Fails with [`MemberError::Unfinished`] at the [deadline](Manager::with_deadline), which each step has in full. The error
    /// says what the call has waited for, such as a large snapshot. Then, as after any interruption, repeat the call or
    /// [remove](Manager::remove) the node. Until then, reports name that order, and every change of the keys waits for a node
    /// that has not caught up.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::*;
    /// # use openraft::BasicNode;
    /// # async fn add<C, F: Forward<C>>(manager: Manager<C, F>) -> Result<(), MemberError>
    /// # where C: Types<D = ClusterCommand, R = ClusterOutcome, NodeId = u64, Node = BasicNode> {
    /// manager.add("alice", 4, BasicNode::new("10.0.0.4:7000")).await
    /// # }
    /// ```
    pub async fn add(&self, by: &str, id: C::NodeId, node: C::Node) -> Result<(), MemberError> {
        self.reach_goal(Goal::Add, Run::new(by, id, Some(node), &AtomicBool::default()))
            .await
            .map(drop)
    }

    /// Records that the member `id` now runs at `node`. Restart it there first. It works on any node, also on the one that has moved,
    /// and also while that one leads.
    ///
    /// It needs a leader that reaches a majority of the voters at their recorded addresses, so move one node at a time. In a cluster of
    /// two, the node must stay reachable at its old address until this call returns.
    ///
    /// # Errors
    ///
    /// Refuses an id that no member has, and an address at which that member does not answer. Otherwise fails like
    /// [`Manager::add`].
    ///
    /// Refuses a copy of the member's directory, if another process still answers the leader at the recorded address, or if the
    /// leader knows of entries that the copy lacks. **A copy that is stopped goes undetected**, so erase the old directory. If the
    /// leader or the member runs version 0.3, this check is skipped, which only the report of the order `move` says.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::*;
    /// # use openraft::BasicNode;
    /// # async fn go<C, F: Forward<C>>(manager: Manager<C, F>) -> Result<(), MemberError>
    /// # where C: Types<D = ClusterCommand, R = ClusterOutcome, NodeId = u64, Node = BasicNode> {
    /// manager.move_to(4, BasicNode::new("10.0.1.4:7000")).await
    /// # }
    /// ```
    pub async fn move_to(&self, id: C::NodeId, node: C::Node) -> Result<(), MemberError> {
        self.reach_goal(Goal::Move, Run::new("", id, Some(node), &AtomicBool::default()))
            .await
            .map(drop)
    }

    /// Removes the member `id`, whether it runs or not, so that no change of the keys waits for it. Stop that node afterward. `by`
    /// names the requester, for the audit files.
    ///
    /// It works on any node, but a node does not evict itself. It also removes what is left of a node that has gone through openraft's
    /// own calls. After an eviction, it returns the payloads that do not open, and [`Manager::duties`] lists what is left of the leak.
    ///
    /// # Errors
    ///
    /// Refuses an id that no node has ever had, and a voter without which no majority would store a fresh entry within ten
    /// seconds. Refuses an eviction with a key that the cluster has or had, and any other removal of a manager that has tasks. If
    /// the node has never run version 0.3 or later, it may fail with [`NameUnknown`](crate::MemberRefusal::NameUnknown).
    ///
    /// After [`MemberError::Unfinished`], as after any interruption, repeat the call with the same options.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::*;
    /// # async fn remove<C, F: Forward<C>>(manager: Manager<C, F>, new_key: nodeseal::UnlockKey) -> Result<(), MemberError>
    /// # where C: Types<D = ClusterCommand, R = ClusterOutcome, NodeId = u64> {
    /// manager.remove("alice", 4, Removal::default()).await?;
    /// // This one's disk was stolen.
    /// manager.remove("alice", 2, Removal::evict(&new_key)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn remove(
        &self,
        by: &str,
        id: C::NodeId,
        removal: Removal<'_>,
    ) -> Result<Vec<Unopened>, MemberError> {
        self.remove_noting(by, id, removal, &AtomicBool::default()).await
    }

    /// Like [`Manager::remove`], and sets `has_begun` before the first change.
    pub(super) async fn remove_noting(
        &self,
        by: &str,
        id: C::NodeId,
        Removal { new_key, name, has_never_run }: Removal<'_>,
        has_begun: &AtomicBool,
    ) -> Result<Vec<Unopened>, MemberError> {
        let name = name.map(|it| it.to_string());
        let goal = Goal::Remove { evicts: new_key.is_some(), name, has_never_run };
        Ok(self
            .reach_goal(goal, Run { new_key, ..Run::new(by, id, None, has_begun) })
            .await?
            .unopened)
    }
}
