//! A manager's whole state, from its directory.

mod apply;
mod key;

use std::path::Path;

use crate::error::{Error, Result};
use crate::fs::{self, Fs};
use crate::key::UnlockKey;
use crate::length::wide;
use crate::secret::SecretBytes;
use crate::swarm::finding::{DataLoss, Finding, FindingKind, Findings, at};
use crate::swarm::key_file::{KeyFile, NodeKeys};
use crate::swarm::layout::{Layout, report_others};
use crate::swarm::log::{
    self, EntryFacts, EntryKind, HardState, Keys, LogScan, RaftMember, Seen, SegmentFacts, Visit,
};
use crate::swarm::record::Cipher;
use crate::swarm::replay::{Objects, Replay};
use crate::swarm::snapshot::{self, Loaded, SnapshotFacts, SnapshotScan};

use apply::EntryApplier;
pub(crate) use key::{PLAUSIBLE_LAG, compare_key, compare_unlock_key, is_old_key};

/// The maximum key file size, in bytes.
const MAX_KEY_FILE: usize = 1 << 20;

/// The state of a Docker Swarm manager, as stored in its directory.
///
/// Reading the state does not create, repair, lock or remove anything. The directory should not be in use by a running
/// daemon.
///
/// # Corruption
///
/// Everything readable is read. The rest is reported as a [`Finding`] with its file, offset and index. Check
/// [`ManagerState::is_complete`] before relying on the *absence* of an object.
///
/// Some changes cannot be detected. Swarm does not bind records to their positions, and nothing outside the directory
/// records the length of the log. A rollback to an older copy, or a truncation exactly between two frames, is detected
/// only if the node's commit index or a snapshot refers to entries that the log lacks.
///
/// # Applied entries
///
/// The entries after the snapshot are applied, up to the commit index that the node last wrote. The cluster may have
/// replaced later entries, so those are reported but not applied. The exception is a node that was the only manager at
/// its commit index. Its entries cannot have been replaced, so they are all applied, including any membership change,
/// as dockerd would do at startup.
///
/// # Examples
///
/// ```no_run
/// use nodeseal::swarm::Directory;
///
/// let directory = Directory::open("/var/lib/docker/swarm", None)?;
/// let state = directory.state()?;
/// println!("{} secrets", state.objects.secrets.len());
/// for finding in state.losses() {
///     eprintln!("{finding}");
/// }
/// # Ok::<(), nodeseal::Error>(())
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub struct ManagerState {
    /// Secrets, services and all other objects.
    pub objects: Objects,
    /// Metadata of a manager's log and snapshots.
    pub raft: RaftFacts,
    /// The findings, in order of discovery.
    pub findings: Vec<Finding>,
}

/// Metadata of a manager's log and snapshots.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct RaftFacts {
    /// The node's identity according to its log.
    pub member: Option<RaftMember>,
    /// Term, vote and commit index as they were last written.
    pub hard_state: Option<HardState>,
    /// Index of the log's last entry.
    pub last_index: Option<u64>,
    /// The term of the last entry, or of the snapshot if no entry follows it. To find the newer of two logs in a
    /// cluster, compare the term first and then the index.
    pub last_term: Option<u64>,
    /// The number of entries at the end of the log that are not known to be committed.
    pub uncommitted: u64,
    /// The log's segments, in their order.
    pub segments: Vec<SegmentFacts>,
    /// The snapshots, the newest first.
    pub snapshots: Vec<SnapshotFacts>,
    /// Counts of the log's entries, by algorithm and by key.
    pub entries: EntryFacts,
}

impl RaftFacts {
    /// Returns the node's cipher, as inferred from the log and snapshots.
    pub(crate) fn cipher(&self) -> Cipher {
        cipher(&self.entries, &self.snapshots)
    }
}

impl ManagerState {
    /// Implements [`Directory::state`](super::Directory::state). The key is ignored if the key file is not locked.
    pub(crate) fn load(fs: &dyn Fs, dir: &Path, key: Option<&UnlockKey>) -> Result<Self> {
        let layout = Layout::new(dir);
        let path = layout.key_file();
        let file = read_key_file(fs, &path)?;
        let keys = file.unlock(key).map_err(|error| error.in_file(&path))?;
        if keys.current.is_none() {
            // A worker has none, but it has no log either.
            fs.at(&layout.log()).list()?;
            return Err(Error::corrupted("the key file has no DEK").in_file(&path));
        }
        let mut findings = Findings::default();
        let mut objects = Objects::default();
        let raft = gather(fs, &layout, Some(&keys), &mut objects, &mut findings)?.into_facts();
        check_cluster(&layout, &raft, !objects.clusters.is_empty(), &mut findings);
        compare_key(&file, &path, &raft, &objects, &mut findings);
        compare_unlock_key(&file, key, &path, &raft, &objects, &mut findings);
        Ok(Self { objects, raft, findings: findings.finish() })
    }

    /// Returns `true` if no loss was detected.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.losses().next().is_none()
    }

    /// Returns the findings that report a loss.
    pub fn losses(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.loss.is_some())
    }
}

/// Reports a log that starts at the first entry but never creates the cluster object.
pub(crate) fn check_cluster(
    layout: &Layout,
    raft: &RaftFacts,
    has_cluster: bool,
    findings: &mut Findings,
) {
    if !has_cluster && raft.snapshots.is_empty() && !findings.has_loss() {
        let text = "the state has no cluster object, and dockerd starts an empty swarm: the log was truncated";
        let place = at(&layout.log(), None, None);
        findings.error(FindingKind::LogBehind, place, text, Some(DataLoss::Unknown));
    }
}

pub(crate) fn read_key_file(fs: &dyn Fs, path: &Path) -> Result<KeyFile> {
    let bytes = SecretBytes::from_vec(fs::read(fs, path, MAX_KEY_FILE)?);
    KeyFile::parse(bytes.expose()).map_err(|error| error.in_file(path))
}

/// An observer that is called while a state is read.
pub(crate) trait Observer {
    /// Receives each log record, in on-disk order.
    fn record(&mut self, _: &Seen<'_>) {}
    /// Receives the snapshot that the state starts from.
    fn snapshot(&mut self, _: &Loaded) {}
    /// Receives each entry, in on-disk order.
    fn entry(&mut self, _: &Visit<'_>) {}
}

/// An observer that does nothing.
pub(crate) struct Unobserved;

impl Observer for Unobserved {}

/// The result of scanning the log and snapshots, without their contents.
#[derive(Debug)]
pub(crate) struct Gathered {
    pub(crate) log: LogScan,
    pub(crate) snapshots: SnapshotScan,
    /// Index of the newest entry that is in the snapshot that the state starts from.
    pub(crate) base: u64,
    /// The greatest index that the node knows to be committed.
    pub(crate) commit: u64,
    /// The index of the last effective entry, including those that a single manager saved beyond its commit index.
    pub(crate) counted: u64,
    pub(crate) entries: EntryFacts,
}

impl Gathered {
    /// Returns the node's cipher, as inferred from the log and snapshots.
    pub(crate) fn cipher(&self) -> Cipher {
        cipher(&self.entries, &self.snapshots.files)
    }

    pub(crate) fn into_facts(self) -> RaftFacts {
        let Self { log, snapshots, commit, entries, .. } = self;
        let last_term = log.last_index().and_then(|index| log.term_of(index));
        let used = snapshots.files.iter().find(|file| file.used).and_then(|file| file.term);
        let beyond = log.entries.iter().filter(|entry| entry.live && entry.index > commit);
        RaftFacts {
            last_index: log.last_index(),
            last_term: last_term.max(used),
            uncommitted: wide(beyond.count()),
            member: log.member,
            hard_state: log.hard_state,
            segments: log.segments,
            snapshots: snapshots.files,
            entries,
        }
    }
}

/// Infers the cipher. A node that ever sealed with fernet may be in FIPS mode, and then reads nothing else.
fn cipher(entries: &EntryFacts, snapshots: &[SnapshotFacts]) -> Cipher {
    let fernet = snapshots.iter().any(|file| file.used && file.algorithm == Some("fernet"));
    if fernet || entries.by_algorithm.contains_key("fernet") {
        Cipher::Fernet
    } else {
        Cipher::SecretBox
    }
}

/// Scans the snapshots and the log, and replays their contents if keys are given.
pub(crate) fn gather(
    fs: &dyn Fs,
    layout: &Layout,
    keys: Option<&NodeKeys>,
    objects: &mut dyn Replay,
    findings: &mut Findings,
) -> Result<Gathered> {
    gather_observed(fs, layout, keys, objects, &mut Unobserved, findings)
}

/// Runs [`gather`] with an observer.
pub(crate) fn gather_observed(
    fs: &dyn Fs,
    layout: &Layout,
    keys: Option<&NodeKeys>,
    objects: &mut dyn Replay,
    observer: &mut dyn Observer,
    findings: &mut Findings,
) -> Result<Gathered> {
    let keys =
        keys.map(|keys| Keys { pending: keys.pending.as_ref(), current: keys.current.as_ref() });
    layout.look_around(fs, findings)?;
    let snapshots =
        optional(snapshot::scan(fs, &layout.snapshots(), keys, layout.set_aside, findings))?;
    let mut snapshots = snapshots.unwrap_or_default();
    report_others(&snapshots.others, findings);
    let base = snapshots.base(keys.is_some());
    let mut seen = |seen: &Seen<'_>| observer.record(seen);
    let log = optional(log::scan_observed(fs, &layout.log(), base, findings, &mut seen))?;
    if log.is_none() && snapshots.files.is_empty() {
        return Err(Error::Missing(layout.log()));
    }
    let log = log.filter(|log| !log.segments.is_empty()).unwrap_or_else(|| {
        let text = if findings.has(FindingKind::LegacyDirectory) {
            "there is no log; Swarm would create one from the directory in an older format, which \
             is not read here"
        } else {
            "there is no log; Swarm would start an empty cluster and not look at the snapshot"
        };
        let loss = DataLoss::Entries { first: base.saturating_add(1), last: None };
        let place = at(&layout.log(), None, None);
        findings.error(FindingKind::LogMissing, place, text, Some(loss));
        LogScan::default()
    });
    report_others(&log.others, findings);
    let cut_short = !log.segments.is_empty() && (log.member.is_none() || log.hard_state.is_none());
    if let Some(path) = log.paths.last().filter(|_| cut_short && !findings.has_loss()) {
        let text = "the log ends before its first state, and dockerd does not start with it: it was truncated";
        let loss = DataLoss::Entries { first: base.saturating_add(1), last: None };
        findings.error(FindingKind::LogBehind, at(path, None, None), text, Some(loss));
    }
    compare(&log, &snapshots, base, layout, findings);

    if let Some(loaded) = snapshots.loaded.take() {
        let place = at(&loaded.path, None, Some(loaded.point.index));
        objects.load(loaded.content.expose(), &place, findings);
        observer.snapshot(&loaded);
    }
    let mut applier = EntryApplier::new(&log, base, objects);
    let entries = log::open_entries(fs, &log, keys, base, findings, |visit, findings| {
        match visit.opened.filter(|_| visit.counts) {
            Some(Ok(content)) => applier.entry(visit.entry, visit.location, content, findings),
            Some(Err(_)) => applier.members_lost |= visit.entry.kind == EntryKind::Membership,
            None => {}
        }
        observer.entry(visit);
    })?;
    let commit = applier.commit;
    let end = log.last_index().unwrap_or(0).max(base);
    let counted = applier.applied.map_or(commit.min(end), |(_, last)| last);
    applier.report(layout, findings);
    // Any segment will do: the one that a change writes is named after its snapshot, below the segment before it.
    let opens = log.segments.iter().any(|segment| segment.first_index <= base);
    if let Some(path) = log.paths.first().filter(|_| !opens && !findings.has_loss()) {
        let text = "no segment is named after an index at or before the snapshot's, and dockerd does \
                    not start without one: put the earlier segment back, or `salvage`";
        findings.error(FindingKind::SegmentGap, at(path, None, None), text, None);
    }
    Ok(Gathered { log, snapshots, base, commit, counted, entries })
}

/// Reports entries and snapshots that are referred to but missing.
fn compare(
    log: &LogScan,
    snapshots: &SnapshotScan,
    base: u64,
    layout: &Layout,
    findings: &mut Findings,
) {
    let commit = log.committed;
    let named = log.snapshots.iter().max_by_key(|point| point.index);
    let end = log.last_index().unwrap_or(0).max(base);
    let named_to = named.map_or(0, |point| point.index);
    // The log records a snapshot before the file is written, so a crash can leave no file or half of one. If the
    // snapshot came from a leader, the node does not yet know any of its entries to be committed.
    let reach = commit.max(snapshots.reach(&log.snapshots));
    if reach > end {
        let text =
            format!("the log ends at entry {end}, but the node knew of entries up to {reach}");
        let loss = DataLoss::Entries { first: end.saturating_add(1), last: Some(reach) };
        findings.error(FindingKind::LogBehind, at(&layout.log(), None, None), text, Some(loss));
    } else if named_to > end {
        let text = format!(
            "the log ends at entry {end}, and names a snapshot at {named_to} that was not fully \
             written: Swarm fetches it from the leader again"
        );
        findings.warn(FindingKind::LogBehind, at(&layout.log(), None, None), text);
    }
    if let Some(point) = named.filter(|point| point.index > base) {
        let name = format!("{:016x}-{:016x}.snap", point.term, point.index);
        if !snapshots.files.iter().any(|file| file.name == name) {
            let text =
                "the log names this snapshot, but it is missing; Swarm would not report that";
            let place = at(&layout.snapshots().join(name), None, Some(point.index));
            findings.error(FindingKind::SnapshotMissing, place, text, None);
        }
    }
    if base == 0 || log.segments.is_empty() {
        return;
    }
    let newest = snapshots.loaded.as_ref().map(|loaded| &loaded.point);
    let Some(point) = newest.or(snapshots.whole.first()) else { return };
    let name = format!("{:016x}-{:016x}.snap", point.term, point.index);
    let known = |other: &log::SnapshotPoint| (other.term, other.index) == (point.term, point.index);
    let place = at(&layout.snapshots().join(name), None, Some(point.index));
    if !log.snapshots.iter().any(known) {
        let text =
            "the log does not record this snapshot: the log is older, or belongs to another node";
        let loss = DataLoss::Entries { first: base.saturating_add(1), last: None };
        findings.error(FindingKind::SnapshotUnknown, place, text, Some(loss));
    } else if commit < base {
        // A crash between writing a snapshot and writing its state leaves this.
        let text = format!("the log's commit index {commit} is older than this snapshot");
        findings.warn(FindingKind::LogBehind, place, text);
    }
}

/// Maps [`Error::Missing`] to `None`.
fn optional<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Ok(read) => Ok(Some(read)),
        Err(Error::Missing(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
