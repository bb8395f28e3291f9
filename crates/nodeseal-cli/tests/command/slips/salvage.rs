//! A bad bit or sector costs no more than the data in it.

use super::*;

const SALVAGE: &str = "backup --salvage saved";

fn with_three_secrets() -> Place {
    let place = Place::open();
    place.write("payload", b"payload");
    for name in ["a", "b", "c"] {
        place.ok(&format!("secret create {name} payload"));
    }
    place
}

/// Counts the secrets in the salvage, and removes it.
fn take_saved(place: &Place) -> usize {
    let backup = nodeseal::cluster::Backup::open(place.path("saved"));
    let secrets = backup.map_or(0, |it| it.read_unlocked().unwrap().stats().secrets);
    place.shell("rm -f saved");
    secrets
}

#[test]
fn no_bit_in_the_log_of_a_young_store_costs_two_secrets() {
    let place = with_three_secrets();
    for file in place.files("data/log", ".wal") {
        for at in (0..place.used(&file)).step_by(nodeseal_testkit::sample::extent(97, 7)) {
            place.flip(&file, at, 0);
            let said = text(&place.run(SALVAGE).stderr);
            assert!(take_saved(&place) >= 2, "{file} at {at}: {said}");
            place.flip(&file, at, 0);
        }
    }
}

#[test]
#[ignore = "needs strace"]
fn a_salvage_reads_past_a_media_error_in_any_file() {
    nodeseal_testkit::needs::program("strace");
    let place = with_three_secrets();
    place.ok("payload-key rotate");
    for file in ["data", "data/keys", "data/log"].iter().flat_map(|dir| place.files(dir, "")) {
        let said = text(&place.unreadable(&file, "error=EIO", SALVAGE).stderr);
        assert_eq!(take_saved(&place), 3, "{file}: {said}");
        assert!(!file.ends_with(".wal") || said.contains(&file), "{said}");
    }
    let said = text(&place.faulty("flock", "error=EIO", SALVAGE).stderr);
    assert_eq!(take_saved(&place), 3, "the locks: {said}");
}

#[test]
#[ignore = "needs strace"]
fn a_salvage_takes_no_lack_of_permission_or_memory_for_a_loss() {
    nodeseal_testkit::needs::program("strace");
    let place = with_three_secrets();
    place.ok("payload-key rotate");
    let last = |end| place.files("data/log", end).pop().unwrap();
    let is_refused = |file: &str| {
        for error in ["error=EACCES", "error=ENOMEM"] {
            let refused = place.unreadable(file, error, SALVAGE);
            assert!(code(&refused) == 1 && !place.path("saved").exists(), "{file}: {refused:?}");
        }
    };
    is_refused(&last(".wal"));
    is_refused("data/audit.log");
    place.flip(&last(".snap"), place.used(&last(".snap")) - 1, 0);
    is_refused(&last(".spare"));
    place.shell("rm data/log/*.wal");
    is_refused("data/log/store.header");
}

#[test]
#[ignore = "needs strace"]
fn a_managers_salvage_reads_past_media_errors_too() {
    nodeseal_testkit::needs::program("strace");
    let place = Place::open();
    let _manager = place.manager();
    let key = "--unlock-key-file swarm.key";
    // This leaves all objects in a snapshot.
    place.ok(&format!("swarm rotate-dek --state-dir swarm {key}"));
    let secrets = place.ok(&format!("swarm secrets --state-dir swarm {key}"));
    let salvage = format!("swarm salvage --state-dir swarm --to new {key}");
    // An unreadable key file is neither a wrong key nor corruption.
    let refused = place.unreadable("swarm/certificates/swarm-node.key", "error=EIO", &salvage);
    assert!(code(&refused) == 1 && !place.path("new").exists(), "{refused:?}");
    let files = [("raft/wal-v3-encrypted", ".wal"), ("certificates", ".crt")];
    for file in files.iter().flat_map(|(dir, end)| place.files(&format!("swarm/{dir}"), end)) {
        assert_eq!(code(&place.unreadable(&file, "error=EACCES", &salvage)), 1, "{file}");
        let done = place.unreadable(&file, "error=EIO", &salvage);
        assert!(place.path("new").exists(), "{file}: {done:?}");
        assert_eq!(place.ok(&format!("swarm secrets --state-dir new {key}")), secrets);
        place.shell("rm -r new");
    }
}
