//! The leader's work for the cluster: its members, and the tasks of its services.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use nodeseal::cluster::{Cluster, Request, ServiceInfo, TaskInfo, TaskState};
use nodeseal::id::{NodeId, ServiceId, TaskId};
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{sleep, timeout};

use super::enroll::MANAGERS;
use super::{PATIENCE, PAUSE, Running};
use crate::Result;
use crate::authority::Role;
use crate::labels::{Place, Spec};
use crate::messages::Member;

/// The minimum time between two checks of all services.
const BREATH: Duration = Duration::from_millis(5);
/// The time after which the tasks of a node that is not heard from are started elsewhere.
const LOST: Duration = Duration::from_secs(5);
/// The time between two tasks that replace ended ones.
const RESTART: Duration = Duration::from_secs(1);
/// Ended tasks that a service keeps.
const KEPT: usize = 4;
/// Entries that a new manager may lack when it begins to vote.
const BEHIND: u64 = 100;

/// The leader's memory.
#[derive(Default)]
pub(super) struct Lead(Mutex<Memory>);

#[derive(Default)]
struct Memory {
    /// When this manager began to lead.
    since: Option<Instant>,
    /// When each worker was last heard from.
    seen: BTreeMap<NodeId, Instant>,
    /// When each service got its last task.
    started: BTreeMap<ServiceId, Instant>,
}

impl Lead {
    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a worker was heard from.
    pub(super) fn saw(&self, node: &NodeId) {
        self.memory().seen.insert(node.clone(), Instant::now());
    }

    /// Reports whether a worker was heard from recently.
    pub(super) fn is_up(&self, node: &NodeId) -> bool {
        self.memory().seen.get(node).is_some_and(|at| at.elapsed() < LOST)
    }
}

impl Running {
    /// Returns the managers, as openraft knows them.
    pub(super) fn members(&self) -> BTreeMap<u64, Member> {
        let metrics = self.raft_metrics();
        metrics.membership_config.nodes().map(|(id, member)| (*id, member.clone())).collect()
    }

    pub(super) async fn lead(self: Arc<Self>) {
        let mut changes = self.manager.raft().metrics();
        loop {
            if self.network.leads() {
                self.lead.memory().since.get_or_insert_with(Instant::now);
                // After an error, both are tried again.
                // openraft may never answer, if a snapshot replaced the entry.
                let _ = timeout(PATIENCE, self.keep_members()).await;
                let _ = timeout(PATIENCE, self.keep_tasks()).await;
            } else {
                *self.lead.memory() = Memory::default();
            }
            // Heartbeats change them, too.
            let _ = timeout(PAUSE, changes.changed()).await;
            sleep(BREATH).await;
        }
    }

    /// Makes the raft group match the cluster's nodes, one change at a time.
    async fn keep_members(&self) -> Result<()> {
        let nodes = self.manager.view().nodes();
        let wanted: BTreeMap<_, _> = nodes
            .iter()
            .filter_map(|node| Place::of(&node.labels)?.member(node.id.as_str()))
            .collect();
        // The first manager has not published its role yet.
        if wanted.is_empty() {
            return Ok(());
        }
        let raft = self.manager.raft();
        let metrics = self.raft_metrics();
        if metrics.membership_config.membership().get_joint_config().len() > 1 {
            // A leader before this one did not get to the second half of a change.
            raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await?;
            return Ok(());
        }
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let members = self.members();
        if let Some(gone) = members.keys().find(|id| !wanted.contains_key(*id)) {
            let gone_set = BTreeSet::from([*gone]);
            let change = match voters.contains(gone) {
                true => ChangeMembers::RemoveVoters(gone_set),
                false => ChangeMembers::RemoveNodes(gone_set),
            };
            raft.change_membership(change, false).await?;
        } else if let Some((id, member)) = wanted.iter().find(|(id, _)| !members.contains_key(*id))
        {
            raft.add_learner(*id, member.clone(), false).await?;
        }
        let last = metrics.last_log_index.unwrap_or_default();
        let has = |id: &u64| metrics.replication.as_ref()?.get(id).copied().flatten();
        let is_ready = |id: &&u64| {
            !voters.contains(*id) && has(id).is_some_and(|has| has.index + BEHIND > last)
        };
        if let Some(id) = wanted.keys().find(is_ready) {
            raft.change_membership(ChangeMembers::AddVoterIds([*id].into()), true).await?;
        }
        Ok(())
    }

    async fn keep_tasks(&self) -> Result<()> {
        let view = self.manager.view();
        let mut done = Ok(());
        for service in view.services() {
            let next = match service.name == MANAGERS {
                true => None,
                false => self.next_for(&view, &service)?,
            };
            // These tasks get what new ones would: a new version of a secret, or other grants.
            let behind = view.tasks_behind(&service.id).into_iter().map(Request::refresh_task);
            for request in behind.chain(next) {
                done = done.and(self.propose("", request).await.map(drop));
            }
        }
        done
    }

    /// Returns the next change that brings a service closer to the tasks that it should have.
    fn next_for(&self, view: &Cluster, service: &ServiceInfo) -> Result<Option<Request>> {
        let mut memory = self.lead.memory();
        let led = memory.since.is_some_and(|since| since.elapsed() > LOST);
        let up = |memory: &Memory, node: &NodeId| {
            memory.seen.get(node).is_some_and(|at| at.elapsed() < LOST)
        };
        let (ended, live): (Vec<TaskInfo>, Vec<TaskInfo>) =
            view.tasks_of(&service.id).into_iter().partition(|task| task.state.has_ended());
        let lost = |task: &&TaskInfo| task.node.as_ref().is_some_and(|node| !up(&memory, node));
        if led && let Some(task) = live.iter().find(lost) {
            return Ok(Some(Request::update_task(task.id.clone(), None, TaskState::Orphaned)));
        }
        let wanted = Spec::of(&service.labels).replicas;
        if live.len() > wanted {
            return Ok(live.last().map(|task| Request::remove_task(task.id.clone())));
        }
        if ended.len() > KEPT {
            return Ok(ended.first().map(|task| Request::remove_task(task.id.clone())));
        }
        let again = memory.started.get(&service.id).is_some_and(|at| at.elapsed() < RESTART);
        if live.len() == wanted || (again && !ended.is_empty()) {
            return Ok(None);
        }
        let secrets = service.references.iter().filter_map(|uses| view.secret(&uses.secret));
        let secrets: Vec<_> = secrets.collect();
        let nodes = view.nodes();
        let fits = nodes.iter().filter(|node| {
            Place::of(&node.labels)
                .is_some_and(|place| place.role() == Role::Worker && !place.leaves)
                && up(&memory, &node.id)
                && secrets.iter().all(|secret| secret.selector.allows_node(&node.labels))
        });
        let Some(node) = fits.min_by_key(|node| node.tasks) else { return Ok(None) };
        memory.started.insert(service.id.clone(), Instant::now());
        let (node, state) = (Some(node.id.clone()), TaskState::Assigned);
        Ok(Some(Request::create_task(TaskId::random()?, service.id.clone(), node, state)))
    }
}
