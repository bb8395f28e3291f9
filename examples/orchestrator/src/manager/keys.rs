//! The cluster's keys, and those of each manager.

use nodeseal::cluster::{Cluster, Duty, KeyIntent, KeyRefusal, NodeInfo, Request};
use nodeseal::id::NodeId;
use nodeseal::{Health, Protection, UnlockKey};
use nodeseal_openraft10::ManagerError;
use tokio::time::{sleep, timeout};

use super::socket::Operator;
use super::{PATIENCE, PAUSE, Running};
use crate::api::Reply;
use crate::labels::Place;
use crate::messages::{Ask, Keys, Member};
use crate::{Error, Result};

/// Adds the command that helps to a refusal.
fn refused(refusal: &KeyRefusal) -> Error {
    let advice = match refusal {
        KeyRefusal::NotLocked => ": `swarm update --autolock on` locks it",
        KeyRefusal::AlreadyLocked => ": `swarm unlock-key rotate` changes its key",
        KeyRefusal::WrongKey | KeyRefusal::NonePending => {
            "; pass the key from the latest `swarm unlock-key rotate`"
        }
        _ => "",
    };
    format!("{refusal}{advice}").into()
}

impl Running {
    /// Changes the cluster's keys, and returns once this manager has followed.
    pub(super) async fn change_keys(&self, by: &str, intent: &KeyIntent) -> Result<()> {
        self.current().await?;
        match timeout(PATIENCE, self.manager.change_keys(by, intent)).await {
            // `node keys` shows payloads that do not open.
            Ok(Ok(_)) => Ok(()),
            Ok(Err(ManagerError::Keys(refusal))) => Err(refused(&refusal)),
            Ok(Err(error)) => Err(format!("{error}; the change may have taken effect").into()),
            Err(_) => Err("no answer in time; the change may still take effect".into()),
        }
    }

    /// Fails unless autolock is on, or off.
    pub(super) async fn expect_autolock(&self, on: bool) -> Result<()> {
        match (on, is_locked(&self.current().await?)) {
            (true, false) => Err(refused(&KeyRefusal::NotLocked)),
            (false, true) => Err(refused(&KeyRefusal::AlreadyLocked)),
            _ => Ok(()),
        }
    }

    /// Lists what is left for the operator to do.
    pub(super) async fn duties(&self) -> Result<Reply> {
        self.current().await?;
        let line = |duty: &Duty| match duty {
            Duty::ChangeUnlockKey => format!("{duty:#} (`swarm unlock-key rotate`)\n"),
            Duty::ConfirmUnlockKey => format!("{duty:#} (`swarm unlock-key confirm`)\n"),
            Duty::DeclareLeak => format!("{duty:#} (`swarm unlock-key leaked`)\n"),
            _ => format!("{duty:#}\n"),
        };
        let lines: String = self.manager.duties().await?.iter().map(line).collect();
        Ok(if lines.is_empty() { Reply::Done } else { Reply::Text(lines) })
    }

    /// Returns a node and its id in openraft, or the reason why it cannot be removed now.
    pub(super) async fn removable(
        &self,
        node: &str,
        with_key: bool,
    ) -> Result<(NodeInfo, Option<u64>)> {
        let (view, id) = (self.current().await?, NodeId::new(node)?);
        let Some(row) = view.node(&id) else {
            // An interrupted eviction may have removed the node, and is not finished before this.
            self.await_authority().await?;
            return Err("there is no such node: run `node ls` to list them".into());
        };
        let place = Place::of(&row.labels);
        let raft_id = place.as_ref().and_then(|place| Some(place.manager.as_ref()?.0));
        if let Some(raft_id) = raft_id {
            if id == self.me {
                return Err("a manager cannot remove itself: ask another one".into());
            }
            if with_key != is_locked(&view) {
                return Err(match with_key {
                    true => "the cluster is not locked: omit --new-unlock-key".into(),
                    false => "the cluster is locked: pass --new-unlock-key".into(),
                });
            }
            self.check_majority(raft_id).await?;
        } else if with_key {
            return Err("a worker knows no unlock key: omit --new-unlock-key".into());
        }
        Ok((row, raft_id))
    }

    /// Removes a node, and replaces the keys that it may still know. After an error it can be called again, unless
    /// the node is gone by then.
    pub(super) async fn remove_node(
        &self,
        operator: &Operator<'_>,
        node: &str,
        key: Option<&str>,
    ) -> Result<()> {
        let key = key.map(UnlockKey::from_text).transpose()?;
        let (row, raft_id) = self.removable(node, key.is_some()).await?;
        operator.check_waits()?;
        let (by, id) = (&operator.name, row.id);
        if let Some(place) = Place::of(&row.labels) {
            let mut labels = row.labels.clone();
            labels.extend(Place { leaves: true, ..place }.labels());
            self.propose(by, Request::put_node(id.clone(), labels, None)).await?;
        }
        let Some(raft_id) = raft_id else { return self.forget(by, &id).await };
        // The leader takes it out of the raft group.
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
        let group = self.members().into_values().map(|member| NodeId::new(&member.node));
        let intent = KeyIntent::evict(&id, key.as_ref(), &group.collect::<Result<Vec<_>, _>>()?)?;
        // The payload key is replaced before the node is removed, and `admit` refuses the node's token from then on.
        self.change_keys(by, &intent).await?;
        self.await_authority().await.map_err(|_| {
            "the node is removed, but the authority has not been replaced yet: the leader does that \
             by itself, so check that there is one"
        })?;
        if key.is_some() {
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
        let voters: Vec<u64> = self.manager.raft().voter_ids().collect();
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
        let health = self.dir.health();
        Ok(Keys {
            version: status.kek_version,
            protection: protection(status.protection).to_owned(),
            oldest_dek,
            to_reseal: bytes_to_reseal(&health),
            blocked: gravest_problem(&health),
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

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it counts bytes")]
fn bytes_to_reseal(health: &Health) -> u64 {
    let sample = health.samples().find(|(name, ..)| *name == "nodeseal_reseal_remaining_bytes");
    sample.map_or(0, |(.., bytes)| bytes as u64)
}

/// Leaves out the pending actions, which `swarm duties` lists.
fn gravest_problem(health: &Health) -> Option<String> {
    let problems = health.to_string();
    // Each problem begins with its kind, and the gravest comes first.
    let is_failure = |line: &&str| {
        line.split_once(':')
            .is_some_and(|(kind, _)| !matches!(kind, "action_pending" | "recovery_key_lost"))
    };
    problems.lines().find(is_failure).map(str::to_owned)
}

fn is_locked(view: &Cluster) -> bool {
    view.lock_record().is_some_and(|record| record.is_locked())
}

const fn protection(protection: Protection) -> &'static str {
    match protection {
        Protection::Clear => "clear",
        Protection::Locking => "locking",
        Protection::Locked => "locked",
        _ => "unlocking",
    }
}
