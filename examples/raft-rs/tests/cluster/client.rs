//! Clients: each creates secrets and lists them, through whichever node it takes for the leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use nodeseal::cluster::{Cluster, Filter, NewSecret, PayloadKey};
use nodeseal::id::SecretId;
use nodeseal_example_raft_rs::node::{Handle, Unanswered};
use nodeseal_testkit::{History, Random};

use super::network::Network;

/// The names of all secrets, in the order in which they were created.
pub fn names(state: &Cluster) -> Vec<String> {
    let mut secrets = state.secrets(&Filter::all());
    secrets.sort_unstable_by_key(|secret| secret.index);
    secrets.into_iter().map(|secret| secret.name).collect()
}

/// Creates a secret, and notes in the history what became of it: nothing, if the node said that it proposed nothing.
pub fn write(
    node: &Handle,
    history: &History<String>,
    key: &PayloadKey,
    name: &str,
) -> Result<(), Unanswered> {
    let new = NewSecret::new(SecretId::new(name).unwrap(), name);
    let request = key.create_secret(new, name.as_bytes()).unwrap();
    let invoked = history.begin();
    let written = node.propose("client", request);
    if let Err(Unanswered::NotLeader(leader)) = written {
        return Err(Unanswered::NotLeader(leader));
    }
    let position = written.as_ref().ok().map(|(outcome, state)| {
        assert_eq!(outcome.result, Ok(()));
        u64::try_from(state.stats().secrets).unwrap()
    });
    history.wrote(invoked, name.to_owned(), position);
    written.map(drop)
}

pub struct Client {
    pub id: u64,
    /// The percentage of operations that are reads.
    pub reads: u64,
    pub network: Network,
    pub history: Arc<History<String>>,
    pub key: PayloadKey,
    pub random: Random,
    pub stop: Arc<AtomicBool>,
}

impl Client {
    pub fn run(mut self) {
        let mut leader = None;
        for n in 0_u64.. {
            if self.stop.load(Ordering::Acquire) {
                return;
            }
            let nodes = self.network.nodes();
            let any = *self.random.choose(&nodes.keys().copied().collect::<Vec<_>>());
            // Followers can tell as well as the leader.
            if self.random.percent(self.reads) {
                let invoked = self.history.begin();
                if let Ok(state) = nodes[&any].read() {
                    self.history.read(invoked, &names(&state));
                }
                continue;
            }
            let name = format!("{}-{n}", self.id);
            let asked = leader.unwrap_or(any);
            let written = write(&nodes[&asked], &self.history, &self.key, &name);
            leader = match &written {
                Ok(()) => Some(asked),
                Err(Unanswered::NotLeader(leader)) => *leader,
                Err(_) => None,
            };
            if written.is_err() {
                thread::sleep(Duration::from_millis(10));
            }
        }
    }
}
