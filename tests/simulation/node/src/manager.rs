//! The calls on a running node.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use nodeseal::cluster::{Duty, KeyIntent, Request};
use nodeseal::{Keyring, LockRecord};
use nodeseal_openraft10::{ManagerError, Network, WithKeys};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers, ReadPolicy};

use crate::application::{App, Command, Types};
use crate::start::Calls;
use crate::{Id, Put, Task};

pub(crate) type Product = nodeseal_openraft10::Manager<Types, Network<Calls>, WithKeys<Types, App>>;

/// What a client learns about its write.
#[derive(Debug)]
pub enum Written {
    /// It has this place in its row.
    At(usize),
    /// The answer was `ForwardToLeader`, which promises that nothing was written.
    Refused,
    Unknown(String),
}

/// A part of openraft's metrics.
#[derive(Debug, Clone)]
pub struct Status {
    pub leads: bool,
    pub term: u64,
    pub applied: Option<u64>,
    pub snapshot: Option<u64>,
    pub purged: Option<u64>,
}

#[derive(Debug, Clone)]
pub enum MemberChange {
    Initialize(Vec<Id>),
    AddLearner(Id),
    Promote(Id),
    Remove(Id),
}

/// The methods of `nodeseal_openraft10::Manager` and of its `Raft`, for a trait object.
pub trait Manager: Send + Sync {
    fn answer(&self, request: Vec<u8>) -> Task<Vec<u8>>;
    fn write(&self, put: Put) -> Task<Written>;
    /// Returns `true` if this node may now serve a read.
    fn ensure_linearizable(&self) -> Task<bool>;
    fn sync(&self) -> Task<Result<(), ManagerError>>;
    fn duties(&self) -> Task<Result<Vec<Duty>, ManagerError>>;
    fn change_keys(&self, intent: KeyIntent) -> Task<Result<(), ManagerError>>;
    fn propose(&self, request: Request) -> Task<Result<(), ManagerError>>;
    fn backup(&self, path: PathBuf) -> Task<Result<(), ManagerError>>;
    fn backup_alone(&self, path: PathBuf) -> Task<Result<(), ManagerError>>;
    fn change_members(&self, change: MemberChange) -> Task<Result<(), String>>;
    fn trigger_snapshot(&self) -> Task<()>;
    /// Purges the log up to the snapshot.
    fn trigger_purge(&self) -> Task<()>;
    fn stop(&self) -> Task<io::Result<()>>;
    fn status(&self) -> Status;
    /// Returns all of openraft's metrics, for a report.
    fn metrics(&self) -> String;
    fn keyring(&self) -> Keyring;
    fn lock_record(&self) -> Option<Arc<LockRecord>>;
}

const OPERATOR: &str = "alice";

pub(crate) struct Running(pub(crate) Product);

impl Running {
    fn task<F: Future + Send + 'static>(&self, call: impl FnOnce(Product) -> F) -> Task<F::Output> {
        Box::pin(call(self.0.clone()))
    }
}

impl Manager for Running {
    fn answer(&self, request: Vec<u8>) -> Task<Vec<u8>> {
        self.task(|it| async move { it.answer(&request).await })
    }

    fn write(&self, put: Put) -> Task<Written> {
        self.task(|it| async move {
            match it.write(Command::Put(put)).await {
                Ok(Ok(place)) => Written::At(place),
                Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
                    Written::Refused
                }
                Ok(Err(error)) => Written::Unknown(error.to_string()),
                Err(error) => Written::Unknown(error.to_string()),
            }
        })
    }

    fn ensure_linearizable(&self) -> Task<bool> {
        self.task(
            |it| async move { it.raft().ensure_linearizable(ReadPolicy::ReadIndex).await.is_ok() },
        )
    }

    fn sync(&self) -> Task<Result<(), ManagerError>> {
        self.task(|it| async move { it.sync().await })
    }

    fn duties(&self) -> Task<Result<Vec<Duty>, ManagerError>> {
        self.task(|it| async move { it.duties().await })
    }

    fn change_keys(&self, intent: KeyIntent) -> Task<Result<(), ManagerError>> {
        self.task(|it| async move { it.change_keys(OPERATOR, &intent).await.map(drop) })
    }

    fn propose(&self, request: Request) -> Task<Result<(), ManagerError>> {
        self.task(|it| async move { it.propose(OPERATOR, request).await.map(drop) })
    }

    fn backup(&self, path: PathBuf) -> Task<Result<(), ManagerError>> {
        self.task(|it| async move { it.backup(path).await.map(drop) })
    }

    fn backup_alone(&self, path: PathBuf) -> Task<Result<(), ManagerError>> {
        self.task(|it| async move { it.backup_alone(path).await.map(drop) })
    }

    fn change_members(&self, change: MemberChange) -> Task<Result<(), String>> {
        self.task(|it| change_members(it, change))
    }

    fn trigger_snapshot(&self) -> Task<()> {
        self.task(|it| async move { drop(it.raft().trigger().snapshot().await) })
    }

    fn trigger_purge(&self) -> Task<()> {
        let index = self.status().snapshot.unwrap_or(0);
        self.task(|it| async move { drop(it.raft().trigger().purge_log(index).await) })
    }

    fn stop(&self) -> Task<io::Result<()>> {
        self.task(Product::stop)
    }

    fn status(&self) -> Status {
        let watched = self.0.raft().metrics();
        let metrics = watched.borrow_watched();
        Status {
            leads: metrics.state.is_leader() && metrics.running_state.is_ok(),
            term: metrics.current_term,
            applied: metrics.last_applied.as_ref().map(|id| id.index),
            snapshot: metrics.snapshot.as_ref().map(|id| id.index),
            purged: metrics.purged.as_ref().map(|id| id.index),
        }
    }

    fn metrics(&self) -> String {
        self.0.raft().metrics().borrow_watched().to_string()
    }

    fn keyring(&self) -> Keyring {
        self.0.keyring().clone()
    }

    fn lock_record(&self) -> Option<Arc<LockRecord>> {
        self.0.view().lock_record().cloned()
    }
}

async fn change_members(manager: Product, change: MemberChange) -> Result<(), String> {
    let raft = manager.raft();
    let change = match change {
        MemberChange::Initialize(ids) => {
            let nodes = BTreeMap::from_iter(ids.into_iter().map(|id| (id, BasicNode::default())));
            return raft.initialize(nodes).await.map_err(|error| error.to_string());
        }
        MemberChange::AddLearner(id) => {
            let added = raft.add_learner(id, BasicNode::default(), true).await;
            return added.map(drop).map_err(|error| error.to_string());
        }
        MemberChange::Promote(id) => ChangeMembers::AddVoterIds(BTreeSet::from([id])),
        MemberChange::Remove(id) => ChangeMembers::RemoveVoters(BTreeSet::from([id])),
    };
    raft.change_membership(change, false).await.map(drop).map_err(|error| error.to_string())
}
