//! Managers with our own state machine, which holds secrets.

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

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::{Identity, Store};
use nodeseal_openraft10::{
    ClusterCommand, ClusterOutcome, Forward, LogStore, Manager, NetworkContext, StateMachine,
    Transport, config,
};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::VoteRequest;
use openraft::type_config::alias::LogIdOf;
use openraft::{BasicNode, Membership, Raft, Vote};
use openraft_rt_tokio::TokioRuntime;

// The other tests use the other kind of leader ids.
openraft::declare_raft_types!(
    Types:
        D = ClusterCommand,
        R = ClusterOutcome,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = TokioRuntime,
);

/// The managers that are up.
type Up = Arc<Mutex<BTreeMap<u64, Manager<Types, Network>>>>;
type Wrapped = nodeseal_openraft10::Network<Up>;

impl Transport<Types> for Up {
    type Connection = u64;

    async fn connect(&self, id: &u64, _: &BasicNode) -> io::Result<u64> {
        Ok(*id)
    }

    async fn call(&self, to: &mut u64, request: &[u8]) -> io::Result<Vec<u8>> {
        let manager = self.lock().unwrap().get(to).cloned();
        Ok(manager.ok_or(io::ErrorKind::ConnectionRefused)?.answer(request).await)
    }
}

/// The adapter's network, with the calls that the tests of both adapters expect.
#[derive(Clone)]
struct Network(Up, Wrapped);

impl Default for Network {
    fn default() -> Self {
        let up = Up::default();
        Self(Arc::clone(&up), Wrapped::new(up))
    }
}

impl Network {
    /// Starts a manager that runs its maintenance only when the test calls it.
    async fn start(&self, id: u64, store: Store) -> Manager<Types, Self> {
        self.start_with(id, store, "/audit.log".into()).await
    }

    async fn start_with(&self, id: u64, store: Store, audit: PathBuf) -> Manager<Types, Self> {
        let log = LogStore::new(store).unwrap();
        let machine = StateMachine::start(&log, audit).await.unwrap();
        let replica = machine.replica().clone();
        let network = self.clone().for_node(replica.network_context().unwrap());
        let raft = Raft::new(id, config().into(), network.clone(), log, machine).await.unwrap();
        let manager = Manager::new(raft, replica, network);
        self.0.lock().unwrap().insert(id, manager.clone());
        manager
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = <Wrapped as RaftNetworkFactory<Types>>::Network;

    async fn new_client(&mut self, to: u64, node: &BasicNode) -> Self::Network {
        self.1.new_client(to, node).await
    }

    async fn new_heartbeat_client(&mut self, to: u64, node: &BasicNode) -> Self::Network {
        self.1.new_heartbeat_client(to, node).await
    }
}

impl Forward<Types> for Network {
    async fn forward(
        &self,
        leader: u64,
        node: BasicNode,
        command: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        self.1.forward(leader, node, command).await
    }

    fn for_node(self, context: NetworkContext) -> Self {
        Self(self.0, self.1.for_node(context))
    }
}

fn at(disk: &SimFs, path: &str) -> Location {
    Location::on(Arc::new(disk.clone()), path)
}

fn identity(id: u64) -> Identity {
    Identity::new("prod", &format!("m{id}")).unwrap()
}

fn membership(
    voters: BTreeSet<u64>,
    nodes: BTreeMap<u64, BasicNode>,
) -> Membership<u64, BasicNode> {
    Membership::new(vec![voters], nodes).unwrap()
}

fn log_id(term: u64, node: u64, index: u64) -> LogIdOf<Types> {
    openraft::testing::log_id::<Types>(term, node, index)
}

#[tokio::test]
async fn a_network_that_a_wrapper_has_left_unbound_fails_its_calls_and_names_the_method() {
    let mut network = Network::default();
    let forwarded = network.forward(2, BasicNode::default(), ClusterCommand::default()).await;
    assert!(forwarded.unwrap_err().to_string().contains("for_node"));
    let mut client = network.new_client(2, &BasicNode::default()).await;
    let request = VoteRequest::new(Vote::new(1, 1), None);
    let voted = client.vote(request, RPCOption::new(Duration::from_secs(1))).await;
    assert!(voted.unwrap_err().to_string().contains("for_node"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_names_the_payload_that_was_altered_and_no_other() {
    use nodeseal::cluster::{Cluster, Command, NewSecret};
    use nodeseal::{Keyring, Protector, store::Options, time::Time};
    use nodeseal_openraft10::order::Order;

    let mut state = Cluster::new();
    let mut apply = |make: &dyn Fn(&Cluster) -> nodeseal::Result<_>| {
        let command = Command::new(Time::now(), "", make(&state).unwrap());
        let encoded = command.encode();
        state.apply(state.applied() + 1, command).result.unwrap();
        encoded
    };
    apply(&|it| it.new_payload_key(false));
    let [_, altered] = ["whole", "altered"].map(|id| {
        let secret = NewSecret::new(id.parse().unwrap(), id);
        apply(&|it| it.payload_key().unwrap().create_secret(secret.clone(), &[7; 100]))
    });
    apply(&|it| it.new_payload_key(false));
    // No command brings such a payload in, so it is altered in the state.
    let (mut bytes, sealed) = (state.encode(), &altered.expose()[altered.len() - 40..]);
    let place = bytes.expose().windows(sealed.len()).position(|it| it == sealed).unwrap();
    bytes.expose_mut()[place] ^= 1;

    let disk = SimFs::new();
    let keyring =
        Keyring::create(at(&disk, "/keys"), &identity(1), Protector::none(), &[]).unwrap();
    let store = Store::create(at(&disk, "/raft"), &keyring, Options::new("raft")).unwrap();
    let state = Cluster::decode(bytes.expose()).unwrap();
    nodeseal_openraft10::restore::<Types>(&store, 1, BasicNode::default(), &state).unwrap();
    let manager = Network::default().start(1, store).await;
    let report = manager.operate("alice", Order::Status).await;
    assert!(matches!(&report.unopened[..], [one] if one.contains(" altered ")), "{report}");
}
