//! Merges several managers' directories into one history, since one may still hold what another has lost.
//!
//! Managers agree on every committed entry, and logs that agree on one entry agree on all earlier ones (raft's log
//! matching), so a gap can be filled from any log that has the entry. Existing entries are never replaced. A
//! force-new-cluster makes two histories diverge, and only their common prefix is used.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use subtle::ConstantTimeEq;

use super::read::{Opening, Taken, read_best};
use super::{Reach, Source};
use crate::error::{Error, ErrorLocation, Misuse, Result};
use crate::fs::Lock;
use crate::secret::SecretBytes;
use crate::swarm::certificate;
use crate::swarm::finding::{DataLoss, Finding, FindingKind, Findings, at};
use crate::swarm::image::Image;
use crate::swarm::layout::Layout;
use crate::swarm::log::{EntryKind, EntryRecord, RaftMember};
use crate::swarm::objects::SwarmObjectKind;
use crate::swarm::replay::{Passing, Replay};

/// A snapshot, and the entries after it.
#[derive(Debug, Default)]
pub(super) struct History {
    snapshot: Option<(ErrorLocation, SecretBytes)>,
    /// The committed entries.
    entries: BTreeMap<u64, Held>,
    /// The later entries, which count as committed if this was the only manager.
    tail: BTreeMap<u64, Held>,
    /// Terms of committed entries, also of those that the snapshot covers.
    terms: BTreeMap<u64, u64>,
    members: Passing,
}

#[derive(Debug)]
struct Held {
    membership: bool,
    content: SecretBytes,
    location: ErrorLocation,
}

/// The part that two histories have in common.
#[derive(Clone, Copy)]
struct Shared {
    /// The last entry on which both agree.
    last: u64,
    /// `true` if a later entry differs, or one history removed a manager that the other has.
    parted: bool,
}

impl Shared {
    /// Returns the last entry that may be taken from one into the other.
    const fn limit(self) -> u64 {
        if self.parted { self.last } else { u64::MAX }
    }
}

impl Replay for History {
    fn put(&mut self, kind: SwarmObjectKind, object: &[u8]) -> Result<bool> {
        self.members.put(kind, object)
    }

    fn remove(&mut self, kind: SwarmObjectKind, id: &str) -> bool {
        self.members.remove(kind, id)
    }

    fn put_member(&mut self, member: RaftMember) {
        self.members.put_member(member);
    }

    fn remove_member(&mut self, raft_id: u64) {
        self.members.remove_member(raft_id);
    }

    fn is_sole_member(&self, raft_id: u64) -> bool {
        self.members.is_sole_member(raft_id)
    }

    fn load(&mut self, content: &[u8], location: &ErrorLocation, _: &mut Findings) {
        // Problems are reported later, when the objects are built.
        self.members.load(content, location, &mut Findings::default());
        self.snapshot = Some((location.clone(), SecretBytes::from(content)));
    }

    fn apply(&mut self, request: &[u8], location: &ErrorLocation, _: &mut Findings) {
        self.hold(request, location, false);
    }

    fn apply_membership(&mut self, change: &[u8], location: &ErrorLocation, _: &mut Findings) {
        self.members.apply_membership(change, location, &mut Findings::default());
        self.hold(change, location, true);
    }

    fn left_out(&mut self, entry: &EntryRecord, content: &SecretBytes) {
        let location = ErrorLocation { index: Some(entry.index), ..ErrorLocation::default() };
        self.hold(content.expose(), &location, entry.kind == EntryKind::Membership);
    }
}

impl Taken for History {
    fn is_empty(&self) -> bool {
        self.snapshot.is_none() && self.entries.is_empty()
    }
}

impl History {
    fn hold(&mut self, content: &[u8], location: &ErrorLocation, membership: bool) {
        let Some(index) = location.index else { return };
        let (content, location) = (SecretBytes::from(content), location.clone());
        self.entries.insert(index, Held { membership, content, location });
    }

    /// Returns the index of the last entry in the snapshot.
    fn base(&self) -> u64 {
        self.snapshot.as_ref().and_then(|(location, _)| location.index).unwrap_or(0)
    }

    fn has(&self, index: u64) -> bool {
        index <= self.base() || self.entries.contains_key(&index)
    }

    /// Returns the index of the last entry.
    fn end(&self) -> u64 {
        self.entries.last_key_value().map_or(0, |(index, _)| *index).max(self.base())
    }

    /// Returns the first and the last of these entries that are missing.
    fn missing(&self, mut first: u64, mut last: u64) -> Option<(u64, u64)> {
        first = first.max(self.base().saturating_add(1));
        while first <= last && self.has(first) {
            first = first.saturating_add(1);
        }
        while first <= last && self.has(last) {
            last = last.saturating_sub(1);
        }
        (first <= last).then_some((first, last))
    }

    fn shared(&self, other: &Self) -> Shared {
        let (mut last, mut differs) = (0, false);
        for (index, term) in &self.terms {
            let Some(its) = other.terms.get(index) else { continue };
            let contents = self.entries.get(index).zip(other.entries.get(index));
            differs = its != term
                || contents.is_some_and(|(own, its)| {
                    bool::from(own.content.expose().ct_ne(its.content.expose()))
                });
            if differs {
                break;
            }
            last = *index;
        }
        Shared { last, parted: differs || self.members.is_parted_from(&other.members) }
    }

    /// Fills gaps from `other`. Returns the number of entries taken, and `true` if its snapshot was taken.
    fn absorb(&mut self, mut other: Self, shared: Shared) -> (usize, bool) {
        let (limit, base) = (shared.limit(), other.base());
        let newer = base > self.base() && base <= limit && self.missing(0, base).is_some();
        if newer {
            self.snapshot = other.snapshot.take();
        }
        let mut taken = 0;
        for (index, held) in other.entries.into_iter().take_while(|(index, _)| *index <= limit) {
            if !self.has(index) {
                taken += 1;
                self.entries.insert(index, held);
            }
        }
        self.entries = self.entries.split_off(&self.base().saturating_add(1));
        other.terms.split_off(&limit.saturating_add(1));
        self.terms.append(&mut other.terms);
        if !shared.parted {
            self.members.join(other.members);
        }
        (taken, newer)
    }

    /// Narrows a finding to the data that is still lost after merging, or drops it if it is no longer relevant.
    fn still(&self, mut finding: Finding) -> Option<Finding> {
        if finding.kind == FindingKind::Uncommitted {
            return None;
        }
        let index = finding.location.index;
        let lost = match finding.loss {
            Some(DataLoss::Entries { first, last: Some(last) }) => self.missing(first, last),
            // Reported once for all directories.
            Some(DataLoss::Entries { last: None, .. }) => None,
            Some(DataLoss::Content) if index.is_some_and(|index| self.has(index)) => None,
            _ => return Some(finding),
        };
        finding.loss = lost.map(|(first, last)| DataLoss::Entries { first, last: Some(last) });
        Some(finding)
    }

    /// Builds the objects, and returns them with the index of the last entry applied. A single manager's tail counts as
    /// committed if nothing before it is lost.
    fn into_image(mut self, own: Option<u64>, findings: &mut Findings) -> (Image, u64) {
        let (end, whole) = (self.end(), self.missing(0, self.end()).is_none());
        // Another directory may know a part of them to be committed.
        self.tail = self.tail.split_off(&end.saturating_add(1));
        let mut image = Image::default();
        if let Some((location, content)) = self.snapshot {
            image.load(content.expose(), &location, findings);
        }
        let put = |image: &mut Image, held: Held, findings: &mut Findings| {
            let Held { membership, content, location } = held;
            if membership {
                image.apply_membership(content.expose(), &location, findings);
            } else {
                image.apply(content.expose(), &location, findings);
            }
        };
        self.entries.into_values().for_each(|held| put(&mut image, held, findings));
        let last = self.tail.last_key_value().map(|(last, _)| *last);
        let mut applied = end;
        if whole && own.is_some_and(|own| image.is_sole_member(own)) {
            let tail = (end.saturating_add(1)..).zip(self.tail);
            let follows = tail.take_while(|(expected, (index, _))| expected == index);
            for (index, (_, held)) in follows {
                put(&mut image, held, findings);
                applied = index;
            }
        } else if let Some(last) = last {
            let text =
                format!("entries up to {last} are not known to be committed; they are not applied");
            findings.warn(FindingKind::Uncommitted, ErrorLocation::default(), text);
        }
        (image, applied)
    }
}

/// The last of a directory's entries that it does not know to be committed.
struct Tail<'a> {
    dir: &'a Path,
    index: u64,
    term: Option<u64>,
}

impl Tail<'_> {
    /// Reports the entries after `applied` as lost, unless a committed entry of a later `term` has superseded them.
    fn report(&self, applied: u64, term: u64, findings: &mut Findings) {
        if self.index <= applied || self.term.is_some_and(|own| own < term) {
            return;
        }
        let loss = DataLoss::Entries { first: applied.saturating_add(1), last: Some(self.index) };
        let text = "this log ends in entries that are not known to be committed but may have been \
                    acknowledged; they are not applied (`force-new-cluster` on a copy of this \
                    directory applies them)";
        findings.error(FindingKind::Uncommitted, at(self.dir, None, None), text, Some(loss));
    }
}

/// An opened directory and the data that identifies its node and cluster.
struct Folio {
    opening: Opening<History>,
    raft_id: Option<u64>,
    root: Option<Vec<u8>>,
    locks: Vec<Box<dyn Lock>>,
}

impl Folio {
    fn open(source: &Source<'_>, locks: Vec<Box<dyn Lock>>) -> Result<Self> {
        let layout = Layout::new(source.dir);
        let mut opening = read_best::<History>(source.fs, source.dir, &layout, source.key)?;
        let (history, found) = (&mut opening.taken, &opening.found);
        history.tail = history.entries.split_off(&found.commit.saturating_add(1));
        let live = found.log.entries.iter().filter(|entry| entry.live && !entry.doubtful);
        let live = live.filter(|entry| entry.index <= found.commit);
        let points = found.snapshots.whole.iter().map(|point| (point.index, point.term));
        history.terms = live.map(|entry| (entry.index, entry.term)).chain(points).collect();
        let raft_id = found.log.member.as_ref().map(|member| member.raft_id);
        let root = certificate::root(source.fs, &layout)?;
        Ok(Self { opening, raft_id, root, locks })
    }

    fn tail<'a>(&self, dir: &'a Path) -> Option<Tail<'a>> {
        let (index, _) = self.opening.taken.tail.last_key_value()?;
        Some(Tail { dir, index: *index, term: self.opening.found.log.term_of(*index) })
    }

    /// Returns `true` if the end of the log is corrupted, so its contents are unknown.
    fn is_open(&self) -> bool {
        let open = |loss| matches!(loss, Some(DataLoss::Entries { last: None, .. }));
        self.opening.findings.iter().any(|finding| open(finding.loss))
    }
}

/// The managers whose directories are put together.
#[derive(Default)]
struct Managers {
    ids: BTreeSet<u64>,
    root: Option<Vec<u8>>,
    /// The managers whose log ends cleanly, and those with a corrupted end in some directory.
    closed: BTreeSet<u64>,
    open: BTreeSet<u64>,
}

impl Managers {
    fn add(&mut self, folio: &Folio) {
        let open = folio.is_open();
        // One without a log counts as nobody.
        let id = folio.raft_id.unwrap_or(0);
        self.ids.insert(id);
        if open {
            self.open.insert(id)
        } else {
            self.closed.insert(id)
        };
    }

    /// Returns `true` if a directory belongs to the same cluster, because either side lists the other as a member. If
    /// no membership survives, the CA must be the same.
    fn know(&self, history: &History, other: &Folio) -> bool {
        let known = &other.opening.taken.members;
        let knows_it = other
            .raft_id
            .is_some_and(|id| self.ids.contains(&id) || history.members.is_member(id).is_some());
        knows_it
            || self.ids.iter().any(|id| known.is_member(*id).is_some())
            || history.members.is_empty() && self.root.is_some() && self.root == other.root
    }

    /// Returns `true` if a committed entry could have existed only in the corrupted log ends. Each is stored on a
    /// majority, and an older copy of a directory says nothing about its later state.
    fn miss(&self, members: usize) -> bool {
        let majority = members / 2 + 1;
        let sound = self.closed.difference(&self.open).count();
        !self.open.is_empty() && sound + majority <= members.max(1)
    }
}

/// Reads a directory and fills its gaps from other managers' directories. Unusable ones are skipped with a note.
///
/// # Errors
///
/// Fails if `own` cannot be read, or if it is unlocked and would receive the data of a locked cluster.
pub(super) fn read_merged(
    own: &Source<'_>,
    others: &[Source<'_>],
    locks: &mut Vec<Box<dyn Lock>>,
    notes: &mut Vec<String>,
) -> Result<(Opening<Image>, Reach)> {
    let own_dir = own.dir;
    let own = Folio::open(own, Vec::new())?;
    let (own_tail, mut tails) = (own.tail(own_dir), Vec::new());
    let mut managers = Managers { root: own.root.clone(), ..Managers::default() };
    managers.add(&own);
    let Folio { opening, raft_id, .. } = own;
    let Opening { keys, locked, kek_version, cipher, taken: mut whole, found, mut findings } =
        opening;
    let mut reach = Reach::of(&found);
    let mut waiting = Vec::new();
    // The highest `kek-version` of the locked directories that are used.
    let mut locked_at = None;
    for other in others {
        match other.lock().and_then(|locks| Folio::open(other, locks)) {
            Ok(folio) => waiting.push((other.dir, folio)),
            Err(error) => {
                let more = match error {
                    Error::WrongKey => ": it uses a different key",
                    Error::Io { op: "lock", .. } if cfg!(not(target_os = "linux")) => {
                        ": that needs Linux"
                    }
                    _ => "",
                };
                notes.push(format!("{} is left out: {error}{more}", other.dir.display()));
            }
        }
    }
    // Sort the newest last, where the search starts. A directory may be recognized only through another.
    waiting.sort_by_key(|(_, folio)| folio.opening.taken.end());
    while let Some(next) = waiting.iter().rposition(|(_, folio)| managers.know(&whole, folio)) {
        let (path, folio) = waiting.remove(next);
        let dir = path.display();
        locked_at = locked_at.max(folio.opening.locked.then_some(folio.opening.kek_version));
        let shared = whole.shared(&folio.opening.taken);
        if shared.parted {
            notes.push(format!(
                "{dir} diverged after entry {}, as after a force-new-cluster: later entries are left out",
                shared.last
            ));
        } else {
            managers.add(&folio);
            tails.extend(folio.tail(path));
            findings.extend(folio.opening.findings.into_iter().filter(|one| one.loss.is_some()));
            reach = reach.max(Reach::of(&folio.opening.found));
        }
        let (entries, snapshot) = whole.absorb(folio.opening.taken, shared);
        let and = if snapshot { " and a newer snapshot" } else { "" };
        notes.push(format!("{dir}: {entries} entries{and} are taken from it"));
        locks.extend(folio.locks);
    }
    for (dir, _) in waiting {
        let why = "it belongs to another cluster, or too little is left to tell";
        notes.push(format!("{} is left out: {why}", dir.display()));
    }
    let end = whole.end();
    let mut left = Findings::default();
    left.extend(findings.into_iter().filter_map(|finding| whole.still(finding)).collect());
    let term = whole.terms.values().copied().max().unwrap_or(0);
    let (taken, applied) = whole.into_image(raft_id, &mut left);
    if !locked && locked_at.is_some_and(|version| !is_unlocked_since(&taken, version)) {
        let what = "this directory is not locked, so the data and the unlock key of a locked \
                    manager would be stored unprotected: salvage the locked directory, and fill \
                    its gaps from this one";
        return Err(Misuse::State(what).into());
    }
    // A corrupted end may have held the record that committed the node's own tail.
    tails.extend(own_tail.filter(|_| !managers.open.is_empty()));
    for tail in tails {
        tail.report(applied, term, &mut left);
    }
    if managers.miss(taken.members.len()) {
        let loss = DataLoss::Entries { first: end.saturating_add(1), last: None };
        let text = "the end of a log is corrupted, and there are too few other managers' logs to \
                    determine what it held";
        left.error(FindingKind::LogBehind, ErrorLocation::default(), text, Some(loss));
    }
    let findings = left.finish();
    Ok((Opening { keys, locked, kek_version, cipher, taken, found, findings }, reach))
}

/// Returns `true` if autolock is known to have been turned off since the unlock key of this version was set.
fn is_unlocked_since(image: &Image, version: u64) -> bool {
    image
        .parsed_cluster()
        .is_ok_and(|cluster| cluster.unlock_key().is_none() && cluster.facts.meta.version > version)
}
