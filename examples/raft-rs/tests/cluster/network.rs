//! A network in memory that loses, delays and repeats messages, as a seed draws it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use nodeseal_example_raft_rs::node::Handle;
use nodeseal_testkit::Random;
use raft::eraftpb::{Message, MessageType};

/// Chances of what may happen to a message, in percent.
#[derive(Debug, Clone, Copy, Default)]
pub struct Faults {
    pub lost: u64,
    pub delayed: u64,
    pub repeated: u64,
}

struct State {
    nodes: BTreeMap<u64, Handle>,
    /// The partition of each node. Messages do not cross partitions.
    sides: BTreeMap<u64, u64>,
    /// Nodes that die as soon as they send something.
    dying: BTreeSet<u64>,
    faults: Faults,
    random: Random,
    /// On their way, by when they arrive; with each who sent it.
    late: BTreeMap<(Instant, u64), (u64, Message)>,
    count: u64,
    snapshots: BTreeMap<u64, u64>,
}

#[derive(Clone)]
pub struct Network(Arc<Mutex<State>>);

impl Network {
    pub fn new(seed: u64) -> Self {
        let state = Arc::new(Mutex::new(State {
            nodes: BTreeMap::new(),
            sides: BTreeMap::new(),
            dying: BTreeSet::new(),
            faults: Faults::default(),
            random: Random::new(seed),
            late: BTreeMap::new(),
            count: 0,
            snapshots: BTreeMap::new(),
        }));
        let carried = Arc::downgrade(&state);
        thread::spawn(move || {
            while let Some(state) = carried.upgrade() {
                state.lock().unwrap().deliver_due();
                drop(state);
                thread::sleep(Duration::from_millis(1));
            }
        });
        Self(state)
    }

    /// Returns the send function of node `id`. A message may name another node as its sender: raft forwards some.
    pub fn port(&self, id: u64) -> impl FnMut(Message) + Send + 'static {
        let network = self.clone();
        move |message| {
            let mut state = network.state();
            if state.dying.contains(&id) {
                drop(state);
                // Without a message, during whatever the node does.
                std::panic::resume_unwind(Box::new("killed"));
            }
            state.send(id, message);
        }
    }

    pub fn join(&self, id: u64, node: Handle) {
        self.state().nodes.insert(id, node);
    }

    /// Lets a node die the next time it sends something.
    pub fn kill(&self, id: u64) {
        self.state().dying.insert(id);
    }

    /// Lets a node live that is about to start.
    pub fn revive(&self, id: u64) {
        self.state().dying.remove(&id);
    }

    pub fn nodes(&self) -> BTreeMap<u64, Handle> {
        self.state().nodes.clone()
    }

    /// Puts a node on a side of its own, or back with all others: 0.
    pub fn side(&self, id: u64, side: u64) {
        self.state().sides.insert(id, side);
    }

    pub fn faults(&self, faults: Faults) {
        self.state().faults = faults;
    }

    /// Returns the number of snapshots sent to a node.
    pub fn snapshots(&self, to: u64) -> u64 {
        self.state().snapshots.get(&to).copied().unwrap_or_default()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

impl State {
    fn send(&mut self, from: u64, message: Message) {
        if message.get_msg_type() == MessageType::MsgSnapshot {
            *self.snapshots.entry(message.to).or_default() += 1;
        }
        let (faults, random) = (self.faults, &mut self.random);
        if random.percent(faults.lost) {
            return;
        }
        let mut arrive = Vec::new();
        // Others overtake one that is delayed, and one that is repeated may come when it is long forgotten.
        arrive.push(if random.percent(faults.delayed) { random.below(100) } else { 0 });
        if random.percent(faults.repeated) {
            arrive.push(random.below(1500));
        }
        for delay in arrive {
            self.count += 1;
            let at = Instant::now() + Duration::from_millis(delay);
            self.late.insert((at, self.count), (from, message.clone()));
        }
        self.deliver_due();
    }

    fn deliver_due(&mut self) {
        let now = Instant::now();
        while let Some(next) = self.late.first_entry().filter(|next| next.key().0 <= now) {
            let (from, message) = next.remove();
            let side = |id| self.sides.get(id).copied().unwrap_or_default();
            if side(&from) == side(&message.to)
                && let Some(node) = self.nodes.get(&message.to)
            {
                node.deliver(message);
            }
        }
    }
}
