//! Reads verified lines back as events.

use std::path::Path;

use super::{AuditAnchor, AuditKey, FileSink, Line};
use crate::audit::{Action, Event};
use crate::error::{Error, Result};
use crate::fs::Fs;
use crate::time::Time;

/// Selected events of an audit file and its predecessors.
pub(crate) struct History {
    /// The time of the first line, whatever its action.
    pub(crate) begun: Option<Time>,
    /// The time of the first command. All later commands have their lines.
    pub(crate) first_command: Option<Time>,
    /// Oldest first.
    pub(crate) events: Vec<Event>,
    /// The number of oldest files that were deleted.
    pub(crate) deleted: u64,
    /// The latest time from which the clock went back, and the earliest to which it did.
    pub(crate) went_back: Option<(Time, Time)>,
    /// The number of events from before the clock last went back.
    pub(crate) misdated: usize,
}

/// The nanoseconds by which concurrent commands may be out of order.
const SKEW: u64 = 1_000_000_000;

impl FileSink {
    /// Like [`FileSink::history`], for the events with one of `actions`. They have no requester, service or task, and
    /// their detail must be a name.
    pub(crate) fn events_on(
        fs: &dyn Fs,
        path: &Path,
        key: &AuditKey,
        anchor: Option<&AuditAnchor>,
        actions: &[Action],
    ) -> Result<History> {
        let mut lines = Vec::new();
        let mut each = |line: &Line<'_>| {
            let time = line.time.parse::<Time>().ok();
            let action = actions.iter().find(|action| action.name() == line.action);
            let event = action.zip(time).map(|(action, time)| Box::new(event(line, *action, time)));
            lines.push((line.n, time, line.index.is_some(), event));
        };
        let verified = Self::read_on(fs, path, key, anchor, &mut each)?;
        // The files since the last restart come first.
        lines.truncate(usize::try_from(verified.lines).unwrap_or(usize::MAX));
        lines.sort_unstable_by_key(|(n, ..)| *n);
        if lines.iter().any(|(_, time, ..)| time.is_none()) {
            return Err(Error::corrupted("an audit line has a malformed time").in_file(path));
        }
        let begun = lines.first().and_then(|(_, time, ..)| *time);
        // Only commands are recorded in order: a failed unlock, for one, is added later.
        let commands = lines.iter().enumerate().filter(|(_, (_, _, is_command, _))| *is_command);
        let times = commands.filter_map(|(at, (_, time, ..))| Some((at, (*time)?)));
        let first_command = times.clone().next().map(|(_, time)| time);
        let pairs = times.clone().zip(times.skip(1).chain([(lines.len(), Time::now())]));
        let steps = pairs
            .map(|((_, one), (at, next))| ((one, next), at))
            .filter(|((one, next), _)| one.nanos().saturating_sub(next.nanos()) > SKEW)
            .reduce(|(all, _), (one, at)| ((all.0.max(one.0), all.1.min(one.1)), at));
        let (went_back, steady) = steps.unzip();
        let early = lines.iter().take(steady.unwrap_or(0));
        let misdated = early.filter(|(.., event)| event.is_some()).count();
        let events = lines.into_iter().filter_map(|(.., event)| Some(*event?)).collect();
        Ok(History { begun, first_command, events, deleted: verified.deleted, went_back, misdated })
    }

    /// Returns the version of the current file's last [`Action::LockBehind`], unless an [`Action::LockFollowed`] came
    /// after it.
    pub(crate) fn lock_behind(&self) -> Option<u64> {
        self.inner()?.tail.lock_behind
    }

    /// Returns the first command after `index` that the current file showed when it was opened.
    pub(crate) fn opened_with_after(&self, index: u64) -> Option<u64> {
        self.indices.range(index.checked_add(1)?..).next().copied()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

fn event(line: &Line<'_>, action: Action, time: Time) -> Event {
    Event {
        index: line.index,
        secret: line.field("secret"),
        version: line.field("version"),
        node: line.field("node"),
        detail: line.field("detail"),
        ..Event::new(action, time)
    }
}
