//! A success that takes something away for good says so on standard error.

use super::*;

const KEY: &str = "--unlock-key-file key";

#[test]
fn a_recovery_key_that_is_dropped_is_reported() {
    let place = Place::locked();
    for n in [1, 2] {
        place.ok(&format!("recovery new --to key{n}"));
        place.ok(&format!("recovery card --recovery-key-file key{n} --to card{n}"));
    }
    // After the drop, a second message asks for a new key.
    let lines = ["enroll card1", "enroll card1", "drop", "enroll card2"];
    assert_eq!(lines.map(|line| place.messages(&format!("recovery {line} {KEY}"))), [0, 0, 2, 0]);
}

#[test]
fn a_pending_key_that_is_discarded_is_reported() {
    let place = Place::locked();
    place.ok(&format!("unlock-key rotate --to pending {KEY}"));
    assert_eq!(place.messages(&format!("unlock-key withdraw {KEY}")), 1);

    let other = Place::locked();
    other.ok(&format!("unlock-key rotate --to pending {KEY}"));
    let leak = format!("unlock-key rotate --leaked --to new {KEY}");
    assert_eq!(other.messages(&leak), place.messages(&leak) + 1);
}

#[test]
fn a_removal_is_reported_once_and_only_if_something_went() {
    let place = Place::open();
    place.write("payload", b"one");
    for line in ["secret create a payload", "secret create b payload", "service create web"] {
        place.ok(line);
    }
    place.ok("secret rotate a data/audit.log");
    let stop = format!("task stop {}", place.ok("task run web --node w1"));
    let lines = ["secret prune a b", "secret rm a b", &stop, "service rm web", "node rm w1"];
    assert_eq!(place.messages("secret prune b"), 0);
    assert_eq!(lines.map(|line| place.messages(line)), [1; 5]);
    assert_eq!(text(&place.run("secret rm a").stderr).lines().count(), 1, "only the refusal");
}

#[test]
fn an_update_that_discards_a_rollback_says_so() {
    let place = Place::open();
    place.ok("service create web");
    let update = |label| place.messages(&format!("service update web --label-add {label}"));
    assert_eq!(["a=1", "b=2", "b=2"].map(update), [0, 1, 0]);
}

#[test]
fn a_backup_that_replaces_another_says_so() {
    let place = Place::locked();
    place.write("reserved", b"");
    let messages = |file| place.messages(&format!("backup {file} {KEY}"));
    assert_eq!(["nightly", "reserved", "nightly"].map(messages), [0, 0, 1]);
    // A damaged one is kept, which has a message of its own.
    place.flip("nightly", place.read("nightly").len() - 1, 0);
    assert_eq!(["nightly", "nightly"].map(messages), [1, 2]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_change_of_a_manager_reports_what_it_voids() {
    // All of them replace the log, and the last two void the unlock key as well.
    let lines = ["rotate-dek", "rotate-unlock-key --new-unlock-key-file new", "autolock-off"];
    let added = lines.map(|line| {
        let place = Place::open();
        let _manager = place.manager();
        let line = format!("swarm {line} --state-dir swarm --unlock-key-file swarm.key");
        let planned = place.messages(&format!("{line} --dry-run"));
        place.messages(&line) - planned
    });
    assert_eq!(added, [1, 2, 2]);
}

#[test]
fn the_help_of_a_command_that_takes_something_away_says_so() {
    let place = Place::open();
    let swarm = "rotate-unlock-key rotate-dek lock autolock-off finish-rotation repair \
                 force-new-cluster renew-certificate clean";
    let swarm = swarm.split(' ').map(|name| format!("swarm {name}"));
    let others = "backup,remove-lock,unlock-key rotate,unlock-key confirm,unlock-key withdraw,\
                  unlock-method rm,payload-key rotate,recovery drop,plan leak,\
                  secret rm,secret prune,service rm,service update,task stop,node rm,audit restart,\
                  store repair";
    let mut silent: Vec<_> = swarm.chain(others.split(',').map(str::to_owned)).collect();
    silent.retain(|name| !place.ok(&format!("{name} --help")).contains("for good"));
    assert_eq!(silent, [""; 0]);
    for name in ["repair", "force-new-cluster"] {
        let help = place.ok(&format!("swarm {name} --help")).replace('\n', " ");
        assert!(help.split('.').any(|it| it.contains(" log") && it.contains("for good")), "{name}");
    }
}
