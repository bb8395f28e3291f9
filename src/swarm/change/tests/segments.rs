//! Changes to a log of several segments.

use super::*;
use crate::fs::Loss;

fn segments(disk: &SimFs) -> Vec<PathBuf> {
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|end| end == "wal");
    disk.paths().into_iter().filter(is_segment).collect()
}

/// Returns a manager with three segments, the last of which has all that counts.
fn with_three_segments() -> Fixture {
    let fixture = load("3-unlocked");
    let disk = &fixture.disk;
    for _ in 0..2 {
        let before = disk.after_kill();
        apply(disk, None, ManagerChange::RotateDek).unwrap();
        for path in segments(&before) {
            let mut bytes = before.read_file(&path).unwrap();
            let state = ManagerState::load(&before, Path::new(DIR), None).unwrap();
            let facts = state.raft.segments.iter().find(|facts| path.ends_with(&facts.name));
            bytes.truncate(facts.unwrap().used.try_into().unwrap());
            disk.write_file(&path, &bytes).unwrap();
        }
    }
    assert_eq!(segments(disk).len(), 3);
    fixture
}

fn has_gap(disk: &SimFs) -> bool {
    let state = ManagerState::load(disk, Path::new(DIR), None).unwrap();
    state.findings.iter().any(|finding| finding.kind == FindingKind::SegmentGap)
}

#[test]
fn no_power_cut_leaves_a_gap_between_the_old_segments() {
    let fixture = with_three_segments();
    let whole = fixture.disk.after_kill();
    let from = whole.operations();
    apply(&whole, None, ManagerChange::RotateDek).unwrap();
    let operations = whole.operations() - from;
    for n in operations - 40..operations {
        let disk = fixture.disk.after_kill();
        disk.cut_at(n);
        let _ = apply(&disk, None, ManagerChange::RotateDek);
        for seed in 0..8 {
            assert!(!has_gap(&disk.after_power_cut(Loss::Reordered, seed)), "{n}, {seed}");
        }
    }
}

/// Found by fuzzing: after a failed sync of the directory, a removed segment can return with a later power cut.
#[test]
fn a_gap_before_the_segment_that_dockerd_opens_is_repaired() {
    let Fixture { disk, secrets: expected, .. } = with_three_segments();
    disk.remove(&segments(&disk)[1]).unwrap();
    assert!(has_gap(&disk));
    apply(&disk, None, ManagerChange::Repair).unwrap();
    assert!(!has_gap(&disk) && secrets(&disk, None).unwrap() == expected);
}
