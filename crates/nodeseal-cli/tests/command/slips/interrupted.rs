//! After a kill, reports match what the keys open.

use super::*;

/// Calls `check` after a kill of `line` at each of its syncs, in a store with a passphrase.
fn after_each_kill(line: &str, mut check: impl FnMut(&Place)) {
    nodeseal_testkit::needs::program("strace");
    let place = Place::locked();
    place.write("phrase", b"a long phrase");
    place.ok("unlock-method add passphrase --unlock-key-file key <phrase");
    place.shell("mv data base");
    for n in 1..200 {
        place.shell("rm -rf data new; cp -a base data");
        let line = format!("{line} --unlock-key-file key");
        if place.faulty("fsync", &format!("signal=KILL:when={n}"), &line).status.success() {
            return assert!(n > 1);
        }
        check(&place);
    }
    panic!("{line} never succeeded");
}

#[test]
#[ignore = "needs strace"]
fn something_is_due_while_the_key_of_a_killed_leak_opens_the_store() {
    let (leak, mut checked) = ("unlock-key rotate --leaked --to new", 0);
    after_each_kill(leak, |place| {
        place.run(&format!("{leak} --unlock-key-file key"));
        let is_open = place.code("secret ls --unlock-key-file key") == 0;
        let key = if is_open { "key" } else { "new" };
        let duties = place.json(&format!("status --json --unlock-key-file {key}"))["duties"].take();
        if is_open {
            assert_ne!(duties, serde_json::json!([]));
            checked += 1;
        } else {
            assert_ne!(duties[0], "declare-leak");
        }
    });
    assert!(checked > 0);
}

#[test]
#[ignore = "needs strace"]
fn the_audit_file_has_every_removal_of_a_method() {
    for line in
        ["unlock-method rm passphrase", "unlock-key rotate --leaked --to new", "remove-lock"]
    {
        after_each_kill(line, |place| {
            // It finishes what is in the log.
            place.run("node add w1 --unlock-key-file key");
            let is_recorded = text(&place.read("data/audit.log")).contains("remove passphrase");
            assert!(is_recorded || !place.ok("unlock-method ls -q").is_empty(), "{line}");
        });
    }
}

#[test]
#[ignore = "needs strace"]
fn the_next_backup_names_what_a_killed_one_left() {
    let mut checked = 0;
    after_each_kill("backup monday", |place| {
        let said = text(&place.run("backup tuesday --unlock-key-file key").stderr);
        for left in place.files(".", ".tmp") {
            assert!(said.contains(&left[2..]), "{left}: {said}");
            checked += 1;
        }
    });
    assert!(checked > 0);
}

#[test]
fn a_refused_leak_stays_due_through_an_ordinary_rotation() {
    let place = Place::locked();
    place.ok("unlock-key rotate --to new --unlock-key-file key");
    assert_eq!(place.code("unlock-key rotate --leaked --to new --unlock-key-file key"), 1);
    place.ok("unlock-key confirm --new-key-file new --unlock-key-file key");
    assert_eq!(place.json("status --json --unlock-key-file new")["duties"][0], "declare-leak");
    place.ok("unlock-key rotate --leaked --to third --unlock-key-file new");
    assert_eq!(place.code("unlock-key rotate --leaked --to third --unlock-key-file third"), 1);
    assert_ne!(place.json("status --json --unlock-key-file third")["duties"][0], "declare-leak");
    assert_eq!(place.code("unlock-key rotate --leaked --to key --unlock-key-file third"), 1);
    assert_eq!(place.json("status --json --unlock-key-file third")["duties"][0], "declare-leak");
}

#[test]
fn a_removal_without_the_audit_file_is_recorded_afterward() {
    for (line, key) in
        [("unlock-method rm passphrase", "key"), ("unlock-key rotate --leaked --to new", "new")]
    {
        let place = Place::locked();
        place.write("phrase", b"a long phrase");
        place.ok("unlock-method add passphrase --unlock-key-file key <phrase");
        place.shell("mv data/audit.log away");
        place.ok(&format!("{line} --unlock-key-file key"));
        place.shell("mv away data/audit.log");
        place.ok(&format!("node add w1 --unlock-key-file {key}"));
        assert_eq!(
            text(&place.read("data/audit.log")).matches("remove passphrase").count(),
            1,
            "{line}"
        );
    }
}

#[test]
#[ignore = "needs strace"]
fn a_failed_lock_tells_the_truth_about_its_new_key() {
    nodeseal_testkit::needs::program("strace");
    let (place, mut seen) = (Place::open(), [false; 2]);
    place.shell("mv data base");
    for (calls, error) in [("fsync,fdatasync", "EIO"), ("pwrite64", "ENOSPC")] {
        for n in 1..200 {
            place.shell("rm -rf data new; cp -a base data");
            let done = place.faulty(calls, &format!("error={error}:when={n}+"), "lock --to new");
            let claims = ["opens nothing", "is locked with the new"]
                .map(|it| text(&done.stderr).contains(it));
            assert!(!claims[1] || place.code("secret ls") == 3, "{error} from {n}");
            assert!(
                !claims[0] || place.code("unlock-key confirm --new-key-file new") == 1,
                "{error} from {n}"
            );
            seen = [0, 1].map(|at| seen[at] || claims[at]);
            if done.status.success() {
                break;
            }
        }
    }
    assert_eq!(seen, [true; 2]);
}
