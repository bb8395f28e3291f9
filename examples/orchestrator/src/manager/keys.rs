//! The cluster's keys, and those of each manager.

use nodeseal::UnlockKey;
use nodeseal::cluster::{Cluster, NodeInfo, Replica, Request};
use nodeseal::id::NodeId;
use nodeseal::{LockRecord, Protection};
use tokio::time::{sleep, timeout};

use super::{PATIENCE, PAUSE, Running};
use crate::Result;
use crate::labels::Place;
use crate::messages::{Ask, Keys, Member};

const NOT_LOCKED: &str = "the cluster is not locked: `swarm update --autolock on` locks it";

/// Fails unless autolock is on, or off.
pub(super) fn expect_autolock(view: &Cluster, on: bool) -> Result<()> {
    match (view.lock_record().is_some_and(|record| record.is_locked()), on) {
        (true, false) => {
            Err("the cluster is already locked: `swarm unlock-key rotate` changes its key".into())
        }
        (false, true) => Err(NOT_LOCKED.into()),
        _ => Ok(()),
    }
}

impl Running {
    /// Locks the cluster, or turns autolock off if there is no unlock key.
    pub(super) async fn autolock(&self, by: &str, unlock_key: Option<&str>) -> Result<()> {
        let view = self.current().await?;
        let record = view.lock_record();
        let record = if let Some(key) = unlock_key {
            expect_autolock(&view, false)?;
            let version = record.map_or(1, |record| record.version() + 1);
            LockRecord::locked(version, &UnlockKey::from_text(key)?)
        } else {
            record.ok_or(NOT_LOCKED)?.turned_off()?
        };
        self.propose(by, Request::set_lock(record)).await?;
        self.follow_lock().await
    }

    /// Fails if this manager's key file has not followed a change of the lock, so that the previous key still opens it.
    pub(super) async fn follow_lock(&self) -> Result<()> {
        self.current().await?;
        let followed = self.manager.run(Replica::follow_lock).await?;
        Ok(followed.map_err(|error| {
            format!("the cluster has changed, but this manager's key file may not have: {error}")
        })?)
    }

    /// Replaces the unlock key: at once if the old one leaked, otherwise once the new one is confirmed.
    pub(super) async fn change_unlock_key(&self, by: &str, key: &str, leaked: bool) -> Result<()> {
        let (view, key) = (self.current().await?, UnlockKey::from_text(key)?);
        let record = view.lock_record().filter(|record| record.is_locked());
        let record = record.ok_or(NOT_LOCKED)?;
        let next = match leaked {
            true => record.with_key(&key)?.with_leak(),
            false => record.with_pending(&key)?,
        };
        self.propose(by, Request::replace_unlock_key(next)).await.map(drop)
    }

    /// Returns a node and its id in openraft, or the reason why it cannot be removed now.
    pub(super) async fn removable(
        &self,
        node: &str,
        with_key: bool,
    ) -> Result<(NodeInfo, Option<u64>)> {
        let (view, id) = (self.current().await?, NodeId::new(node)?);
        let row = view.node(&id).ok_or("there is no such node: run `node ls` to list them")?;
        let place = Place::of(&row.labels);
        let raft_id = place.as_ref().and_then(|place| Some(place.manager.as_ref()?.0));
        if let Some(raft_id) = raft_id {
            let locked = view.lock_record().is_some_and(|record| record.is_locked());
            if locked != with_key {
                return Err("pass --new-unlock-key if, and only if, the cluster is locked".into());
            }
            self.check_majority(raft_id).await?;
        } else if with_key {
            return Err("a worker knows no unlock key: omit --new-unlock-key".into());
        }
        Ok((row, raft_id))
    }

    /// Removes a node, and replaces the keys that it may still know. After an error it can be called again, unless
    /// the node is gone by then.
    pub(super) async fn remove_node(&self, by: &str, node: &str, key: Option<&str>) -> Result<()> {
        let (row, raft_id) = self.removable(node, key.is_some()).await?;
        let id = row.id;
        if let Some(place) = Place::of(&row.labels) {
            let mut labels = row.labels.clone();
            labels.extend(Place { leaves: true, ..place }.labels());
            self.propose(by, Request::put_node(id.clone(), labels, None)).await?;
        }
        if let Some(raft_id) = raft_id {
            // It leaves the raft group first: otherwise it would be sent the keys that replace the old ones.
            let removed = async {
                while self.members().contains_key(&raft_id) {
                    sleep(PAUSE).await;
                }
            };
            timeout(PATIENCE, removed).await.map_err(|_| "it is still a member: try again")?;
            self.current().await?;
            if !self.leaves(node) {
                return Err("it said again what it is: try again".into());
            }
            if let Some(key) = key {
                self.change_unlock_key(by, key, true).await?;
            }
            self.propose(by, self.current().await?.new_payload_key(true)?).await?;
            self.await_authority().await?;
        }
        self.forget(by, &id).await?;
        if key.is_some() {
            self.follow_lock().await?;
            self.await_clean_keys().await;
        }
        Ok(())
    }

    /// Waits for the payload key and the authority that come once every manager has followed a leak. A join token from
    /// before then would not last. If a manager is down, they come when it is back.
    async fn await_clean_keys(&self) {
        let replaced = async {
            while self.manager.view().payload_keys().last().is_some_and(|key| key.exposed) {
                sleep(PAUSE).await;
            }
            self.await_authority().await
        };
        let _ = timeout(PATIENCE / 2, replaced).await;
    }

    /// Says whether a node is being removed.
    pub(super) fn leaves(&self, node: &str) -> bool {
        let row = node.parse().ok().and_then(|node| self.manager.view().node(&node));
        row.and_then(|row| Place::of(&row.labels)).is_some_and(|place| place.leaves)
    }

    /// Fails if the managers that can be reached are too few to remove this one, or to continue without it.
    async fn check_majority(&self, without: u64) -> Result<()> {
        let metrics = self.manager.raft().metrics().borrow().clone();
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        if !voters.contains(&without) {
            return Ok(());
        }
        let mut up = vec![self.id];
        for (id, member) in self.members() {
            if id != self.id && voters.contains(&id) && self.network.connect(&member).await.is_ok()
            {
                up.push(id);
            }
        }
        let others = up.iter().filter(|id| **id != without).count();
        if up.len() <= voters.len() / 2 || others <= (voters.len() - 1) / 2 {
            return Err(
                "too few of the other managers can be reached: they would lack a majority".into()
            );
        }
        Ok(())
    }

    /// Removes a node's tasks, and the node.
    pub(super) async fn forget(&self, by: &str, node: &NodeId) -> Result<()> {
        for task in self.current().await?.tasks_on(node) {
            self.propose(by, Request::remove_task(task.id)).await?;
        }
        self.propose(by, Request::remove_node(node.clone())).await.map(drop)
    }

    /// Returns the state of this manager's keys.
    pub(super) async fn keys(&self) -> Result<Keys> {
        let status = self.keyring(nodeseal::Keyring::status).await?;
        let oldest_dek = status.deks.iter().map(|dek| dek.made_at).min().unwrap_or_default();
        Ok(Keys {
            version: status.kek_version,
            protection: protection(status.protection).to_owned(),
            oldest_dek,
            to_reseal: self.store.stats().bytes_to_reseal,
            blocked: self.blocked(),
        })
    }

    /// Returns the state of every manager's keys.
    pub(super) async fn all_keys(&self) -> Result<Vec<Vec<String>>> {
        let view = self.current().await?;
        let wanted = view.lock_record().map_or(0, |record| record.version());
        let names = [
            "NODE",
            "WANTED",
            "APPLIED",
            "PROTECTION",
            "OLDEST DEK",
            "BYTES TO RESEAL",
            "BLOCKED BY",
            "OVERDUE SINCE",
        ];
        let mut rows = vec![names.map(str::to_owned).to_vec()];
        for row in view.nodes() {
            let member = Place::of(&row.labels).and_then(|place| place.member(row.id.as_str()));
            let Some((id, member)) = member else { continue };
            let keys = if id == self.id { self.keys().await } else { self.ask_keys(&member).await };
            let known = keys.unwrap_or_else(|error| {
                // Its last report.
                let report = row.keys.unwrap_or_default();
                Keys {
                    version: report.kek_version,
                    protection: "unknown".to_owned(),
                    oldest_dek: report.dek_made_at.seconds(),
                    to_reseal: 0,
                    blocked: Some(format!("not reached: {error}")),
                }
            });
            let lag = view.lagging_nodes().into_iter().find(|lag| lag.node == row.id);
            let since = lag.filter(|_| known.version < wanted).map(|lag| lag.since);
            rows.push(vec![
                row.id.to_string(),
                wanted.to_string(),
                known.version.to_string(),
                known.protection,
                known.oldest_dek.to_string(),
                known.to_reseal.to_string(),
                known.blocked.unwrap_or_default(),
                since.map(|since| since.seconds().to_string()).unwrap_or_default(),
            ]);
        }
        Ok(rows)
    }

    async fn ask_keys(&self, member: &Member) -> Result<Keys> {
        let asked = async { self.network.connect(member).await?.ask(&Ask::Keys).await };
        Ok(timeout(PATIENCE / 4, asked).await??)
    }
}

const fn protection(protection: Protection) -> &'static str {
    match protection {
        Protection::Clear => "clear",
        Protection::Locking => "locking",
        Protection::Locked => "locked",
        _ => "unlocking",
    }
}
