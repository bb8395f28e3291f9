//! The nodes of one process, as an operator and a client handle them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use nodeseal::cluster::Duty;
use nodeseal::{Error, Keyring, LockPolicy, Opened, Protector, Store, UnlockKey};
use nodeseal_openraft10::Json;
use openraft::{BasicNode, ChangeMembers};
use serde_json::Value;

use crate::network::Network;
use crate::node::{Home, Manager, Node};
use crate::rows::{Command, Put, Rows};
use crate::{Result, tls_key};

pub struct Cluster {
    pub root: PathBuf,
    pub network: Network,
}

/// Repeats a call that an election, or a node that is still closing its files, can fail.
pub async fn retry<T>(call: impl AsyncFn() -> Result<T>) -> Result<T> {
    for _ in 0..100 {
        if let Ok(done) = call().await {
            return Ok(done);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    call().await
}

impl Cluster {
    pub fn home(&self, id: u64) -> Result<Home> {
        Home::new(&self.root, id)
    }

    pub fn nodes(&self) -> Vec<Node> {
        self.network.up().values().cloned().collect()
    }

    pub async fn leader(&self) -> Result<Manager> {
        let find = || self.nodes().into_iter().find(|node| node.manager.raft().is_leader());
        retry(async || Ok(find().ok_or("there is no leader")?.manager)).await
    }

    pub async fn start(&self, id: u64, store: Store, rows: Rows) -> Result {
        let node = self.home(id)?.start(store, rows, self.network.clone()).await?;
        self.network.up().insert(id, node);
        Ok(())
    }

    pub async fn create(&self, id: u64, protector: Protector) -> Result {
        let home = self.home(id)?;
        let keyring = home.create(protector, tls_key()?.expose())?;
        self.start(id, home.store(&keyring)?, Rows::default()).await
    }

    pub async fn restart(&self, id: u64, key: &UnlockKey) -> Result {
        let home = self.home(id)?;
        retry(async || self.start(id, home.store(&home.unlock(key)?)?, Rows::default()).await).await
    }

    pub async fn stop(&self, id: u64) -> Result {
        let node = self.network.up().remove(&id).ok_or("the node is down")?;
        Ok(node.manager.stop().await?)
    }

    pub async fn join(&self, id: u64) -> Result {
        let view = self.leader().await?.view();
        let record = view.lock_record().ok_or("the cluster is not locked")?;
        self.create(id, Protector::lock_record(record)).await?;
        retry(async || {
            let leader = self.leader().await?;
            leader.raft().add_learner(id, BasicNode::default(), true).await?;
            let voter = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
            Ok(leader.raft().change_membership(voter, false).await.map(drop)?)
        })
        .await
    }

    pub async fn put(&self, key: &str, value: Value) -> Result {
        let command = Command::Put(Json::new(&Put { key: key.to_owned(), value })?);
        let write = async || Ok(self.leader().await?.raft().client_write(command.clone()).await?);
        retry(write).await.map(drop)
    }

    /// Does what each node's timer would, and returns the duties that are left on any of them.
    pub async fn maintain(&self) -> Result<Vec<Duty>> {
        let (nodes, mut duties) = (self.nodes(), Vec::new());
        // The leader acts on the reports of the first round.
        for node in nodes.iter().chain(&nodes) {
            retry(async || Ok(node.manager.maintain().await?)).await?;
        }
        for node in &nodes {
            retry(async || Ok(node.manager.sync().await?)).await?;
            duties.extend(node.manager.duties().await?);
        }
        duties.dedup();
        Ok(duties)
    }

    /// Returns the nodes among `ids` whose key file opens with `key`.
    pub fn opened_by(&self, key: &UnlockKey, ids: &[u64]) -> Result<Vec<u64>> {
        let mut opened = Vec::new();
        for &id in ids {
            let Home { dir, me, .. } = self.home(id)?;
            let tried = match Keyring::open_read_only(dir.join("keys"), &me, LockPolicy::Locked)? {
                Opened::Locked(locked) => locked.unlock(key).map_err(Error::from),
                Opened::Unlocked(keyring) => Ok(keyring),
            };
            match tried {
                Ok(_) => opened.push(id),
                Err(Error::WrongKey) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(opened)
    }
}
