//! The managers of both adapters behind one blocking interface.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use nodeseal::cluster::{Cluster, Duty, KeyIntent, Request};
use nodeseal::fs::SimFs;
use nodeseal::store::{Options, VerifiedBackup};
use nodeseal::{Keyring, Protector, Store, UnlockKey};
use nodeseal_openraft10::{ClusterCommand, ClusterOutcome, ManagerError, Reply};
use serde_json::{Value, from_value, json};
use tokio::runtime::Runtime;

use super::database::{Database, Kind};
use super::disk::{DATABASE, Disk, MIB};
use super::rows::{Command, IGNORED, Opens, Rows, add, scratch};
use super::wire::{Wire, across};
use super::{AUDIT, BACKUP, Setup, at};

pub type Done<T = ()> = Result<T, ManagerError>;

pub trait Node: Send + Sync {
    fn initialize(&self, voters: BTreeSet<u64>) -> Done;
    fn admit(&self, id: u64, votes: bool) -> Done;
    fn dismiss_learner(&self, id: u64) -> Done;
    fn add_row(&self, row: &str) -> Done;
    /// Returns the state once it has all that is committed.
    fn synced(&self) -> Done<Cluster>;
    fn ask(&self, request: Request) -> Done;
    fn upkeep(&self) -> Done;
    fn change(&self, intent: &KeyIntent) -> Done;
    fn left(&self) -> Done<Vec<Duty>>;
    fn back_up(&self) -> Done;
    fn back_up_alone(&self);
}

pub trait Engine: Sync {
    fn start(&self, id: u64, store: Store, rows: Rows) -> Done;
    fn stop(&self, id: u64);
    fn import(&self, disk: &SimFs, keyring: &Keyring, log: &Value);
    fn export(&self, disk: &SimFs, keyring: &Keyring) -> Value;
    fn node(&self, id: u64) -> Box<dyn Node>;
    /// Returns the leader, as the node `id` knows it.
    fn leader(&self, id: u64) -> Done<Box<dyn Node>>;
    fn restore(
        &self,
        backup: VerifiedBackup,
        key: Option<&UnlockKey>,
        id: u64,
        create: &dyn Fn(Protector) -> (Store, Rows),
    ) -> nodeseal::Result<(Store, Rows)>;
}

/// A single voter needs no patience before it elects itself.
pub(super) fn new(setup: Setup, is_alone: bool) -> Box<dyn Engine> {
    let beat = if is_alone { 5 } else { 150 };
    match setup.is_nine {
        true => Box::new(nine::Network::new(beat)),
        false => Box::new(ten::Network::new(beat)),
    }
}

/// Makes a call again if a change of the leader has failed it.
pub fn again<T>(mut call: impl FnMut() -> Done<T>) -> Done<T> {
    for _ in 0..5 {
        match call() {
            Err(ManagerError::Failed(_) | ManagerError::OutcomeUnknown) => {}
            done => return done,
        }
    }
    call()
}

fn wait<T, E: Into<ManagerError>>(call: impl Future<Output = Result<T, E>>) -> Done<T> {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
    let done =
        RUNTIME.block_on(async { tokio::time::timeout(Duration::from_secs(30), call).await });
    done.map_err(|_| ManagerError::OutcomeUnknown)?.map_err(Into::into)
}

fn on_raft<T, E: ToString>(call: impl Future<Output = Result<T, E>>) -> Done<T> {
    wait(async { call.await.map_err(|error| io::Error::other(error.to_string())) })
}

/// The code that reads the same for both versions.
macro_rules! engine {
    () => {
        /// The managers that are up, the milliseconds between heartbeats, and the wire between the managers.
        #[derive(Clone)]
        pub struct Network(pub Arc<Mutex<BTreeMap<u64, Manager>>>, pub u64, Arc<Wire>);

        pub struct Link(Network, u64);

        impl Network {
            pub fn new(beat: u64) -> Self {
                Self(Arc::default(), beat, Arc::default())
            }

            /// Starts a manager whose maintenance runs only when the test calls it.
            async fn unmaintained(&self, id: u64, config: Arc<raft::Config>, store: Store, rows: Rows) -> io::Result<Manager> {
                let log = adapter::LogStore::<Types>::new(store)?;
                let machine = adapter::WithKeys::start(&log, AUDIT, rows).await?;
                let replica = machine.replica().clone();
                let raft = raft::Raft::new(id, config, self.clone(), log, machine).await;
                Ok(Manager::new(raft.map_err(io::Error::other)?, replica, self.clone()))
            }

            fn peer(&self, id: u64) -> io::Result<Manager> {
                let up = self.0.lock().unwrap().get(&id).cloned();
                up.filter(|_| self.2.cut_off.load(SeqCst) != id).ok_or(io::ErrorKind::NotConnected.into())
            }
        }

        impl raft::network::RaftNetworkFactory<Types> for Network {
            type Network = Link;

            async fn new_client(&mut self, to: u64, _: &raft::BasicNode) -> Link {
                Link(self.clone(), to)
            }
        }

        impl adapter::Forward<Types> for Network {
            async fn forward(
                &self,
                leader: u64,
                _: raft::BasicNode,
                command: ClusterCommand,
            ) -> io::Result<Option<ClusterOutcome>> {
                let leader = self.peer(leader).ok().filter(|_| !self.2.refuses_forwards.load(SeqCst));
                let Some(leader) = leader else { return Ok(None) };
                // As bytes, so that nothing in memory vouches for it.
                adapter::write_as_leader(leader.raft(), from_value(json!(command))?).await
            }
        }

        impl Engine for Network {
            fn start(&self, id: u64, store: Store, rows: Rows) -> Done {
                let config = raft::Config {
                    heartbeat_interval: self.1,
                    election_timeout_min: 4 * self.1,
                    election_timeout_max: 8 * self.1,
                    install_snapshot_timeout: 5000,
                    ..raft::Config::default()
                };
                let config = Arc::new(config.validate().unwrap());
                let manager = wait(self.unmaintained(id, config, store, rows))?;
                self.0.lock().unwrap().insert(id, manager);
                Ok(())
            }

            fn stop(&self, id: u64) {
                let manager = self.0.lock().unwrap().remove(&id);
                // Its disk may have failed.
                drop(manager.map(|manager| wait(manager.stop())));
            }

            fn import(&self, disk: &SimFs, keyring: &Keyring, log: &Value) {
                let (to, options) = (at(disk, "/raft"), Options::new("raft").segment_size(4096));
                let parts = ["vote", "committed", "last", "meta"].map(|part| &log[part]);
                let (vote, committed, last, meta) = from_value(json!(parts)).unwrap();
                let json = adapter::Encoding::Json;
                let begun = adapter::Import::<Types>::begin(to, keyring, options, json, vote, committed, last);
                let mut import = begun.unwrap().unwrap();
                if let Some(meta) = meta {
                    import.snapshot(&meta, log["rows"].to_string().as_bytes()).unwrap();
                }
                import.append(from_value::<Vec<_>>(log["entries"].clone()).unwrap()).unwrap();
                import.finish().unwrap();
            }

            fn export(&self, disk: &SimFs, keyring: &Keyring) -> Value {
                let (from, options) = (at(disk, "/raft"), Options::new("raft"));
                let export = adapter::Export::<Types, Rows>::begin(from, keyring, options).unwrap();
                let (meta, rows) = export.snapshot().unwrap().unzip();
                let rows = rows.map_or(json!([]), |from| serde_json::from_reader(from).unwrap());
                let entries = Vec::from_iter(export.entries().map(Result::unwrap));
                let (vote, committed) = (export.vote().unwrap(), export.committed().unwrap());
                json!({ "vote": vote, "committed": committed, "meta": meta, "rows": rows, "entries": entries })
            }

            fn node(&self, id: u64) -> Box<dyn Node> {
                Box::new(self.peer(id).unwrap())
            }

            fn leader(&self, id: u64) -> Done<Box<dyn Node>> {
                let asked = self.peer(id)?;
                asked.synced()?;
                let leader = async { self.peer(asked.raft().current_leader().await.unwrap_or(id)) };
                Ok(Box::new(wait(leader)?))
            }

            fn restore(
                &self,
                backup: VerifiedBackup,
                key: Option<&UnlockKey>,
                id: u64,
                create: &dyn Fn(Protector) -> (Store, Rows),
            ) -> nodeseal::Result<(Store, Rows)> {
                let node = raft::BasicNode::default();
                adapter::restore_with::<Types, _>(backup, key, id, node, |it| Ok(create(it)))
            }
        }

        impl Node for Manager {
            fn initialize(&self, voters: BTreeSet<u64>) -> Done {
                let nodes = voters.into_iter().map(|id| (id, raft::BasicNode::default()));
                on_raft(self.raft().initialize(BTreeMap::from_iter(nodes)))
            }

            fn admit(&self, id: u64, votes: bool) -> Done {
                on_raft(self.raft().add_learner(id, raft::BasicNode::default(), true))?;
                if votes {
                    let voter = raft::ChangeMembers::AddVoterIds([id].into());
                    on_raft(self.raft().change_membership(voter, false))?;
                }
                Ok(())
            }

            fn dismiss_learner(&self, id: u64) -> Done {
                let learner = raft::ChangeMembers::RemoveNodes([id].into());
                on_raft(self.raft().change_membership(learner, false)).map(drop)
            }

            fn add_row(&self, row: &str) -> Done {
                let reply = on_raft(self.raft().client_write(add(row)))?.data;
                assert_eq!(reply.into_own().unwrap(), row);
                Ok(())
            }

            fn synced(&self) -> Done<Cluster> {
                wait(self.sync()).map(|()| self.view())
            }

            fn ask(&self, request: Request) -> Done {
                wait(self.propose("alice", request)).map(drop)
            }

            fn upkeep(&self) -> Done {
                wait(self.maintain()).map(drop)
            }

            fn change(&self, intent: &KeyIntent) -> Done {
                wait(self.change_keys("alice", intent)).map(drop)
            }

            fn left(&self) -> Done<Vec<Duty>> {
                self.synced().and_then(|_| wait(self.duties()))
            }

            fn back_up(&self) -> Done {
                wait(self.backup(BACKUP)).map(drop)
            }

            fn back_up_alone(&self) {
                assert!(wait(self.backup_alone(BACKUP)).unwrap().term.is_some());
            }
        }
    };
}

#[macro_use]
mod clients;
#[macro_use]
mod copies;
#[macro_use]
mod health;
#[macro_use]
mod links;
#[macro_use]
mod migration;
#[macro_use]
mod mishaps;
#[macro_use]
mod node_dir;
#[macro_use]
mod rebuilds;
#[macro_use]
mod restarts;
#[macro_use]
mod shortages;
mod nine;
pub mod ten;
