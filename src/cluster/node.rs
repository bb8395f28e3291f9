//! A node, and what is assigned to it.

use std::collections::VecDeque;

use super::object::Meta;
use super::policy::Labels;
use super::small_map::SmallMap;
use crate::grant::NodeCard;
use crate::id::{NodeId, SecretId, TaskId};
use crate::key::Protection;
use crate::keyring::{Exposed, Status};
use crate::length::wide;
use crate::time::Time;
use crate::wire::record;

/// Maximum number of assignment changes kept per node. A node that has missed more gets a complete assignment.
const JOURNAL: usize = 64;

#[derive(Clone)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) labels: Labels,
    pub(super) card: Option<NodeCard>,
    pub(super) meta: Meta,
    pub(super) keys: Option<KeyReport>,
    /// Index of the last command that changed its assignment.
    pub(super) sequence: u64,
    /// The node's tasks. Derived from the tasks.
    pub(super) tasks: SmallMap<TaskId, ()>,
    /// The number of tasks that need each secret version. Derived lazily, when a task is added or removed.
    pub(super) held: Option<SmallMap<(SecretId, u64), u64>>,
    pub(super) journal: Journal,
}

record!(Node {
    id, labels, card, meta, keys, sequence; tasks, held, journal
});

/// Recent changes, for incremental assignments. The journal is not encoded, so a restarted manager sends complete
/// assignments first.
#[derive(Clone, Default)]
pub(super) struct Journal {
    /// Everything that changed after this index is here.
    since: u64,
    touched: VecDeque<(u64, Touched)>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Touched {
    Secret(SecretId, u64),
    Task(TaskId),
}

impl Journal {
    pub(super) const fn new(since: u64) -> Self {
        Self { since, touched: VecDeque::new() }
    }

    pub(super) fn note(&mut self, index: u64, touched: Touched) {
        if self.touched.len() == JOURNAL
            && let Some((index, _)) = self.touched.pop_front()
        {
            self.since = index;
        }
        self.touched.push_back((index, touched));
    }

    /// Returns the changes after `since`, if the journal reaches back that far.
    pub(super) fn after(&self, since: u64) -> Option<impl Iterator<Item = &Touched>> {
        // From the end: a node is rarely far behind.
        let lately = self.touched.iter().rev().take_while(move |(index, _)| *index > since);
        (since >= self.since).then(|| lately.map(|(_, touched)| touched))
    }
}

/// A node's report on its keys, from which the cluster determines which nodes lag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub struct KeyReport {
    /// The key file's epoch.
    pub epoch: u64,
    /// Version of the lock record that the key file follows.
    pub kek_version: u64,
    /// The creation time of the active DEK.
    pub dek_made_at: Time,
    /// The number of old DEKs that have not been dropped yet.
    pub retiring: u64,
    /// `true` if a DEK, attachment or slot in use is exposed.
    pub exposed: bool,
    /// `true` if the key file is locked and nothing in use was ever exposed. Slots that an operator or a provider has
    /// yet to replace, and an earlier release's DEKs, do not count: they open nothing that is sealed now.
    pub locked: bool,
}

record!(KeyReport { epoch, kek_version, dek_made_at, retiring, exposed, locked });

fn is_locked(status: &Status) -> bool {
    let waits = |exposed: &Exposed| {
        matches!(
            exposed,
            Exposed::RecoveryKey
                | Exposed::Passphrases(_)
                | Exposed::Provider(_)
                | Exposed::EarlierDeks
        )
    };
    matches!(status.protection, Protection::Locked | Protection::Locking)
        && status.exposed().iter().all(waits)
}

impl From<&Status> for KeyReport {
    fn from(status: &Status) -> Self {
        let active = status.deks.iter().find(|dek| dek.active);
        let retiring = status.deks.iter().filter(|dek| !dek.active).count();
        Self {
            epoch: status.epoch,
            kek_version: status.kek_version,
            dek_made_at: active.map_or(Time::default(), |dek| Time::from_seconds(dek.made_at)),
            retiring: wide(retiring),
            exposed: !status.exposed().is_empty(),
            locked: is_locked(status),
        }
    }
}
