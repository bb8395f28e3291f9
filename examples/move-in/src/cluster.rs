//! The nodes of one process, as an operator and a client see them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nodeseal::{Identity, Keyring, Protector, UnlockKey};
use tokio::time::{sleep, timeout};

use crate::Result;
use crate::old::{Map, Put, Rows};
use crate::sealed::{self, Manager};
use crate::wire::Network;

pub const NODES: [u64; 3] = [1, 2, 3];
/// The value of every row.
const SECRET: &str = "hunter2-hunter2";

#[derive(Clone, Default)]
pub struct Cluster {
    pub root: PathBuf,
    pub network: Network,
    pub acknowledged: Rows,
}

/// Repeats a call that an election, a node that is behind, or one that is still closing its files can fail.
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

    pub fn create_keys(&self, id: u64, key: &UnlockKey) -> nodeseal::Result<Keyring> {
        Keyring::create(self.dir(id).join("keys"), &identity(id)?, Protector::unlock_key(key), &[])
    }

    pub fn unlock(&self, id: u64, key: &UnlockKey) -> nodeseal::Result<Keyring> {
        Keyring::unlock(self.dir(id).join("keys"), &identity(id)?, key)
    }

    pub async fn start_sealed(&self, id: u64, key: &UnlockKey) -> Result<Manager> {
        sealed::start(id, &self.dir(id), &self.unlock(id, key)?, &self.network).await
    }

    /// Writes rows until it is canceled, to whichever node takes them.
    pub async fn write(self) {
        for (n, id) in NODES.into_iter().cycle().enumerate() {
            let put = Put { key: format!("row {n}"), value: Some(SECRET.to_owned()) };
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
        for id in NODES {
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
        for id in NODES.into_iter().filter(|id| *id != stopped) {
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

fn identity(id: u64) -> nodeseal::Result<Identity> {
    Identity::new("prod", &format!("m{id}"))
}

/// Counts the files at or below `path` that show a row's value.
pub fn plaintext_files(path: &Path) -> Result<usize> {
    if path.is_dir() {
        return fs::read_dir(path)?.map(|entry| plaintext_files(&entry?.path())).sum();
    }
    Ok(String::from_utf8_lossy(&fs::read(path)?).contains(SECRET).into())
}
