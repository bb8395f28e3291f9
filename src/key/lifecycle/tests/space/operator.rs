//! The operator, who changes the lock record of a real [`Cluster`] and asks it which managers lag.

use super::*;
use crate::cluster::{Cluster, Command, KeyReport, Request};
use crate::id::NodeId;
use crate::key::{LockRecord, UnlockKey};
use crate::secret::SecretKey;
use crate::time::Time;

/// The current unlock key and the pending one. A key is named after the number of the record that brought it.
pub(super) type UnlockKeys = [Option<u8>; 2];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Change {
    /// Locks the cluster, or replaces its key at once.
    Key {
        leak: bool,
    },
    Pending {
        leak: bool,
    },
    Confirm,
    Withdraw,
    Off,
}

pub(super) const CHANGES: [Change; 7] = [
    Change::Key { leak: false },
    Change::Key { leak: true },
    Change::Pending { leak: false },
    Change::Pending { leak: true },
    Change::Confirm,
    Change::Withdraw,
    Change::Off,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Record {
    /// The version and that of the last leak, as the real record has them.
    pub(super) versions: (u64, u64),
    /// The keys, and the number of leaks so far, as the operator knows them.
    pub(super) keys: UnlockKeys,
    pub(super) leaks: u8,
}

/// The fields of a [`KeyReport`] that decide whether a manager lags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Report {
    pub(super) kek_version: u64,
    pub(super) exposed: bool,
}

/// The replicated log: every lock record so far, and the state after the last one.
#[derive(Clone, Default)]
pub(super) struct Log {
    pub(super) records: Vec<Record>,
    cluster: Cluster,
}

impl Log {
    pub(super) fn first(mode: Mode) -> Self {
        let mut log = Self::default();
        apply(&mut log.cluster, Request::set_lock(LockRecord::off(LEAK).with_leak()));
        match mode {
            Mode::Clear => log.with(LockRecord::off(APPLIED), [None, None], 0),
            _ => log.with(LockRecord::locked(APPLIED, &key(0)), [Some(0), None], 0),
        }
    }

    pub(super) fn last(&self) -> Record {
        self.records[self.records.len() - 1]
    }

    /// Returns the log after `change`, if the last record allows it.
    pub(super) fn after(&self, change: Change) -> Option<Self> {
        let (lock, last) = (self.cluster.lock_record()?, self.last());
        let new = u8::try_from(self.records.len()).unwrap();
        let (record, keys) = match (change, last.keys) {
            (Change::Key { leak: false }, [None, _]) => {
                (Ok(LockRecord::locked(lock.version() + 1, &key(new))), [Some(new), None])
            }
            (_, [None, _]) | (Change::Confirm | Change::Withdraw, [_, None]) => return None,
            (Change::Key { .. }, _) => (lock.with_key(&key(new)), [Some(new), None]),
            (Change::Pending { .. }, [old, _]) => (lock.with_pending(&key(new)), [old, Some(new)]),
            (Change::Confirm, [_, pending]) => (lock.confirm(), [pending, None]),
            (Change::Withdraw, [old, _]) => (lock.withdraw(), [old, None]),
            (Change::Off, _) => (lock.turned_off(), [None, None]),
        };
        let leak = matches!(change, Change::Key { leak: true } | Change::Pending { leak: true });
        let record = if leak { record.unwrap().with_leak() } else { record.unwrap() };
        Some(self.clone().with(record, keys, last.leaks + u8::from(leak)))
    }

    fn with(mut self, record: LockRecord, keys: UnlockKeys, leaks: u8) -> Self {
        apply(&mut self.cluster, Request::set_lock(record));
        let lock = self.cluster.lock_record().unwrap();
        assert!(keys[CURRENT].map_or(!lock.is_locked(), |n| lock.is_for(&key(n))));
        assert!(keys[PENDING].map_or(!lock.has_pending(), |n| lock.is_pending_for(&key(n))));
        self.records.push(Record { versions: (lock.version(), lock.leaked()), keys, leaks });
        self
    }

    /// Returns `true` if the cluster lists no manager as lagging after these reports.
    pub(super) fn nobody_lags(&self, reports: &[Report]) -> bool {
        let mut cluster = self.cluster.clone();
        for (n, &Report { kek_version, exposed }) in reports.iter().enumerate() {
            let node: NodeId = format!("m{n}").parse().unwrap();
            let report = KeyReport { kek_version, exposed, ..KeyReport::default() };
            apply(&mut cluster, Request::JoinNode { node: node.clone() });
            apply(&mut cluster, Request::ReportKeys { node, report });
        }
        cluster.lagging_nodes().is_empty()
    }
}

fn key(n: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(n)))
}

fn apply(cluster: &mut Cluster, request: Request) {
    let command = Command::new(Time::default(), "operator", request);
    cluster.apply(cluster.applied() + 1, command).result.unwrap();
}
