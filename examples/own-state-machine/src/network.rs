//! A transport inside one process. Between machines, use mutually authenticated, encrypted connections.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nodeseal_openraft10::{Network, Transport, WithKeys};
use openraft::BasicNode;

use crate::rows::{Rows, Types};

pub type Manager = nodeseal_openraft10::Manager<Types, Network<Peers>, WithKeys<Types, Rows>>;

#[derive(Clone)]
pub struct Node {
    pub manager: Manager,
    pub rows: Rows,
}

/// The nodes that are up.
#[derive(Clone, Default)]
pub struct Peers(Arc<Mutex<BTreeMap<u64, Node>>>);

impl Peers {
    pub fn up(&self) -> MutexGuard<'_, BTreeMap<u64, Node>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn node(&self, id: u64) -> io::Result<Node> {
        self.up().get(&id).cloned().ok_or_else(|| io::Error::other("the node is down"))
    }
}

impl Transport<Types> for Peers {
    type Connection = u64;

    async fn connect(&self, id: &u64, _: &BasicNode) -> io::Result<u64> {
        Ok(*id)
    }

    async fn call(&self, to: &mut u64, request: &[u8]) -> io::Result<Vec<u8>> {
        Ok(self.node(*to)?.manager.answer(request).await)
    }
}
