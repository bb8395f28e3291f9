//! The history of a node's unlock and recovery keys.
//!
//! A replica writes `lock.behind` before its key file may follow a lock record, and `lock.follow` once it has. A change
//! is unfinished from the first to the second, so a line that is missing only makes a period longer. For a
//! `lock.change` without `lock.behind`, which earlier releases wrote, both the leak and the lag are inferred.

use crate::audit::{Action, Event};
use crate::time::Time;

/// The detail of an `unlock` event with which earlier releases ended a lag. Its version was the key file's.
const LAGGED: &str = "behind the log";
const LEAK: &str = "leak";
const SAME_KEY: &str = "same key";
const DROPS_RECOVERY: &str = "recovery key removed";

/// Returns the detail of a `lock.behind` event, for a lock record that may declare a leak, keep the unlock key, and remove the
/// recovery key with that leak.
pub(in crate::cluster) fn lag_detail(
    is_leak: bool,
    is_same_key: bool,
    drops_recovery: bool,
) -> Option<String> {
    let words = [(is_leak, LEAK), (is_same_key, SAME_KEY), (drops_recovery, DROPS_RECOVERY)];
    let words = Vec::from_iter(words.into_iter().filter_map(|(is, word)| is.then_some(word)));
    (!words.is_empty()).then(|| words.join(", "))
}

/// A period in which something was in use. It is still in use if `until` is `None`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Period {
    pub(super) from: Time,
    pub(super) until: Option<Time>,
}

impl Period {
    pub(super) const fn since(from: Time) -> Self {
        Self { from, until: None }
    }

    pub(super) fn has(&self, at: Time) -> bool {
        self.from <= at && self.until.is_none_or(|until| at < until)
    }
}

/// A lock record.
struct Change {
    version: u64,
    /// From the command until the key file had followed. It is empty if nothing is known.
    lag: Period,
    /// It is inferred to be a leak or a first lock, and no line has shown yet that the key file followed.
    is_unproven: bool,
}

/// A replacement of all keys.
struct Renewal {
    /// The time of the first lock, or of the leak's declaration.
    begun: Time,
    /// The time of the lock record that removed the last of the old keys.
    done: Time,
    is_leak: bool,
}

#[derive(Default)]
pub(super) struct Locks {
    /// The unlock keys, oldest first. Two periods overlap while a new key awaits confirmation.
    pub(super) unlock_keys: Vec<Period>,
    pub(super) recovery_keys: Vec<Period>,
    /// The times at which a recovery key was enrolled or removed, since the clock last went back.
    pub(super) recovery_changes: Vec<Time>,
    /// The number of renewals from before the clock last went back.
    pub(super) misdated: usize,
    /// The periods after a first lock in which a key file may not have followed it yet.
    pub(super) locking: Vec<Period>,
    /// The key file has followed a lock record that has no line.
    pub(super) has_gap: bool,
    changes: Vec<Change>,
    renewals: Vec<Renewal>,
    /// The times at which the lock was turned off.
    unlocked: Vec<Time>,
    /// The time of a declared leak whose unlock key is still in the lock record.
    declared: Option<Time>,
    /// The detail of the previous event, if that was a `lock.behind`.
    announced: Option<String>,
}

impl Locks {
    pub(super) fn add(&mut self, event: &Event) {
        let (at, version) = (event.time, event.version.unwrap_or_default());
        let (detail, announced) = (event.detail.as_deref().unwrap_or(""), self.announced.take());
        match event.action {
            Action::LockChanged => self.change(version, detail, at, announced.as_deref()),
            // Nothing shows since when the key of an upgraded store has been in use.
            Action::Upgraded if !detail.is_empty() => {
                *self = Self::default();
                self.unlock_keys
                    .extend((detail == "locked").then(|| Period::since(Time::default())));
            }
            Action::LockBehind => {
                self.set_followed(None, |change| change.version > version);
                self.announced = Some(detail.to_owned());
            }
            Action::LockFollowed => {
                self.has_gap |= !self.knows(version);
                self.set_followed(Some(at), |it| it.version <= version && it.lag.until.is_none());
            }
            Action::Unlocked if detail == LAGGED => {
                self.set_followed(Some(at), |change| change.version > version);
            }
            // The audit key is replaced once the key file has followed a leak or a first lock, also after a kill.
            Action::AuditKeyRotated => self.set_followed(Some(at), |change| change.is_unproven),
            // This follows every first lock, once all key files are locked.
            Action::PayloadKeyRotated => end(&mut self.locking, at),
            _ => {}
        }
    }

    /// Adds a lock record. `announced` is the detail of its `lock.behind` event.
    fn change(&mut self, version: u64, kind: &str, at: Time, announced: Option<&str>) {
        let (begun, is_first) = (Period::since(at), !self.is_locked());
        // Version 0 comes from a key file that was created locked.
        let is_inferred = announced.is_none() && kind == "locked" && version > 0;
        let says = |word| announced.is_some_and(|detail| detail.contains(word));
        let lag = Period { from: at, until: announced.is_none().then_some(at) };
        self.changes.push(Change { version, lag, is_unproven: is_inferred });
        if says(LEAK) || is_inferred && !is_first {
            self.declared = Some(at);
        }
        if says(DROPS_RECOVERY) {
            end(&mut self.recovery_keys, at);
            self.recovery_changes.push(at);
        }
        match kind {
            "locked" if says(SAME_KEY) && !is_first => {}
            "locked" => {
                end(&mut self.unlock_keys, at);
                self.unlock_keys.push(begun);
                if is_first {
                    self.locking.push(begun);
                    self.renewals.push(Renewal { begun: at, done: at, is_leak: false });
                }
                self.end_leak(at);
            }
            // The current key's line is missing.
            "pending" if is_first => self.unlock_keys.extend([begun; 2]),
            "pending" => self.unlock_keys.push(begun),
            "confirmed" => {
                let new = self.unlock_keys.pop();
                end(&mut self.unlock_keys, at);
                self.unlock_keys.extend(new);
                self.end_leak(at);
            }
            "withdrawn" => {
                if let Some(new) = self.unlock_keys.last_mut() {
                    new.until = Some(at);
                }
            }
            "off" => {
                self.unlocked.push(at);
                self.recovery_changes.push(at);
                self.declared = None;
                end(&mut self.unlock_keys, at);
                end(&mut self.recovery_keys, at);
            }
            // Enrolled, replaced or dropped: the state says whether there is one now.
            "recovery key" => {
                end(&mut self.recovery_keys, at);
                self.recovery_keys.push(begun);
                self.recovery_changes.push(at);
            }
            _ => {}
        }
    }

    /// Adds a lock record that has no line. It may have kept any key.
    pub(super) fn add_unrecorded(&mut self, version: u64, is_locked: bool, at: Time) {
        let kind = match (is_locked, self.is_locked()) {
            (false, _) => "off",
            (true, false) => "locked",
            (true, true) => "pending",
        };
        self.change(version, kind, at, Some(""));
    }

    /// Notes that the clock went back after the events so far, whose times may be too late.
    pub(super) fn note_misdated(&mut self) {
        self.misdated = self.renewals.len() + usize::from(self.declared.is_some());
        self.recovery_changes.clear();
    }

    fn end_leak(&mut self, done: Time) {
        let renewal = self.declared.take().map(|begun| Renewal { begun, done, is_leak: true });
        self.renewals.extend(renewal);
    }

    fn set_followed(&mut self, by: Option<Time>, is_meant: impl Fn(&Change) -> bool) {
        for change in self.changes.iter_mut().filter(|change| is_meant(change)) {
            (change.lag.until, change.is_unproven) = (by, false);
        }
    }

    /// Notes that by `now`, the key files have followed the lock records up to `version`, and no others.
    pub(super) fn conclude(&mut self, version: u64, now: Time) {
        self.set_followed(Some(now), |change| change.lag.until.is_none());
        self.set_followed(None, |change| change.version > version);
    }

    pub(super) fn knows(&self, version: u64) -> bool {
        self.changes.iter().rev().any(|change| change.version == version)
    }

    fn is_locked(&self) -> bool {
        self.unlock_keys.iter().any(|key| key.until.is_none())
    }

    fn lags(&self) -> impl Iterator<Item = Period> {
        self.changes.iter().map(|change| change.lag)
    }

    /// Returns the time by which the key file had followed a change that was logged at `logged`, if it has.
    pub(super) fn followed(&self, logged: Time) -> Option<Time> {
        self.lags().try_fold(logged, |at, lag| if lag.has(at) { lag.until } else { Some(at) })
    }

    /// Extends periods that a lock record ended to the time when the key file had followed.
    pub(super) fn on_disk(&self, periods: &[Period]) -> Vec<Period> {
        let until = |period: &Period| period.until.and_then(|logged| self.followed(logged));
        periods.iter().map(|period| Period { until: until(period), ..*period }).collect()
    }

    /// Returns the first time by which all keys that existed at `at` had been replaced. A first lock counts only if
    /// `or_locked`, and the first `skip` renewals do not.
    pub(super) fn renewed_after(&self, at: Time, or_locked: bool, skip: usize) -> Option<Time> {
        // A key file that catches up with a lock and its removal at once may keep its keys.
        let is_skipped = |time| {
            let mut lags = self.lags().filter(|lag| lag.has(time));
            lags.any(|lag| self.unlocked.iter().any(|off| lag.has(*off)))
        };
        // One that was under way at `at` may have brought the very keys that leaked.
        let later =
            self.renewals.iter().skip(skip).filter(|it| it.begun > at && (or_locked || it.is_leak));
        later.filter(|it| !is_skipped(it.done)).find_map(|it| self.followed(it.done))
    }
}

fn end(periods: &mut [Period], at: Time) {
    for period in periods.iter_mut().filter(|period| period.until.is_none()) {
        period.until = Some(at);
    }
}
