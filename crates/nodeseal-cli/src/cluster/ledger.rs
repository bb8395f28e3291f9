//! The store's history, reconstructed from the audit files.

use std::collections::BTreeMap;

use nodeseal::cluster::Filter;
use nodeseal::time::Time;
use serde::Deserialize;

use super::view::View;
use crate::fail::{Failure, Result};

/// The detail of an `unlock` event whose key file was behind the log. Its version is that of the key file's lock record.
pub(super) const LAGGED: &str = "behind the log";

/// The relevant fields of an audit line.
#[derive(Deserialize)]
struct Line {
    time: String,
    action: String,
    secret: Option<String>,
    version: Option<u64>,
    node: Option<String>,
    detail: Option<String>,
}

/// A period in which something was in use. It is still in use if `until` is `None`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Period {
    pub(super) from: Time,
    pub(super) until: Option<Time>,
}

impl Period {
    pub(super) fn has(&self, at: Time) -> bool {
        self.from <= at && self.until.is_none_or(|until| at < until)
    }

    fn meets(&self, other: &Self) -> bool {
        self.until.is_none_or(|until| other.from < until)
            && other.until.is_none_or(|until| self.from < until)
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The time of the first line.
    pub(super) begun: Option<Time>,
    /// The unlock keys, oldest first. Two periods overlap while a new key awaits confirmation.
    pub(super) unlock_keys: Vec<Period>,
    pub(super) recovery_keys: Vec<Period>,
    /// The version and the time of each lock record.
    lock_changes: Vec<(u64, Time)>,
    /// The times at which all keys were replaced, by a first lock or after a leak.
    renewed: Vec<Time>,
    /// The times at which the lock was turned off.
    unlocked: Vec<Time>,
    /// The periods in which the key file was behind the log, because a change had been interrupted.
    lags: Vec<Period>,
    /// The periods after a first lock in which the key file may not have followed it yet.
    pub(super) locking: Vec<Period>,
    /// The time of the restore from a backup. Earlier history is in the original store's audit files.
    pub(super) restored: Option<Time>,
    /// The time when the audit file was restarted. Nothing vouches for the files before it.
    pub(super) restarted: Option<Time>,
    /// The number of oldest audit files that were deleted.
    pub(super) deleted: u64,
    /// The versions of secrets, by the secret's id and their numbers.
    pub(super) versions: BTreeMap<(String, u64), Period>,
    /// Names of secrets, by their ids.
    pub(super) names: BTreeMap<String, String>,
    /// The names of removed secrets whose creation is not on record, with the time of the removal.
    pub(super) unrecorded: Vec<(String, Time)>,
    /// The versions that tasks on a node were given, with the time.
    pub(super) assigned: Vec<(String, (String, u64), Time)>,
}

impl Ledger {
    /// Reads verified lines, oldest first.
    pub(super) fn of(lines: &[String], deleted: u64) -> Result<Self> {
        let mut ledger = Self { deleted, ..Self::default() };
        for line in lines {
            let line: Option<Line> = serde_json::from_str(line).ok();
            let at = line.as_ref().and_then(|line| line.time.parse().ok());
            let (Some(line), Some(at)) = (line, at) else {
                let why = "an audit line has an unknown format: use the version of nodeseal that wrote it";
                return Err(Failure::Refused(why.to_owned()));
            };
            ledger.add(line, at);
        }
        Ok(ledger)
    }

    fn add(&mut self, line: Line, at: Time) {
        self.begun.get_or_insert(at);
        let begun = Period { from: at, until: None };
        match (line.action.as_str(), line.detail.as_deref(), line.version) {
            ("lock.change", _, Some(version)) => self.lock_changes.push((version, at)),
            ("unlock", Some(LAGGED), Some(version)) => self.add_lag(version, Some(at)),
            _ => {}
        }
        let secret = line.secret.clone().unwrap_or_default();
        let version = line.secret.zip(line.version);
        match (line.action.as_str(), line.detail.as_deref(), version) {
            ("lock.change", Some("locked"), _) => {
                if self.unlock_keys.iter().all(|key| key.until.is_some()) {
                    self.locking.push(begun);
                }
                end(&mut self.unlock_keys, at);
                self.unlock_keys.push(begun);
                self.renewed.push(at);
            }
            // This follows every first lock, once the key file is locked.
            ("payload-key.rotate", ..) => end(&mut self.locking, at),
            ("restore", ..) => self.restored = Some(at),
            ("audit.restart", ..) => self.restarted = Some(at),
            ("lock.change", Some("pending"), _) => self.unlock_keys.push(begun),
            ("lock.change", Some("confirmed"), _) => {
                let new = self.unlock_keys.pop();
                end(&mut self.unlock_keys, at);
                self.unlock_keys.extend(new);
            }
            ("lock.change", Some("withdrawn"), _) => {
                if let Some(new) = self.unlock_keys.last_mut() {
                    new.until = Some(at);
                }
            }
            ("lock.change", Some("off"), _) => {
                self.unlocked.push(at);
                end(&mut self.unlock_keys, at);
                end(&mut self.recovery_keys, at);
            }
            // Enrolled, replaced or dropped: the state says whether there is one now.
            ("lock.change", Some("recovery key"), _) => {
                end(&mut self.recovery_keys, at);
                self.recovery_keys.push(begun);
            }
            ("secret.create", name, Some(version)) => {
                self.names.insert(version.0.clone(), name.unwrap_or_default().to_owned());
                self.versions.insert(version, begun);
            }
            ("secret.rotate", _, Some(version)) => {
                // Also when an earlier version becomes current again.
                self.versions.entry(version).or_insert(begun);
            }
            ("secret.remove-version", _, Some(version)) => {
                // Its creation may be in a deleted file.
                let always = Period { from: Time::default(), until: None };
                self.versions.entry(version).or_insert(always).until = Some(at);
            }
            ("secret.remove", name, _) => {
                if !self.names.contains_key(&secret) {
                    let name = name.unwrap_or(&secret).to_owned();
                    self.names.insert(secret.clone(), name.clone());
                    self.unrecorded.push((name, at));
                }
                let its = self.versions.iter_mut().filter(|((id, _), _)| *id == secret);
                its.filter(|(_, lived)| lived.until.is_none())
                    .for_each(|(_, lived)| lived.until = Some(at));
            }
            ("assign", _, Some(version)) => {
                self.assigned.extend(line.node.map(|node| (node, version, at)));
            }
            _ => {}
        }
    }

    /// Adds what is in the state but not in the audit files after a restore, a restart or a deletion.
    pub(super) fn complete(&mut self, view: &View, begun: Time) {
        for secret in view.cluster.secrets(&Filter::all()) {
            let id = secret.id.to_string();
            for version in secret.versions {
                let lived = Period { from: version.created, until: None };
                self.versions.entry((id.clone(), version.number)).or_insert(lived);
            }
            self.names.entry(id).or_insert(secret.name);
        }
        let is_partial = self.restored.is_some() || self.has_lost_lines();
        for node in view.cluster.nodes().into_iter().filter(|_| is_partial) {
            let grants = view.cluster.tasks_on(&node.id).into_iter().flat_map(|task| task.grants);
            let given = grants.map(|grant| (grant.secret.to_string(), grant.version));
            self.assigned.extend(given.map(|version| (node.id.to_string(), version, begun)));
        }
        if self.unlock_keys.is_empty() && !view.keys.slots.is_empty() {
            self.unlock_keys.push(Period { from: begun, until: None });
        }
        if !view.lock_record.has_recovery() {
            // The last change was a drop.
            self.recovery_keys.pop_if(|key| key.until.is_none());
        }
        if self.recovery_keys.is_empty() && view.has_recovery() {
            self.recovery_keys.push(Period { from: begun, until: None });
        }
        if view.key_file_lags() {
            self.add_lag(view.keys.kek_version, None);
        }
    }

    /// Notes that the key file did not follow the lock records after `version` before `until`.
    fn add_lag(&mut self, version: u64, until: Option<Time>) {
        let next = self.lock_changes.iter().find(|(it, _)| *it > version);
        self.lags.extend(next.map(|&(_, from)| Period { from, until }));
    }

    /// Returns the time by which the key file had followed a change that was logged at `logged`, if it has.
    fn followed(&self, logged: Time) -> Option<Time> {
        self.lags.iter().try_fold(logged, |at, lag| if lag.has(at) { lag.until } else { Some(at) })
    }

    /// Extends the periods of keys to the time when they ceased to open the key file.
    pub(super) fn opening(&self, keys: &[Period]) -> Vec<Period> {
        let until = |key: &Period| key.until.and_then(|logged| self.followed(logged));
        keys.iter().map(|key| Period { until: until(key), ..*key }).collect()
    }

    /// Returns the first time after `at` by which all keys had been replaced. A first lock counts only if `or_locked`.
    pub(super) fn renewed_after(&self, at: Time, or_locked: bool) -> Option<Time> {
        let is_declared = |time| self.unlock_keys.iter().any(|key| key.until == Some(time));
        // A key file that catches up with a lock and its removal at once may keep its keys.
        let is_skipped = |time| {
            let mut lags = self.lags.iter().filter(|lag| lag.has(time));
            lags.any(|lag| self.unlocked.iter().any(|off| lag.has(*off)))
        };
        let renewed = self.renewed.iter().copied();
        let renewed =
            renewed.filter(|time| (or_locked || is_declared(*time)) && !is_skipped(*time));
        renewed.filter_map(|time| self.followed(time)).find(|time| *time > at)
    }

    pub(super) const fn has_lost_lines(&self) -> bool {
        self.restarted.is_some() || self.deleted > 0
    }

    /// Returns the versions of secrets that existed in `period`.
    pub(super) fn versions_in(&self, period: &Period) -> Vec<(String, u64)> {
        let there = self.versions.iter().filter(|(_, lived)| lived.meets(period));
        there.map(|(version, _)| version.clone()).collect()
    }
}

fn end(periods: &mut [Period], at: Time) {
    for period in periods.iter_mut().filter(|period| period.until.is_none()) {
        period.until = Some(at);
    }
}
