//! A leak's plan does not shrink when audit history is lost.

use nodeseal::time::Time;

use super::*;

fn ok(place: &Place, line: &str) -> String {
    place.ok(&format!("{line} --unlock-key-file key"))
}

/// Returns the secrets that an incomplete plan rotates.
fn rotated(place: &Place, what: &str, at: Time) -> Vec<String> {
    let plan = place.run(&format!("plan leak --what {what} --at {at} --unlock-key-file key"));
    assert_eq!(code(&plan), 4, "{what}: {}", text(&plan.stderr));
    let names = text(&plan.stdout).to_string();
    let names =
        names.lines().filter_map(|it| it.split_once("secret rotate ")?.1.strip_suffix(" FILE"));
    names.map(str::to_owned).collect()
}

fn run_once(place: &Place, service: &str, node: &str) {
    ok(place, &format!("task stop {}", ok(place, &format!("task run {service} --node {node}"))));
}

pub(super) fn delete_the_oldest_file(place: &Place) {
    // Each grant of each task takes a line.
    let secrets = String::from_iter((0..40).map(|n| {
        ok(place, &format!("secret create s{n} payload"));
        format!(" --secret s{n}")
    }));
    ok(place, &format!("service create busy{secrets}"));
    while !place.path("data/audit.log.1").exists() {
        run_once(place, "busy", "w3");
    }
    fs::remove_file(place.path("data/audit.log.1")).unwrap();
}

pub(super) fn restart_the_file(place: &Place) {
    // Otherwise the new file would get the commands again from the log.
    ok(place, "payload-key rotate");
    place.write("data/audit.log", b"");
    ok(place, "audit restart");
}

pub(super) fn restore(place: &Place) {
    ok(place, "backup saved");
    place.shell("rm -r data");
    ok(place, "restore saved --data-dir data --keep-keys");
}

fn assumes_the_worst(lose: fn(&Place)) {
    let place = Place::locked();
    place.write("payload", b"hunter2");
    ok(&place, "secret create db payload");
    ok(&place, "service create job --secret db");
    let before = Time::now();
    ["w1", "w2"].into_iter().for_each(|node| run_once(&place, "job", node));
    ok(&place, "node rm w2");
    lose(&place);
    ok(&place, "unlock-key rotate --to pending");
    let after = Time::now();
    ok(&place, "unlock-key withdraw");
    ok(&place, "secret create later payload");

    // The first key is still in use, although no line shows it. No worker can have had the later secret.
    for (what, has_later) in
        [("unlock-key", true), ("node --node w1", false), ("node --node w2", false)]
    {
        for at in [before, after] {
            let rotated = rotated(&place, what, at);
            let has = |name: &str| rotated.iter().any(|it| it == name);
            assert_eq!((has("db"), has("later")), (true, has_later), "{what}, {}", at == after);
        }
    }
}

#[test]
fn after_a_deletion() {
    assumes_the_worst(delete_the_oldest_file);
}

#[test]
fn after_an_audit_restart() {
    assumes_the_worst(restart_the_file);
}

#[test]
fn after_a_restore() {
    assumes_the_worst(restore);
}

#[test]
fn a_rollback_is_not_taken_for_the_creation_of_a_version() {
    let place = Place::locked();
    ok(&place, "node add w1");
    for (verb, payload) in [("create", b"1"), ("rotate", b"2")] {
        place.write("payload", payload);
        ok(&place, &format!("secret {verb} db payload"));
    }
    restore(&place);
    for line in ["secret rollback db", "secret rollback db --to 2", "secret prune db"] {
        ok(&place, line);
    }
    // A node without a record may be a typing error, which gets a line of its own.
    for (node, unseen) in [("w1", 1), ("typo", 2)] {
        let line = format!("plan leak --what node --node {node} --at {} --json", Time::now());
        let plan = place.run(&format!("{line} --unlock-key-file key"));
        let plan: Value = serde_json::from_slice(&plan.stdout).unwrap();
        assert_eq!(plan["secrets"]["db"], Value::from([1, 2]));
        assert_eq!(plan["unseen"].as_array().unwrap().len(), unseen);
    }
}

#[test]
fn a_missing_audit_file_is_the_first_duty_until_it_is_restarted() {
    let place = Place::locked();
    let status = || serde_json::from_str::<Value>(&ok(&place, "status --json")).unwrap();
    fs::remove_file(place.path("data/audit.log")).unwrap();
    let repair = serde_json::to_value(nodeseal::cluster::Duty::RepairAudit).unwrap();
    assert_eq!(status()["duties"][0], repair);
    assert!(status()["due"][0].as_str().unwrap().contains("`audit restart`"));
    ok(&place, "audit restart");
    assert!(!status()["duties"].as_array().unwrap().contains(&repair));
}

#[test]
fn only_an_incomplete_plan_warns_of_what_it_cannot_name() {
    let place = Place::locked();
    let plan = || {
        let line = format!("plan leak --what unlock-key --at {}", Time::now());
        let plan = place.run(&format!("{line} --unlock-key-file key"));
        (code(&plan), text(&plan.stderr).lines().count())
    };
    assert_eq!(plan(), (0, 0));
    restore(&place);
    assert_eq!(plan(), (4, 1));
}

#[test]
fn the_errors_of_a_missing_audit_file_do_not_hide_that_a_leaked_key_was_replaced() {
    let place = Place::locked();
    fs::remove_file(place.path("data/audit.log")).unwrap();
    let done = place.run("unlock-key rotate --leaked --to new --unlock-key-file key");
    assert!(code(&done) == 0 && text(&done.stderr).contains("new unlock key"), "{done:?}");
    assert_eq!(place.code("audit restart --unlock-key-file key"), 3);
    place.ok("audit restart --unlock-key-file new");
}
