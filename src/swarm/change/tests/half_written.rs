//! Tests of snapshots interrupted by a crash. Swarm records a snapshot in the log, then writes the file in place.

use nodeseal_testkit::sample::Sample;

use super::*;
use crate::fs::Loss;
use crate::swarm::finding::Severity;
use crate::swarm::log::{HardState, Members, SnapshotPoint};
use crate::wal::etcd::Draft;
use crate::wal::{RecordType, SegmentName};

fn snapshot_at(term: u64, index: u64) -> PathBuf {
    Path::new(DIR).join(format!("raft/snap-v3-encrypted/{term:016x}-{index:016x}.snap"))
}

/// Appends the record of a snapshot at `index` to the log, and a state with `commit`.
fn name_snapshot(fixture: &Fixture, index: u64, commit: Option<u64>) -> PathBuf {
    let state = ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
    let before = state.raft.hard_state.unwrap();
    let last = state.raft.last_index.unwrap();
    let dir = Path::new(DIR).join("raft/wal-v3-encrypted");
    let scan = crate::swarm::log::scan(&fixture.disk, &dir, 0, &mut Default::default()).unwrap();
    let segment = scan.segments.last().unwrap();
    // A segment that continues in another one ends with its frames.
    let path = dir.join(&segment.name);
    let mut bytes = fixture.disk.read_file(&path).unwrap();
    bytes.truncate(usize::try_from(segment.used).unwrap());
    fixture.disk.write_file(&path, &bytes).unwrap();
    let name = SegmentName { sequence: segment.sequence + 1, first_index: last + 1 };
    let metadata = scan.metadata.unwrap();
    let disk = &fixture.disk;
    let mut draft =
        Draft::begin(disk, &dir, name, scan.chain.unwrap(), &metadata, 1 << 12).unwrap();
    draft.put(RecordType::State, &[&before.encode()]).unwrap();
    let voters = state.objects.members.keys().copied().collect();
    let point = SnapshotPoint { index, term: before.term, voters };
    draft.put(RecordType::Snapshot, &[&point.encode_record(Members::Voters)]).unwrap();
    if let Some(commit) = commit {
        draft.put(RecordType::State, &[&HardState { commit, ..before }.encode()]).unwrap();
    }
    draft.sync().unwrap();
    draft.publish().unwrap();
    snapshot_at(before.term, index)
}

/// Returns the directory of a dockerd that was killed while writing the snapshot that ends a rotation.
fn killed_in_rotation() -> Fixture {
    let fixture = load("2-snapshots");
    begin(&fixture, false);
    let state = ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
    let half = name_snapshot(&fixture, state.raft.last_index.unwrap(), None);
    fixture.disk.write_file(&half, b"").unwrap();
    fixture
}

#[test]
fn a_half_written_snapshot_keeps_no_change_away() {
    let fixture = killed_in_rotation();
    let (_, report) = as_planned(&fixture, ManagerChange::FinishRotation);
    assert!(report.finishes_rotation && report.new_dek);
    assert_eq!(secrets(&fixture.disk, fixture.key.as_ref()).unwrap(), fixture.secrets);
    let state = ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
    assert_eq!(state.findings.iter().find(|one| one.severity == Severity::Error), None);
    assert_eq!((state.raft.segments.len(), state.raft.snapshots.len()), (1, 1));

    // Longer, and without its end.
    let fixture = load("2-snapshots");
    let state = ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
    let newest = Path::new(DIR).join("raft/snap-v3-encrypted").join(&state.raft.snapshots[0].name);
    let whole = fixture.disk.read_file(&newest).unwrap();
    let half = name_snapshot(&fixture, state.raft.last_index.unwrap(), None);
    fixture.disk.write_file(&half, &whole[..whole.len() / 2]).unwrap();
    fixture.check(ManagerChange::RotateDek, fixture.key.as_ref());
}

/// dockerd from 25 on does not start from every log that 20.10 cuts itself.
#[test]
fn a_repair_ends_a_log_behind_its_last_whole_record() {
    let fixture = load("1-autolocked");
    let key = fixture.key.as_ref();
    let read = || ManagerState::load(&fixture.disk, Path::new(DIR), key).unwrap();
    let has_torn =
        |state: &ManagerState| state.findings.iter().any(|one| one.kind == FindingKind::TornTail);
    let nothing = open(&fixture.disk, key).unwrap().plan(ManagerChange::Repair).unwrap();
    assert!(nothing.replaced.is_empty(), "{nothing:?}");
    let state = read();
    let segment = state.raft.segments.last().unwrap();
    let path = Path::new(DIR).join("raft/wal-v3-encrypted").join(&segment.name);
    let mut bytes = fixture.disk.read_file(&path).unwrap();
    let used = usize::try_from(segment.used).unwrap();
    bytes.resize(used + 4096, 0);
    // A record of 2000 bytes of which one sector came through.
    let end = used + 512 - used % 512;
    bytes[used..end].fill(7);
    bytes[used..used + 8].copy_from_slice(&2000_u64.to_le_bytes());
    bytes[used + 8..used + 15].copy_from_slice(&[8, 2, 16, 1, 26, 0xc9, 15]);
    fixture.disk.write_file(&path, &bytes).unwrap();
    assert!(has_torn(&read()));
    let planned = open(&fixture.disk, key).unwrap().plan(ManagerChange::Repair).unwrap();
    let report = apply(&fixture.disk, key, ManagerChange::Repair).unwrap();
    assert_eq!(
        (planned.snapshot_index, &planned.replaced),
        (report.snapshot_index, &report.replaced)
    );
    assert!(!report.new_dek && !report.replaced.is_empty());
    assert!(!has_torn(&read()));
    assert_eq!(secrets(&fixture.disk, key).unwrap(), fixture.secrets);
}

#[test]
fn a_change_over_a_half_written_snapshot_outlives_any_cut() {
    let fixture = killed_in_rotation();
    let whole = fixture.disk.after_kill();
    let from = whole.operations();
    apply(&whole, fixture.key.as_ref(), ManagerChange::FinishRotation).unwrap();
    let operations = whole.operations() - from;
    let mut sample = Sample::one_in(10);
    for n in (operations.saturating_sub(60)..operations).filter(|_| sample.takes()) {
        let disk = fixture.disk.after_kill();
        disk.cut_at(n);
        let _ = apply(&disk, fixture.key.as_ref(), ManagerChange::FinishRotation);
        let cuts = [Loss::Dropped, Loss::Kept].map(|loss| disk.after_power_cut(loss, 0));
        for left in cuts.into_iter().chain([disk.after_kill()]) {
            assert_eq!(secrets(&left, fixture.key.as_ref()).unwrap(), fixture.secrets, "{n}");
            apply(&left, fixture.key.as_ref(), ManagerChange::FinishRotation).unwrap();
            assert_eq!(secrets(&left, fixture.key.as_ref()).unwrap(), fixture.secrets, "{n}");
        }
    }
}

/// A leader's snapshot is ahead of the follower's log, so the follower requests it again.
#[test]
fn a_leaders_snapshot_that_did_not_come_through_is_not_lost() {
    for half in [None, Some(&b"\x08\x01"[..])] {
        let fixture = load("three-managers-m1");
        let path = name_snapshot(&fixture, 5000, None);
        if let Some(half) = half {
            fixture.disk.write_file(&path, half).unwrap();
        }
        let state =
            ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
        assert!(state.is_complete(), "{:?}", state.findings);
        assert!(state.findings.iter().any(|one| one.kind == FindingKind::LogBehind));
        let report = fixture.check(ManagerChange::RotateDek, fixture.key.as_ref());
        assert!(report.snapshot_index < 5000);
    }
}

/// Entries known to be committed count as lost, and so does data held only by a once complete snapshot.
#[test]
fn a_snapshot_that_came_through_is_missed() {
    let lost = |fixture: &Fixture| {
        let before = fixture.disk.paths();
        let error =
            apply(&fixture.disk, fixture.key.as_ref(), ManagerChange::RotateDek).unwrap_err();
        assert!(matches!(error, Error::Corrupted { .. }), "{error}");
        assert_eq!(fixture.disk.paths(), before);
    };
    let fixture = load("three-managers-m1");
    name_snapshot(&fixture, 5000, Some(5000));
    lost(&fixture);

    // No log names it, so that no crash left it so.
    let fixture = load("three-managers-m1");
    fixture.disk.write_file(&snapshot_at(2, 5000), b"").unwrap();
    lost(&fixture);
}
