//! Removing a member, with its records in the cluster's state.

use std::io;

use futures_util::future::join_all;
use nodeseal::UnlockKey;
use nodeseal::cluster::{Cluster, KeyIntent, Refusal, Request, Unopened};
use nodeseal::id::NodeId;
use nodeseal_raft::manager::{ManagerError, stand_in};
use openraft::LogIdOptionExt;
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;

use super::ask::PAUSE;
use super::{ClusterTypes, Forward, Manager};
use crate::peer::{About, Answer, Member, PeerRequest, Step};
use crate::{MemberError, MemberRefusal};

/// The options of [`Manager::remove`], which has an example. The default changes no key.
#[derive(Debug, Clone, Default)]
pub struct Removal<'a> {
    new_key: Option<&'a UnlockKey>,
    name: Option<NodeId>,
    has_never_run: bool,
}

impl<'a> Removal<'a> {
    /// Also [evicts](KeyIntent::evict) the node: declares every key that it knew leaked, and makes `new_key` the cluster's unlock key. Use
    /// it unless you can wipe the node's disk. The operator must have saved `new_key`.
    #[must_use]
    pub const fn evict(new_key: &'a UnlockKey) -> Self {
        Self { new_key: Some(new_key), name: None, has_never_run: false }
    }

    /// Names the node, after [`MemberRefusal::NameUnknown`]. A name that the cluster has recorded overrules this one.
    #[must_use]
    pub fn named(self, name: NodeId) -> Self {
        Self { name: Some(name), ..self }
    }

    /// Says that the node has never run, so that none of the names in [`MemberRefusal::NameUnknown`] is its own.
    #[must_use]
    pub fn never_run(self) -> Self {
        Self { has_never_run: true, ..self }
    }
}

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Removes the member `id`, whether it runs or not, so that no change of the keys waits for it. Stop that node afterward. `by`
    /// names the requester, for the audit files.
    ///
    /// It works on any node, but a node does not evict itself. It also removes what is left of a node that has gone through openraft's
    /// own calls. After an eviction, it returns the payloads that do not open, and [`Manager::duties`] lists what is left of the leak.
    ///
    /// # Errors
    ///
    /// Refuses an id that no node has ever had, and a voter without which no majority would be running. If the node has never run
    /// version 0.3 or later, it may fail with [`MemberRefusal::NameUnknown`].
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
        if id != *self.raft().node_id() {
            return self.remove_other(by, &id, &removal).await;
        } else if removal.new_key.is_some() {
            return Err(MemberRefusal::OwnEviction.into());
        }
        self.in_order(&id, self.leave(by)).await.map(|()| Vec::new())
    }

    /// Lets another member remove this node, which gets no entry once it has left.
    async fn leave(&self, by: &str) -> Result<(), MemberError> {
        let request = PeerRequest::Remove { by: by.to_owned(), id: self.raft().node_id().clone() };
        loop {
            let others = Some(self.others()).filter(|it| !it.is_empty());
            for other in others.ok_or(MemberRefusal::NoMajority)? {
                match self.ask(other, &request).await {
                    Ok(Answer::Done) => return Ok(()),
                    Ok(Answer::Refused(refusal)) => return Err(refusal.into()),
                    Ok(answer) => return Err(answer.into_error().into()),
                    Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                        return Err(MemberRefusal::Unsupported(error.to_string()).into());
                    }
                    Err(_) => C::sleep(PAUSE).await,
                }
            }
        }
    }

    pub(super) async fn remove_other(
        &self,
        by: &str,
        id: &C::NodeId,
        removal: &Removal<'_>,
    ) -> Result<Vec<Unopened>, MemberError> {
        let dismissed = async {
            // Two removals must not each count on the other's node.
            while !self.dismiss(by, id, removal).await? {
                C::sleep(PAUSE).await;
            }
            Ok(())
        };
        self.in_order(id, dismissed).await?;
        let records = self.records(id)?;
        let mut unopened = Vec::new();
        if let Some(key) = removal.new_key {
            let intent = match records.iter().find(|it| self.view().node(it).is_some()) {
                Some(node) => KeyIntent::evict(node, Some(key), &[]).map_err(io::Error::from)?,
                None => KeyIntent::leak(key),
            };
            unopened = Box::pin(self.change_keys(by, &intent)).await?;
        }
        for node in records.into_iter().filter(|it| self.view().node(it).is_some()) {
            match self.propose(by, Request::remove_node(node)).await {
                Ok(_) | Err(ManagerError::Refused(Refusal::NotFound { .. })) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(unopened)
    }

    /// Returns the names under which the cluster's state may have a record of the node.
    fn records(&self, id: &C::NodeId) -> io::Result<Vec<NodeId>> {
        let (members, text) = (self.members()?, id.to_string());
        // A successor may have taken the name.
        let name = members.name_of(&text).filter(|it| members.other_named(it, &text).is_none());
        Ok(name.and_then(|it| NodeId::new(it).ok()).into_iter().chain([stand_in(&text)?]).collect())
    }

    /// Returns `true` if the cluster's state may still have a record of the node.
    pub(super) fn has_record(&self, id: &C::NodeId) -> bool {
        !self.records(id).is_ok_and(|all| all.iter().all(|it| self.view().node(it).is_none()))
    }

    /// Uses the raft id up, and takes the node out of the raft group. Returns `false` if the members have changed meanwhile.
    async fn dismiss(
        &self,
        by: &str,
        id: &C::NodeId,
        removal: &Removal<'_>,
    ) -> Result<bool, MemberError> {
        let (text, index) = (id.to_string(), self.caught_up().await?);
        let (stored, view) = (self.metrics().membership_config, self.view());
        let (group, record) = (stored.membership(), view.lock_record().filter(|it| it.is_locked()));
        let is_member = group.get_node(id).is_some();
        let is_known = is_member || view.node(&stand_in(&text)?).is_some() || view.has_used(&text);
        let name = self.name_to_remove(&text, is_known, removal)?;
        // The leak comes last, so only a repetition for a former member may find its own key.
        let is_in_use = |key| record.is_some_and(|it| it.is_for(key) || it.is_pending_for(key));
        match removal.new_key {
            Some(_) if record.is_none() => return Err(MemberRefusal::NotLocked.into()),
            Some(key) if is_member && is_in_use(key) => return Err(MemberRefusal::KeyInUse.into()),
            _ => {}
        }
        if group.voter_ids().any(|it| it == *id) {
            // An interrupted change leaves two sets of voters, and openraft continues from the last.
            let left = group.get_joint_config().last().into_iter().flatten().filter(|it| *it != id);
            let left = Vec::from_iter(
                left.filter_map(|it| Some((it.clone(), group.get_node(it)?.clone()))),
            );
            let running = join_all(left.into_iter().map(|it| self.has_applied(it, index))).await;
            if running.iter().filter(|is| **is).count() * 2 <= running.len() {
                return Err(MemberRefusal::NoMajority.into());
            }
        }
        if !view.has_used(&text) || view.name_of(&text) != name.as_deref() {
            self.propose(by, Cluster::record_member(&text, name.as_deref())).await?;
        }
        // Also for a former member, because the entry that drops it may not be committed.
        Ok(self.try_step(Step::Leave(id.clone()), stored.log_id().index(), None).await?.is_ok())
    }

    /// Returns `None` for a node that has never reported.
    fn name_to_remove(
        &self,
        id: &str,
        is_known: bool,
        removal: &Removal<'_>,
    ) -> Result<Option<String>, MemberError> {
        let members = self.members()?;
        if let Some(name) = members.name_of(id) {
            return Ok(Some(name.to_owned()));
        }
        let names = members.without_raft_id();
        match removal.name.as_ref().filter(|name| names.contains(name)) {
            Some(name) => Ok(Some(name.to_string())),
            None if !is_known => Err(MemberRefusal::UnknownId.into()),
            None if names.is_empty() || removal.has_never_run => Ok(None),
            None => {
                Err(MemberRefusal::NameUnknown(names.iter().map(NodeId::to_string).collect())
                    .into())
            }
        }
    }

    /// Returns `true` if the member runs, and has the entry at `index`. One of an earlier release only says that it runs.
    async fn has_applied(&self, member: Member<C>, index: u64) -> bool {
        if member.0 == *self.raft().node_id() {
            return true;
        }
        match (self.ask(member.clone(), &PeerRequest::About(Some(index))).await, self.client()) {
            (Ok(answer), _) => matches!(answer, Answer::About(About { has_applied: true, .. })),
            (Err(error), Ok(client)) if error.kind() == io::ErrorKind::Unsupported => {
                client.probe(member).await.is_ok()
            }
            _ => false,
        }
    }
}
