//! The nodes of one process, as an operator and a client see them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nodeseal::keyring::Way;
use nodeseal::{Identity, Keyring, Protector, UnlockKey};
use openraft::BasicNode;
use tokio::time::{sleep, timeout};

use crate::Result;
use crate::old::{Map, Put, Rows};
use crate::sealed::{self, Manager, moving};
use crate::wire::Network;

/// The id of the node that is restored, which is the last one.
pub const RESTORED: u64 = 6;
/// The value of every row.
const SECRET: &str = "hunter2-hunter2";

#[derive(Clone, Default)]
pub struct Cluster {
    pub root: PathBuf,
    pub network: Network,
    pub acknowledged: Rows,
    /// The setting with which nodes start from now on.
    pub all_moved: Arc<AtomicBool>,
}

/// Repeats a call that an election, or a node that is behind, can fail.
pub async fn retry<T>(call: impl AsyncFn() -> Result<T>) -> Result<T> {
    for _ in 0..600 {
        if let Ok(done) = call().await {
            return Ok(done);
        }
        sleep(Duration::from_millis(100)).await;
    }
    call().await
}

impl Cluster {
    pub fn dir(&self, id: u64) -> PathBuf {
        self.root.join(format!("m{id}"))
    }

    pub fn unlock(&self, id: u64, key: &UnlockKey) -> nodeseal::Result<Keyring> {
        Keyring::unlock(self.dir(id).join("keys"), &identity(id)?, key)
    }

    pub async fn start_sealed(&self, id: u64, key: &UnlockKey) -> Result<Manager> {
        let key = Way::read_saved(key.to_text().as_bytes())?;
        let all_moved = self.all_moved.load(Ordering::Relaxed);
        sealed::start(id, &self.dir(id), Some(key), all_moved, &self.network).await
    }

    /// Makes a new node, starts it and adds it as a voter. `member` has no lock record before the first key command.
    pub async fn join(&self, id: u64, member: &Manager, key: &UnlockKey) -> Result<Manager> {
        let protector = match member.view().lock_record() {
            Some(record) => Protector::lock_record(record),
            None => Protector::unlock_key(key),
        };
        fs::create_dir(self.dir(id))?;
        moving::join(&self.dir(id), &identity(id)?, protector).await?;
        let manager = self.start_sealed(id, key).await?;
        retry(async || {
            let leader = member.raft().current_leader().await.ok_or("there is no leader")?;
            Ok(self.network.call::<()>(leader, "add", (id, address(id))).await?)
        })
        .await?;
        Ok(manager)
    }

    /// Writes rows until it is canceled, to whichever node takes them.
    pub async fn write(self, name: &str) {
        for (n, id) in (1..=RESTORED).cycle().enumerate() {
            let put = Put { key: format!("{name} {n}"), value: Some(SECRET.to_owned()) };
            let reply = self.network.call::<Option<String>>(id, "put", &put);
            if let Ok(Ok(None)) = timeout(Duration::from_secs(5), reply).await {
                self.acknowledged.put(put);
            }
            sleep(Duration::from_millis(3)).await;
        }
    }

    /// Waits until more rows are acknowledged, and every node has all of them. Returns their number.
    pub async fn rows_everywhere(&self) -> Result<usize> {
        let before = self.acknowledged.lock().len();
        let more = || Some(self.acknowledged.lock().clone()).filter(|rows| rows.len() > before + 5);
        let wanted = retry(async || Ok(more().ok_or("the cluster takes no writes")?)).await?;
        for id in self.network.running() {
            retry(async || {
                let rows: Map = self.network.call(id, "rows", ()).await?;
                let lost = wanted.iter().find(|(key, value)| rows.get(*key) != Some(value));
                lost.map_or(Ok(()), |(key, _)| Err(format!("m{id} lacks {key}").into()))
            })
            .await?;
        }
        Ok(wanted.len())
    }

    /// Stops a node, and waits until the others can only send it a snapshot.
    pub async fn leave_behind(&self, stopped: u64) -> Result {
        self.network.stop(stopped).await?;
        for id in self.network.running() {
            let last: u64 = self.network.call(id, "last", ()).await?;
            retry(async || match self.network.call::<u64>(id, "purged", ()).await? > last + 5 {
                true => Ok(()),
                false => Err("the log is not purged".into()),
            })
            .await?;
        }
        Ok(())
    }
}

pub fn address(id: u64) -> BasicNode {
    BasicNode::new(format!("m{id}:7000"))
}

pub fn identity(id: u64) -> nodeseal::Result<Identity> {
    Identity::new("prod", &format!("m{id}"))
}

/// Counts the files at or below `path` that show a row's value.
pub fn plaintext_files(path: &Path) -> Result<usize> {
    if path.is_dir() {
        return fs::read_dir(path)?.map(|entry| plaintext_files(&entry?.path())).sum();
    }
    Ok(String::from_utf8_lossy(&fs::read(path)?).contains(SECRET).into())
}
