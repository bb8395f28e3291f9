// The scenarios, for the kind of state machine that the modules `old` and `new` have.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use nodeseal::UnlockKey;
use nodeseal::cluster::KeyIntent;
use nodeseal_openraft10::{MemberError, MemberRefusal, Removal, join};
use openraft::BasicNode;
use openraft::async_runtime::watch::WatchReceiver;

use crate::{Listeners, until};

#[expect(clippy::large_enum_variant, reason = "a test has a few of them")]
enum Node {
    Old(old::Manager),
    New(new::Manager),
}

/// Evaluates an expression with a node's manager, and with the module of its release.
macro_rules! on {
    ($node:expr, |$manager:ident $(, $release:ident)?| $expression:expr) => {
        match $node {
            Node::Old($manager) => {
                $(use old as $release;)?
                $expression
            }
            Node::New($manager) => {
                $(use new as $release;)?
                $expression
            }
        }
    };
}

struct Cluster {
    name: &'static str,
    root: tempfile::TempDir,
    key: String,
    listeners: Listeners,
    nodes: BTreeMap<u64, Node>,
    /// The alerts for refused requests.
    refusals: Arc<Mutex<Vec<String>>>,
}

impl Cluster {
    /// Founds a cluster on the release, as its manual says.
    async fn of_the_release(name: &'static str, size: u64, listeners: Listeners) -> Self {
        let (root, key) = (tempfile::tempdir().unwrap(), released::UnlockKey::generate().unwrap());
        let (nodes, refusals) = Default::default();
        let mut cluster =
            Self { name, root, key: key.to_text().to_string(), listeners, nodes, refusals };
        for id in 1..=size {
            let dir = old::describe(&cluster.root.path().join(id.to_string()), id, drop);
            dir.create(released::Protector::unlock_key(&key), &[]).unwrap();
            cluster.start(id, false).await;
        }
        let all = BTreeMap::from_iter((1..=size).map(|id| (id, cluster.address(id))));
        on!(&cluster.nodes[&1], |it| it.raft().initialize(all).await.unwrap());
        for node in cluster.nodes.values() {
            until("the maintenance", async || on!(node, |it| it.maintain().await.is_ok())).await;
        }
        cluster
    }

    fn address(&self, id: u64) -> BasicNode {
        BasicNode::new(format!("{}-{id}", self.name))
    }

    fn new_dir(&self, id: u64) -> nodeseal::NodeDir {
        let refusals = Arc::clone(&self.refusals);
        let on_alert = move |alert: String| {
            refusals
                .lock()
                .unwrap()
                .extend(Some(alert).filter(|it| it.starts_with("RequestRefused")));
        };
        new::describe(&self.root.path().join(id.to_string()), id, on_alert)
    }

    /// Starts a node, or restarts it.
    async fn start(&mut self, id: u64, is_new: bool) {
        self.stop(id).await;
        let (key, address, listeners) = (&self.key, self.address(id).addr, &self.listeners);
        let node = if is_new {
            Node::New(new::start(id, &self.new_dir(id), key, address, listeners).await)
        } else {
            let dir = old::describe(&self.root.path().join(id.to_string()), id, drop);
            Node::Old(old::start(id, &dir, key, address, listeners).await)
        };
        self.nodes.insert(id, node);
    }

    async fn stop(&mut self, id: u64) {
        let Some(node) = self.nodes.remove(&id) else { return };
        on!(node, |it| it.stop().await.unwrap());
        self.listeners.0.lock().unwrap().remove(&self.address(id).addr);
        // Each release waits only for the locks that it is closing itself.
        let lock = std::fs::File::open(self.root.path().join(format!("{id}/keys/node.keys.lock")))
            .unwrap();
        until("the end of the node", async || lock.try_lock().is_ok()).await;
    }

    async fn lead(&self, id: u64) {
        until("a hand-over", async || {
            for node in self.nodes.values() {
                on!(node, |it| it.raft().trigger().transfer_leader(id).await.unwrap());
            }
            on!(&self.nodes[&id], |it| it.sync().await.is_ok() && it.raft().is_leader())
        })
        .await;
    }

    /// Writes through each node, and reads that on all.
    async fn assert_works(&self, round: &str) {
        for (id, node) in &self.nodes {
            let name = format!("{round}-{id}");
            until("a write", async || {
                on!(node, |it, release| release::put_worker(it, &name).await)
            })
            .await;
            for node in self.nodes.values() {
                until("a read", async || {
                    on!(node, |it, release| release::has_worker(it, &name).await)
                })
                .await;
            }
        }
    }

    fn upgraded(&self, id: u64) -> new::Manager {
        let Node::New(manager) = &self.nodes[&id] else { panic!("node {id} runs the release") };
        manager.clone()
    }
}

/// `on_follower` gets each upgraded follower, and whether the leader is upgraded.
pub async fn upgrade_and_roll_back(on_follower: impl AsyncFn(&new::Manager, bool)) {
    let mut cluster = Cluster::of_the_release("prod", 3, Listeners::default()).await;
    let steps = [true, false, true].into_iter().flat_map(|is_new| [1, 2, 3].map(|id| (id, is_new)));
    for (step, (id, is_new)) in steps.enumerate() {
        cluster.start(id, is_new).await;
        for leader in 1..=3 {
            cluster.lead(leader).await;
            cluster.assert_works(&format!("w{step}-{leader}")).await;
            let leader_is_new = matches!(cluster.nodes[&leader], Node::New(_));
            for (_, node) in cluster.nodes.iter().filter(|(id, _)| **id != leader) {
                let Node::New(follower) = node else { continue };
                on_follower(follower, leader_is_new).await;
                let applied = || follower.raft().metrics().borrow_watched().last_applied;
                let before = applied();
                follower.barrier().await.unwrap();
                assert!(leader_is_new || applied() > before, "the barrier has written no entry");
                assert_eq!(follower.invite(9).await.is_ok(), leader_is_new);
            }
        }
    }
    assert_eq!(*cluster.refusals.lock().unwrap(), [""; 0]);
}

pub async fn replace_a_dead_member(needs_name: bool) {
    let mut cluster = Cluster::of_the_release("prod", 3, Listeners::default()).await;
    cluster.stop(3).await;
    for id in [1, 2] {
        cluster.start(id, true).await;
    }
    let [first, second] = [1, 2].map(|id| cluster.upgraded(id));
    for manager in [&first, &second] {
        until("the maintenance", async || manager.maintain().await.is_ok()).await;
    }
    let mut removed = first.remove("alice", 3, Removal::default()).await;
    if needs_name {
        let unknown = MemberRefusal::NameUnknown(vec!["m3".to_owned()]);
        let wrong = first.remove("alice", 3, Removal::default().named("m2".parse().unwrap())).await;
        for refused in [removed, wrong] {
            assert!(matches!(refused, Err(MemberError::Refused(it)) if it == unknown));
        }
        // Another member's unknown name does not keep a learner that has never run.
        let leader = [&first, &second].into_iter().find(|it| it.raft().is_leader()).unwrap();
        leader.raft().add_learner(8, cluster.address(8), false).await.unwrap();
        first.remove("alice", 8, Removal::default().never_run()).await.unwrap();
        removed = first.remove("alice", 3, Removal::default().named("m3".parse().unwrap())).await;
    }
    removed.unwrap();
    assert!(first.view().node(&"m3".parse().unwrap()).is_none());
    join(&cluster.new_dir(4), second.invite(4).await.unwrap(), &[]).unwrap();
    cluster.start(4, true).await;
    second.add("alice", 4, cluster.address(4)).await.unwrap();
    // It would wait for the dead member's record.
    let key = UnlockKey::generate().unwrap();
    for intent in [KeyIntent::rotate(&key), KeyIntent::confirm(&key)] {
        until("a rotation", async || first.change_keys("alice", &intent).await.is_ok()).await;
    }
    until("the rotation's end", async || first.duties().await.unwrap().is_empty()).await;

    let staging = Cluster::of_the_release("staging", 1, cluster.listeners.clone()).await;
    let Node::Old(stranger) = &staging.nodes[&1] else { unreachable!() };
    assert!(old::put_worker(stranger, "of-staging").await);
    stranger.raft().add_learner(2, cluster.address(2), false).await.unwrap();
    until("an alert", async || !cluster.refusals.lock().unwrap().is_empty()).await;
    let replication = stranger.raft().metrics().borrow_watched().replication.clone();
    assert!(replication.unwrap()[&2].is_none() && !new::has_worker(&second, "of-staging").await);
    cluster.assert_works("end").await;
}
