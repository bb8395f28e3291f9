//! The manual's state machine on redb, through a leak and a restart.
#![allow(unreachable_pub, clippy::unwrap_used, reason = "a test of several files")]

#[allow(dead_code, reason = "only its commands are used")]
#[path = "../../src/rows.rs"]
mod rows;
mod table;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use nodeseal::cluster::KeyIntent;
use nodeseal::keyring::Way;
use nodeseal::{Identity, NodeDir, Protector, UnlockKey};
use nodeseal_openraft10::{Application, Json, Network, Transport, WithKeys, config, unlock};
use openraft::BasicNode;
use serde_json::json;

use rows::{Command, Put, Types};
use table::Table;

type Manager = nodeseal_openraft10::Manager<Types, Network<Alone>, WithKeys<Types, Table>>;
type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

struct Alone;

impl Transport<Types> for Alone {
    type Connection = ();

    async fn connect(&self, _: &u64, _: &BasicNode) -> io::Result<()> {
        Err(io::ErrorKind::NotConnected.into())
    }

    async fn call(&self, (): &mut (), _: &[u8]) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::NotConnected.into())
    }
}

async fn start(dir: &NodeDir, path: &Path, key: &UnlockKey) -> Result<(Manager, Table)> {
    let (id, network, key) =
        (1, Network::new(Alone), Some(Way::read_saved(key.to_text().as_bytes())?));
    let keyring = unlock(dir, key).await?;
    let table = Table::open(&path.join("rows.redb"), keyring.row_keys(Some(path)))?;
    let manager = Manager::open_with(id, config().into(), network, dir, keyring, table.clone());
    Ok((manager.await?, table))
}

async fn put(manager: &Manager, n: usize) {
    let put = Put { key: format!("tenant/{n:09}"), value: json!(format!("private {n:092}")) };
    manager.write(Command::Own(Json::new(&put).unwrap())).await.unwrap().unwrap();
}

/// Returns the longest write during a leak and its maintenance.
async fn leak_with(count: usize) -> Duration {
    let (root, [old, new]) =
        (tempfile::tempdir().unwrap(), [(); 2].map(|()| UnlockKey::generate().unwrap()));
    let dir = NodeDir::new(root.path(), Identity::new("prod", "m1").unwrap(), drop);
    dir.create(Protector::unlock_key(&old), &[]).unwrap();
    let (manager, table) = start(&dir, root.path(), &old).await.unwrap();
    manager.raft().initialize(BTreeMap::from([(1, BasicNode::default())])).await.unwrap();
    manager.maintain().await.unwrap();
    let mut clients = tokio::task::JoinSet::new();
    for (first, manager) in (0..1000).map(|it| (it, manager.clone())) {
        clients.spawn(async move {
            for n in (first..count).step_by(1000) {
                put(&manager, n).await;
            }
        });
    }
    clients.join_all().await;

    let (intent, mut longest) = (KeyIntent::leak(&new), Duration::ZERO);
    let writes = async {
        loop {
            let begun = Instant::now();
            put(&manager, 0).await;
            longest = longest.max(begun.elapsed());
        }
    };
    tokio::select! {
        changed = manager.change_keys("alice", &intent) => drop(changed.unwrap()),
        () = writes => {}
    }
    assert_eq!(manager.keyring().status().exposed(), []);
    manager.stop().await.unwrap();
    drop(table);
    // A snapshot may still read it.
    let file = root.path().join("rows.redb");
    while redb::Database::open(&file).is_err() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(!std::fs::read(file).unwrap().windows(8).any(|it| it == b"private "));
    let (manager, table) = start(&dir, root.path(), &new).await.unwrap();
    let last = table.get(&format!("tenant/{:09}", count - 1)).unwrap();
    assert_eq!(last, Some(json!(format!("private {:092}", count - 1))));
    manager.stop().await.unwrap();
    longest
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_outlast_a_leak_and_a_restart() {
    leak_with(100).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_does_not_start_on_another_nodes_database() {
    let (key, roots) =
        (UnlockKey::generate().unwrap(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
    let dirs =
        [0, 1].map(|n| NodeDir::new(roots[n].path(), Identity::new("prod", "m1").unwrap(), drop));
    for (dir, root) in dirs.iter().zip(&roots) {
        dir.create(Protector::unlock_key(&key), &[]).unwrap();
        let (manager, _) = start(dir, root.path(), &key).await.unwrap();
        manager.raft().initialize(BTreeMap::from([(1, BasicNode::default())])).await.unwrap();
        manager.maintain().await.unwrap();
        put(&manager, 0).await;
        manager.stop().await.unwrap();
    }
    let copy = tempfile::tempdir().unwrap();
    let mut file = std::fs::File::create(copy.path().join("rows.redb")).unwrap();
    io::copy(&mut std::fs::File::open(roots[0].path().join("rows.redb")).unwrap(), &mut file)
        .unwrap();
    let keyring = unlock(&dirs[1], Some(Way::key(key))).await.unwrap();
    assert!(Table::open(&copy.path().join("rows.redb"), keyring.row_keys(None)).is_err());
}

#[test]
fn snapshots_of_json_lines_still_load() {
    let root = tempfile::tempdir().unwrap();
    let dir = NodeDir::new(root.path(), Identity::new("prod", "m1").unwrap(), drop);
    let store = dir.create(Protector::unlock_key(&UnlockKey::generate().unwrap()), &[]).unwrap();
    store.keyring().manage_rows();
    let keys = store.keyring().row_keys(None);
    let mut table = Table::open(&root.path().join("rows.redb"), keys).unwrap();
    let lines = "{\"key\":\"a\",\"value\":[1]}\n{\"key\":\"b\",\"value\":\"x\"}\n";
    table.load(&mut lines.as_bytes(), 7).unwrap();
    assert_eq!(["a", "b"].map(|key| table.get(key).unwrap()), [Some(json!([1])), Some(json!("x"))]);
    // An empty table was saved as nothing.
    table.load(&mut io::empty(), 8).unwrap();
    assert_eq!((table.get("a").unwrap(), table.applied().unwrap()), (None, Some(8)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "by hand: it prints the pause of a leak, so pass --release and --nocapture"]
async fn pause() {
    for count in [100_000, 1_000_000] {
        println!("{count} rows: the longest write took {:?}", leak_with(count).await);
    }
}
