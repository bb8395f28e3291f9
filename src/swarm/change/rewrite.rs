//! Replaces the log and snapshots with a snapshot of the whole state and one segment that continues from it.
//!
//! The new segment continues the CRC chain of the last one, so either the old files or the new ones form a complete log
//! at every moment. The segment is renamed into place first, then the snapshot, and then the old files are removed.
//!
//! A single manager's segment has one more entry after the snapshot, committed and empty like a new leader's. Newer
//! versions of dockerd notice that they are alone, and become leader, when they apply an entry. With nothing to apply
//! they wait for the election timeout, and `docker swarm unlock` may not wait that long.

use core::net::SocketAddr;
use std::path::PathBuf;

use super::report::{ChangeReport, ChangeStage};
use crate::crypto::random;
use crate::error::{Error, ErrorLocation, Result};
use crate::fs::{self, Fs, Lock, with_suffix};
use crate::key::UnlockKey;
use crate::length::wide;
use crate::secret::SecretBytes;
use crate::swarm::clean::has_more;
use crate::swarm::finding::{Finding, FindingKind, Findings, Severity};
use crate::swarm::image::Image;
use crate::swarm::key_file::NodeKeys;
use crate::swarm::layout::Layout;
use crate::swarm::log::{
    Entry, EntryKind, HardState, Members, MembershipChange, RaftMember, SnapshotPoint,
};
use crate::swarm::objects::{SwarmObjectKind, update_request, with_unlock_key};
use crate::swarm::record::{self, Cipher, Sealer};
use crate::swarm::replay::Replay;
use crate::swarm::state::{Gathered, gather};
use crate::swarm::{snapshot, table};
use crate::wal::etcd::{self, cut_off};
use crate::wal::{RecordType, SegmentName};

/// A change to the state, apart from the DEK.
#[derive(Clone, Copy)]
pub(super) enum Edit<'a> {
    Nothing,
    /// The cluster has another unlock key, or none.
    UnlockKey(Option<&'a UnlockKey>),
    /// This node is the only member, at this address if it has a new one. The cluster also gets the unlock key of an
    /// interrupted change, if there is one.
    Alone(Option<SocketAddr>, Option<&'a UnlockKey>),
}

/// The parameters of a rewrite.
pub(super) struct Rewrite<'a> {
    pub(super) edit: Edit<'a>,
    pub(super) sealer: Sealer<'a>,
    pub(super) segment_size: u64,
    /// `true` if a copy of a torn write is kept. Under a retiring DEK the copy would be unreadable and would outlive
    /// the rotation.
    pub(super) keep_torn: bool,
}

/// The contents of a directory's log and snapshots.
pub(super) struct Reading {
    pub(super) image: Image,
    gathered: Gathered,
    pub(super) findings: Vec<Finding>,
    pub(super) member: RaftMember,
    state: HardState,
    snapshots: PathBuf,
    /// Index and term of the last entry that counts.
    pub(super) index: u64,
    term: u64,
    /// The number of entries that [`Reading::commit_all`] committed, and their changes.
    committed: (usize, Vec<String>),
}

impl Reading {
    /// Reads everything, and fails if a rewrite would lose data.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] if anything is lost, or a record of the log is corrupted or violates raft's rules.
    pub(super) fn of(fs: &dyn Fs, layout: &Layout, keys: &NodeKeys) -> Result<Self> {
        let (mut findings, mut image) = (Findings::default(), Image::default());
        let gathered = gather(fs, layout, Some(keys), &mut image, &mut findings)?;
        let findings = findings.finish();
        if let Some(finding) = findings.iter().find(|finding| prevents(finding)) {
            let lacks_snapshot =
                findings.iter().any(|finding| finding.kind == FindingKind::SnapshotMissing);
            let unopened =
                matches!(finding.kind, FindingKind::EntryUnopened | FindingKind::SnapshotUnopened);
            let what = if lacks_snapshot {
                "the snapshot that the log continues from is missing: put it back (`salvage` saves the rest)"
            } else if unopened {
                "no key in the key file opens this: restore the key file that belongs to the log (`salvage` saves the rest)"
            } else {
                "part of the log or snapshots cannot be read and would be lost (`salvage` saves the rest)"
            };
            return Err(Error::Corrupted { what, location: finding.location.clone(), cause: None });
        }
        let damaged = |what| Error::corrupted(what).in_file(&layout.log());
        let member = gathered
            .log
            .member
            .clone()
            .ok_or_else(|| damaged("the log does not identify its node"))?;
        let state = gathered.log.hard_state.ok_or_else(|| damaged("the log has no raft state"))?;
        let index = gathered.counted;
        let base = gathered.snapshots.files.iter().filter(|file| file.used);
        let base = base.map(|file| file.term).next().flatten();
        let term = if index == gathered.base { base } else { gathered.log.term_of(index) };
        let term = term.ok_or_else(|| damaged("the log has no entries"))?;
        let snapshots = layout.snapshots();
        Ok(Self {
            image,
            gathered,
            findings,
            member,
            state,
            snapshots,
            index,
            term,
            committed: (0, Vec::new()),
        })
    }

    /// Commits the entries that are not known to be committed, as a new leader would: the last of them may have been
    /// acknowledged. Membership changes among them are skipped.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] if a change would be lost.
    pub(super) fn commit_all(&mut self) -> Result<()> {
        for (entry, content) in core::mem::take(&mut self.image.tail) {
            (self.index, self.term) = (entry.index, entry.term);
            self.committed.0 += 1;
            if entry.kind == EntryKind::Membership {
                continue;
            }
            let location = ErrorLocation { index: Some(entry.index), ..ErrorLocation::default() };
            let mut findings = Findings::default();
            self.image.apply(content.expose(), &location, &mut findings);
            let findings = findings.finish();
            if entry.kind != EntryKind::Normal || findings.iter().any(prevents) {
                let what =
                    "an entry that may have been acknowledged cannot be read and would be lost";
                return Err(Error::Corrupted { what, location, cause: None });
            }
            self.findings.extend(findings);
            self.committed.1.extend(table::changes(content.expose()).unwrap_or_default());
        }
        Ok(())
    }

    /// Returns the node's cipher, as inferred from the log and snapshots.
    pub(super) fn cipher(&self) -> Cipher {
        self.gathered.cipher()
    }

    /// Returns the index of the last entry.
    pub(super) fn end(&self) -> u64 {
        self.gathered.log.last_index().unwrap_or(0).max(self.gathered.base)
    }

    /// Returns `true` if this node is the cluster's only manager.
    pub(super) fn is_alone(&self) -> bool {
        self.image.is_sole_member(self.member.raft_id)
    }

    /// Returns the last effective index after a snapshot at `index`. A single manager has one extra, empty entry.
    pub(super) fn last_index_after(&self, index: u64) -> u64 {
        if self.is_alone() { index.saturating_add(1) } else { index }
    }

    /// Returns the node, at the address that the cluster knows.
    pub(super) fn me(&self) -> RaftMember {
        let known = self.image.members.get(&self.member.raft_id);
        known.unwrap_or(&self.member).clone()
    }

    /// Returns `true` if the log ends in a write that did not finish.
    pub(super) fn is_torn(&self) -> bool {
        self.findings.iter().any(|finding| finding.kind == FindingKind::TornTail)
    }

    /// Returns `true` if there is corruption that loses no data but may keep dockerd from starting.
    pub(super) fn is_corrupted(&self) -> bool {
        use FindingKind as Kind;
        let kinds = [
            Kind::ChecksumCorrupted,
            Kind::RecordCorrupted,
            Kind::SegmentGap,
            Kind::SnapshotCorrupted,
            Kind::SnapshotUnopened,
            Kind::SnapshotFallback,
        ];
        self.findings.iter().any(|finding| kinds.contains(&finding.kind))
    }

    /// Returns `true` if the log refers to a snapshot that is missing because of a crash.
    pub(super) fn lacks_snapshot(&self) -> bool {
        self.findings.iter().any(|finding| finding.kind == FindingKind::SnapshotMissing)
    }

    /// Returns `true` if a segment that dockerd set aside has the only copy of some entries. One that cannot be read
    /// has none.
    pub(super) fn has_more_aside(&self, fs: &dyn Fs) -> bool {
        let Gathered { log, base, .. } = &self.gathered;
        log.others.iter().any(|aside| matches!(has_more(fs, aside, &log.paths, *base), Ok(true)))
    }

    /// Returns the other members.
    pub(super) fn others(&self) -> Vec<RaftMember> {
        let others = self.image.members.values();
        others.filter(|other| other.raft_id != self.member.raft_id).cloned().collect()
    }

    /// Returns the report for an edit.
    pub(super) fn report(&self, edit: Edit<'_>) -> ChangeReport {
        let alone = matches!(edit, Edit::Alone(..));
        let appended = match edit {
            Edit::Nothing => 0,
            Edit::UnlockKey(_) => 1,
            Edit::Alone(_, key) => self.others().len().saturating_add(usize::from(key.is_some())),
        };
        let log = &self.gathered.log;
        ChangeReport {
            objects: self.image.counts(),
            members_removed: if alone { self.others() } else { Vec::new() },
            entries_committed: self.committed.0,
            changes_committed: self.committed.1.clone(),
            snapshot_index: self.index.saturating_add(wide(appended)),
            replaced: self.old().collect(),
            bytes_read: log.segments.iter().map(|segment| segment.used).sum::<u64>()
                + self.gathered.snapshots.files.iter().map(|file| file.size).sum::<u64>(),
            findings: self.findings.clone(),
            ..ChangeReport::default()
        }
    }

    /// Returns the replaced files in removal order, which always leaves a suffix of the log.
    fn old(&self) -> impl Iterator<Item = PathBuf> + '_ {
        let snapshots = self.gathered.snapshots.files.iter();
        let snapshots = snapshots.map(|file| self.snapshots.join(&file.name));
        self.gathered.log.paths.iter().cloned().chain(snapshots)
    }

    /// Returns the files of writes that did not finish.
    fn temporary(&self) -> impl Iterator<Item = PathBuf> + '_ {
        let others = self.gathered.log.others.iter().chain(&self.gathered.snapshots.others);
        let temporary = |path: &&PathBuf| path.extension().is_some_and(|end| end == "tmp");
        others.filter(temporary).cloned()
    }

    /// Writes the new files under temporary names and reads them back. Nothing of the directory changes.
    pub(super) fn prepare<'a>(
        mut self,
        fs: &'a dyn Fs,
        layout: &Layout,
        with: &Rewrite<'_>,
        progress: &mut dyn FnMut(ChangeStage),
    ) -> Result<Prepared<'a>> {
        let Rewrite { edit, sealer, segment_size, keep_torn } = *with;
        let entries = self.entries(edit)?;
        let last = self.gathered.log.segments.last().zip(self.gathered.log.paths.last());
        let damaged = |what| Error::corrupted(what).in_file(&layout.log());
        let (last, last_path) = last.ok_or_else(|| damaged("there is no segment"))?;
        let chain =
            self.gathered.log.chain.ok_or_else(|| damaged("the end of the CRC chain is lost"))?;
        let metadata = self.gathered.log.metadata.as_deref().unwrap_or_default();
        let index = self.index.saturating_add(wide(entries.len()));
        let term = if entries.is_empty() { self.term } else { self.state.term };
        let newer = self.gathered.log.snapshots.iter().any(|point| !point.voters.is_empty());
        let members = if newer { Members::VotersNotJoint } else { Members::Voters };
        let voters = self.image.members.keys().copied().collect();
        let point = SnapshotPoint { index, term, voters };
        let commit = self.last_index_after(index);
        let state = HardState { commit, ..self.state };
        // Etcd opens the last segment whose name's index is not above the snapshot's.
        let name = SegmentName {
            sequence: last.sequence.saturating_add(1),
            first_index: if entries.is_empty() { index } else { self.index.saturating_add(1) },
        };
        let tail = core::mem::take(&mut self.image.tail);
        let cut = (last.used < last.size).then(|| Cut {
            path: last_path.clone(),
            end: last.used,
            kept: self.is_torn() && keep_torn,
        });
        let old = self.old().chain(self.temporary()).collect();
        let files = Files { cut, old };

        let mut draft = etcd::Draft::begin(fs, &layout.log(), name, chain, metadata, segment_size)?;
        let lock = draft.lock();
        let filled = (|| {
            for (offset, (kind, content)) in entries.into_iter().enumerate() {
                let index = self.index.saturating_add(1).saturating_add(wide(offset));
                put_entry(&mut draft, sealer, kind, self.state.term, index, content)?;
            }
            if commit > index {
                let (kind, empty) = (EntryKind::Normal, SecretBytes::new());
                put_entry(&mut draft, sealer, kind, self.state.term, commit, empty)?;
            }
            draft.put(RecordType::State, &[&state.encode()])?;
            draft.put(RecordType::Snapshot, &[&point.encode_record(members)])?;
            for (entry, content) in tail {
                put_entry(&mut draft, sealer, entry.kind, entry.term, entry.index, content)?;
            }
            draft.sync()?;
            draft.read_back()
        })();
        let drafted = filled.and(lock).and_then(|lock| {
            let content = self.image.into_snapshot();
            progress(ChangeStage::Sealing { bytes: wide(content.len()) });
            let dir = layout.snapshots();
            let made = fs.at(&dir).create_dir_all();
            made?;
            let snapshot = snapshot::Draft::write(fs, &dir, &point, members, sealer, content)?;
            Ok((lock, snapshot))
        });
        match drafted {
            Ok((lock, snapshot)) => Ok(Prepared { fs, segment: draft, lock, snapshot, files }),
            Err(error) => {
                draft.discard();
                Err(error)
            }
        }
    }

    /// Returns the log entries that make the change.
    fn entries(&mut self, edit: Edit<'_>) -> Result<Vec<(EntryKind, SecretBytes)>> {
        match edit {
            Edit::Nothing => Ok(Vec::new()),
            Edit::UnlockKey(key) => {
                let cluster = with_unlock_key(self.image.cluster()?.expose(), self.index, key)?;
                self.image.put(SwarmObjectKind::Cluster, cluster.expose())?;
                let request = update_request(u64::from_le_bytes(random::array()?), &cluster);
                Ok(vec![(EntryKind::Normal, request)])
            }
            Edit::Alone(address, key) => {
                let mut entries =
                    self.entries(key.map_or(Edit::Nothing, |_| Edit::UnlockKey(key)))?;
                let others = self.others();
                let mut me = self.me();
                if let Some(address) = address {
                    me.address = address.to_string();
                }
                self.image.put_member(me);
                let removals = others.iter().map(|other| {
                    self.image.remove_member(other.raft_id);
                    let removal = MembershipChange::removal(other.raft_id);
                    (EntryKind::Membership, SecretBytes::from(&removal[..]))
                });
                entries.extend(removals);
                Ok(entries)
            }
        }
    }
}

/// Returns `true` if this finding prevents a rewrite.
fn prevents(finding: &Finding) -> bool {
    match finding.kind {
        // A torn write was never acknowledged. If the node knew of later entries, another finding reports that.
        FindingKind::TornTail => false,
        // A crash leaves a snapshot half-written, or not at all. An older one and the log make up for
        // it; where they do not, another finding says what is lost.
        FindingKind::SnapshotMissing
        | FindingKind::SnapshotCorrupted
        | FindingKind::SnapshotUnopened
        | FindingKind::SnapshotFallback => finding.loss.is_some(),
        // An entry that a snapshot covers.
        FindingKind::RecordCorrupted if finding.location.index.is_some() => finding.loss.is_some(),
        // A corrupted record counts even if no entry is lost: it may hold the node's vote.
        _ => finding.severity == Severity::Error || finding.loss.is_some(),
    }
}

fn put_entry(
    draft: &mut etcd::Draft<'_>,
    sealer: Sealer<'_>,
    kind: EntryKind,
    term: u64,
    index: u64,
    content: SecretBytes,
) -> Result<()> {
    let sealed = record::seal(Some(sealer), content)?;
    let head = Entry { kind, term, index, data: &[] }.head(sealed.len());
    draft.put(RecordType::Entry, &[&head, sealed.expose()])
}

/// The existing files.
struct Files {
    cut: Option<Cut>,
    old: Vec<PathBuf>,
}

/// The last segment and the end of its frames, where it is truncated.
struct Cut {
    path: PathBuf,
    end: u64,
    /// A copy is kept, as dockerd does when it repairs a write that did not finish.
    kept: bool,
}

impl Cut {
    fn make(&self, fs: &dyn Fs) -> Result<()> {
        let Self { path, end, kept } = self;
        if *kept {
            // An earlier copy may be the only one of entries that dockerd cut off.
            let dir = fs::parent_dir(path);
            let taken = fs.at(dir).list()?;
            let is_free = |copy: &PathBuf| taken.iter().all(|name| !copy.ends_with(name));
            let numbered = (1..=taken.len()).map(|n| with_suffix(path, &format!(".{n}.broken")));
            let plain = with_suffix(path, ".broken");
            let copy = [plain.clone()].into_iter().chain(numbered).find(is_free).unwrap_or(plain);
            // Free the space in case the disk is full.
            fs::copy(fs, path, &copy).inspect_err(|_| drop(fs.remove(&copy)))?;
            fs.at(dir).sync_dir()?;
        }
        let file = fs.at(path).open_write()?;
        cut_off(&*file, path, *end)
    }
}

/// The new files, durable, under temporary names.
pub(super) struct Prepared<'a> {
    fs: &'a dyn Fs,
    segment: etcd::Draft<'a>,
    /// The lock on the new segment, which keeps dockerd out until the change is complete.
    lock: Box<dyn Lock>,
    snapshot: snapshot::Draft,
    files: Files,
}

impl Prepared<'_> {
    /// Removes the new files.
    pub(super) fn discard(self) {
        self.segment.discard();
        self.snapshot.discard(self.fs);
    }

    /// Puts the new files in place and removes the old ones, durably.
    pub(super) fn publish(
        self,
        layout: &Layout,
        progress: &mut dyn FnMut(ChangeStage),
    ) -> Result<Box<dyn Lock>> {
        let fs = self.fs;
        progress(ChangeStage::Replacing);
        self.files.cut.as_ref().map_or(Ok(()), |cut| cut.make(fs))?;
        let segment = self.segment.publish()?;
        let snapshot = self.snapshot.publish(fs)?;
        for path in self.files.old.iter().filter(|path| **path != segment && **path != snapshot) {
            fs::remove_if_there(fs, path)?;
            // A power cut could otherwise undo only an earlier removal, and leave a gap in the log.
            fs.at(fs::parent_dir(path)).sync_dir()?;
        }
        for dir in [layout.log(), layout.snapshots()] {
            fs.at(&dir).sync_dir()?;
        }
        Ok(self.lock)
    }
}
