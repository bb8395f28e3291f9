//! Applies log entries to a manager's objects.

use crate::error::ErrorLocation;
use crate::secret::SecretBytes;
use crate::swarm::finding::{DataLoss, FindingKind, Findings, at};
use crate::swarm::layout::Layout;
use crate::swarm::log::{EntryKind, EntryRecord, LogScan};
use crate::swarm::replay::Replay;

/// Applies the entries that count.
pub(super) struct EntryApplier<'a> {
    objects: &'a mut dyn Replay,
    pub(super) commit: u64,
    raft_id: Option<u64>,
    /// Set if a change of the membership is lost.
    pub(super) members_lost: bool,
    /// `true` if the node was the only manager at the commit index. Etcd's raft commits what follows as a whole, before
    /// it applies a membership change in it.
    alone: Option<bool>,
    /// First and last entry beyond the commit index that were applied nevertheless.
    pub(super) applied: Option<(u64, u64)>,
    /// First and last entry beyond the commit index that were not applied.
    left_out: Option<(u64, u64)>,
    /// First and last entry up to the commit index that may have been superseded.
    doubtful: Option<(u64, u64)>,
}

impl<'a> EntryApplier<'a> {
    pub(super) fn new(log: &LogScan, base: u64, objects: &'a mut dyn Replay) -> Self {
        let commit = log.committed.max(base);
        let raft_id = log.member.as_ref().map(|member| member.raft_id);
        let members = log.entries.iter().filter(|entry| entry.kind == EntryKind::Membership);
        let mut lost = members.filter(|entry| !entry.sound);
        Self {
            objects,
            commit,
            raft_id,
            members_lost: lost.any(|entry| entry.index > base),
            alone: None,
            applied: None,
            left_out: None,
            doubtful: None,
        }
    }

    pub(super) fn entry(
        &mut self,
        entry: &EntryRecord,
        location: &ErrorLocation,
        content: &SecretBytes,
        findings: &mut Findings,
    ) {
        if entry.index > self.commit {
            let alone = self.alone.unwrap_or_else(|| self.is_alone());
            self.alone = Some(alone);
            let range = if alone { &mut self.applied } else { &mut self.left_out };
            range.get_or_insert((entry.index, entry.index)).1 = entry.index;
            if !alone {
                self.objects.left_out(entry, content);
                return;
            }
        } else if entry.doubtful && !self.is_alone() {
            self.doubtful.get_or_insert((entry.index, entry.index)).1 = entry.index;
            return;
        }
        match entry.kind {
            EntryKind::Normal => self.objects.apply(content.expose(), location, findings),
            EntryKind::Membership => {
                self.objects.apply_membership(content.expose(), location, findings);
            }
            EntryKind::Other(number) => {
                let text = format!("an entry of unknown type {number}");
                let loss = Some(DataLoss::Content);
                findings.error(FindingKind::ContentCorrupted, location.clone(), text, loss);
            }
        }
    }

    /// Returns `true` if the entries applied until now leave this node as the only manager, whose entries are never
    /// replaced.
    fn is_alone(&self) -> bool {
        !self.members_lost && self.raft_id.is_some_and(|id| self.objects.is_sole_member(id))
    }

    pub(super) fn report(self, layout: &Layout, findings: &mut Findings) {
        let location = |index| at(&layout.log(), None, Some(index));
        if let Some((first, last)) = self.doubtful {
            let text = format!(
                "entries {first} to {last} are not applied: the corrupted range after them may \
                 hold the ones that replaced them"
            );
            let loss = DataLoss::Entries { first, last: Some(last) };
            findings.error(FindingKind::IndexGap, location(first), text, Some(loss));
        }
        if let Some((first, last)) = self.applied {
            let text = format!(
                "entries {first} to {last} come after the commit index; they are applied, as the \
                 node was the only manager at that index"
            );
            findings.note(FindingKind::Uncommitted, location(first), text);
        }
        if let Some((first, last)) = self.left_out {
            let text = format!(
                "entries {first} to {last} are not known to be committed; they are not applied"
            );
            findings.warn(FindingKind::Uncommitted, location(first), text);
        }
    }
}
