//! Asking all members how they are. Each wait has a limit, because any disk may be frozen.

use std::io;
use std::time::Duration;

use futures_util::future::{join, join_all, join3};
use nodeseal::NodeDir;
use nodeseal::cluster::Duty;
use nodeseal::keyring::{Exposed, SlotKind, SlotStatus};
use nodeseal_raft::address;
use nodeseal_raft::membership::{MemberRefusal, Unfinished};
use nodeseal_raft::peer_client::PeerError;
use openraft::ServerState;
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;

use super::attach::replace_exposed;
use super::{ClusterTypes, Forward, Manager};
use crate::order::{Action, NodeReport, NodeStatus, Problem, Report, Role, Slot, address_text};
use crate::peer::{Answer, Member, PeerRequest};

/// The time for the leader's answer.
const LEADER: Duration = Duration::from_secs(2);
/// The time in which a node applies what the leader has committed, and then the time in which it reads its keys.
const LOOK: Duration = Duration::from_millis(1500);
/// The time for a node's answer. It includes both of those.
const ANSWER: Duration = Duration::from_secs(4);
/// The time for which a report waits until the nodes have followed an order.
const FOLLOWING: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);
const MAINTAINING: &str = "wait for this node's maintenance, which runs by itself";

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Fills in the state of the members.
    pub(super) async fn survey(&self, report: &mut Report) {
        let (index, members) = (self.confirmed_index().await, self.all_members());
        let leader =
            members.iter().find(|it| Some(&it.0) == self.metrics().current_leader.as_ref());
        let leader = leader.filter(|_| index.is_some()).cloned();
        let asked = join_all(members.iter().map(|it| self.report_on(it.clone(), index)));
        let called = join_all(members.iter().map(|it| self.check_calls(it, leader.as_ref())));
        let (nodes, called, unopened) = join3(asked, called, self.unopened()).await;
        (report.nodes, report.unopened, report.has_majority) = (nodes, unopened, index.is_some());
        for (node, found) in report.nodes.iter_mut().zip(called) {
            node.status.iter_mut().for_each(|it| it.problems.extend(found.clone()));
        }
        // The answers vouch only for the members that were asked.
        report.has_majority &= self.all_members() == members;
        spare_unenrolled(&mut report.nodes);
        // A follower gets no entry after its removal, so only the others can tell it.
        let is_refused =
            |it: &NodeReport| it.status.as_ref().is_err_and(|why| why == PeerError::REMOVED);
        if self.shared.check_membership().is_err() || report.nodes.iter().any(is_refused) {
            let id = self.raft().node_id().to_string();
            if report.nodes.iter().all(|it| it.id != id) {
                let (address, status) = ("no address".to_owned(), Ok(self.status(None).await));
                report.nodes.push(NodeReport { id: id.clone(), address, result: None, status });
            }
            let own =
                report.nodes.iter_mut().filter(|it| it.id == id).flat_map(|it| &mut it.status);
            for status in own {
                // Its advice is for a member.
                status.problems.retain(|it| it.kind != "no_leader");
                status.problems.insert(0, problem("removed", &MemberRefusal::Removed.to_string()));
            }
        }
    }

    /// Returns a problem unless a member and the confirmed `leader` reach each other at their recorded addresses. The member's
    /// health does not show that, as long as the calls of one direction arrive.
    async fn check_calls(&self, member: &Member<C>, leader: Option<&Member<C>>) -> Vec<Problem> {
        let Some(leader) = leader.filter(|leader| leader.0 != member.0) else { return Vec::new() };
        let (there, back) =
            join(self.call_between(member, leader), self.call_between(leader, member)).await;
        let advice = |id| {
            format!(
                "if it runs at another one, give the order `move {id} ADDRESS`; otherwise check the network"
            )
        };
        let there = there.err().map(|why| {
            let (id, advice) = (&leader.0, advice(&leader.0));
            let text = format!("the node serves nothing, because it does not reach the leader, node {id}, at its recorded address: {advice}: {why}");
            problem("leader_unreachable", &text)
        });
        let back = back.err().filter(|_| there.is_none()).map(|why| {
            let text = format!(
                "the leader does not reach this node at its recorded address: {}: {why}",
                advice(&member.0)
            );
            problem("unreachable", &text)
        });
        there.into_iter().chain(back).collect()
    }

    async fn call_between(
        &self,
        caller: &Member<C>,
        (id, node): &Member<C>,
    ) -> Result<(), PeerError> {
        let callee = address::encode(id.clone(), node.clone())?;
        let call = async {
            match caller.0 == *self.raft().node_id() {
                true => self.client()?.probe(&callee).await.map(drop),
                false => self.ask(caller.clone(), &PeerRequest::Reach(callee)).await?.into_done(),
            }
        };
        let late = |_| Err(PeerError::Silent("the call has not ended in time".to_owned()));
        C::timeout(ANSWER, call).await.unwrap_or_else(late)
    }

    /// Waits until the running nodes have done their maintenance. Until then, each would call the others silent.
    pub(super) async fn await_followers(&self) {
        let rounds = async {
            let mut members = self.all_members();
            // One node's report of its keys can give another node work, so one quiet round is not enough.
            let mut quiet = 0;
            while quiet < 2 {
                let Some(index) = self.confirmed_index().await else { break };
                let asked = members.iter().map(|it| self.report_on(it.clone(), Some(index)));
                let found =
                    Vec::from_iter(join_all(asked).await.into_iter().map(|it| it.status.ok()));
                if found
                    .iter()
                    .flatten()
                    .flat_map(|it| &it.actions)
                    .any(|it| it.text == MAINTAINING)
                {
                    quiet = 0;
                    C::sleep(PAUSE).await;
                } else {
                    quiet += 1;
                }
                let answered = members.into_iter().zip(found).filter(|(_, it)| it.is_some());
                members = answered.map(|(member, _)| member).collect();
            }
        };
        let _ = C::timeout(FOLLOWING, rounds).await;
    }

    /// Returns an index that covers all acknowledged writes, if a majority answers.
    async fn confirmed_index(&self) -> Option<u64> {
        C::timeout(LEADER, Box::pin(self.read_index())).await.ok()?.ok()
    }

    async fn report_on(&self, (id, node): Member<C>, index: Option<u64>) -> NodeReport {
        let (text, address) = (id.to_string(), address_text(&node));
        let status = if id == *self.raft().node_id() {
            Ok(self.status(index).await)
        } else {
            match C::timeout(ANSWER, self.ask((id, node), &PeerRequest::Status(index))).await {
                Ok(Ok(Answer::Status(json))) => {
                    serde_json::from_str(&json).map_err(io::Error::from)
                }
                Ok(answer) => Err(answer.map_or_else(|error| error, Answer::into_error).into()),
                Err(_) => Err(io::Error::other("the node has not answered in time")),
            }
        };
        NodeReport { id: text, address, result: None, status: status.map_err(|it| it.to_string()) }
    }

    /// Describes this node, once it has applied `index`.
    pub(super) async fn status(&self, index: Option<u64>) -> NodeStatus {
        let applied =
            self.raft().wait(Some(LOOK)).applied_index_at_least(index, "it is asked").await;
        let is_current = index.is_some() && applied.is_ok();
        let keys = async {
            let slots = self.run(|replica| replica.keyring().status().slots).await?;
            let missing = self.shared.replica().missing_file().await?;
            Ok::<_, io::Error>((slots, self.duties().await.map_err(io::Error::other)?, missing))
        };
        let keys = C::timeout(LOOK, Box::pin(keys)).await;
        let keys =
            keys.unwrap_or_else(|_| Err(io::Error::other("its disk has not answered in time")));

        let health = self.peers.dir.as_ref().map(NodeDir::health);
        // The health is up to a second old, so what this call has just seen replaces it.
        let is_outdated = |kind: &str| match kind {
            "action_pending" | "recovery_key_lost" | "file_missing" => keys.is_ok(),
            "no_leader" | "catching_up" => is_current && self.leads_or_follows(),
            _ => false,
        };
        let known =
            health.iter().flat_map(|it| it.problems()).filter(|(kind, _)| !is_outdated(kind));
        let mut problems = Vec::from_iter(known.map(|(kind, text)| problem(kind, text)));
        if index.is_some() && !is_current {
            problems
                .push(problem("behind", "the node lacks entries that the cluster has committed"));
        }
        let (slots, duties, missing) = keys.unwrap_or_else(|error| {
            problems.push(problem(
                "stalled",
                &format!("its slots and pending actions are unknown: {error}"),
            ));
            Default::default()
        });
        problems.extend(missing.map(|it| problem("file_missing", &it)));
        let duties = duties.iter().map(|it| action(it, self.peers.dir.as_ref()));
        let unfinished = if is_current { self.unfinished_changes() } else { Vec::new() };
        NodeStatus {
            name: self.keyring().identity().node_id().to_string(),
            role: self.role(),
            problems,
            actions: unfinished.into_iter().chain(duties).collect(),
            slots: slots.into_iter().map(slot).collect(),
        }
    }

    /// Names the order for each change of the members that is half done. A program may take its time over one, so these are no duties.
    fn unfinished_changes(&self) -> Vec<Action> {
        let found = self.facts(None).map(|(facts, _)| facts.unfinished()).unwrap_or_default();
        let action = |change| match change {
            Unfinished::Add(id) => {
                let text = format!(
                    "the `add` of node {id} is not finished: repeat it, or `remove` that node"
                );
                let member = self.members_among(std::slice::from_ref(&id)).pop();
                let address = member.map_or_else(|| "ADDRESS".to_owned(), |it| address_text(&it.1));
                Action::new(text, Some(&format!("add {id} {address}")))
            }
            Unfinished::Remove(id) => {
                let text = format!(
                    "the removal of node {id} is not finished: repeat it, with a new key if somebody may read that node's disk"
                );
                Action::new(text, Some(&format!("remove {id}")))
            }
        };
        found.into_iter().map(action).collect()
    }

    fn leads_or_follows(&self) -> bool {
        self.metrics().current_leader.is_some()
    }

    fn role(&self) -> Role {
        let now = self.metrics();
        match now.state {
            _ if now.running_state.is_err() => Role::Stopped,
            ServerState::Leader => Role::Leader,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Learner => Role::Learner,
            ServerState::Shutdown => Role::Stopped,
        }
    }

    /// Returns the payloads that the leader cannot re-seal. They keep an old payload key in use.
    async fn unopened(&self) -> Vec<String> {
        // If this fails, so does the node's own status, which then says why.
        let altered = C::timeout(LOOK, self.run(|replica| replica.view().altered_payloads())).await;
        altered.into_iter().flatten().flatten().flatten().map(|it| it.to_string()).collect()
    }
}

/// Names no `enroll` for a provider that only some nodes have, because that order would bring a leaked one back on all.
fn spare_unenrolled(nodes: &mut [NodeReport]) {
    let mut all = Vec::from_iter(nodes.iter_mut().filter_map(|it| it.status.as_mut().ok()));
    let has = |node: &NodeStatus, name: &str| {
        node.slots.iter().any(|it| it.provider.as_deref() == Some(name))
    };
    let names = all.iter().flat_map(|it| &it.slots).filter_map(|it| it.provider.clone());
    // A node without slots could not read them.
    let partial = names.filter(|name| all.iter().any(|it| !it.slots.is_empty() && !has(it, name)));
    for name in Vec::from_iter(partial) {
        let text = format!(
            "a leak has exposed the slot of the provider {name}, which other nodes lack: remove it, or `enroll` \
             the provider if you know that it is safe"
        );
        let enroll = Some(format!("enroll {name}"));
        for action in all.iter_mut().flat_map(|it| &mut it.actions).filter(|it| it.order == enroll)
        {
            *action = Action::new(&text, Some(&format!("unenroll {name} KEY")));
        }
    }
}

fn problem(kind: &str, text: &str) -> Problem {
    Problem { kind: kind.to_owned(), text: text.to_owned() }
}

fn slot(slot: SlotStatus) -> Slot {
    let kind = match slot.kind {
        SlotKind::UnlockKey => "unlock-key",
        SlotKind::PendingUnlockKey => "pending-unlock-key",
        SlotKind::RecoveryKey => "recovery-key",
        SlotKind::OwnRecoveryKey => "own-recovery-key",
        SlotKind::Passphrase => "passphrase",
        _ => "provider",
    };
    Slot { kind: kind.to_owned(), provider: slot.provider, is_exposed: slot.exposed }
}

/// Names the order that ends a pending action.
fn action(duty: &Duty, dir: Option<&NodeDir>) -> Action {
    match duty {
        Duty::Maintain => Action::new(MAINTAINING, None),
        Duty::Replace(Exposed::Provider(name)) => {
            let provider = dir.and_then(|it| it.find_provider(name));
            let (remedy, order) = match provider.map(|it| it.depends_on_boot()) {
                Some(false) => (
                    "renew it, or `unenroll` the provider if that has leaked itself",
                    Some(format!("enroll {name}")),
                ),
                Some(true) => ("let the node's program enroll it at the next boot", None),
                None => (
                    "remove it, because the node's program no longer has that provider",
                    Some(format!("unenroll {name} KEY")),
                ),
            };
            Action {
                text: format!("a leak has exposed the slot of the provider {name}: {remedy}"),
                order,
            }
        }
        Duty::Replace(Exposed::Attachment(name))
            if dir.is_some_and(|dir| dir.declared_attachments().any(|it| it == name)) =>
        {
            replace_exposed(name)
        }
        _ => Action::new(format!("{duty:#}"), duty.order()),
    }
}
