//! A diagnosis never calls damaged data good, or needed data a leftover.

use super::*;

const INSPECT: &str = "store inspect --dir data/log --keys data/keys --name cluster";
const KEY: &str = "--unlock-key-file key";

/// Returns a store whose first secret is only in the snapshot, with a copy in `intact`.
fn with_snapshot() -> Place {
    let place = Place::locked();
    place.write("payload", b"payload");
    for line in ["secret create a payload", "payload-key rotate", "secret create b payload"] {
        place.ok(&format!("{line} {KEY}"));
    }
    place.shell("cp -a data intact");
    place
}

impl Place {
    /// Returns the status that the report of `line` gives each file whose name has this end, and the exit code.
    fn statuses(&self, line: &str, end: &str) -> (Vec<String>, i32) {
        let output = self.run(line);
        let report = text(&output.stdout);
        let lines = report.lines().filter(|it| it.ends_with(end) && !it.starts_with(' '));
        let statuses: Vec<_> = lines.map(|it| it[..12].trim_end().to_owned()).collect();
        (statuses, code(&output))
    }

    fn inspected(&self, end: &str) -> (String, i32) {
        let (statuses, code) = self.statuses(&format!("{INSPECT} {KEY}"), end);
        (statuses.join(" "), code)
    }

    /// Puts the intact store back, and runs `script` in its log's directory.
    fn damage(&self, script: &str) {
        self.shell(&format!("rm -r data; cp -a intact data; cd data/log; {script}"));
    }
}

#[test]
fn no_snapshot_of_a_refused_store_is_a_leftover() {
    let place = with_snapshot();
    let zero = "dd if=/dev/zero of=$(ls *.wal) bs=4096 count=16 conv=notrunc 2>/dev/null";
    for lose in [zero, "rm *.wal", ": >$(ls *.wal)"] {
        for (more, expected) in [(":", "good"), ("rm store.header", "sealed")] {
            place.damage(&format!("{lose}; {more}; cp *.snap store.7.tmp"));
            for end in [".snap", ".snap.spare"] {
                assert_eq!(place.inspected(end), (expected.to_owned(), 4), "{lose}; {more}");
            }
            assert_eq!(place.inspected(".tmp").0, "sealed");
        }
    }
    let name = "0".repeat(32) + ".snap";
    place.damage(&format!("cp *.snap {name}"));
    assert_eq!(place.inspected(&name), ("leftover".to_owned(), 0));
}

#[test]
fn a_segment_that_was_cut_off_is_not_good() {
    let place = with_snapshot();
    let segment = place.files("data/log", ".wal").pop().unwrap();
    let intact = place.read(&segment);
    for frame in nodeseal_testkit::segment::frames(&place.path(&segment)) {
        place.write(&segment, &intact[..usize::try_from(frame.range.start).unwrap()]);
        assert_eq!(place.inspected(".wal"), ("corrupted".to_owned(), 4), "{:?}", frame.range);
    }
}

#[test]
fn a_log_that_is_gone_is_noticed_without_the_key() {
    let place = with_snapshot();
    for lose in ["rm *.wal", ": >$(ls *.wal)"] {
        place.damage(lose);
        assert_eq!(place.code(INSPECT), 4, "{lose}");
    }
}

#[test]
fn damage_to_a_file_that_has_a_copy_is_named_and_is_no_failure() {
    let place = with_snapshot();
    for end in [".snap", ".snap.spare", "store.header", "store.high-water"] {
        let file = place.files("data/log", end).pop().unwrap();
        for at in [0, 50, place.read(&file).len() - 1] {
            place.flip(&file, at, 0);
            assert_eq!(place.inspected(end), ("corrupted".to_owned(), 0), "{end} at {at}");
            place.flip(&file, at, 0);
        }
    }
    assert_eq!(place.inspected("store.header"), ("spare".to_owned(), 0));
}

#[test]
fn an_inspection_fails_if_both_copies_of_the_snapshot_are_damaged() {
    let place = Place::locked();
    // Opening a store reads only one chunk of its snapshot.
    place.write("payload", &[7; 400_000]);
    place.ok(&format!("secret create a payload {KEY}"));
    place.ok(&format!("payload-key rotate {KEY}"));
    for file in [".snap", ".snap.spare"].iter().flat_map(|end| place.files("data/log", end)) {
        place.flip(&file, 200_000, 0);
    }
    assert_eq!(place.code(&format!("secret ls {KEY}")), 4);
    assert_eq!(place.inspected(".snap"), ("corrupted".to_owned(), 4));
}

#[test]
fn a_managers_last_copy_of_anything_is_no_leftover() {
    for (file, aside) in [
        ("$(ls raft/snap*/*.snap)", "$1.broken"),
        ("$(ls raft/wal*/*.wal)", "$1.broken"),
        ("certificates/swarm-node.key", "certificates/.tmp-swarm-node.key7"),
        ("certificates/swarm-node.crt", "certificates/.swarm-node.crt"),
    ] {
        let place = Place::open();
        let capture = crate::renewed(nodeseal_testkit::capture::Capture::unpack("2-snapshots"));
        place.write("key", crate::on_capture::key_text(&capture).as_bytes());
        let (dir, doctor) = (capture.dir(), format!("swarm doctor --state-dir swarm {KEY}"));
        let leftovers = || {
            let files = place.statuses(&doctor, "").0;
            files.iter().filter(|status| *status == "leftover").count()
        };
        place.shell(&format!("cp -a '{}' swarm", dir.display()));
        let before = leftovers();
        place.shell(&format!("cd swarm; set -- {file}; cp $1 {aside}"));
        assert_eq!(leftovers(), before + 1, "{file}");
        place.shell(&format!("cd swarm; rm {file}"));
        assert!(leftovers() <= before, "{file}");
    }
}

#[test]
fn a_log_in_an_older_format_is_a_leftover_only_beside_a_current_one() {
    let (place, capture) =
        (Place::open(), nodeseal_testkit::capture::Capture::unpack("2-snapshots"));
    let status = || place.statuses("swarm doctor --state-dir swarm", "/wal-v3").0;
    place.shell(&format!("cp -a '{}' swarm", capture.dir().display()));
    place.shell("cd swarm/raft; cp -a wal-v3-encrypted wal-v3");
    assert_eq!(status(), ["leftover"]);
    place.shell("cd swarm/raft; rm -r wal-v3-encrypted; mv snap-v3-encrypted snap-v3");
    assert_eq!(status(), ["sealed"]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_managers_only_log_is_not_cleaned_away() {
    let place = Place::open();
    let _manager = place.manager();
    let (log, state) =
        ("swarm/raft/wal-v3-encrypted", "--state-dir swarm --unlock-key-file swarm.key");
    let kept = |how: &str| {
        place.shell(&format!("rm -rf {log}.tmp; {how} {log} {log}.tmp"));
        place.run(&format!("swarm clean --remove {state}"));
        place.files(&format!("{log}.tmp"), ".wal").len()
    };
    assert_eq!(["cp -a", "mv"].map(kept), [0, 1]);
}
