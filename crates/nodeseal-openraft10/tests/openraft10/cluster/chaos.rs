//! Everything at once, as a seed draws it: lost, delayed and repeated messages, partitions, nodes
//! that lose power, alone and together.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nodeseal::fs::Loss;
use nodeseal_testkit::{History, Random};

use super::client::Client;
use crate::cluster::{leader, start, stop};
use crate::support::machine::Value;
use crate::support::network::{Faults, Network};
use crate::support::node::Node;
use crate::support::until;

const NODES: u64 = 3;
const CLIENTS: u64 = 3;

struct Chaos {
    network: Network,
    random: Random,
    nodes: BTreeMap<u64, Node>,
}

impl Chaos {
    async fn pause(&mut self) {
        tokio::time::sleep(Duration::from_millis(100 + self.random.below(500))).await;
    }

    /// Does one thing. Whom it cuts off it lets back in.
    async fn step(&mut self) {
        let id = 1 + self.random.below(NODES);
        match self.random.below(6) {
            0 | 1 => {
                self.network.side(id, 1);
                self.pause().await;
                self.pause().await;
                self.network.side(id, 0);
            }
            2 | 3 => self.power_cut(&[id]).await,
            4 => self.power_cut(&[1, 2, 3]).await,
            _ => self.network.faults(Faults::default()),
        }
        self.pause().await;
        let random = &mut self.random;
        let faults = Faults {
            request_lost: random.below(15),
            reply_lost: random.below(15),
            repeated: random.below(30),
            delayed: random.below(30),
        };
        self.network.faults(faults);
        for (id, node) in &self.nodes {
            let running = node.metrics().running_state;
            assert!(running.is_ok(), "node {id} stopped: {running:?}");
        }
        self.pause().await;
    }

    /// Lets nodes lose power at once, and starts them again.
    async fn power_cut(&mut self, ids: &[u64]) {
        let mut off = Vec::new();
        for id in ids {
            let (loss, seed) = (*self.random.choose(Loss::ALL), self.random.next());
            off.push(self.nodes.remove(id).unwrap().power_off(&self.network, loss, seed));
        }
        for node in off {
            let node = node.start(&self.network).await;
            self.nodes.insert(node.id, node);
        }
    }

    /// Ends all faults, and waits until all nodes have applied the same. Returns it.
    async fn calm(self) -> Vec<Value> {
        self.network.faults(Faults::default());
        let nodes: Vec<Node> = self.nodes.into_values().collect();
        let last = Value("the last".to_owned());
        while nodes[leader(&nodes).await].raft.client_write(last.clone()).await.is_err() {}
        for node in &nodes {
            until("the last value", || node.machine.order().contains(&last)).await;
        }
        let mut order = nodes[0].machine.order();
        for node in &nodes {
            assert!(node.machine.order() == order, "node {} applied something else", node.id);
        }
        stop(&self.network, nodes).await;
        // It may have been written more than once.
        order.retain(|value| *value != last);
        order
    }
}

async fn run(seed: u64, length: Duration) {
    let network = Network::new(seed);
    let nodes = start(&network, NODES).await.into_iter().map(|node| (node.id, node)).collect();
    let mut chaos = Chaos { network, random: Random::new(seed), nodes };
    let (history, end) = (Arc::new(History::default()), Arc::new(AtomicBool::new(false)));
    let clients = (1..=CLIENTS).map(|id| {
        let client = Client {
            id,
            network: chaos.network.clone(),
            history: Arc::clone(&history),
            random: Random::new(seed ^ id << 32),
            stop: Arc::clone(&end),
        };
        tokio::spawn(client.run())
    });
    let clients: Vec<_> = clients.collect();
    let begun = Instant::now();
    while begun.elapsed() < length {
        chaos.step().await;
    }
    end.store(true, Ordering::Release);
    for client in clients {
        client.await.unwrap();
    }
    let order = chaos.calm().await;
    let counts = history.counts();
    println!("seed {seed}: {} values, {counts:?}", order.len());
    history.check(&order).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    assert!(counts.acknowledged > 20 && counts.reads > 5, "too little was done: {counts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs for 20 seconds"]
async fn chaos_leaves_one_order_that_explains_all_that_clients_saw() {
    let seconds = std::env::var("NODESEAL_CHAOS_SECONDS").ok().and_then(|text| text.parse().ok());
    let Some(seconds) = seconds else { return run(1, Duration::from_secs(20)).await };
    let end = Instant::now() + Duration::from_secs(seconds);
    for seed in 1.. {
        if Instant::now() > end {
            return;
        }
        run(seed, Duration::from_secs(30)).await;
    }
}
