//! Nodes that release ad94381 wrote. `tests/data/ad94381/generate.rs` shows what they hold.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use nodeseal::cluster::{Filter, NewSecret};
use nodeseal::fs::SimFs;
use nodeseal::id::SecretId;
use nodeseal::store::Options;
use nodeseal::time::Time;
use nodeseal::upgrade::{EarlierKeys, KeyFileUpgrade, OldStore, StoreUpgrade};
use nodeseal::{Error, Keyring, Misuse, Store, UnlockKey};
use nodeseal_openraft::upgrade::{ClusterReplay, Replay, convert, fold, log_end};
use nodeseal_openraft::{LogStore, SnapshotData};
use openraft::storage::RaftLogStorage;
use openraft::{CommittedLeaderId, EntryPayload, LogId, RaftLogReader, Vote};

use super::{Network, Types, at, identity};

openraft::declare_raft_types!(Plain: D = String, SnapshotData = SnapshotData);

/// A node whose key file is converted.
struct Node(SimFs, Keyring);

impl Node {
    fn of(dir: &Path, id: u64, keys: &KeyFileUpgrade<'_>) -> Self {
        let disk = SimFs::new();
        for (path, bytes) in nodeseal_testkit::tmpfs::files(dir) {
            disk.write_file(path.strip_prefix(dir).unwrap(), &bytes).unwrap();
        }
        let keyring = keys.run(at(&disk, "/keys"), &identity(id)).unwrap();
        Self(disk, keyring)
    }

    fn upgrade(&self) -> StoreUpgrade<'_> {
        StoreUpgrade::new(at(&self.0, "/raft"), &self.1, Options::new("raft").segment_size(8192))
    }

    fn open(&self) -> Store {
        let mut sweep = self.1.sweep().unwrap();
        sweep.shown("raft");
        sweep.finish_after(|| Ok(())).unwrap();
        assert!(self.1.release_earlier_deks().unwrap());
        Store::open(at(&self.0, "/raft"), &self.1, Options::new("raft").segment_size(8192)).unwrap()
    }
}

fn unpack() -> tempfile::TempDir {
    unpack_from("tests/data/ad94381/nodes.tar.xz")
}

fn unpack_from(archive: &str) -> tempfile::TempDir {
    let archive = format!("{}/{archive}", env!("CARGO_MANIFEST_DIR"));
    let (dir, mut tar) = (tempfile::tempdir().unwrap(), std::process::Command::new("tar"));
    tar.args(["--no-same-owner", "-xJf", &archive, "-C"]).arg(dir.path());
    assert!(tar.status().unwrap().success());
    dir
}

fn id(term: u64, node: u64, index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(term, node), index)
}

fn assert_misuse<T: std::fmt::Debug>(result: &Result<T, Error>) {
    assert!(matches!(result, Err(Error::Misuse(Misuse::State(_)))), "{result:?}");
}

#[tokio::test]
async fn an_old_node_keeps_its_ids_and_data() {
    let node = Node::of(&unpack().path().join("plain"), 1, &KeyFileUpgrade::new());
    assert_misuse(&node.upgrade().run());
    convert::<Plain>(node.upgrade()).unwrap();

    let store = node.open();
    let era = nodeseal_openraft::era::<Plain>(&CommittedLeaderId::new(2, 2)).unwrap();
    assert_eq!(store.state().committed, nodeseal::seal::LogId::new(5, era));
    let mut log = LogStore::<Plain>::new(store).unwrap();
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(3, 2)));
    assert_eq!(log.read_committed().await.unwrap(), Some(id(2, 2, 5)));
    assert_eq!(log.get_log_state().await.unwrap().last_purged_log_id, Some(id(1, 1, 2)));
    let found = log.try_get_log_entries(..).await.unwrap().into_iter();
    let found = found.map(|entry| match entry.payload {
        EntryPayload::Blank => (entry.log_id, String::new()),
        EntryPayload::Normal(data) => (entry.log_id, data),
        EntryPayload::Membership(it) => (entry.log_id, format!("{:?}", it.get_joint_config())),
    });
    let ids = [id(1, 1, 3), id(2, 2, 4), id(2, 2, 5), id(2, 2, 6)];
    let data = ["data 3", "", "[{1, 2, 3}]", "data 6"].map(str::to_owned);
    assert_eq!(found.collect::<Vec<_>>(), ids.into_iter().zip(data).collect::<Vec<_>>());
    let snapshot = log.snapshots().current::<Plain>().await.unwrap().unwrap();
    assert_eq!((snapshot.meta.last_log_id, &*snapshot.meta.snapshot_id), (Some(ids[0]), "old"));
    assert_eq!(snapshot.meta.last_membership.voter_ids().collect::<Vec<_>>(), [1, 2, 3]);
    let state = snapshot.snapshot.load(|reader| std::io::read_to_string(reader)).await.unwrap();
    assert_eq!(state, "the state");
}

async fn fold_and_elect() {
    let dir = unpack();
    let key = std::fs::read_to_string(dir.path().join("unlock.key")).unwrap();
    let key = UnlockKey::from_text(&key).unwrap();
    let keys = KeyFileUpgrade::new().unlock_key(&key);
    let nodes = [1, 2, 3].map(|n| Node::of(&dir.path().join(format!("m{n}")), n, &keys));
    let end = |Node(disk, keyring): &Node| {
        let keys = EarlierKeys::of(keyring).unwrap();
        log_end::<Types>(&OldStore::open(at(disk, "/raft"), &keys, "raft").unwrap()).unwrap()
    };
    let ends: BTreeMap<u64, _> = (1..).zip(nodes.iter().map(end)).collect();
    let (newest, lost) = (Some(id(3, 1, 9)), Some(id(2, 3, 11)));
    assert_eq!(Vec::from_iter(ends.values().map(|end| end.last_log_id)), [newest, newest, lost]);
    let run = |upgrade, n: u64, ends: &_| {
        fold::<Types>(upgrade, &n, ends, ClusterReplay::new(Some(&key)))
    };
    for (node, reason) in [(&nodes[0], "snapshot"), (&nodes[1], "commands")] {
        let refused = convert::<Types>(node.upgrade().dry_run());
        assert_misuse(&refused);
        assert!(refused.unwrap_err().to_string().contains(reason));
    }
    // Each pair is a manager, and the one whose end is given for it.
    let given = |pairs: &[(u64, u64)]| {
        BTreeMap::from_iter(pairs.iter().map(|(n, like)| (*n, ends[like].clone())))
    };
    let (alone, ahead_alone) = (given(&[(3, 3)]), given(&[(1, 1)]));
    let (behind, learner) = (given(&[(2, 3), (3, 3)]), given(&[(2, 3), (3, 3), (4, 1)]));
    let mut mistyped = ends.clone();
    mistyped.get_mut(&1).unwrap().last_log_id = Some(id(3, 1, 90));
    for wrong in [&alone, &behind, &mistyped] {
        assert_misuse(&run(nodes[0].upgrade().dry_run(), 1, wrong));
    }
    for wrong in [&alone, &ahead_alone, &learner] {
        assert_misuse(&run(nodes[2].upgrade(), 3, wrong));
    }

    let (network, mut managers) = (Network::default(), Vec::new());
    for (n, node) in (1..).zip(&nodes) {
        assert!(run(node.upgrade(), n, &ends).unwrap().was_needed);
    }
    let stores = nodes.each_ref().map(Node::open);
    let mut emptied = LogStore::<Types>::new(stores[2].clone()).unwrap();
    assert_eq!(emptied.read_vote().await.unwrap(), Some(Vote::new(5, 3)));
    drop(emptied);
    // The first majority needs the vote of the manager without a log.
    for (id, store) in [(1, &stores[0]), (3, &stores[2])] {
        managers.push(network.start(id, store.clone()).await);
    }
    while managers[0].sync().await.is_err() {}
    managers.push(network.start(2, stores[1].clone()).await);
    let new = NewSecret::new(SecretId::new("d").unwrap(), "d");
    let request = managers[0].view().payload_key().unwrap().create_secret(new, b"d1").unwrap();
    managers[0].propose("", request).await.unwrap();
    for manager in &managers {
        // A change of leader can fail a call.
        while manager.sync().await.is_err() {}
        assert!(manager.view().encode().expose() == managers[0].view().encode().expose());
        assert!(manager.view().lock_record().unwrap().is_locked());
        // It is older than the lock.
        assert!(manager.view().payload_keys()[0].exposed);
        let secrets = manager.view().secrets(&Filter::all());
        assert_eq!(secrets.len(), 4);
        for (secret, payload) in secrets.into_iter().zip([b"a2", b"b1", b"c1", b"d1"]) {
            let same = manager.run(move |replica| {
                let audit = &**replica.audit();
                replica.view().has_payload(&secret.id, payload, Time::default(), "", audit)
            });
            assert!(same.await.unwrap().unwrap());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_cluster_elects_a_leader_and_serves_its_secrets() {
    tokio::time::timeout(Duration::from_secs(180), fold_and_elect()).await.unwrap();
}

#[test]
fn a_replay_reports_the_payloads_that_never_opened() {
    let dir = unpack_from("../../tests/data/releases/ad94381/cluster/history.tar.xz");
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
    let (key, history) =
        (UnlockKey::from_text(read("history.key").trim()).unwrap(), read("history.txt"));
    let hex = history.trim_end().rsplit(' ').next().unwrap();
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    let mut unopened = Vec::new();
    let mut replay = ClusterReplay::new(Some(&key)).report_to(&mut unopened);
    replay.load(&Vec::from_iter((0..hex.len()).step_by(2).map(byte))).unwrap();
    replay.save(&mut std::io::sink()).unwrap();
    assert_eq!(unopened.len(), 1);
}
