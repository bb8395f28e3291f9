//! Clients that write unique values and read through the node that they believe is the leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nodeseal_testkit::{History, Random};
use openraft::ReadPolicy;
use openraft::errors::{ClientWriteError, RaftError};

use crate::support::machine::{Machine, Several, Value};
use crate::support::network::{Network, Raft};

/// A client gives up an operation after so long, and does not know what became of it.
const PATIENCE: Duration = Duration::from_secs(2);

pub struct Client {
    pub id: u64,
    pub network: Network,
    pub history: Arc<History<Value>>,
    pub random: Random,
    pub stop: Arc<AtomicBool>,
}

impl Client {
    pub async fn run(mut self) {
        let mut believed = None;
        for n in 0.. {
            if self.stop.load(Ordering::Acquire) {
                return;
            }
            let up = self.network.up();
            let ids: Vec<u64> = up.keys().copied().collect();
            let Some((raft, machine)) = believed.and_then(|id| up.get(&id)) else {
                tokio::time::sleep(Duration::from_millis(20)).await;
                believed = (!ids.is_empty()).then(|| *self.random.choose(&ids));
                continue;
            };
            believed = if self.random.percent(30) {
                self.read(raft, machine).await.then_some(believed).flatten()
            } else {
                self.write(raft, n).await
            };
            tokio::time::sleep(Duration::from_millis(self.random.below(10))).await;
        }
    }

    /// Writes a value that was never tried before. Returns who leads, as far as is known.
    async fn write(&self, raft: &Raft, n: u64) -> Option<u64> {
        let value = Value(format!("{}-{n}", self.id));
        let invoked = self.history.begin();
        let written = tokio::time::timeout(PATIENCE, raft.client_write(value.clone())).await;
        let position = match &written {
            Ok(Ok(written)) => Some(written.data.expect("a value's position")),
            // Also one that is sent elsewhere may have been written, and be committed by another.
            _ => None,
        };
        self.history.wrote(invoked, value, position);
        match written {
            Ok(Ok(written)) => Some(written.log_id.leader_id.node_id),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => to.leader_id,
            _ => None,
        }
    }

    /// Reads all values. Returns whether the node could tell.
    async fn read(&self, raft: &Raft, machine: &Machine<Several>) -> bool {
        let invoked = self.history.begin();
        let current = raft.ensure_linearizable(ReadPolicy::ReadIndex);
        let current = matches!(tokio::time::timeout(PATIENCE, current).await, Ok(Ok(_)));
        if current {
            self.history.read(invoked, &machine.order());
        }
        current
    }
}
