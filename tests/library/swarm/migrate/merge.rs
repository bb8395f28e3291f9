//! Gaps in one manager's log that another one fills.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use nodeseal::swarm::{
    DataLoss, Directory, Finding, FindingKind, ManagerChange, ManagerState, Plan, SalvageReport,
};
use nodeseal::{Error, Rekey, UnlockKey};
use nodeseal_testkit::segment::{self, ENTRY, Frame, only};

use super::{Capture, beside, content, read};

struct Managers {
    all: Vec<(Capture, PathBuf, Vec<Frame>)>,
}

impl Managers {
    fn new(names: &[&str]) -> Self {
        let open = |name: &&str| {
            let capture = Capture::unpack(name);
            let wal = only(&capture.dir());
            let frames = segment::frames(&wal);
            (capture, wal, frames)
        };
        Self { all: names.iter().map(open).collect() }
    }

    fn directory(&self, manager: usize) -> Directory {
        let capture = &self.all[manager].0;
        Directory::open(capture.dir(), capture.key().as_ref()).unwrap()
    }

    /// Saves the first with the others.
    fn save(&self) -> (SalvageReport, ManagerState) {
        let others: Vec<_> = (1..self.all.len()).map(|one| self.directory(one)).collect();
        let capture = &self.all[0].0;
        let to = beside(capture, "saved");
        let report = self.directory(0).salvage(&to, &others).and_then(Plan::apply).unwrap();
        let state = read(&to, capture);
        assert!(state.is_complete(), "{:?}", state.findings);
        fs::remove_dir_all(to).unwrap();
        (report, state)
    }

    /// Returns the offset of each entry.
    fn entries(&self, manager: usize) -> BTreeMap<u64, u64> {
        let entries = self.all[manager].2.iter().filter(|frame| frame.kind == ENTRY);
        entries.map(|frame| (frame.index(), frame.range.start)).collect()
    }
}

fn objects(state: &ManagerState) -> String {
    let mut text = content(state);
    text.truncate(text.find("members: {").unwrap());
    text
}

/// Each entry behind the election is damaged at one of two managers.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn an_entry_is_lost_where_no_manager_has_it() {
    let managers = Managers::new(&["three-managers-m1", "three-managers-m2"]);
    let whole = read(&managers.all[0].0.dir(), &managers.all[0].0);
    let entries = [managers.entries(0), managers.entries(1)];
    let damage = |index: u64, manager: usize| {
        segment::flip(&managers.all[manager].1, entries[manager][&index] + 60);
    };
    let last = *entries[0].keys().last().unwrap();
    (3..last).for_each(|index| damage(index, usize::from(index % 2 == 0)));
    assert!(!read(&managers.all[0].0.dir(), &managers.all[0].0).is_complete());
    let (report, state) = managers.save();
    assert_eq!(report.losses().count(), 0, "{:?}", report.findings);
    assert_eq!(content(&state), content(&whole));

    // And one at both.
    damage(15, 1);
    let (report, _) = managers.save();
    let lost: Vec<_> = report.losses().map(|finding| finding.loss).collect();
    let only = Some(DataLoss::Entries { first: 15, last: Some(15) });
    assert!(!lost.is_empty() && lost.iter().all(|loss| *loss == only), "{lost:?}");
}

/// The third was down when the unlock key was changed and a secret was made.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_manager_that_lags_behind_gets_what_came_later() {
    let managers = Managers::new(&["three-managers-m3", "three-managers-m1"]);
    let newest = read(&managers.all[1].0.dir(), &managers.all[1].0);
    assert_ne!(content(&newest), content(&read(&managers.all[0].0.dir(), &managers.all[0].0)));
    let (report, state) = managers.save();
    assert_eq!(report.losses().count(), 0, "{:?}", report.findings);
    assert_eq!(objects(&state), objects(&newest));
    assert!(report.index >= newest.raft.last_index.unwrap());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn what_does_not_belong_to_it_is_left_out() {
    let managers = Managers::new(&["three-managers-m1", "1-autolocked"]);
    let (capture, wal, frames) = &managers.all[0];
    segment::flip(wal, frames.iter().rfind(|frame| frame.kind == ENTRY).unwrap().range.start + 60);
    let key = UnlockKey::generate().unwrap();
    let wrong = Directory::open(capture.dir(), Some(&key)).unwrap();
    let to = beside(capture, "saved");
    let alone = managers.directory(0).salvage(&to, &[]).unwrap().report().clone();
    // The same directory: its log is locked by then.
    let others = [managers.directory(1), wrong];
    let report = managers.directory(0).salvage(&to, &others).unwrap().report().clone();
    let left_out = report.notes.iter().filter(|note| note.contains("left out")).count();
    assert_eq!(left_out, 2, "{:?}", report.notes);
    assert_eq!(report.objects, alone.objects);
    assert_eq!(report.losses().count(), alone.losses().count());
}

/// Its snapshot and log are of another history from some entry on.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_cluster_that_went_its_own_way_gives_nothing_new() {
    let managers = Managers::new(&["three-managers-m1", "three-managers-m1"]);
    let before = read(&managers.all[0].0.dir(), &managers.all[0].0);
    // An older copy, made a cluster of its own.
    segment::cut(&managers.all[1].1, managers.entries(1)[&34]);
    let change = ManagerChange::ForceNewCluster { address: None };
    managers.directory(1).change(change).and_then(Plan::apply).unwrap();
    let (report, state) = managers.save();
    assert_eq!(content(&state), content(&before), "{:?}", report.notes);
    assert!(report.notes.iter().any(|note| note.contains("diverged after")));
}

/// No single manager determines the log's end, because one that lags behind does not know it.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_lost_end_counts_until_a_majority_knows_it() {
    let lost = |others: &[&str]| {
        let managers = Managers::new(&[&["three-managers-m1"], others].concat());
        fs::remove_file(&managers.all[0].1).unwrap();
        let (report, state) = managers.save();
        let known = report.index >= 34;
        assert_eq!(state.objects.secrets.len(), if known { 10 } else { 9 });
        report.losses().count()
    };
    assert_eq!(lost(&["three-managers-m3"]), 1);
    assert_eq!(lost(&["three-managers-m2"]), 1);
    // In any order.
    assert_eq!(lost(&["three-managers-m3", "three-managers-m2"]), 0);
    assert_eq!(lost(&["three-managers-m2", "three-managers-m3"]), 0);
    // The same manager twice, as an older copy.
    assert_eq!(lost(&["three-managers-m2", "three-managers-m2"]), 1);
}

/// It knew of an entry that was committed, and has lost it; the other one has it, and does not know that.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn what_another_lost_and_nobody_else_has_is_told() {
    let managers = Managers::new(&["three-managers-m3", "three-managers-m1"]);
    for index in [33, 34] {
        segment::flip(&managers.all[1].1, managers.entries(1)[&index] + 60);
    }
    let (report, _) = managers.save();
    assert!(report.losses().count() > 0, "{:?}", report.findings);
}

/// Without the entries that made the others members a manager looks like the only one, whose last entry counts.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn an_uncommitted_entry_does_not_count_where_the_members_are_lost() {
    let managers = Managers::new(&["three-managers-m1", "three-managers-m3"]);
    let (capture, wal, frames) = &managers.all[0];
    let entries = managers.entries(0);
    // Up to the last entry, without the state that commits it.
    let end = frames.iter().find(|frame| frame.range.start == entries[&34]).unwrap().range.end;
    segment::zero(wal, end..frames.last().unwrap().range.end);
    for index in [16, 22] {
        segment::flip(wal, entries[&index] + 80);
    }
    assert_eq!(read(&capture.dir(), capture).objects.secrets.len(), 9);
    let (report, state) = managers.save();
    assert_eq!(report.losses().count(), 0, "{:?}", report.findings);
    assert_eq!(state.objects.secrets.len(), 9);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_directory_of_which_nothing_is_left_takes_no_other_clusters_objects() {
    let managers = Managers::new(&["1-autolocked", "three-managers-m1"]);
    fs::remove_dir_all(managers.all[0].0.dir().join("raft/snap-v3-encrypted")).unwrap();
    managers.entries(0).values().for_each(|at| segment::flip(&managers.all[0].1, at + 60));
    let to = beside(&managers.all[0].0, "saved");
    let own = managers.directory(0);
    let salvaged = own.salvage(to, &[managers.directory(1)]);
    assert!(matches!(salvaged, Err(Error::Corrupted { .. })));
}

/// Its commit index is behind, and the older copy knows a part of what counts.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn what_a_sole_manager_wrote_last_counts_beside_an_older_copy() {
    let managers = Managers::new(&["1-autolocked", "1-autolocked"]);
    let (capture, wal, frames) = &managers.all[0];
    let whole = read(&capture.dir(), capture);
    let entries = managers.entries(0);
    let last = *entries.keys().last().unwrap();
    let late =
        |frame: &Frame| frame.kind == segment::STATE && frame.range.start > entries[&(last - 6)];
    let kept: Vec<Frame> = frames.iter().filter(|frame| !late(frame)).cloned().collect();
    let (mut bytes, _) = segment::encode(&kept, 0);
    bytes.resize(bytes.len() + 4096, 0);
    segment::replace(wal, &bytes);
    segment::cut(&managers.all[1].1, entries[&(last - 1)]);
    let (report, state) = managers.save();
    assert_eq!(objects(&state), objects(&whole), "{:?}", report.findings);
}

/// The first manager committed the last entry and lost it. The second has it, but not the record that commits it.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn an_entry_that_may_have_been_acknowledged_is_reported_as_lost() {
    let mut managers =
        Managers::new(&["three-managers-m1", "three-managers-m2", "three-managers-m3"]);
    let (_, wal, frames) = &managers.all[0];
    let (start, end) = (managers.entries(0)[&34], frames.last().unwrap().range.end);
    segment::overwrite(wal, start, &vec![0xa5; usize::try_from(end - start).unwrap()]);
    let (_, wal, frames) = &managers.all[1];
    let entry = frames.iter().rfind(|frame| frame.kind == ENTRY).unwrap();
    segment::zero(wal, entry.range.end..frames.last().unwrap().range.end);
    // Either of the two may be the one that is salvaged.
    for _ in 0..2 {
        let (report, state) = managers.save();
        assert_eq!(state.objects.secrets.len(), 9);
        let lost: Vec<_> = report.losses().map(|finding| finding.loss).collect();
        assert_eq!(lost, [Some(DataLoss::Entries { first: 34, last: Some(34) })]);
        managers.all.swap(0, 1);
    }
}

/// The key file has the old unlock key, and the entry with the new one is not known to be committed.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_new_cluster_warns_of_an_unlock_key_that_it_commits() {
    let managers = Managers::new(&["three-managers-m1", "three-managers-m3"]);
    let [(capture, wal, frames), (lagging, ..)] = &managers.all[..] else { unreachable!() };
    let state = read(&capture.dir(), capture);
    let changed = state.objects.clusters.values().next().unwrap().facts.meta.version + 1;
    let end = frames.iter().find(|frame| frame.kind == ENTRY && frame.index() == changed);
    segment::zero(wal, end.unwrap().range.end..frames.last().unwrap().range.end);
    // Bring the key file in line with the committed entries.
    let old = lagging.key().unwrap();
    let path = capture.dir().join("certificates/swarm-node.key");
    let text = fs::read_to_string(&path).unwrap();
    let line = text.lines().find(|line| line.starts_with("kek-version")).unwrap();
    segment::replace(&path, text.replace(line, "kek-version: 1000").as_bytes());
    let adopt = ManagerChange::RotateUnlockKey { new: &old, rekey: Rekey::KeepDek };
    managers.directory(0).change(adopt).and_then(Plan::apply).unwrap();

    let directory = Directory::open(capture.dir(), Some(&old)).unwrap();
    let warns =
        |found: &[Finding]| found.iter().any(|one| one.kind == FindingKind::UnlockKeyBehind);
    assert!(!warns(&directory.inspect().unwrap().findings));
    let plan = directory.change(ManagerChange::ForceNewCluster { address: None }).unwrap();
    assert!(warns(&plan.report().findings));
    assert!(warns(&plan.apply().unwrap().findings));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn an_altered_version_does_not_bring_a_retired_unlock_key_back() {
    let managers = Managers::new(&["three-managers-m3", "three-managers-m1"]);
    let [(lagging, ..), (current, ..)] = &managers.all[..] else { unreachable!() };
    let cluster = |state: ManagerState| state.objects.clusters.into_values().next().unwrap();
    let changed = cluster(read(&current.dir(), current)).facts.meta.version;
    let path = lagging.dir().join("certificates/swarm-node.key");
    let text = fs::read_to_string(&path).unwrap();
    let line = text.lines().find(|line| line.starts_with("kek-version")).unwrap();
    for version in [changed, u64::MAX] {
        segment::replace(&path, text.replace(line, &format!("kek-version: {version}")).as_bytes());
        let (report, state) = managers.save();
        assert!(report.notes.iter().any(|note| note.contains("an older unlock key")), "{version}");
        assert!(state.findings.iter().any(|one| one.kind == FindingKind::UnlockKeyBehind));
        assert!(cluster(state).unlock_key().unwrap().ct_eq(&current.key().unwrap()));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_key_whose_entry_is_not_known_to_be_committed_is_the_newer_one() {
    let managers = Managers::new(&["three-managers-m1"]);
    let (capture, wal, frames) = &managers.all[0];
    let cluster = |state: ManagerState| state.objects.clusters.into_values().next().unwrap();
    let changed = cluster(read(&capture.dir(), capture)).facts.meta.version + 1;
    let end = frames.iter().find(|frame| frame.kind == ENTRY && frame.index() == changed);
    segment::zero(wal, end.unwrap().range.end..frames.last().unwrap().range.end);
    assert!(cluster(managers.save().1).unlock_key().unwrap().ct_eq(&capture.key().unwrap()));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn an_unlocked_directory_is_not_filled_from_a_locked_one() {
    let managers = Managers::new(&["3-unlocked", "3-unlocked"]);
    let key = UnlockKey::generate().unwrap();
    managers.directory(1).change(ManagerChange::Lock { new: &key }).and_then(Plan::apply).unwrap();
    let locked = || Directory::open(managers.all[1].0.dir(), Some(&key)).unwrap();
    let to = beside(&managers.all[0].0, "saved");
    let own = managers.directory(0);
    assert!(matches!(own.salvage(&to, &[locked()]), Err(Error::Misuse(_))));
    locked().salvage(&to, &[own]).and_then(Plan::apply).unwrap();

    // An older copy from the time when the cluster was locked is fine.
    let managers = Managers::new(&["1-autolocked", "1-autolocked"]);
    managers.directory(0).change(ManagerChange::AutolockOff).and_then(Plan::apply).unwrap();
    managers.save();
}
