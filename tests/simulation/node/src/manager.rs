//! The calls on a running node.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use nodeseal::cluster::{Duty, KeyIntent};
use nodeseal::{Keyring, LockRecord, UnlockKey};
use nodeseal_openraft10::order::{Order, Report};
use nodeseal_openraft10::{
    Invitation, ManagerError, MemberError, Network, Removal, SubmitError, WithKeys,
};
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
    /// It was written, at a place that the node does not know.
    WithoutReply,
    /// The answer was `ForwardToLeader` or `NotWritten`, which promise that nothing was written.
    Refused,
    Unknown(String),
}

/// A part of openraft's metrics.
#[derive(Debug, Clone)]
pub struct Status {
    pub is_running: bool,
    pub leads: bool,
    pub term: u64,
    pub last: Option<u64>,
    pub applied: Option<u64>,
    pub snapshot: Option<u64>,
    pub purged: Option<u64>,
    pub members: Vec<Id>,
    pub voters: Vec<Id>,
    /// There are two sets of voters.
    pub is_joint: bool,
}

/// What an order may change.
pub struct State {
    /// The members' addresses.
    pub members: BTreeMap<Id, String>,
    pub voters: BTreeSet<Id>,
    /// The nodes that have the mark of an `add`.
    pub joining: BTreeSet<Id>,
    /// The names of the nodes that have reported their keys.
    pub managers: Vec<String>,
    pub lock: Option<Arc<LockRecord>>,
}

/// One of openraft's own calls. The text is an address.
#[derive(Debug, Clone)]
pub enum MemberChange {
    Initialize(Vec<(Id, String)>),
    AddLearner(Id, String),
    Promote(Id),
    Remove(Id),
    RemoveBoth(Id, Id),
}

/// The methods of `nodeseal_openraft10::Manager` and of its `Raft`, for a trait object.
pub trait Manager: Send + Sync {
    fn answer(&self, request: Vec<u8>) -> Task<Vec<u8>>;
    fn write(&self, put: Put) -> Task<Written>;
    fn submit(&self, put: Put, deadline: Duration) -> Task<Written>;
    /// Returns `true` if this node may now serve a read.
    fn ensure_linearizable(&self) -> Task<bool>;
    /// Returns the same.
    fn barrier(&self) -> Task<bool>;
    /// Returns the committed state after a barrier.
    fn confirmed_state(&self) -> Task<Option<State>>;
    fn operate(&self, order: Order) -> Task<Report>;
    fn sync(&self) -> Task<Result<(), ManagerError>>;
    fn duties(&self) -> Task<Result<Vec<Duty>, ManagerError>>;
    fn change_keys(&self, intent: KeyIntent) -> Task<Result<(), ManagerError>>;
    fn invite(&self, id: Id) -> Task<Result<Invitation, MemberError>>;
    fn add(&self, id: Id, address: String) -> Task<Result<(), MemberError>>;
    fn move_to(&self, id: Id, address: String) -> Task<Result<(), MemberError>>;
    /// With a new key, it evicts the node.
    fn remove(&self, id: Id, new_key: Option<Arc<UnlockKey>>) -> Task<Result<(), MemberError>>;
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
            match it.write(Command::Own(put)).await {
                Ok(Ok(place)) => Written::At(place),
                Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
                    Written::Refused
                }
                Ok(Err(error)) => Written::Unknown(error.to_string()),
                Err(error) => Written::Unknown(error.to_string()),
            }
        })
    }

    fn submit(&self, put: Put, deadline: Duration) -> Task<Written> {
        self.task(|it| async move {
            match it.with_deadline(deadline).submit(Command::Own(put)).await {
                Ok(place) => Written::At(place),
                Err(SubmitError::NotWritten(_)) => Written::Refused,
                Err(SubmitError::NoReply { .. }) => Written::WithoutReply,
                Err(SubmitError::OutcomeUnknown(why)) => Written::Unknown(why.to_string()),
            }
        })
    }

    fn barrier(&self) -> Task<bool> {
        self.task(|it| async move { it.barrier().await.is_ok() })
    }

    fn confirmed_state(&self) -> Task<Option<State>> {
        self.task(|it| async move {
            it.barrier().await.ok()?;
            let group = it.raft().metrics().borrow_watched().committed_membership_config.clone();
            let view = it.view();
            let managers = view.nodes().into_iter().filter(|node| node.keys.is_some());
            Some(State {
                members: group.nodes().map(|(id, node)| (*id, node.addr.clone())).collect(),
                voters: group.voter_ids().collect(),
                joining: view.joining().filter_map(|id| id.parse().ok()).collect(),
                managers: managers.map(|node| node.id.to_string()).collect(),
                lock: view.lock_record().cloned(),
            })
        })
    }

    fn operate(&self, order: Order) -> Task<Report> {
        self.task(|it| async move { it.operate(OPERATOR, order).await })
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

    fn invite(&self, id: Id) -> Task<Result<Invitation, MemberError>> {
        self.task(|it| async move { it.invite(id).await })
    }

    fn add(&self, id: Id, address: String) -> Task<Result<(), MemberError>> {
        self.task(|it| async move { it.add(OPERATOR, id, BasicNode::new(address)).await })
    }

    fn move_to(&self, id: Id, address: String) -> Task<Result<(), MemberError>> {
        self.task(|it| async move { it.move_to(id, BasicNode::new(address)).await })
    }

    fn remove(&self, id: Id, new_key: Option<Arc<UnlockKey>>) -> Task<Result<(), MemberError>> {
        self.task(|it| async move {
            let removal = new_key.as_deref().map(Removal::evict).unwrap_or_default();
            it.remove(OPERATOR, id, removal).await.map(drop)
        })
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
            is_running: metrics.running_state.is_ok(),
            leads: metrics.state.is_leader() && metrics.running_state.is_ok(),
            term: metrics.current_term,
            last: metrics.last_log_index,
            applied: metrics.last_applied.as_ref().map(|id| id.index),
            snapshot: metrics.snapshot.as_ref().map(|id| id.index),
            purged: metrics.purged.as_ref().map(|id| id.index),
            members: metrics.membership_config.nodes().map(|(id, _)| *id).collect(),
            voters: metrics.membership_config.voter_ids().collect(),
            is_joint: metrics.membership_config.membership().get_joint_config().len() > 1,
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
            let nodes =
                BTreeMap::from_iter(ids.into_iter().map(|(id, at)| (id, BasicNode::new(at))));
            return raft.initialize(nodes).await.map_err(|error| error.to_string());
        }
        MemberChange::AddLearner(id, at) => {
            let added = raft.add_learner(id, BasicNode::new(at), true).await;
            return added.map(drop).map_err(|error| error.to_string());
        }
        MemberChange::Promote(id) => ChangeMembers::AddVoterIds(BTreeSet::from([id])),
        MemberChange::Remove(id) => ChangeMembers::RemoveVoters(BTreeSet::from([id])),
        MemberChange::RemoveBoth(one, other) => {
            ChangeMembers::RemoveVoters(BTreeSet::from([one, other]))
        }
    };
    raft.change_membership(change, false).await.map(drop).map_err(|error| error.to_string())
}
