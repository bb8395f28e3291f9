//! The life of a key-value cluster with a state machine of its own: `cargo run -p own-state-machine`.
//!
//! Each line that it prints was checked. `rows.rs` has the state machine, `node.rs` the start of a node, and
//! `operator.rs` the commands that make one. The key service is an in-process stand-in.
#![allow(unreachable_pub, reason = "a program of several files")]

mod cluster;
mod key_service;
mod network;
mod node;
mod operator;
mod rows;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use nodeseal::UnlockKey;
use nodeseal::cluster::{Duty, KeyIntent};
use nodeseal::id::NodeId;
use nodeseal::secret::SecretBytes;
use nodeseal::store::StoreBackup;
use serde_json::json;

use cluster::{Cluster, retry};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Result {
    let dir = tempfile::tempdir()?;
    let cluster = Cluster::new(dir.path().to_owned());
    let change = |intent| cluster.change_keys(intent);
    let mut rows = BTreeMap::from([("web".to_owned(), json!({ "replicas": 3 }))]);
    let all_have = |rows: &_| cluster.nodes().iter().all(|node| *node.rows.lock() == *rows);
    let tls_of =
        |id| -> Result<_> { Ok(cluster.keyring(id)?.attachment("tls-key").ok_or("no TLS key")?) };

    println!("the key service is a stand-in inside this process");
    // The operator saves each key before it is used.
    let first = UnlockKey::generate()?;
    cluster.found(1, &first).await?;
    cluster.join(2).await?;
    cluster.join(3).await?;
    cluster.put("web", rows["web"].clone()).await?;
    let is_done = cluster.maintain().await?.is_empty();
    fact("first start: three nodes have the row", is_done && all_have(&rows))?;

    let (tls, second) = (tls_of(1)?, UnlockKey::generate()?);
    let is_back = cluster.reboot().await? && all_have(&rows) && tls_of(1)?.expose() == tls.expose();
    fact("reboot: without a typed key, the row and the TLS key are back", is_back)?;
    fact("reboot: another key opens no node", cluster.opened_by(&second, &[1, 2, 3])?.is_empty())?;

    let deks_of = |id| -> Result<_> {
        Ok(Vec::from_iter(cluster.keyring(id)?.status().deks.iter().map(|dek| dek.id)))
    };
    for id in 1..=3 {
        let old = deks_of(id)?;
        cluster.stop(id).await?;
        // In place of the default, which is 30 days.
        let dir = cluster.dir(id)?.rotate_after(Some(Duration::from_secs(1)));
        cluster.start_in(id, dir, None).await?;
        let is_gone = || Ok(deks_of(id)?.iter().all(|dek| !old.contains(dek)));
        retry(async || {
            is_gone().and_then(|it| if it { Ok(()) } else { Err("no rotation".into()) })
        })
        .await?;
    }
    let is_back = cluster.reboot().await? && all_have(&rows);
    fact("age: each node has replaced its DEK by itself, and the row is still there", is_back)?;

    cluster.stop(3).await?;
    change(KeyIntent::rotate(&second)).await?;
    change(KeyIntent::confirm(&second)).await?;
    let waits = cluster.maintain().await? == [Duty::AwaitManagers(vec![NodeId::new("m3")?])];
    let lags = cluster.opened_by(&first, &[1, 2, 3])? == [3];
    fact("rotation: m3 is down and still has the old key, which is a duty", waits && lags)?;
    cluster.start(3, None).await?;
    let is_done = cluster.maintain().await?.is_empty();
    let is_dead = cluster.opened_by(&first, &[1, 2, 3])?.is_empty();
    fact("rotation: m3 is back unattended, and the old key opens no node", is_done && is_dead)?;

    let (third, fourth) = (UnlockKey::generate()?, UnlockKey::generate()?);
    change(KeyIntent::leak(&third)).await?;
    let asks = matches!(cluster.maintain().await?.first(), Some(Duty::Replace(_)));
    let is_dead = cluster.opened_by(&second, &[1, 2, 3])?.is_empty();
    fact("leak: the leaked key opens no node, and new TLS keys are due", asks && is_dead)?;
    fact(
        "leak: no node renews its exposed slot, and each alerts",
        cluster.pass_a_day()? == [1, 2, 3],
    )?;
    for id in 1..=3 {
        cluster.keyring(id)?.attach("tls-key", tls_key()?.expose())?;
        cluster.dir(id)?.enroll(&cluster.keyring(id)?, "key-service")?;
    }
    fact("leak: the operator enrolls the key service again", cluster.pass_a_day()?.is_empty())?;
    fact("leak: one more unlock key is due", cluster.maintain().await? == [Duty::ChangeUnlockKey])?;
    change(KeyIntent::rotate(&fourth)).await?;
    change(KeyIntent::confirm(&fourth)).await?;
    fact("leak: no duty is left", cluster.maintain().await?.is_empty())?;

    cluster.join(4).await?;
    cluster.maintain().await?;
    let is_locked = cluster.opened_by(&fourth, &[4])? == [4];
    fact("join: m4 has the row, under a key that it never saw", is_locked && all_have(&rows))?;

    let is_back = cluster.reboot().await? && all_have(&rows);
    fact("reboot: after the leak, all four nodes are back unattended", is_back)?;

    cluster.stop(4).await?;
    cluster.service.state().newest = 1;
    let is_quiet = cluster.pass_a_day()?.is_empty();
    cluster.service.state().oldest = 1;
    cluster.start(4, Some(&fourth)).await?;
    let alerts = is_quiet && cluster.pass_a_day()? == [4];
    fact("key service: its old key is retired, and only m4, which was down, alerts", alerts)?;
    cluster.dir(4)?.enroll(&cluster.keyring(4)?, "key-service")?;
    fact(
        "key service: the operator enrolls m4, and all reboot unattended",
        cluster.reboot().await?,
    )?;

    rows.insert("db".to_owned(), json!({ "password": "hunter2" }));
    cluster.put("db", rows["db"].clone()).await?;
    let path = dir.path().join("m2.backup");
    retry(async || Ok(cluster.peers.node(2)?.manager.backup(&path).await?)).await?;
    cluster.stop_all().await?;

    let fifth = UnlockKey::generate()?;
    let backup = StoreBackup::open(&path)?.unlock(&fourth)?;
    operator::restore(
        (5, "m5:7000"),
        &cluster.dir(5)?,
        &cluster.anchor(5),
        backup,
        &fifth,
        tls_key()?.expose(),
    )?;
    cluster.start(5, None).await?;
    cluster.join(6).await?;
    cluster.join(7).await?;
    let is_done = cluster.maintain().await?.is_empty();
    fact("restore: three new nodes have both rows of the backup", is_done && all_have(&rows))?;
    let is_dead = cluster.opened_by(&fourth, &[5, 6, 7])?.is_empty();
    let opens = cluster.opened_by(&fifth, &[5, 6, 7])? == [5, 6, 7];
    fact("restore: the new key opens them, and the backup's does not", is_dead && opens)?;
    fact("restore: they reboot unattended", cluster.reboot().await? && all_have(&rows))?;

    let sixth = UnlockKey::generate()?;
    for node in cluster.nodes() {
        operator::remove_provider(node.manager.keyring(), fifth.to_text().parse()?)?;
    }
    change(KeyIntent::leak(&sixth)).await?;
    cluster.maintain().await?;
    for id in cluster.stop_all().await? {
        cluster.start(id, Some(&sixth)).await?;
    }
    let stays_out = cluster.alerted() == [5, 6, 7] && cluster.pass_a_day()? == [5, 6, 7];
    fact("leak of the key service: all nodes alert, and none enrolls by itself", stays_out)?;
    cluster.stop_all().await.map(drop)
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
