//! A backup outlives a new store of the same name, and says which key it needs.

use std::fs;

use nodeseal::cluster::Backup;
use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, Protector, Store};

use super::Place;
use crate::support::{code, text};

#[test]
fn a_new_store_of_the_same_name_keeps_off_the_backup_of_the_old_one() {
    let place = Place::with("init --no-lock --cluster prod");
    place.ok("backup nightly");
    let before = place.read("nightly");
    fs::remove_dir_all(place.path("data")).unwrap();
    place.ok("init --no-lock --cluster prod");
    // Its index overtakes that of the backup.
    place.ok("node add w1");
    assert_eq!(place.code("backup nightly"), 1);
    assert_eq!(place.read("nightly"), before);
}

#[test]
fn a_backup_shows_its_time_and_the_version_of_its_key() {
    let place = Place::locked();
    place.ok("unlock-key rotate --leaked --to second --unlock-key-file key");
    place.ok("backup saved --unlock-key-file second");
    let version = &place.json("status --json --unlock-key-file second")["keys"]["kek_version"];
    let time = Backup::open(place.path("saved")).unwrap().info().time;
    let facts = [time.to_string(), format!("version {version}")];
    let shows = |output: &str| facts.iter().all(|fact| output.contains(fact));
    assert!(shows(&place.ok("restore saved --info")));
    for line in ["restore saved --verify", "restore saved --verify --unlock-key-file key"] {
        let refused = place.run(line);
        assert!(code(&refused) == 3 && shows(&text(&refused.stderr)), "{refused:?}");
    }
}

#[test]
fn the_backup_of_a_plain_store_is_described_too() {
    let (place, me) = (Place::open(), Identity::new("prod", "m1").unwrap());
    let keyring = Keyring::create(place.path("keys"), &me, Protector::none(), &[]).unwrap();
    let store = Store::create(place.path("raft"), &keyring, Options::new("raft")).unwrap();
    let info = store.backup(place.path("saved")).unwrap();
    let shown = place.ok("restore saved --info");
    assert!(shown.contains(&info.time.to_string()) && shown.contains(&info.store.to_string()));
    assert_eq!(place.code("backup saved"), 1);
}

#[test]
fn a_backup_that_only_its_key_shows_to_be_damaged_is_kept() {
    let place = Place::locked();
    let backup = "backup nightly --unlock-key-file key";
    place.ok(backup);
    let index = text(&place.read("nightly")).find("index 4").unwrap() + "index ".len();
    for at in [index, place.used("nightly") - 1] {
        place.flip("nightly", at, 0);
        let damaged = place.read("nightly");
        place.ok(backup);
        assert!(place.files(".", ".kept").iter().any(|kept| place.read(kept) == damaged));
    }
}

#[test]
fn a_salvage_replaces_an_empty_file_but_no_backup() {
    let place = Place::open();
    place.write("nightly", b"");
    place.ok("backup nightly --salvage");
    let before = place.read("nightly");
    place.ok("node add w1");
    assert_eq!(place.code("backup nightly --salvage"), 1);
    assert_eq!(place.read("nightly"), before);
}

#[test]
fn the_backup_that_a_reverted_store_lacks_is_kept_once() {
    let place = Place::open();
    place.shell("cp -a data earlier");
    place.ok("node add lost");
    place.ok("backup nightly");
    let complete = place.read("nightly");
    place.shell("rm -r data; mv earlier data");
    for _ in 0..2 {
        assert_eq!(place.code("backup nightly"), 1);
        assert!(place.read("nightly") == complete);
    }
    place.ok("node add other");
    place.ok("backup nightly");
    assert!(place.files(".", ".kept").iter().map(|kept| place.read(kept)).eq([complete]));
}
