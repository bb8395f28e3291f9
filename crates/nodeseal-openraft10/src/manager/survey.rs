//! Asking all members how they are. Each wait has a limit, because any disk may be frozen.

use std::io;
use std::time::Duration;

use futures_util::future::{join, join_all};
use nodeseal::NodeDir;
use nodeseal::cluster::Duty;
use nodeseal::keyring::{Exposed, SlotKind, SlotStatus};
use openraft::ServerState;
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;

use super::{ClusterTypes, Forward, Manager};
use crate::order::{Action, NodeReport, NodeStatus, Problem, Report, Role, Slot};
use crate::peer::{Answer, Member, PeerRequest, removed};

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
        let index = self.read_index().await;
        let asked = join_all(self.all_members().into_iter().map(|it| self.report_on(it, index)));
        (report.nodes, report.unopened) = join(asked, self.unopened()).await;
        spare_unenrolled(&mut report.nodes);
        // A node gets no entry after its removal, so only the others can tell it.
        if report.nodes.iter().any(|it| it.status == Err(removed().to_string())) {
            let own = report.nodes.iter_mut().filter_map(|it| it.status.as_mut().ok());
            let text =
                "the cluster has removed this node: stop it, and give your orders to a member";
            own.for_each(|it| it.problems.push(problem("removed", text)));
        }
        report.has_majority = index.is_some();
    }

    /// Waits until the running nodes have done their maintenance. Until then, each would call the others silent.
    pub(super) async fn await_followers(&self) {
        let rounds = async {
            let mut members = self.all_members();
            // One node's report of its keys can give another node work, so one quiet round is not enough.
            let mut quiet = 0;
            while quiet < 2 {
                let Some(index) = self.read_index().await else { break };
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
    async fn read_index(&self) -> Option<u64> {
        let asked = self.on_leader(&PeerRequest::ReadIndex, || self.leader().into_iter().collect());
        match C::timeout(LEADER, Box::pin(asked)).await {
            Ok(Ok(Answer::Index(index))) => Some(index),
            _ => None,
        }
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
                Ok(answer) => Err(answer.map_or_else(|error| error, Answer::into_error)),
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
            Ok::<_, io::Error>((slots, self.duties().await.map_err(io::Error::other)?))
        };
        let keys = C::timeout(LOOK, Box::pin(keys)).await;
        let keys =
            keys.unwrap_or_else(|_| Err(io::Error::other("its disk has not answered in time")));

        let health = self.peers.dir.as_ref().map(NodeDir::health);
        // The health is up to a second old, so what this call has just seen replaces it.
        let is_outdated = |kind: &str| match kind {
            "action_pending" | "recovery_key_lost" => keys.is_ok(),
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
        let (slots, duties) = keys.unwrap_or_else(|error| {
            problems.push(problem(
                "stalled",
                &format!("its slots and pending actions are unknown: {error}"),
            ));
            Default::default()
        });
        NodeStatus {
            name: self.keyring().identity().node_id().to_string(),
            role: self.role(),
            problems,
            actions: duties.iter().map(|it| action(it, self.peers.dir.as_ref())).collect(),
            slots: slots.into_iter().map(slot).collect(),
        }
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

/// The inverse of `parse_node`.
fn address_text(node: &impl serde::Serialize) -> String {
    let json = serde_json::to_value(node).unwrap_or_default();
    let basic = json.get("addr").filter(|_| json.as_object().is_some_and(|it| it.len() == 1));
    basic.unwrap_or(&json).as_str().map_or_else(|| json.to_string(), str::to_owned)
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
        _ => Action::new(format!("{duty:#}"), duty.order()),
    }
}
