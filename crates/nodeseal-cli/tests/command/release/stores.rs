//! Reads the payloads of the released stores, writes on, and opens them again. Every command opens its store itself.

use std::fs;
use std::os::unix::fs::MetadataExt;

use super::Unpacked;
use crate::support::{code, json, text};

const LOCKED: &str = "--data-dir locked --unlock-key-file unlock.key";
/// The versions in `locked`. The archive's `payloads` has the file that each was made from.
const VERSIONS: [&str; 5] = ["db.2", "db.3", "db.4", "card.1", "binary.1"];
const DELIVER: &str = "deliver --in-place --allow-disk";

/// The options that open a store in an unpacked archive.
struct Store<'a>(&'a Unpacked, &'a str);

impl Store<'_> {
    fn code(&self, line: &str) -> i32 {
        code(&self.0.run(&format!("{line} {}", self.1)))
    }

    fn ok(&self, line: &str) -> String {
        let output = self.0.run(&format!("{line} {}", self.1));
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        text(&output.stdout).trim_end().to_owned()
    }

    /// Returns an owner that this process can give to a file.
    fn owner(&self) -> String {
        let own = fs::metadata(self.0.path(".")).unwrap();
        format!("uid={},gid={}", own.uid(), own.gid())
    }

    fn assert_payload(&self, file: &str, version: &str) {
        let read = |name: &str| fs::read(self.0.path(name)).unwrap();
        assert_eq!(read(file), read(&format!("payloads/{version}")), "{file}");
    }

    /// Delivers these versions to a new node, and compares them with their files.
    fn assert_holds(&self, node: &str, versions: &[&str]) {
        let mut create = format!("service create {node} --label team=billing");
        for version in versions {
            let ((name, number), owner) = (version.split_once('.').unwrap(), self.owner());
            create += &format!(" --secret source={name},version={number},target={version},{owner}");
        }
        self.ok(&create);
        self.ok(&format!("node add {node} --label zone=pci"));
        let task = self.ok(&format!("task run {node} --node {node}"));
        self.ok(&format!("{DELIVER} --node {node} --dir {node}"));
        for version in versions {
            self.assert_payload(&format!("{node}/{task}/{version}"), version);
        }
    }
}

fn unpacked() -> Unpacked {
    Unpacked::new("964e6d2f", "stores.tar.xz")
}

#[test]
fn a_locked_store_keeps_its_payloads_and_history_through_new_versions_and_keys() {
    let dir = unpacked();
    let history = fs::read(dir.path("locked/audit.log")).unwrap();
    let store = Store(&dir, LOCKED);
    store.assert_holds("before", &VERSIONS);
    assert_eq!(store.ok("secret rotate db payloads/db.5"), "5");
    store.ok("payload-key rotate");
    store.ok("unlock-key rotate --to new.key");
    store.ok("unlock-key confirm --new-key-file new.key");
    assert_eq!(store.code("status"), 3);

    let store = Store(&dir, "--data-dir locked --unlock-key-file new.key");
    store.assert_holds("after", &[&VERSIONS[..], &["db.5"]].concat());
    store.ok("audit verify");
    assert!(fs::read(dir.path("locked/audit.log")).unwrap().starts_with(&history));
    Store(&dir, "--data-dir locked --unlock-key-file recovery.key").ok("status");
}

#[test]
fn failed_unlocks_that_the_release_noted_reach_the_audit_file() {
    let dir = unpacked();
    let failures = || {
        let lines = fs::read_to_string(dir.path("locked/audit.log")).unwrap();
        lines.matches("\"unlock.fail\"").count()
    };
    let before = failures();
    Store(&dir, LOCKED).ok("node add w9");
    assert_eq!(failures(), before + 2);
}

#[test]
fn an_unlocked_store_keeps_its_payload_when_it_is_locked() {
    let dir = unpacked();
    let store = Store(&dir, "--data-dir unlocked");
    store.assert_holds("before", &["db.1"]);
    assert_eq!(store.ok("secret rotate db payloads/db.2"), "2");
    store.ok("lock --to new.key");
    let store = Store(&dir, "--data-dir unlocked --unlock-key-file new.key");
    store.assert_holds("after", &["db.1", "db.2"]);
    store.ok("audit verify");
}

#[test]
fn the_backup_restores_with_the_unlock_key_and_with_the_recovery_keys_shares() {
    let dir = unpacked();
    let combine = "recovery combine shares/share-1.txt shares/share-3.txt --to combined.key";
    assert_eq!(code(&dir.run(combine)), 0);
    for (name, key) in [("one", "unlock.key"), ("two", "combined.key")] {
        let options = format!("--data-dir {name} --unlock-key-file {key}");
        let store = Store(&dir, &options);
        store.ok("restore locked.backup --keep-keys");
        for query in ["secret inspect db card binary", "service inspect web billing"] {
            let [restored, original] =
                [&options, LOCKED].map(|store| json(&dir.run(&format!("{query} {store}"))));
            for (index, object) in original.as_array().unwrap().iter().enumerate() {
                for key in ["ID", "CreatedAt", "Spec", "Current", "Selector"] {
                    assert_eq!(restored[index][key], object[key], "{query}: {key}");
                }
            }
        }
        store.assert_holds(&format!("from-{name}"), &VERSIONS);
    }
}

#[test]
fn a_delivered_directory_refuses_an_older_copy_and_follows_its_own_store() {
    let dir = unpacked();
    let deliver = format!("{DELIVER} --node w1 --dir delivered");
    let store = Store(&dir, LOCKED);
    let [web, billing] = ["web", "billing"]
        .map(|service| store.ok(&format!("task ls -q -f node=w1 -f service={service}")));
    let (file, other) = (format!("delivered/{web}/db"), dir.path(&format!("delivered/{billing}")));

    // The copy has overtaken the store, so only the mark of the last delivery tells them apart.
    let older = Store(&dir, "--data-dir older --unlock-key-file unlock.key");
    let owner = store.owner();
    let update =
        format!("service update web --secret-rm db --secret-add source=db,{owner} --refresh");
    older.ok(&update);
    assert_eq!(older.code(&deliver), 1);
    store.assert_payload(&file, "db.3");
    assert!(other.exists());

    store.ok("secret rotate db payloads/db.5");
    store.ok(&update);
    store.ok(&format!("task stop {billing}"));
    store.ok(&deliver);
    store.assert_payload(&file, "db.5");
    assert!(!other.exists());
}

#[test]
fn a_key_change_that_was_interrupted_waits_for_the_new_key() {
    let dir = unpacked();
    let old = Store(&dir, "--data-dir unfinished-key --unlock-key-file unfinished-old.key");
    assert_eq!(old.code("node add w9"), 1);
    old.ok("unlock-key confirm --new-key-file unfinished-new.key");
    assert_eq!(old.code("status"), 3);
    let new = Store(&dir, "--data-dir unfinished-key --unlock-key-file unfinished-new.key");
    new.assert_holds("after", &["db.1"]);
}

#[test]
fn an_init_that_was_interrupted_finishes_with_the_key_that_it_wrote() {
    let dir = unpacked();
    let key = fs::read(dir.path("unfinished-init.key")).unwrap();
    let store = Store(&dir, "--data-dir unfinished-init --unlock-key-file unfinished-init.key");
    assert_eq!(store.code("status"), 1);
    store.ok("init");
    assert_eq!(fs::read(dir.path("unfinished-init.key")).unwrap(), key);
    store.ok("secret create db payloads/db.1");
    store.assert_holds("after", &["db.1"]);
}

#[test]
fn a_passphrase_a_backup_of_version_2_and_interrupted_upgrades_give_the_payload() {
    let dir = Unpacked::new("5043cca3", "stores.tar.xz");
    for (name, key, first) in [
        ("locked", " --passphrase-file passphrase", "status"),
        ("restored", " --unlock-key-file unlock.key", "restore locked.backup --keep-keys"),
    ] {
        let store = Store(&dir, &format!("--data-dir {name}{key}"));
        store.ok(first);
        store.assert_holds(&format!("from-{name}"), &["db.1", "db.2"]);
    }
    for name in ["upgrade-committed", "upgrade-placed"] {
        let store = Store(&dir, &format!("--data-dir {name}"));
        store.ok("upgrade");
        store.assert_holds(&format!("from-{name}"), &["late.1"]);
    }
}

#[test]
fn a_noted_use_of_the_recovery_key_reaches_the_audit_file() {
    let dir = Unpacked::new("5043cca3", "stores.tar.xz");
    let uses = || {
        let lines = fs::read_to_string(dir.path("locked/audit.log")).unwrap();
        lines.matches("\"detail\":\"recovery key").count()
    };
    let before = uses();
    Store(&dir, LOCKED).ok("node add w9");
    assert_eq!(uses(), before + 1);
}
