//! A plaintext cluster moves to a sealed log while a client writes, and back: `cargo run -p move-in`.
//!
//! Each line that it prints was checked. `old` is the program before the move, and `sealed` the one after it.
//! `sealed/moving.rs` has the start, the commands for new nodes, and the export.
#![allow(unreachable_pub, reason = "a program of several files")]

mod cluster;
mod old;
mod sealed;
mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fs, io};

use nodeseal::cluster::KeyIntent;
use nodeseal::store::StoreBackup;
use nodeseal::{Error, Protector, UnlockKey};
use nodeseal_openraft10::{LogRefusal, ManagerError};
use openraft::{Config, SnapshotPolicy};
use serde_json::Value;

use cluster::{Cluster, RESTORED, address, identity, plaintext_files, retry};
use sealed::{Manager, moving};

type Result<T = (), E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// The nodes that move in, and then two that join.
const NODES: [u64; 5] = [1, 2, 3, 4, 5];

#[tokio::main]
async fn main() -> Result {
    let root = tempfile::tempdir()?;
    let cluster = Cluster { root: root.path().to_owned(), ..Cluster::default() };
    let network = &cluster.network;
    let report = async |step: &str| -> Result {
        println!(
            "{step}: every node has the {} acknowledged rows",
            cluster.rows_everywhere().await?
        );
        Ok(())
    };

    for id in 1..=3 {
        fs::create_dir(cluster.dir(id))?;
        old::start(id, &cluster.dir(id), network).await?;
    }
    let nodes = BTreeMap::from([1, 2, 3].map(|id| (id, address(id))));
    network.call::<()>(1, "initialize", nodes).await?;
    let client = tokio::spawn(cluster.clone().write("row"));
    report("in plaintext").await?;

    // One key for all nodes, which the operator saves first.
    let first = UnlockKey::generate()?;
    let move_in = async |id| {
        moving::create_keys(&cluster.dir(id), &identity(id)?, Protector::unlock_key(&first))?;
        cluster.start_sealed(id, &first).await
    };
    cluster.leave_behind(1).await?;
    let m1 = move_in(1).await?;
    report("m1 has moved, and got an old node's snapshot").await?;
    network.stop(2).await?;
    let m2 = move_in(2).await?;
    report("m2 has moved").await?;
    let early = [m1.sync().await, m2.backup(root.path().join("early.backup")).await.map(drop)];
    let are_refused = early.iter().all(|it| matches!(it, Err(ManagerError::Migrating)));
    fact("while m3 runs the old program, calls that write a key command are refused", are_refused)?;
    cluster.leave_behind(3).await?;
    old::start(3, &cluster.dir(3), network).await?;
    report("the old m3 got a sealed node's snapshot").await?;
    let m4 = cluster.join(4, &m1, &first).await?;
    report("m4 has joined before the first key command").await?;
    network.stop(3).await?;
    let mut managers = vec![m1, m2, m4, move_in(3).await?];
    report("m3 has moved").await?;

    let has_keys = |manager: &Manager| manager.view().lock_record().is_some();
    fact("no node has written the cluster's keys yet", !managers.iter().any(has_keys))?;

    // Only now can every node read key commands.
    cluster.all_moved.store(true, Ordering::Relaxed);
    managers.clear();
    for id in 1..=4 {
        network.stop(id).await?;
        managers.push(cluster.start_sealed(id, &first).await?);
    }
    retry(async || Ok(managers.iter().all(has_keys).then_some(()).ok_or("there are no keys")?))
        .await?;
    report("all have restarted with the maintenance, which has written the keys").await?;
    let second = UnlockKey::generate()?;
    for intent in [KeyIntent::rotate(&second), KeyIntent::confirm(&second)] {
        retry(async || Ok(managers[0].change_keys("alice", &intent).await?)).await?;
    }
    maintain(&managers).await?;
    report("the unlock key is rotated, and no duty is left").await?;
    managers.push(cluster.join(5, &managers[0], &second).await?);
    maintain(&managers).await?;
    report("m5 has joined with the lock record").await?;
    let members: Value = network.call(1, "members", ()).await?;

    drop(managers);
    let mut refusals = 0;
    for id in NODES {
        network.stop(id).await?;
        cluster.unlock(id, &second)?;
        refusals += usize::from(matches!(cluster.unlock(id, &first), Err(Error::WrongKey)));
        refusals += usize::from(is_unreadable(old::start(id, &cluster.dir(id), network).await));
    }
    fact("stopped: neither the old key nor the old program opens a node", refusals == 10)?;
    fact("three files still show a secret", plaintext_files(root.path())? == 3)?;
    NODES.into_iter().try_for_each(|id| fs::remove_file(cluster.dir(id).join(moving::KEPT)))?;
    fact("without the old logs, none does", plaintext_files(root.path())? == 0)?;
    let mut managers = Vec::new();
    for id in NODES {
        managers.push(cluster.start_sealed(id, &second).await?);
    }
    report("the moved and the joined nodes have restarted").await?;
    maintain(&managers).await?;
    let (path, saved) = (root.path().join("m1.backup"), cluster.acknowledged.lock().clone());
    retry(async || Ok(managers[0].backup(&path).await?)).await?;

    // After a key command, all nodes export before any starts.
    drop(managers);
    let mut refusals = 0;
    for id in NODES {
        network.stop(id).await?;
        moving::export(&cluster.dir(id), &cluster.unlock(id, &second)?).await?;
        refusals += usize::from(is_exported(cluster.start_sealed(id, &second).await));
    }
    fact("exported: no sealed node starts", refusals == 5)?;
    for id in NODES {
        old::start(id, &cluster.dir(id).join("back"), network).await?;
    }
    report("back on the old program").await?;
    fact("the members are as before", members == network.call::<Value>(1, "members", ()).await?)?;
    client.abort();
    let _ = client.await;
    for id in NODES {
        network.stop(id).await?;
    }

    let (id, third) = (RESTORED, UnlockKey::generate()?);
    let (dir, backup) = (cluster.dir(id), StoreBackup::open(&path)?.unlock(&second)?);
    fs::create_dir(&dir)?;
    moving::restore(&dir, &identity(id)?, id, address(id), backup, &third).await?;
    let is_barred = is_unreadable(old::start(id, &dir, network).await);
    fact("m6 is restored from a backup, and the old program does not open it", is_barred)?;
    *cluster.acknowledged.lock() = saved;
    let client = tokio::spawn(cluster.clone().write("later row"));
    for step in ["m6 has started", "m6 has restarted"] {
        maintain(&[cluster.start_sealed(id, &third).await?]).await?;
        report(step).await?;
        network.stop(id).await?;
    }
    client.abort();
    Ok(())
}

/// Does at once what each node's timer would, until no duty is left.
async fn maintain(managers: &[Manager]) -> Result {
    retry(async || {
        let mut duties = Vec::new();
        for manager in managers {
            manager.maintain().await?;
            duties.extend(manager.duties().await?);
        }
        duties.first().map_or(Ok(()), |duty| Err(duty.to_string().into()))
    })
    .await
}

fn config() -> Result<Arc<Config>> {
    let config = Config {
        // Far more often than in production, so that the move meets snapshots.
        snapshot_policy: SnapshotPolicy::LogsSinceLast(30),
        max_in_snapshot_log_to_keep: 5,
        ..nodeseal_openraft10::config()
    };
    Ok(config.validate()?.into())
}

/// Returns `true` if redb has refused the text that took the old log's place.
fn is_unreadable<T>(started: Result<T>) -> bool {
    started.is_err_and(|error| error.to_string().contains("invalid data"))
}

fn is_exported(started: Result<Manager>) -> bool {
    let error = started.err().and_then(|error| error.downcast::<io::Error>().ok());
    error.is_some_and(|error| matches!(error.downcast(), Ok(LogRefusal::Exported)))
}

fn fact(text: &str, holds: bool) -> Result {
    holds.then(|| println!("{text}")).ok_or_else(|| format!("not true: {text}").into())
}
