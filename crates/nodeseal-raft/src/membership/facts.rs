//! What a node knows of its cluster's members, without asking another.

use std::collections::{BTreeMap, BTreeSet};

/// The raft group, as the engine has it. All ids are raft ids, as text.
#[derive(Debug, Clone, Default)]
pub struct Group {
    /// This node.
    pub me: String,
    /// The leader that this node has last heard of.
    pub leader: Option<String>,
    /// The voters and the learners.
    pub members: BTreeSet<String>,
    /// The voters. An interrupted change leaves two sets, and the engine continues from the last.
    pub voters: Vec<BTreeSet<String>>,
    /// This node has applied the entry with these members.
    pub is_applied: bool,
    /// The members that are recorded at the change's address.
    pub at_address: BTreeSet<String>,
}

/// A node in the cluster's state.
#[derive(Debug, Clone, Default)]
pub struct Record {
    /// Its name.
    pub name: String,
    /// It has reported its keys, as only a manager does, so each change of the keys waits for it.
    pub has_reported: bool,
    /// The raft id in a manager's label.
    pub raft_id: Option<String>,
    /// The raft id of the silent member that it stands in for.
    pub stands_in_for: Option<String>,
    /// The number of its tasks.
    pub tasks: usize,
}

/// The raft group and the cluster's state at one moment.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// The raft group.
    pub group: Group,
    /// The raft ids that are used up, each with the name of a node that has held the log.
    pub roster: BTreeMap<String, Option<String>>,
    /// The raft ids that have the mark of an `add`.
    pub joining: BTreeSet<String>,
    /// The nodes.
    pub records: Vec<Record>,
    /// The version of the lock record.
    pub lock_version: u64,
}

/// A change that was left half done, with the raft id that it concerns.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unfinished {
    /// The node is meant to vote.
    Add(String),
    /// The node is meant to be gone.
    Remove(String),
}

impl Facts {
    pub(super) fn is_member(&self, id: &str) -> bool {
        self.group.members.contains(id)
    }

    pub(super) fn is_voter(&self, id: &str) -> bool {
        self.group.voters.iter().any(|voters| voters.contains(id))
    }

    fn managers(&self) -> impl Iterator<Item = &Record> {
        self.records.iter().filter(|it| it.has_reported)
    }

    /// Returns the name in the roster.
    pub(super) fn recorded_name(&self, id: &str) -> Option<&str> {
        self.roster.get(id)?.as_deref()
    }

    /// Returns the name of the node that has or had this raft id. A member of an earlier release has only its label.
    pub(super) fn name_of(&self, id: &str) -> Option<&str> {
        let labeled = || self.managers().find(|it| it.raft_id.as_deref() == Some(id));
        self.recorded_name(id).or_else(|| Some(&labeled()?.name))
    }

    /// Returns the raft id of a member with this name, other than `id`.
    pub(super) fn other_named(&self, name: &str, id: &str) -> Option<&String> {
        self.group.members.iter().find(|it| *it != id && self.name_of(it) == Some(name))
    }

    /// Returns the names of the managers whose raft id is not known.
    pub(super) fn without_raft_id(&self) -> Vec<String> {
        let is_known = |it: &Record| {
            it.raft_id.is_some()
                || it.stands_in_for.is_some()
                || self.roster.values().flatten().any(|name| *name == it.name)
        };
        self.managers().filter(|it| !is_known(it)).map(|it| it.name.clone()).collect()
    }

    /// Returns the records of the node `id`: the one under its `name`, and then its stand-in.
    pub(super) fn records_of(&self, id: &str, name: Option<&str>) -> Vec<&Record> {
        // A successor may have taken the name.
        let name = name.filter(|name| self.other_named(name, id).is_none());
        let own = self.records.iter().filter(|it| Some(&*it.name) == name);
        let stand_in = self.records.iter().filter(|it| it.stands_in_for.as_deref() == Some(id));
        own.chain(stand_in).collect()
    }

    /// Returns the changes that were left half done. A learner that no `add` has marked is meant to be one.
    #[must_use]
    pub fn unfinished(&self) -> BTreeSet<Unfinished> {
        let mut found = BTreeSet::new();
        if let [old, .., new] = &self.group.voters[..] {
            found.extend(new.difference(old).cloned().map(Unfinished::Add));
            found.extend(old.difference(new).cloned().map(Unfinished::Remove));
        }
        let learners = self.joining.iter().filter(|id| self.is_member(id) && !self.is_voter(id));
        found.extend(learners.cloned().map(Unfinished::Add));

        let labeled = self.managers().flat_map(|it| it.raft_id.iter().chain(&it.stands_in_for));
        let former = self.roster.keys().chain(labeled).filter(|id| !self.is_member(id));
        let has_remains = |id: &&String| {
            self.joining.contains(*id)
                || self.records_of(id, self.name_of(id)).iter().any(|it| it.has_reported)
        };
        found.extend(former.filter(has_remains).cloned().map(Unfinished::Remove));
        found
    }
}
