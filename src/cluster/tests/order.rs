//! A node among managers that lag, clusters that are restored, its own restarts, and a network that
//! loses, repeats and reorders: it never holds again what was revoked in an assignment that it took.
//!
//! The oracle knows a list of tasks that start and end, and which of two assignments is the newer one.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::delivery::{Assigned, DeliveryError};

/// A history: what its commands were, and what they mean for the node.
#[derive(Clone)]
struct Branch {
    /// The number of its incarnation, and which of the branches with that number it is.
    name: (u64, usize),
    log: Vec<(u64, Command)>,
    /// Tasks that started (`true`) or ended at an index.
    tasks: Vec<(u64, String, bool)>,
}

impl Branch {
    /// The tasks that live after the command at `index`.
    fn live(&self, index: u64) -> BTreeSet<String> {
        let mut live = BTreeSet::new();
        for (_, task, starts) in self.tasks.iter().filter(|(at, ..)| *at <= index) {
            let _ = if *starts { live.insert(task.clone()) } else { live.remove(task) };
        }
        live
    }
}

struct World {
    branches: Vec<Branch>,
    /// Managers: which history they follow, and what they have made of it.
    managers: Vec<(usize, Cluster)>,
    /// Assignments on their way, each with its branch.
    sent: Vec<(usize, Vec<u8>)>,
    node: Assigned,
    /// Branch and sequence of the last assignment that the node accepted.
    took: Option<(usize, u64)>,
    revoked: BTreeSet<String>,
    started: usize,
}

impl World {
    fn new() -> Self {
        let mut bench = Bench::new();
        for id in ["s0", "s1", "s2"] {
            bench.add_secret(id);
            bench.add_service(&id.replace('s', "v"), &[reference(id, "f")]);
        }
        bench.add_node("w1", Labels::new());
        let branch = Branch { name: (0, 0), log: bench.log, tasks: Vec::new() };
        Self {
            branches: vec![branch],
            managers: vec![(0, bench.cluster); 3],
            sent: Vec::new(),
            node: Assigned::new(node("w1")),
            took: None,
            revoked: BTreeSet::new(),
            started: 0,
        }
    }

    fn step(&mut self, (what, a, b): (u8, u8, u8)) {
        let (a, b) = (usize::from(a), usize::from(b));
        match what {
            0..=5 => self.propose(a % self.branches.len(), b),
            6..=10 => self.advance(a % self.managers.len(), b % 4 + 1),
            11..=15 => self.ask(a % self.managers.len()),
            16..=21 if !self.sent.is_empty() => {
                // Late, in any order, and sometimes again.
                let at = a % self.sent.len();
                let (branch, bytes) =
                    if b % 4 == 0 { self.sent[at].clone() } else { self.sent.remove(at) };
                self.take(branch, &bytes);
            }
            22 => {
                let kept = NodeProgress::decode(&self.node.progress().encode()).unwrap();
                self.node = Assigned::resume(node("w1"), &kept);
            }
            23 if self.branches.len() < 6 => self.restore(a % self.managers.len()),
            _ => {}
        }
    }

    /// A task starts or ends.
    fn propose(&mut self, branch: usize, b: usize) {
        let id = self.started;
        let branch = &mut self.branches[branch];
        let index = branch.log.last().unwrap().0 + 1;
        let live = branch.live(index);
        let ends = live.iter().nth(b / 2 % 4).filter(|_| b % 2 == 1);
        let request = if let Some(id) = ends {
            branch.tasks.push((index, id.clone(), false));
            Request::UpdateTask { task: task(id), node: None, state: TaskState::Complete }
        } else {
            self.started += 1;
            branch.tasks.push((index, format!("t{id}"), true));
            new_task(&format!("t{id}"), &format!("v{}", b % 3), Some("w1"), TaskState::Running)
        };
        branch.log.push((index, Command { at: Time::default(), by: String::new(), request }));
    }

    /// A manager applies what comes next in its history.
    fn advance(&mut self, manager: usize, count: usize) {
        let (branch, cluster) = &mut self.managers[manager];
        let applied = cluster.applied();
        let next = self.branches[*branch].log.iter().filter(|(index, _)| *index > applied);
        for (index, command) in next.take(count) {
            cluster.apply(*index, command.clone()).result.unwrap();
        }
    }

    /// A manager continues alone from its current state.
    fn restore(&mut self, manager: usize) {
        let (from, cluster) = &mut self.managers[manager];
        let applied = cluster.applied();
        let mut branch = self.branches[*from].clone();
        branch.log.retain(|(index, _)| *index <= applied);
        branch.tasks.retain(|(index, ..)| *index <= applied);
        let request = cluster.next_incarnation().unwrap();
        let command = Command { at: Time::default(), by: String::new(), request };
        let outcome = cluster.apply(applied + 1, command.clone());
        assert_eq!(outcome.to_notify, [node("w1")]);
        branch.log.push((applied + 1, command));
        branch.name = (branch.name.0 + 1, self.branches.len());
        *from = self.branches.len();
        self.branches.push(branch);
    }

    fn ask(&mut self, manager: usize) {
        let (branch, cluster) = &self.managers[manager];
        match cluster.dispatch(&node("w1"), &self.node.progress()) {
            Ok(dispatch) => self.sent.push((*branch, opened(dispatch).encode().expose().to_vec())),
            Err(refused) => {
                let (seen, at) = self.took.unwrap();
                let (seen, mine) = (self.branches[seen].name, self.branches[*branch].name);
                let ahead = seen.0 > mine.0 || seen == mine && at > cluster.applied();
                let diverged = seen.0 == mine.0 && seen != mine;
                let expected =
                    if diverged { NotDispatched::Diverged } else { NotDispatched::Behind };
                assert!(ahead || diverged, "{refused}");
                assert_eq!(refused, expected);
            }
        }
    }

    fn take(&mut self, branch: usize, bytes: &[u8]) {
        let assignment = Assignment::decode(bytes).unwrap();
        let (scope, sequence) = (assignment.scope, assignment.position.sequence);
        let before = self.tasks();
        let Err(error) = self.node.take(assignment) else { return self.took(branch, sequence) };
        assert_eq!(self.tasks(), before, "an error changed something");
        let (seen, at) = self.took.unwrap_or((branch, 0));
        let (seen, next) = (self.branches[seen].name, self.branches[branch].name);
        let right = match error {
            DeliveryError::Other(Error::RolledBack { .. }) => next.0 < seen.0,
            DeliveryError::Other(Error::OtherIdentity { .. }) => next.0 == seen.0 && next != seen,
            DeliveryError::Stale { .. } => next == seen && sequence < at,
            DeliveryError::Gap { .. } => scope != Scope::Complete,
            _ => false,
        };
        assert!(right, "{error}: {next:?} {sequence} after {seen:?} {at}");
    }

    /// The node has exactly what it had at this point of the history, and nothing came back.
    fn took(&mut self, branch: usize, sequence: u64) {
        let live = self.branches[branch].live(sequence);
        let tasks = self.tasks();
        assert_eq!(tasks.keys().cloned().collect::<BTreeSet<_>>(), live);
        assert!(tasks.values().all(|whole| *whole), "a payload is missing");
        if let Some((seen, at)) = self.took {
            let (from, to) = (&self.branches[seen], &self.branches[branch]);
            assert!((from.name.0, at) <= (to.name.0, sequence), "an older one was taken");
            if seen == branch {
                self.revoked.extend(from.live(at).difference(&live).cloned());
            } else {
                // The restored cluster may still run tasks that had ended in its predecessor.
                assert!(from.name.0 < to.name.0, "from one restored cluster to another");
                self.revoked.clear();
            }
        }
        assert!(self.revoked.is_disjoint(&live), "it came back");
        self.took = Some((branch, sequence));
    }

    /// The node's tasks, and whether each has its payload.
    fn tasks(&self) -> BTreeMap<String, bool> {
        let whole = |task: &TaskId| {
            let secrets = self.node.task(task).unwrap();
            secrets.grants().iter().all(|grant| secrets.get(&grant.secret, grant.version).is_ok())
        };
        self.node.tasks().map(|task| (task.to_string(), whole(task))).collect()
    }
}

proptest! {
    #[test]
    fn nothing_that_was_revoked_comes_back(
        steps in prop::collection::vec((0..24_u8, any::<u8>(), any::<u8>()), 1..200),
    ) {
        let mut world = World::new();
        steps.into_iter().for_each(|step| world.step(step));
        // A manager that is up to date brings the node to where its cluster is.
        let follows = world.took.map_or(0, |(branch, _)| branch);
        if let Some(manager) = world.managers.iter().position(|(branch, _)| *branch == follows) {
            world.advance(manager, usize::MAX);
            world.sent.clear();
            world.ask(manager);
            let (branch, bytes) = world.sent.pop().unwrap();
            world.take(branch, &bytes);
            let live = world.branches[follows].live(u64::MAX);
            prop_assert_eq!(world.tasks().into_keys().collect::<BTreeSet<_>>(), live);
        }
    }
}

/// Finding out that a manager lags: the revoked secret is not sent again, nor taken.
#[test]
fn a_lagging_manager_sends_nothing_and_its_old_assignment_is_not_taken() {
    let mut world = World::new();
    world.propose(0, 0);
    world.advance(0, 9);
    world.advance(1, 9);
    let old = opened(world.managers[1].1.dispatch(&node("w1"), &NodeProgress::default()).unwrap());
    world.propose(0, 1);
    world.advance(0, 9);
    world.ask(0);
    let (_, bytes) = world.sent.pop().unwrap();
    world.take(0, &bytes);
    assert_eq!(world.node.tasks().len(), 0);
    let lagging = &world.managers[1].1;
    let refused = lagging.dispatch(&node("w1"), &world.node.progress()).unwrap_err();
    assert_eq!(refused, NotDispatched::Behind);
    assert!(matches!(world.node.take(old), Err(DeliveryError::Stale { .. })));
    assert_eq!(world.node.tasks().len(), 0);
    world.node.clear();
    assert_eq!(world.node.progress(), NodeProgress::default());
}

/// Only the incarnation that comes next begins.
#[test]
fn an_incarnation_begins_once() {
    let mut bench = Bench::new();
    bench.add_node("w1", Labels::new());
    let (one, other) = (bench.cluster.next_incarnation(), bench.cluster.next_incarnation());
    assert_eq!(bench.ok(one.unwrap()).to_notify, [node("w1")]);
    assert_eq!(bench.refused(other.unwrap()), Refusal::OutOfSequence { version: 1 });
    assert_eq!(bench.cluster.incarnation().number(), 1);
    let again = Cluster::decode(bench.cluster.encode().expose()).unwrap();
    assert_eq!(again.incarnation(), bench.cluster.incarnation());
}
