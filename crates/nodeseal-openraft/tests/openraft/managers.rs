//! Three managers with secrets, of which one finds a corrupted record in its log.

#[path = "../../../../tests/adapters/calls.rs"]
mod calls;
#[path = "../../../../tests/adapters/diverged.rs"]
mod diverged;
#[path = "../../../../tests/adapters/health.rs"]
mod health;
#[path = "../../../../tests/adapters/incident.rs"]
mod incident;
#[path = "../../../../tests/adapters/restore.rs"]
mod restore;
#[path = "../../../../tests/adapters/survivor.rs"]
mod survivor;
#[path = "../../../../tests/adapters/types.rs"]
mod types;
#[cfg(feature = "upgrade")]
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::server::Server;
use nodeseal::cluster::{Labels, NewSecret, Replica, Request};
use nodeseal::fs::SimFs;
use nodeseal::grant::Reference;
use nodeseal::id::{SecretId, ServiceId};
use nodeseal::keyring::Location;
use nodeseal::store::{Accept, Options};
use nodeseal::{Error, Identity, Keyring, LockPolicy, Opened, Protector, Store, UnlockKey};
use nodeseal_openraft::{
    ClusterCommand, ClusterOutcome, Forward, LogStore, Manager, Rejoin, SnapshotData, StateMachine,
    write_as_leader,
};
use nodeseal_testkit::corrupt_entry;
use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::testing::log_id;
use openraft::{AnyError, BasicNode, Config, Membership, Raft, SnapshotPolicy};

openraft::declare_raft_types!(
    Types: D = ClusterCommand, R = ClusterOutcome, SnapshotData = SnapshotData
);

const AUDIT: &str = "/audit.log";

type Sent<T, E = RaftError<u64>> = Result<T, RPCError<u64, BasicNode, E>>;

/// The servers of the nodes that are up.
#[derive(Clone, Default)]
struct Network(Arc<Mutex<BTreeMap<u64, Server<Types>>>>);

struct Link(Network, u64);

impl Network {
    fn server(&self, id: u64) -> Result<Server<Types>, Unreachable> {
        let server = self.0.lock().unwrap().get(&id).cloned();
        server.ok_or_else(|| Unreachable::new(&AnyError::error("it is down")))
    }

    /// Starts a manager that runs its maintenance only when the test calls it.
    async fn start(&self, id: u64, store: Store) -> Manager<Types, Self> {
        self.start_with(id, store, AUDIT.into()).await
    }

    async fn start_with(&self, id: u64, store: Store, audit: PathBuf) -> Manager<Types, Self> {
        let config = Config {
            heartbeat_interval: 150,
            election_timeout_min: 600,
            election_timeout_max: 1200,
            install_snapshot_timeout: 5000,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 0,
            ..Config::default()
        };
        let config = Arc::new(config.validate().unwrap());
        let log = LogStore::new(store).unwrap();
        let machine = StateMachine::start(&log, audit).await.unwrap();
        let replica = machine.replica().clone();
        let raft = Raft::new(id, config, self.clone(), log, machine).await.unwrap();
        let manager = Manager::new(raft, replica, self.clone());
        self.0.lock().unwrap().insert(id, Server::Member(manager.raft().clone()));
        manager
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, to: u64, _: &BasicNode) -> Link {
        Link(self.clone(), to)
    }
}

impl Forward<Types> for Network {
    async fn forward(
        &self,
        leader: u64,
        _: BasicNode,
        command: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        let Ok(Server::Member(raft)) = self.server(leader) else { return Ok(None) };
        write_as_leader(&raft, command).await
    }
}

impl RaftNetwork<Types> for Link {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Sent<AppendEntriesResponse<u64>> {
        let reply = self.0.server(self.1)?.append_entries(request).await;
        Ok(reply.map_err(|error| RemoteError::new(self.1, error))?)
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Sent<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        let reply = self.0.server(self.1)?.install_snapshot(request).await;
        Ok(reply.map_err(|error| RemoteError::new(self.1, error))?)
    }

    async fn vote(&mut self, request: VoteRequest<u64>, _: RPCOption) -> Sent<VoteResponse<u64>> {
        let reply = self.0.server(self.1)?.vote(request).await;
        Ok(reply.map_err(|error| RemoteError::new(self.1, error))?)
    }
}

fn at(disk: &SimFs, path: &str) -> Location {
    Location::on(Arc::new(disk.clone()), path)
}

fn identity(id: u64) -> Identity {
    Identity::new("prod", &format!("m{id}")).unwrap()
}

/// Opens the third manager's store, as a new process would.
fn reopen(disk: &SimFs, key: &UnlockKey, options: Options<'_>) -> nodeseal::Result<Store> {
    let disk = disk.after_kill();
    let opened = Keyring::open(at(&disk, "/keys"), &identity(3), LockPolicy::Locked)?;
    let Opened::Locked(locked) = opened else { panic!("not locked") };
    Store::open(at(&disk, "/raft"), &locked.unlock(key).unwrap(), options)
}

async fn corrupt_and_heal() {
    let (network, key) = (Network::default(), UnlockKey::generate().unwrap());
    let (mut managers, mut last) = (Vec::new(), None);
    for id in 1..=3 {
        let (disk, protector) = (SimFs::new(), Protector::unlock_key(&key));
        let keyring = Keyring::create(at(&disk, "/keys"), &identity(id), protector, &[]).unwrap();
        let store = Store::create(at(&disk, "/raft"), &keyring, Options::new("raft")).unwrap();
        managers.push(network.start(id, store.clone()).await);
        last = Some((disk, store));
    }
    let first = managers[0].clone();
    first.raft().initialize(BTreeSet::from([1, 2, 3])).await.unwrap();
    for manager in &managers {
        manager.maintain().await.unwrap();
    }
    let propose = async |request| first.propose("", request).await.unwrap().index;
    let [kept, revoked] = ["kept", "revoked"].map(|name| SecretId::new(name).unwrap());
    for id in [&kept, &revoked] {
        let new = NewSecret::new(id.clone(), &id.to_string());
        propose(first.view().payload_key().unwrap().create_secret(new, b"payload").unwrap()).await;
    }
    let (web, uses) = (ServiceId::new("web").unwrap(), Reference::new(revoked.clone(), "revoked"));
    propose(Request::create_service(web.clone(), "web", Labels::new(), vec![uses.unwrap()])).await;
    let revocation = propose(Request::remove_service(web.clone())).await;
    propose(Request::remove_secret(revoked.clone())).await;
    propose(first.view().new_payload_key(true).unwrap()).await;

    let ((disk, store), third) = (last.unwrap(), managers.pop().unwrap());
    third.sync().await.unwrap();
    network.0.lock().unwrap().remove(&3);
    third.stop().await.unwrap();
    let disk = disk.after_kill();
    corrupt_entry(&disk, &store, revocation);
    assert!(matches!(reopen(&disk, &key, Options::new("raft")), Err(Error::Corrupted { .. })));

    let store = reopen(&disk, &key, Options::new("raft").accept(Accept::Corruption)).unwrap();
    let untrusted = Replica::untrusted(&store, AUDIT).unwrap();
    assert_eq!(untrusted.secrets, BTreeSet::from([revoked.clone()]));
    assert_eq!(untrusted.grants, BTreeSet::from([(web, revoked.clone())]));
    let newest = first.view().payload_key().unwrap().version();
    assert_eq!((untrusted.payload_key, untrusted.lock_record), (Some(newest), None));

    let rejoin = Arc::new(Rejoin::new(3, store.clone()).unwrap());
    network.0.lock().unwrap().insert(3, Server::Rejoining(Arc::clone(&rejoin)));
    while tokio::time::timeout(Duration::from_millis(200), rejoin.done()).await.is_err() {
        for manager in &managers {
            manager.raft().trigger().snapshot().await.unwrap();
            manager.raft().trigger().purge_log(u64::MAX).await.unwrap();
        }
    }
    assert_eq!(Replica::untrusted(&store, AUDIT).unwrap(), Default::default());
    managers.push(network.start(3, store).await);
    for manager in &managers {
        // A change of leader can fail a call.
        while manager.sync().await.is_err() {}
        assert!(manager.view().encode().expose() == first.view().encode().expose());
        assert!(manager.view().secret(&kept).is_some());
        assert!(manager.view().secret(&revoked).is_none());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_names_what_a_flipped_record_took_and_is_healed() {
    tokio::time::timeout(Duration::from_secs(180), corrupt_and_heal()).await.unwrap();
}

fn membership(
    voters: BTreeSet<u64>,
    nodes: BTreeMap<u64, BasicNode>,
) -> Membership<u64, BasicNode> {
    Membership::new(vec![voters], nodes)
}
