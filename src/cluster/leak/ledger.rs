//! A node's history, reconstructed from its audit files, its key file and the state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::locks::{Locks, Period};
use super::methods::Methods;
use crate::audit::{Action, Event};
use crate::audit_file::History;
use crate::cluster::{Backup, Cluster, Filter};
use crate::id::{NodeId, SecretId};
use crate::key::LockRecord;
use crate::keyring::{Keyring, SlotKind, Status};
use crate::time::Time;

/// The actions that a ledger reads.
pub(super) const ACTIONS: &[Action] = &[
    Action::SecretCreated,
    Action::SecretRotated,
    Action::VersionRemoved,
    Action::SecretRemoved,
    Action::Assigned,
    Action::PayloadKeyRotated,
    Action::LockChanged,
    Action::LockBehind,
    Action::LockFollowed,
    Action::Unlocked,
    Action::AuditKeyRotated,
    Action::AuditRestarted,
    Action::Restored,
    Action::Upgraded,
    Action::UnlockMethodChanged,
];

/// A version of a secret.
pub(super) type Version = (SecretId, u64);

pub(super) struct Ledger<'a> {
    pub(super) state: &'a Cluster,
    pub(super) node: &'a NodeId,
    pub(super) keys: Status,
    /// The newer of the state's lock record and the key file's.
    pub(super) record: Arc<LockRecord>,
    pub(super) locks: Locks,
    pub(super) methods: Methods,
    /// The cluster has other managers, so commands may have reached this one only in a snapshot.
    pub(super) has_peers: bool,
    /// The time of the restore from a backup. Earlier history is in the original store's audit files.
    pub(super) restored: Option<Time>,
    /// The time when the audit file was restarted. Nothing vouches for the files before it.
    pub(super) restarted: Option<Time>,
    /// The time of the upgrade from the first release, which did not record every change of the keys.
    pub(super) upgraded: Option<Time>,
    /// The number of oldest audit files that were deleted.
    pub(super) deleted: u64,
    /// The time of the first command that has a line.
    first_command: Option<Time>,
    /// The times from which and to which the clock went back. Between them, times do not show what came first.
    pub(super) went_back: Option<(Time, Time)>,
    /// The versions of secrets, each with the period in which the state had it.
    pub(super) versions: BTreeMap<Version, Period>,
    pub(super) names: BTreeMap<SecretId, String>,
    /// The names of removed secrets whose creation is not on record, with the time of the removal.
    pub(super) unrecorded: Vec<(String, Time)>,
    /// The versions that tasks on a node were given.
    pub(super) assigned: Vec<(NodeId, Version)>,
}

impl<'a> Ledger<'a> {
    /// `begun` is the time of the first line.
    pub(super) fn of(
        history: History,
        begun: Time,
        state: &'a Cluster,
        keyring: &'a Keyring,
    ) -> Self {
        let mut ledger = Self {
            state,
            node: keyring.identity().node_id(),
            keys: keyring.status(),
            record: Backup::lock_record(state, keyring),
            locks: Locks::default(),
            methods: Methods::new(keyring.unlock_methods(|_| true)),
            has_peers: false,
            restored: None,
            restarted: None,
            upgraded: None,
            deleted: history.deleted,
            first_command: history.first_command,
            went_back: history.went_back,
            versions: BTreeMap::new(),
            names: BTreeMap::new(),
            unrecorded: Vec::new(),
            assigned: Vec::new(),
        };
        let steady = history.events.iter().skip(history.misdated).map(|event| event.time).collect();
        for (count, event) in (1..).zip(history.events) {
            ledger.locks.add(&event);
            ledger.methods.add(&event);
            ledger.add(event);
            if count == history.misdated {
                ledger.locks.note_misdated();
            }
        }
        ledger.add_objects();
        ledger.backdate(&steady);
        ledger.add_keys(begun);
        ledger
    }

    fn add(&mut self, Event { time, action, secret, version, node, detail, .. }: Event) {
        let begun = Period::since(time);
        match (action, secret, version) {
            (Action::Restored, ..) => self.restored = Some(time),
            (Action::Upgraded, ..) => self.upgraded = Some(time),
            (Action::AuditRestarted, ..) => self.restarted = Some(time),
            (Action::SecretCreated, Some(id), Some(number)) => {
                self.names.extend(detail.map(|name| (id.clone(), name)));
                self.versions.insert((id, number), begun);
            }
            (Action::SecretRotated, Some(id), Some(number)) => {
                // Also when an earlier version becomes current again, whose creation may lack its line.
                let from = if self.names.contains_key(&id) { time } else { Time::default() };
                self.versions.entry((id, number)).or_insert(Period::since(from));
            }
            (Action::VersionRemoved, Some(id), Some(number)) => {
                // Its creation may be in a deleted file.
                let always = Period::since(Time::default());
                self.versions.entry((id, number)).or_insert(always).until = Some(time);
            }
            (Action::SecretRemoved, Some(id), _) => {
                if !self.names.contains_key(&id) {
                    let name = detail.unwrap_or_else(|| id.to_string());
                    self.names.insert(id.clone(), name.clone());
                    self.unrecorded.push((name, time));
                }
                for (_, lived) in self.versions.range_mut((id.clone(), 0)..=(id, u64::MAX)) {
                    lived.until.get_or_insert(time);
                }
            }
            (Action::Assigned, Some(id), Some(number)) => {
                self.assigned.extend(node.map(|node| (node, (id, number))));
            }
            _ => {}
        }
    }

    /// Adds what only the state has: after a kill, a snapshot from a peer, a restore, a restart or a deletion.
    fn add_objects(&mut self) {
        for secret in self.state.secrets(&Filter::all()) {
            for version in secret.versions {
                let lived = Period::since(version.created);
                self.versions.insert((secret.id.clone(), version.number), lived);
            }
            self.names.entry(secret.id).or_insert(secret.name);
        }
        for node in self.state.nodes() {
            let grants = self.state.tasks_on(&node.id).into_iter().flat_map(|task| task.grants);
            let given = grants.map(|grant| (node.id.clone(), (grant.secret, grant.version)));
            self.assigned.extend(given);
        }
    }

    /// Dates the versions from before the clock went back earlier than all that followed, at the `steady` times.
    fn backdate(&mut self, steady: &BTreeSet<Time>) {
        let Some((_, to)) = self.went_back else { return };
        for lived in self.versions.values_mut().filter(|lived| !steady.contains(&lived.from)) {
            lived.from = lived.from.min(Time::from_nanos(to.nanos().saturating_sub(1)));
        }
    }

    /// Adds the keys that only the state has, with what the key files have followed.
    fn add_keys(&mut self, begun: Time) {
        let has_recovery = self.has_recovery();
        let (locks, set_at) = (&mut self.locks, self.state.keys.lock_at);
        let newest = self.state.lock_record();
        if let Some(record) = newest.filter(|it| set_at >= begun && !locks.knows(it.version())) {
            locks.add_unrecorded(record.version(), record.is_locked(), set_at);
        } else if !self.record.has_recovery() {
            // The last change was a drop.
            locks.recovery_keys.pop_if(|key| key.until.is_none());
        }
        if locks.unlock_keys.is_empty() && !self.keys.slots.is_empty() {
            locks.unlock_keys.push(Period::since(begun));
        }
        if locks.recovery_keys.is_empty() && has_recovery {
            locks.recovery_keys.push(Period::since(begun));
        }
        let peers = self.state.nodes().into_iter().filter(|node| node.id != *self.node);
        let slowest = peers.filter_map(|node| Some(node.keys?.kek_version)).min();
        self.has_peers = slowest.is_some();
        // The end of a period is not part of it.
        let now = Time::from_nanos(Time::now().nanos().saturating_add(1));
        locks.conclude(self.keys.kek_version.min(slowest.unwrap_or(u64::MAX)), now);
    }

    /// Returns `true` if there is a recovery key, be it only in a key file that lags.
    pub(super) fn has_recovery(&self) -> bool {
        self.record.has_recovery()
            || self.keys.slots.iter().any(|slot| slot.kind == SlotKind::RecoveryKey)
    }

    pub(super) const fn has_lost_lines(&self) -> bool {
        self.restarted.is_some() || self.restored.is_some() || self.deleted > 0
    }

    /// Returns the period in which commands may lack their lines, if there is one.
    pub(super) fn lost(&self) -> Option<Period> {
        let mut until = self.restored.max(self.restarted);
        if self.deleted > 0 {
            until = self.first_command.and(until.max(self.first_command));
        }
        // Nothing shows where a gap ends.
        let until = until.filter(|_| !self.locks.has_gap);
        let until = until.map(|until| self.went_back.map_or(until, |(_, to)| until.max(to)));
        (self.has_lost_lines() || self.locks.has_gap)
            .then_some(Period { from: Time::default(), until })
    }

    /// Returns `true` if the clock went back, and that may have misdated changes during a leak at `at`.
    pub(super) fn is_misdated(&self, at: Time) -> bool {
        self.went_back.is_some_and(|(from, to)| {
            at <= from && self.locks.renewed_after(at, false, 0).is_none_or(|ended| ended >= to)
        })
    }

    /// Returns the first time by which all keys of a leak at `at` had surely been replaced.
    pub(super) fn renewed_after(&self, at: Time, or_locked: bool) -> Option<Time> {
        let doubtful = if self.is_misdated(at) { self.locks.misdated } else { 0 };
        self.locks.renewed_after(at, or_locked, doubtful)
    }

    /// Returns a time by which any recovery key of the time `at` was gone.
    pub(super) fn recovery_ended(&self, at: Time) -> Option<Time> {
        match self.locks.recovery_changes.iter().find(|changed| **changed > at) {
            Some(changed) => self.locks.followed(*changed),
            None if self.has_recovery() => None,
            // It went with a lock record that has no line.
            None => Some(if self.locks.has_gap { self.state.keys.lock_at } else { at }),
        }
    }

    /// Returns the versions of secrets that existed in `period`.
    pub(super) fn versions_in(&self, period: &Period) -> Vec<Version> {
        let meets = |lived: &Period| {
            period.until.is_none_or(|until| lived.from < until)
                && lived.until.is_none_or(|until| period.from < until)
        };
        let there = self.versions.iter().filter(|(_, lived)| meets(lived));
        there.map(|(version, _)| version.clone()).collect()
    }
}
