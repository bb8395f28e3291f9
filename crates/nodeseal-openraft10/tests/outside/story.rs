// The scenarios, for the kind of state machine that the modules `old` and `new` have.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use nodeseal::cluster::{Labels, Request, TaskState};
use nodeseal::{RecoveryKey, UnlockKey};
use nodeseal_openraft10::order::Order;
use openraft::BasicNode;

use crate::{Listeners, until};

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
    root: tempfile::TempDir,
    key: String,
    listeners: Listeners,
    nodes: BTreeMap<u64, Node>,
    /// The alerts for refused requests.
    refusals: Arc<Mutex<Vec<String>>>,
}

fn address(id: u64) -> String {
    format!("m{id}")
}

fn removal(id: u64) -> Order {
    Order::Remove { id: id.to_string(), new_key: None, name: None, never_run: false }
}

impl Cluster {
    /// Founds a cluster on the release, as its manual says.
    async fn of_the_release(size: u64) -> Self {
        let (root, key) = (tempfile::tempdir().unwrap(), released::UnlockKey::generate().unwrap());
        let (listeners, nodes, refusals) = Default::default();
        let mut cluster = Self { root, key: key.to_text().to_string(), listeners, nodes, refusals };
        let first = BasicNode::new(address(1));
        released_adapter::found::<old::Types>(&cluster.old_dir(1), 1, first, &key, &[]).unwrap();
        cluster.start(1, false).await;
        for id in 2..=size {
            cluster.join(id, 1, false).await;
        }
        cluster.settle().await;
        cluster
    }

    /// Lets the member `host` invite and add a node.
    async fn join(&mut self, id: u64, host: u64, is_new: bool) {
        let saved = on!(&self.nodes[&host], |it| it
            .invite(id)
            .await
            .unwrap()
            .encode()
            .unwrap()
            .expose()
            .to_vec());
        if is_new {
            let invitation = nodeseal_openraft10::Invitation::read(&saved[..]).unwrap();
            nodeseal_openraft10::join(&self.new_dir(id), invitation, &[]).unwrap();
        } else {
            let invitation = released_adapter::Invitation::read(&saved[..]).unwrap();
            released_adapter::join(&self.old_dir(id), invitation, &[]).unwrap();
        }
        self.start(id, is_new).await;
        self.done(host, Order::Add { id: id.to_string(), address: address(id) }).await;
    }

    async fn give(&self, id: u64, order: Order) -> String {
        let order = order.to_json().unwrap();
        on!(&self.nodes[&id], |it, release| release::give(it, order.expose()).await)
    }

    async fn done(&self, id: u64, order: Order) -> String {
        let report = self.give(id, order).await;
        assert!(report.starts_with("done"), "{report}");
        report
    }

    /// Waits until each node calls all nodes ok.
    async fn settle(&self) {
        for id in self.nodes.keys() {
            until("a good report", async || {
                self.give(*id, Order::Status).await.starts_with("all nodes are ok")
            })
            .await;
        }
    }

    fn old_dir(&self, id: u64) -> released::NodeDir {
        old::describe(&self.root.path().join(id.to_string()), id, drop)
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
        let (key, address, listeners) = (&self.key, address(id), &self.listeners);
        let node = if is_new {
            Node::New(new::start(id, &self.new_dir(id), key, address, listeners).await)
        } else {
            Node::Old(old::start(id, &self.old_dir(id), key, address, listeners).await)
        };
        self.nodes.insert(id, node);
    }

    async fn stop(&mut self, id: u64) {
        let Some(node) = self.nodes.remove(&id) else { return };
        on!(node, |it| it.stop().await.unwrap());
        self.listeners.0.lock().unwrap().remove(&address(id));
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

/// `on_follower` gets each upgraded follower.
pub async fn upgrade_and_roll_back(on_follower: impl AsyncFn(&new::Manager)) {
    let mut cluster = Cluster::of_the_release(3).await;
    let steps = [true, false, true].into_iter().flat_map(|is_new| [1, 2, 3].map(|id| (id, is_new)));
    for (step, (id, is_new)) in steps.enumerate() {
        cluster.start(id, is_new).await;
        for leader in 1..=3 {
            cluster.lead(leader).await;
            cluster.assert_works(&format!("w{step}-{leader}")).await;
            for (_, node) in cluster.nodes.iter().filter(|(id, _)| **id != leader) {
                let Node::New(follower) = node else { continue };
                on_follower(follower).await;
                follower.barrier().await.unwrap();
                follower.invite(9).await.unwrap();
            }
        }
        cluster.settle().await;
    }
    assert_eq!(*cluster.refusals.lock().unwrap(), [""; 0]);
}

/// The odd nodes run the release.
pub async fn change_the_members() {
    let mut cluster = Cluster::of_the_release(2).await;
    cluster.start(2, true).await;
    cluster.join(3, 2, false).await;
    cluster.lead(2).await;
    cluster.join(4, 1, true).await;
    cluster.settle().await;

    // Each member also answers at a further address.
    let moves = [(1, 2, 4, true), (2, 4, 3, true), (2, 2, 4, false), (2, 1, 4, false)];
    for (round, (leader, host, id, is_skipped)) in moves.into_iter().enumerate() {
        cluster.lead(leader).await;
        let further = format!("m{id}-{round}");
        let answer = cluster.listeners.0.lock().unwrap()[&address(id)].clone();
        cluster.listeners.0.lock().unwrap().insert(further.clone(), answer);
        let report =
            cluster.done(host, Order::Move { id: id.to_string(), address: further.clone() }).await;
        assert!(report.contains(&further) && report.contains("skipped") == is_skipped, "{report}");
    }

    // The release's own removal goes to the leader, whose refusal is new.
    let leader = cluster.upgraded(2);
    let (service, task) = (|| "s".parse().unwrap(), || "t".parse().unwrap());
    leader
        .propose("alice", Request::create_service(service(), "web", Labels::new(), Vec::new()))
        .await
        .unwrap();
    let on_three = Request::create_task(task(), service(), "m3".parse().ok(), TaskState::Running);
    leader.propose("alice", on_three).await.unwrap();
    let refused = cluster.give(3, removal(3)).await;
    assert!(refused.contains("has tasks") && refused.contains("node 3 at"), "{refused}");
    leader.propose("alice", Request::remove_task(task())).await.unwrap();
    cluster.done(3, removal(3)).await;
    cluster.nodes.remove(&3);
    cluster.lead(1).await;
    cluster.done(4, removal(4)).await;
    cluster.nodes.remove(&4);
    cluster.join(5, 1, false).await;
    cluster.done(2, removal(5)).await;
    cluster.nodes.remove(&5);
    cluster.assert_works("end").await;
    cluster.settle().await;
}

pub async fn declare_leaks() {
    for is_left_by_the_release in [false, true] {
        let mut cluster = Cluster::of_the_release(2).await;
        cluster.start(2, true).await;
        let (first, second) = (
            UnlockKey::from_saved(cluster.key.as_bytes()).unwrap(),
            UnlockKey::generate().unwrap(),
        );
        let recovery = RecoveryKey::generate().unwrap();
        cluster
            .done(
                2,
                Order::EnrollRecovery { card: (&recovery.card()).into(), key: (&first).into() },
            )
            .await;
        if is_left_by_the_release {
            let Node::Old(old) = &cluster.nodes[&1] else { unreachable!() };
            let key = released::UnlockKey::from_saved(second.to_text().as_bytes()).unwrap();
            old.change_keys("alice", &released::cluster::KeyIntent::leak(&key)).await.unwrap();
        }
        let report = cluster.done(2, Order::Leak { new_key: (&second).into() }).await;
        assert_eq!(report.contains("nothing new"), is_left_by_the_release, "{report}");
        until("the recovery key's end", async || {
            !cluster
                .give(1, Order::Status)
                .await
                .lines()
                .any(|it| it.contains("opens with") && it.contains("recovery"))
        })
        .await;
        cluster.key = second.to_text().to_string();
        // Each release reads the audit file that the other has written.
        cluster.start(1, true).await;
        cluster.start(2, false).await;
        cluster.assert_works("after").await;
    }
}
