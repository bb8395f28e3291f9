//! Inviting, adding and moving members, from any node. The leader does only single steps, so an election interrupts nothing.

use std::io;
use std::time::Duration;

use nodeseal::cluster::Cluster;
use nodeseal::{LockRecord, NodeDir};
use nodeseal_raft::manager::{Consensus, Members};
use nodeseal_raft::{address, one_line};
use openraft::LogIdOptionExt;
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;

use super::ask::PAUSE;
use super::{ClusterTypes, Forward, Manager};
use crate::peer::{About, Answer, Member, PeerRequest, Step};
use crate::{Invitation, MemberError, MemberRefusal};

/// The time in which a node that was just started must begin to answer.
const STARTING: Duration = Duration::from_secs(10);

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Returns the invitation with which [`join`](crate::join) creates the node `id`. It works on any node, and writes nothing.
    ///
    /// A raft id is never used twice, so a machine that has lost its directory needs a new one.
    ///
    /// # Errors
    ///
    /// Refuses an id that a node has or had, unless that node is a learner that has never held the log. Otherwise fails like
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
        let text = id.to_string();
        self.in_order(&id, async {
            loop {
                self.caught_up().await?;
                if self.members()?.name_of(&text).is_some()
                    || self.view().has_used(&text)
                    || self.raft().voter_ids().any(|it| it == id)
                {
                    return Err(MemberRefusal::UsedId.into());
                }
                let (view, own) = self.run(|it| (it.view(), it.keyring().lock_record())).await?;
                let clusters = Vec::from_iter(view.ids().map(str::to_owned));
                // A cluster that was never locked has no record.
                let record =
                    view.lock_record().map(|it| &**it).or(Some(&own).filter(|it| !it.is_locked()));
                match record.filter(|_| !clusters.is_empty()).map(LockRecord::encode) {
                    Some(lock_record) => {
                        return Ok(Invitation { id: text.clone(), clusters, lock_record });
                    }
                    // The first leader is about to write both.
                    None => C::sleep(PAUSE).await,
                }
            }
        })
        .await
    }

    /// Makes the running node `id` at `node` a voter. It works on any node. `by` names the requester, for the audit files.
    ///
    /// The new node has ten seconds to begin to answer. It must reach the leader at the leader's recorded address. It then becomes a
    /// learner, and votes only once it has caught up.
    ///
    /// # Errors
    ///
    /// Fails with [`MemberError::Refused`] if the node breaks one of the rules in [`MemberRefusal`].
    ///
    /// Fails with [`MemberError::Unfinished`] at the [deadline](Manager::with_deadline), as while a large snapshot is on its way.
    /// Then, as after any interruption, repeat the call or [remove](Manager::remove) the node. Until the new node has caught up,
    /// every change of the keys waits for it.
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
        let (text, joiner) = (id.to_string(), (id.clone(), node.clone()));
        self.in_order(&id, async {
            let learn = Step::Learn(address::encode(id.clone(), node)?);
            // The checks hold only for the members that they have seen.
            let (name, index) = loop {
                self.caught_up().await?;
                let seen = self.metrics().membership_config.log_id().index();
                let name = self.check_joiner(&joiner).await?;
                if let Ok(index) = self.try_step(learn.clone(), seen, None).await? {
                    break (name, index);
                }
            };
            while !matches!(
                self.ask(joiner.clone(), &PeerRequest::About(Some(index))).await,
                Ok(Answer::About(About { has_applied: true, .. }))
            ) {
                C::sleep(PAUSE).await;
            }
            // Before it may vote, so that it is refused if it comes back empty.
            self.propose(by, Cluster::record_member(&text, Some(&name))).await?;
            self.step(Step::Promote(id.clone()), None).await.map(drop)
        })
        .await
    }

    /// Returns the name of a node that may be added.
    async fn check_joiner(&self, joiner @ (id, node): &Member<C>) -> Result<String, MemberError> {
        let (text, known) = (id.to_string(), self.address_of(id));
        match &known {
            Some(known) if known != node => return Err(MemberRefusal::OtherAddress.into()),
            None if self.view().has_used(&text) => return Err(MemberRefusal::UsedId.into()),
            _ => {}
        }
        let about = self.reach(joiner).await?;
        let version = self.view().lock_record().map_or(0, |record| record.version());
        if let Some(other) = self.members()?.other_named(&about.name, &text) {
            return Err(MemberRefusal::NameTaken(other.to_owned()).into());
        } else if known.is_none() && about.has_other_log {
            return Err(MemberRefusal::NotEmpty.into());
        } else if known.is_none() && about.lock_version < version {
            return Err(MemberRefusal::KeysChanged.into());
        }
        // Nobody has needed a founder's address before.
        let me = self.raft().node_id().clone();
        let leader = self.leader().or_else(|| Some((me.clone(), self.address_of(&me)?)));
        if let Some((leader, at)) = leader.filter(|(leader, _)| leader != id) {
            let request = PeerRequest::Reach(address::encode(leader.clone(), at)?);
            if let answer @ Answer::Declined(_) = self.ask(joiner.clone(), &request).await? {
                let (leader, why) = (leader.to_string(), answer.into_error().to_string());
                return Err(MemberRefusal::LeaderUnreachable { leader, why }.into());
            }
        }
        Ok(about.name)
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
        let moved = (id.clone(), node.clone());
        self.in_order(&id, async {
            // This node may be behind. For a member that it knows, nothing comes first that needs the leader, which may be at
            // the new address.
            if self.address_of(&id).is_none() {
                self.caught_up().await?;
                self.address_of(&id).ok_or(MemberRefusal::UnknownId)?;
            }
            self.reach(&moved).await?;
            let member = address::encode(id.clone(), node)?;
            if id == *self.raft().node_id() {
                self.await_witness(&PeerRequest::Reach(member.clone())).await?;
            }
            self.step(Step::Move(member), Some(&moved)).await.map(drop)
        })
        .await
    }

    /// Lets the first other member that answers call this node, because a node also reaches itself at a local address.
    async fn await_witness(&self, reach: &PeerRequest<C::NodeId>) -> Result<(), MemberRefusal> {
        for other in self.others() {
            match self.ask(other, reach).await {
                Ok(Answer::Done) => break,
                Ok(answer) => {
                    return Err(MemberRefusal::Unreachable(answer.into_error().to_string()));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Runs a call about the member `id`, until the deadline.
    pub(super) async fn in_order<T>(
        &self,
        id: &C::NodeId,
        call: impl Future<Output = Result<T, MemberError>>,
    ) -> Result<T, MemberError> {
        self.client().map_err(refusal_or_failure)?;
        if self.peers.dir.as_ref().is_some_and(NodeDir::is_migrating) {
            return Err(MemberRefusal::Migrating.into());
        } else if !Cluster::can_record(&id.to_string()) {
            return Err(MemberRefusal::InvalidId.into());
        }
        // Boxed, or a caller's future would come close to the compiler's recursion limit.
        let call = Box::pin(call);
        self.shared.in_time(async { Ok(call.await) }).await?
    }

    /// Returns an index that covers all earlier changes of the members, once this node has applied it.
    pub(super) async fn caught_up(&self) -> Result<u64, MemberError> {
        self.catch_up().await.map_err(refusal_or_failure)
    }

    /// Has the leader do a step, and returns the index of its entry once this node has applied that.
    async fn step(
        &self,
        step: Step<C::NodeId>,
        moved: Option<&Member<C>>,
    ) -> Result<u64, MemberError> {
        let mut seen = self.metrics().membership_config.log_id().index();
        loop {
            match self.try_step(step.clone(), seen, moved).await? {
                Ok(index) => return Ok(index),
                Err(latest) => seen = latest,
            }
        }
    }

    /// Like [`Manager::step`], unless the members are no longer those at `seen`. The inner error is then their latest index. A node
    /// that has `moved` may lead, or may not have heard of the leader, so all members are asked.
    pub(super) async fn try_step(
        &self,
        step: Step<C::NodeId>,
        seen: Option<u64>,
        moved: Option<&Member<C>>,
    ) -> Result<Result<u64, Option<u64>>, MemberError> {
        let at_its_address =
            |it: Member<C>| moved.filter(|moved| moved.0 == it.0).cloned().unwrap_or(it);
        let candidates = || self.others().into_iter().map(at_its_address).collect();
        let answer = self.on_leader(&PeerRequest::Change { step, seen }, candidates).await;
        match answer.map_err(refusal_or_failure)? {
            Answer::Index(index) => {
                Ok(self.shared.engine().applied(index).await.map(|()| Ok(index))?)
            }
            Answer::Changed(latest) => Ok(Err(latest)),
            other => Err(other.into_error().into()),
        }
    }

    /// Returns what a node says about itself, once it has begun to answer.
    async fn reach(&self, member: &Member<C>) -> Result<About, MemberError> {
        let late = C::now() + STARTING;
        loop {
            match self.ask(member.clone(), &PeerRequest::About(None)).await {
                Ok(Answer::About(about)) => return self.check_name(&member.0, about),
                Ok(answer) => return Err(answer.into_error().into()),
                Err(error) => match error.kind() {
                    io::ErrorKind::NotConnected if C::now() < late => C::sleep(4 * PAUSE).await,
                    io::ErrorKind::Unsupported => return Err(refusal_or_failure(error)),
                    _ => {
                        return Err(MemberRefusal::Unreachable(one_line(&error.to_string())).into());
                    }
                },
            }
        }
    }

    /// Refuses a node of another name, as one of a cluster that has no id yet may be.
    fn check_name(&self, id: &C::NodeId, about: About) -> Result<About, MemberError> {
        match self.members()?.name_of(&id.to_string()) {
            Some(name) if name != about.name => {
                let why = format!("its name is {}, and not {name}", one_line(&about.name));
                Err(MemberRefusal::Unreachable(why).into())
            }
            _ => Ok(about),
        }
    }

    pub(super) fn members(&self) -> io::Result<Members<'_>> {
        Members::of(self.shared.engine(), self.shared.replica())
    }

    fn address_of(&self, id: &C::NodeId) -> Option<C::Node> {
        self.metrics().membership_config.membership().get_node(id).cloned()
    }
}

fn refusal_or_failure(error: io::Error) -> MemberError {
    match error.kind() {
        io::ErrorKind::Unsupported => MemberRefusal::Unsupported(error.to_string()).into(),
        _ => error.into(),
    }
}
