//! Measures node notifications.

use std::time::{Duration, Instant};

use nodeseal::cluster::{
    Cluster, Command, Engine, Labels, NewSecret, Replica, Request, SecretChange, Selector,
    TaskState,
};
use nodeseal::grant::{NodeKey, Outbox};
use nodeseal::grant::{NodeProgress, Reference};
use nodeseal::id::{NodeId, SecretId, ServiceId, TaskId};
use nodeseal::time::Time;
use nodeseal::{Identity, Keyring, Protector};
use tempfile::TempDir;

use super::world::PAYLOAD;

/// Nodes whose assignments are made together.
const TOGETHER: usize = 256;

/// A manager, and nodes that each run a task with the same secret and wait for changes.
pub struct Waiting {
    replica: Replica<Engine>,
    secret: SecretId,
    nodes: Vec<(NodeId, NodeProgress, Outbox)>,
    _dir: TempDir,
}

impl Waiting {
    pub fn new(nodes: usize) -> Self {
        let dir = TempDir::new().expect("a directory");
        let me = Identity::new("bench", "manager").expect("an identity");
        let keyring = Keyring::create(dir.path().join("keys"), &me, Protector::none(), &[]);
        let audit = dir.path().join("audit.log");
        let replica = Replica::with_engine(&keyring.expect("keys"), audit, None, 0);
        let mut state = Cluster::new();
        let key = state.new_payload_key(false).expect("a key");
        apply(&mut state, key);
        let secret = SecretId::new("secret").expect("an id");
        let key = state.payload_key().expect("a payload key");
        let create = key.create_secret(NewSecret::new(secret.clone(), "secret"), &PAYLOAD);
        apply(&mut state, create.expect("sealed"));
        let service = ServiceId::new("service").expect("an id");
        let uses = vec![Reference::new(secret.clone(), "secret").expect("a reference")];
        apply(&mut state, Request::create_service(service.clone(), "web", Labels::new(), uses));
        let nodes = (0..nodes).map(|number| {
            let (name, key) = (format!("n{number}"), NodeKey::generate().expect("a key"));
            let me = Identity::new("bench", &name).expect("an identity");
            let node = me.node_id().clone();
            apply(&mut state, Request::put_node(node.clone(), Labels::new(), Some(key.card())));
            let task = TaskId::new(&name).expect("an id");
            let on = Some(node.clone());
            apply(&mut state, Request::create_task(task, service.clone(), on, TaskState::Running));
            let session = key.inbox(&me).expect("a session").session();
            (node, NodeProgress::default(), key.card().outbox_v2(&me, session).expect("a session"))
        });
        let nodes = nodes.collect();
        let replica = replica.expect("a replica");
        replica.install(state.encode().expose()).expect("a state");
        let mut waiting = Self { replica, secret, nodes, _dir: dir };
        waiting.answer();
        waiting
    }

    /// Takes the secret away from all nodes, and measures how long it takes to give it back.
    pub fn give(&mut self) -> Duration {
        let mut nobody = Selector::default();
        nobody.nodes.insert("zone".to_owned(), None);
        self.change(nobody);
        self.change(Selector::default())
    }

    /// Measures the time from a command until every node's assignment is sealed for it.
    fn change(&mut self, selector: Selector) -> Duration {
        let view = self.replica.view();
        let version = view.secret(&self.secret).expect("the secret").index;
        let change = SecretChange::Selector(selector);
        let request = Request::update_secret(self.secret.clone(), version, change);
        let command = Command::new(Time::now(), "bench", request).encode();
        let begun = Instant::now();
        let outcome = self.replica.apply(view.applied() + 1, command.expose()).expect("applied");
        self.answer();
        let taken = begun.elapsed();
        assert_eq!(outcome.to_notify.len(), self.nodes.len(), "every node is notified");
        taken
    }

    /// Seals for each node what it lacks.
    fn answer(&mut self) {
        for nodes in self.nodes.chunks_mut(TOGETHER) {
            let asked = nodes.iter().map(|(node, progress, _)| (node, progress));
            let sent = self.replica.dispatch_all(asked);
            for ((_, progress, outbox), sent) in nodes.iter_mut().zip(sent) {
                let (assignment, unopened) = sent.expect("a node");
                assert!(unopened.is_empty(), "all payloads open");
                outbox.seal(&assignment).expect("sealed");
                (progress.seen, progress.holds) = (Some(assignment.position), true);
            }
        }
    }
}

fn apply(state: &mut Cluster, request: Request) {
    let (index, now) = (state.applied() + 1, Time::from_seconds(1_700_000_000));
    state.apply(index, Command::new(now, "bench", request)).result.expect("done");
}
