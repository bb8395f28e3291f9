//! The log, entry by entry, with what each one changes.

use core::ops::RangeInclusive;
use std::path::Path;

use crate::error::Result;
use crate::fs::Fs;
use crate::key::UnlockKey;
use crate::secret::SecretBytes;
use crate::swarm::finding::{Finding, Findings};
use crate::swarm::layout::Layout;
use crate::swarm::log::{EntryKind, MembershipChange, Visit};
use crate::swarm::replay::Objects;
use crate::swarm::state::{Observer, check_cluster, gather_observed, read_key_file};
use crate::swarm::table;

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct LoggedEntry {
    /// The index.
    pub index: u64,
    /// The term.
    pub term: u64,
    /// `true` if the entry is not superseded by a later entry or the snapshot.
    pub counts: bool,
    /// The entry's changes, such as `create secret db_password (id)`, with names and ids but no contents. Empty for a
    /// new leader's first entry.
    pub changes: Vec<String>,
    /// `true` if the entry could be opened and parsed.
    pub readable: bool,
}

/// The result of [`Directory::log`](super::Directory::log).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing {
    /// The entries, in on-disk order.
    pub entries: Vec<LoggedEntry>,
    /// The findings for the whole log, including any losses.
    pub findings: Vec<Finding>,
}

struct Lister {
    indices: RangeInclusive<u64>,
    entries: Vec<LoggedEntry>,
}

impl Observer for Lister {
    fn entry(&mut self, visit: &Visit<'_>) {
        let entry = visit.entry;
        if !self.indices.contains(&entry.index) {
            return;
        }
        let content = visit.opened.and_then(Result::ok);
        let changes = content.and_then(|content| changes(entry.kind, content).ok());
        self.entries.push(LoggedEntry {
            index: entry.index,
            term: entry.term,
            counts: visit.counts,
            readable: changes.is_some(),
            changes: changes.unwrap_or_default(),
        });
    }
}

fn changes(kind: EntryKind, content: &SecretBytes) -> Result<Vec<String>> {
    if kind != EntryKind::Membership {
        return table::changes(content.expose());
    }
    let change = MembershipChange::parse(content.expose())?;
    let verb = if change.removes { "remove" } else { "add" };
    Ok(vec![format!("{verb} member {} ({:x})", change.member.node_id, change.raft_id)])
}

pub(crate) fn read(
    fs: &dyn Fs,
    dir: &Path,
    key: Option<&UnlockKey>,
    indices: RangeInclusive<u64>,
) -> Result<Listing> {
    let layout = Layout::new(dir);
    let path = layout.key_file();
    let keys = read_key_file(fs, &path)?.unlock(key).map_err(|error| error.in_file(&path))?;
    let mut lister = Lister { indices, entries: Vec::new() };
    let (mut objects, mut findings) = (Objects::default(), Findings::default());
    let found =
        gather_observed(fs, &layout, Some(&keys), &mut objects, &mut lister, &mut findings)?;
    check_cluster(&layout, &found.into_facts(), !objects.clusters.is_empty(), &mut findings);
    Ok(Listing { entries: lister.entries, findings: findings.finish() })
}
