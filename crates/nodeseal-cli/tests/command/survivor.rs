//! `store backup`, on the log of a stopped raft node.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, Options, StoreBackup};
use nodeseal::{BackupRefusal, Error, Identity, Keyring, NodeDir, Protector, Store, UnlockKey};

use crate::support::run;

struct Node(tempfile::TempDir, UnlockKey);

impl Node {
    /// Returns a node whose entries 1 to 3 are from the term 300 and the leader 2, as the raft adapters store them.
    fn new(then: impl FnOnce(&Store, LogId)) -> Self {
        let node = Self(tempfile::tempdir().unwrap(), UnlockKey::generate().unwrap());
        fs::File::create(node.path("key")).unwrap().write_all(node.1.to_text().as_bytes()).unwrap();
        let dir = NodeDir::new(node.path("node"), Identity::new("prod", "m1").unwrap(), drop);
        let store = dir.create(Protector::unlock_key(&node.1), &[("tls-key", b"PEM")]).unwrap();
        let (era, mut change) = (Era::of_leader(&[0xac, 2, 1, 2]), Change::new());
        for index in 1..=3 {
            change
                .push(LogId::new(index, era), |it| it.extend_from_slice(&[1, 0xac, 2, 1, 2, 0]))
                .unwrap();
        }
        store.apply(change).unwrap();
        then(&store, LogId::new(3, era));
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns the exit code and the words of the output.
    fn run(&self, line: &str) -> (i32, String) {
        let line = format!("{line} --unlock-key-file @/key");
        let words = Vec::from_iter(
            line.split(' ').map(|it| it.replace('@', self.0.path().to_str().unwrap())),
        );
        let ran = run(&Vec::from_iter(words.iter().map(String::as_str)), b"");
        let said = String::from_utf8(ran.stdout).unwrap();
        (ran.status.code().unwrap(), Vec::from_iter(said.split_whitespace()).join(" "))
    }

    fn back_up(&self) -> (i32, String) {
        self.run("store backup @/rescue --dir @/node/raft --keys @/node/keys --name raft")
    }
}

fn purge(store: &Store, last: LogId) {
    let mut change = Change::new();
    change.committed(last).purge(last);
    store.apply(change).unwrap();
}

#[test]
fn the_backup_names_its_term_and_index_and_has_no_attachment() {
    let only_a_snapshot = |store: &Store, last| {
        let mut snapshot = store.write_snapshot().unwrap();
        snapshot.write_all(&[b"state", &[1, 1, 0xac, 2, 1, 2, 3][..]].concat()).unwrap();
        store
            .install(snapshot.finish(last, &[1, 5, 0, 0, 0, 0, 0, 0, 0]).unwrap(), Change::new())
            .unwrap();
        purge(store, last);
    };
    for node in [Node::new(|_, _| ()), Node::new(only_a_snapshot)] {
        let keys = fs::read(node.path("node/keys/node.keys")).unwrap();
        for (code, said) in [node.back_up(), node.back_up(), node.run("restore @/rescue --verify")]
        {
            assert!(code == 0 && said.contains("term 300 index 3 "), "{said}");
        }
        assert_eq!(fs::read(node.path("node/keys/node.keys")).unwrap(), keys);
        let backup = StoreBackup::open(node.path("rescue")).unwrap().unlock(&node.1).unwrap();
        assert!(backup.keyring().status().attachments.is_empty());
    }
}

#[test]
fn a_store_that_no_restore_would_accept_is_refused() {
    let (purged, lossy) = (Node::new(purge), Node::new(|_, _| ()));
    // A store from a plain backup has an accepted loss.
    assert_eq!(lossy.back_up().0, 0);
    fs::remove_dir_all(lossy.path("node")).unwrap();
    let me = Identity::new("prod", "m1").unwrap();
    let keyring =
        Keyring::create(lossy.path("node/keys"), &me, Protector::unlock_key(&lossy.1), &[])
            .unwrap();
    let backup = StoreBackup::open(lossy.path("rescue")).unwrap().unlock(&lossy.1).unwrap();
    backup.restore(lossy.path("node/raft"), &keyring, Options::new("raft")).unwrap();
    drop(keyring);
    fs::remove_file(lossy.path("rescue")).unwrap();
    for node in [purged, lossy] {
        assert_eq!(node.back_up(), (1, String::new()));
        assert!(!node.path("rescue").exists());
        let keyring = Keyring::unlock(node.path("node/keys"), &me, &node.1).unwrap();
        let store = Store::open(node.path("node/raft"), &keyring, Options::new("raft").read_only());
        let refused = nodeseal_raft::backup_alone(&store.unwrap(), node.path("rescue"));
        assert!(matches!(
            refused,
            Err(Error::BackupRefused { why: BackupRefusal::Incomplete, .. })
        ));
    }
}

#[test]
fn an_embedded_store_and_another_file_are_left_alone() {
    let node = Node::new(|_, _| ());
    assert_eq!(node.run("store backup @/rescue --dir @/node --keys @/node/keys --name raft").0, 2);
    fs::copy(node.path("key"), node.path("rescue")).unwrap();
    assert_eq!(node.back_up().0, 1);
    assert_eq!(fs::read(node.path("rescue")).unwrap(), fs::read(node.path("key")).unwrap());
    fs::remove_file(node.path("key")).unwrap();
    assert_eq!(node.run("init --data-dir @/data").0, 0);
    assert_eq!(
        node.run("store backup @/other --dir @/data/log --keys @/data/keys --name cluster").0,
        1
    );
}
