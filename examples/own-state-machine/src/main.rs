//! The life of a key-value cluster with a state machine of its own: `cargo run -p own-state-machine`.
//!
//! Each line that it prints was checked. `rows.rs` and `node.rs` have all that a node needs of nodeseal.
#![allow(unreachable_pub, reason = "a program of several files")]

mod cluster;
mod network;
mod node;
mod rows;

use std::collections::BTreeMap;

use nodeseal::cluster::{Duty, KeyIntent};
use nodeseal::id::NodeId;
use nodeseal::secret::SecretBytes;
use nodeseal::{Protector, UnlockKey};
use openraft::BasicNode;
use serde_json::json;

use cluster::{Cluster, retry};
use network::Network;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Result {
    let dir = tempfile::tempdir()?;
    let cluster = Cluster { root: dir.path().to_owned(), network: Network::default() };
    let change = async |intent: KeyIntent| {
        retry(async || Ok(cluster.network.node(1)?.manager.change_keys("alice", &intent).await?))
            .await
    };
    let mut rows = BTreeMap::from([("web".to_owned(), json!({ "replicas": 3 }))]);
    let all_have = |rows: &_| cluster.nodes().iter().all(|node| *node.rows.lock() == *rows);
    let tls_of = |id| -> Result<_> {
        Ok(cluster.network.node(id)?.keyring.attachment("tls-key").ok_or("no TLS key")?)
    };

    // The operator saves each key before it is used.
    let first = UnlockKey::generate()?;
    for id in 1..=3 {
        cluster.create(id, Protector::unlock_key(&first)).await?;
    }
    let members = BTreeMap::from([1, 2, 3].map(|id| (id, BasicNode::default())));
    cluster.network.node(1)?.manager.raft().initialize(members).await?;
    cluster.put("web", rows["web"].clone()).await?;
    let is_done = cluster.maintain().await?.is_empty();
    fact("first start: three nodes have the row", is_done && all_have(&rows))?;

    let (tls, second) = (tls_of(1)?, UnlockKey::generate()?);
    for id in 1..=3 {
        cluster.stop(id).await?;
    }
    fact("restart: another key opens no node", cluster.opened_by(&second, &[1, 2, 3])?.is_empty())?;
    for id in 1..=3 {
        cluster.restart(id, &first).await?;
    }
    cluster.maintain().await?;
    let is_back = all_have(&rows) && tls_of(1)?.expose() == tls.expose();
    fact("restart: the unlock key brings back the row and the TLS key", is_back)?;

    cluster.stop(3).await?;
    change(KeyIntent::rotate(&second)).await?;
    change(KeyIntent::confirm(&second)).await?;
    let waits = cluster.maintain().await? == [Duty::AwaitManagers(vec![NodeId::new("m3")?])];
    let lags = cluster.opened_by(&first, &[1, 2, 3])? == [3];
    fact("rotation: m3 is down and still has the old key, which is a duty", waits && lags)?;
    cluster.restart(3, &first).await?;
    let is_done = cluster.maintain().await?.is_empty();
    let is_dead = cluster.opened_by(&first, &[1, 2, 3])?.is_empty();
    fact("rotation: m3 is back, and the old key opens no node", is_done && is_dead)?;

    let (third, fourth) = (UnlockKey::generate()?, UnlockKey::generate()?);
    change(KeyIntent::leak(&third)).await?;
    let asks = matches!(cluster.maintain().await?.first(), Some(Duty::Replace(_)));
    let is_dead = cluster.opened_by(&second, &[1, 2, 3])?.is_empty();
    fact("leak: the leaked key opens no node, and new TLS keys are due", asks && is_dead)?;
    for node in cluster.nodes() {
        node.keyring.attach("tls-key", tls_key()?.expose())?;
    }
    fact("leak: one more unlock key is due", cluster.maintain().await? == [Duty::ChangeUnlockKey])?;
    change(KeyIntent::rotate(&fourth)).await?;
    change(KeyIntent::confirm(&fourth)).await?;
    fact("leak: no duty is left", cluster.maintain().await?.is_empty())?;

    cluster.join(4).await?;
    cluster.maintain().await?;
    let is_locked = cluster.opened_by(&fourth, &[4])? == [4];
    fact("join: m4 has the row, under a key that it never saw", is_locked && all_have(&rows))?;

    rows.insert("db".to_owned(), json!({ "password": "hunter2" }));
    cluster.put("db", rows["db"].clone()).await?;
    let path = dir.path().join("m2.backup");
    retry(async || Ok(cluster.network.node(2)?.manager.backup_without_attachments(&path).await?))
        .await?;
    for id in 1..=4 {
        cluster.stop(id).await?;
    }

    let fifth = UnlockKey::generate()?;
    let (store, state) = cluster.home(5)?.restore(&path, &fourth, &fifth, tls_key()?.expose())?;
    cluster.start(5, store, state).await?;
    cluster.join(6).await?;
    cluster.join(7).await?;
    let is_done = cluster.maintain().await?.is_empty();
    fact("restore: three new nodes have both rows of the backup", is_done && all_have(&rows))?;
    let is_dead = cluster.opened_by(&fourth, &[5, 6, 7])?.is_empty();
    let opens = cluster.opened_by(&fifth, &[5, 6, 7])? == [5, 6, 7];
    fact("restore: the new key opens them, and the backup's does not", is_dead && opens)?;
    for id in 5..=7 {
        cluster.stop(id).await?;
    }
    Ok(())
}

/// Returns random bytes in place of a private key from your TLS library.
fn tls_key() -> nodeseal::Result<SecretBytes> {
    Ok(UnlockKey::generate()?.to_text().as_bytes().into())
}

fn fact(text: &str, holds: bool) -> Result {
    if !holds {
        return Err(format!("not true: {text}").into());
    }
    println!("{text}");
    Ok(())
}

#[test]
fn every_fact_of_the_life_cycle_holds() -> Result {
    main()
}
