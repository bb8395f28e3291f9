//! What the timers and the manager have last seen of a node, and the problems that follow from it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::alert::Alert;
use super::problem::Problem;
use crate::keyring::{Status, WayError};
use crate::store::{Handles, Vitals};
use crate::time::Time;

const CLOSED: &str = "the node is locked, starting or stopped";
const STALLED: &str = "raft has not answered for five seconds, or the disk for 30: check this node's disk, unless it is \
     declaring a leak";
const NO_LEADER: &str = "this node hears from no leader, or leads without a majority: start and unlock a \
     majority of the nodes, and check the network, that this node is a member, and that its directory is no \
     older copy; if it has a new address, record that with the order `move`";
const CATCHING_UP: &str = "this node has not yet applied what the cluster had committed at its start: wait, and \
     check that it can reach the leader; if the leader has a new address, record that with the order `move`";
const SECOND_CLUSTER: &str = "this node is its cluster's only member, but another cluster calls it as one of its own: if \
     its directory was lost and founded again, stop it, remove it from that cluster, and let it join under a new raft id";
const DISK_FULL: &str = "the latest write found the disk full: free some space";
const WRITE_FAILED: &str = "the log or the key file cannot be written after a failure: check the disk, \
     and restart the node";

/// The facts that a `NodeDir` shares with its clones. Nothing that can wait is done under their lock.
#[derive(Default)]
pub(super) struct Record {
    /// It changes with each start, so that the timers of an earlier one write nothing here.
    pub(super) run: u64,
    pub(super) healed: u64,
    /// When the node was described, or was last started again.
    pub(super) started_at: Time,
    /// The alerts whose next attempt has not succeeded, except for the providers'.
    pub(super) failures: BTreeMap<Problem, String>,
    /// Each provider's latest test, by its name and its rank among those of that name.
    pub(super) tests: BTreeMap<(String, usize), Test>,
    /// `None` until the log has opened.
    pub(super) look: Option<Look>,
    /// `None` without a manager.
    pub(super) manager: Option<ManagerLook>,
}

/// The result of asking a provider.
#[derive(Clone)]
pub(super) struct Test {
    pub(super) problem: Option<(Problem, String)>,
    pub(super) is_out_of_reach: bool,
}

/// The log and the key file at one moment.
pub(super) struct Look {
    pub(super) handles: Handles,
    pub(super) keys: Status,
    pub(super) vitals: Vitals,
    pub(super) is_autolock_off: bool,
    /// What the next start would miss.
    pub(super) missing: Option<String>,
    /// The key file has followed a leak, at any time.
    pub(super) has_leaked: bool,
    /// The last look at which the log was not waiting for the disk.
    pub(super) moved_at: Instant,
}

/// A manager's latest answers, each with its time. They are `None` before the first, and after its end.
#[derive(Default)]
pub(super) struct ManagerLook {
    pub(super) has_leader: Option<(Instant, bool)>,
    pub(super) duties: Option<(Instant, Vec<String>)>,
    /// The text of the duty that asks for a recovery key.
    pub(super) enroll: Option<String>,
    pub(super) is_catching_up: bool,
    pub(super) members: Option<usize>,
    pub(super) has_open_leak: bool,
    /// Why the node has lately refused a request of another cluster.
    pub(super) foreign: Option<String>,
    pub(super) is_second_cluster: bool,
}

impl Test {
    pub(super) fn of(alert: Option<&Alert>) -> Self {
        let (kind, error) = match alert {
            Some(Alert::Waiting { error, .. } | Alert::Drill { error, .. }) => {
                (Some(Problem::ProviderFailed), Some(error))
            }
            Some(Alert::Renewal { error, .. }) => (Some(Problem::ProviderOutdated), Some(error)),
            Some(Alert::Stale { .. }) => (Some(Problem::ProviderOutdated), None),
            // An exposed slot is a pending action.
            _ => (None, None),
        };
        let is_out_of_reach = matches!(error, Some(WayError::Gone(_) | WayError::TimedOut));
        Self { problem: kind.zip(alert.map(Alert::to_string)), is_out_of_reach }
    }
}

impl Record {
    pub(super) fn new() -> Self {
        Self { started_at: Time::now(), ..Self::default() }
    }

    /// Forgets all but the counter. The first start keeps its time, so that it counts once.
    pub(super) fn begin_run(&mut self) {
        let started_at = if self.look.is_some() { Time::now() } else { self.started_at };
        *self = Self { run: self.run + 1, healed: self.healed, started_at, ..Self::default() };
    }

    pub(super) fn set(&mut self, kind: Problem, failure: Option<&Alert>) {
        match failure {
            Some(alert) => self.failures.insert(kind, alert.to_string()),
            None => self.failures.remove(&kind),
        };
    }

    /// Returns the latest look, while the caller has the store.
    pub(super) fn open(&self) -> Option<&Look> {
        self.look.as_ref().filter(|look| look.handles.are_held())
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.look.is_some() && self.open().is_none()
    }

    /// Returns each provider's name and latest test. A slot that is gone counts at once, not only at the daily test.
    pub(super) fn providers(&self) -> impl Iterator<Item = (&String, Test)> {
        let slots = self.open().map_or(&[][..], |look| &look.keys.slots);
        self.tests.iter().filter(|_| !self.has_stopped()).map(move |((name, _), test)| {
            if slots.is_empty() || slots.iter().any(|slot| slot.provider.as_ref() == Some(name)) {
                return (name, test.clone());
            }
            (
                name,
                Test::of(Some(&Alert::Drill { provider: name.clone(), error: WayError::NoSlot })),
            )
        })
    }

    /// Returns the texts of the pending actions, or `None` while they are unknown.
    pub(super) fn pending(&self) -> Option<Vec<String>> {
        let keys = &self.open()?.keys;
        if let Some(manager) = &self.manager {
            return manager.duties.as_ref().map(|(_, duties)| duties.clone());
        }
        // Without a lock everything is exposed, and so would any replacement be.
        let exposed = if keys.slots.is_empty() { Vec::new() } else { keys.exposed() };
        let confirm = keys.pending_unlock_key.then(|| "confirm the pending unlock key".to_owned());
        Some(confirm.into_iter().chain(exposed.iter().map(ToString::to_string)).collect())
    }

    /// Returns whether something that a leak has exposed is still in use, or `None` while that is unknown.
    pub(super) fn has_open_leak(&self) -> Option<bool> {
        let look = self.pending().and(self.open())?;
        let own = look.has_leaked && !look.keys.slots.is_empty() && !look.keys.exposed().is_empty();
        Some(own || self.manager.as_ref().is_some_and(|it| it.has_open_leak))
    }

    /// Returns `true` while a manager lists the cluster's duties.
    pub(super) fn knows_duties(&self) -> bool {
        self.open().and(self.manager.as_ref()).is_some_and(|it| it.duties.is_some())
    }

    /// Returns the problems, the gravest first. An answer that is older than `patience` means that the node hangs.
    pub(super) fn problems(&self, patience: Duration) -> Vec<(Problem, String)> {
        let (open, manager) = (self.open(), self.manager.as_ref());
        let (leader, duties) =
            (manager.and_then(|it| it.has_leader), manager.and_then(|it| it.duties.as_ref()));
        let is_running = open.is_some() && (manager.is_none() || leader.is_some());
        let times = [open.map(|it| it.moved_at), duties.map(|it| it.0)];
        // Raft's answer expires sooner, because another node may lead by then.
        let is_stalled = times.iter().flatten().any(|at| at.elapsed() >= patience)
            || leader.is_some_and(|(at, _)| at.elapsed() >= patience / 6);
        let is_poisoned = |look: &Look| look.keys.poisoned || look.vitals.is_poisoned;
        let is_catching_up =
            leader.is_some_and(|(_, has)| has) && manager.is_some_and(|it| it.is_catching_up);
        let states = [
            (self.look.as_ref().is_some_and(is_poisoned), Problem::WriteFailed, WRITE_FAILED),
            (!is_running, Problem::Closed, CLOSED),
            (open.is_some() && is_stalled, Problem::Stalled, STALLED),
            (is_running && leader.is_some_and(|(_, has)| !has), Problem::NoLeader, NO_LEADER),
            (is_running && is_catching_up, Problem::CatchingUp, CATCHING_UP),
            (
                open.and(manager).is_some_and(|it| it.is_second_cluster),
                Problem::SecondCluster,
                SECOND_CLUSTER,
            ),
            (open.is_some_and(|look| look.vitals.is_full), Problem::DiskFull, DISK_FULL),
        ];
        let states = states.into_iter().filter(|it| it.0).map(|(_, kind, why)| (kind, why.into()));
        let lock = open.filter(|look| look.is_autolock_off);
        let lock = lock.map(|_| (Problem::AutolockOff, Alert::Unlocked.to_string()));
        let missing = open.and_then(|look| look.missing.clone());
        let foreign = open.and(manager).and_then(|it| it.foreign.clone());
        let failures = self.failures.iter().map(|(kind, why)| (*kind, why.clone()));
        let pending = self.pending().into_iter().flatten();
        let enroll = open.and(manager).and_then(|it| it.enroll.clone());
        let mut all = Vec::from_iter(
            states
                .chain(lock)
                .chain(missing.map(|why| (Problem::FileMissing, why)))
                .chain(foreign.map(|why| (Problem::ForeignRequests, why)))
                .chain(failures.filter(|(kind, _)| open.is_some() || kind.needs_restart()))
                .chain(self.providers().filter_map(|(_, test)| test.problem))
                .chain(pending.map(|action| (Problem::ActionPending, action)))
                .chain(enroll.map(|action| (Problem::RecoveryKeyLost, action))),
        );
        all.sort_by_key(|(kind, _)| *kind);
        all
    }
}
