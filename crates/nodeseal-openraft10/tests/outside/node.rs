// A node of the release that `nodeseal` and `adapter` name.

use std::io;
use std::path::Path;
use std::sync::Arc;

use adapter::order::Report;
use adapter::{Network, Transport};
use nodeseal::cluster::{Labels, Request};
use nodeseal::keyring::Way;
use nodeseal::{Identity, Keyring, NodeDir};
use openraft::BasicNode;

use crate::Listeners;

impl Transport<Types> for Listeners {
    type Connection = String;

    async fn connect(&self, _: &u64, node: &BasicNode) -> io::Result<String> {
        Ok(node.addr.clone())
    }

    async fn call(&self, to: &mut String, request: &[u8]) -> io::Result<Vec<u8>> {
        Listeners::call(self, to, request).await
    }
}

pub fn describe(
    path: &Path,
    id: u64,
    on_alert: impl Fn(String) + Send + Sync + 'static,
) -> NodeDir {
    let me = Identity::new("prod", &format!("m{id}")).unwrap();
    NodeDir::new(path, me, move |alert| on_alert(format!("{alert:?}")))
}

/// Starts the node, and serves it at `address`.
pub async fn start(
    id: u64,
    dir: &NodeDir,
    key: &str,
    address: String,
    listeners: &Listeners,
) -> Manager {
    let keyring =
        adapter::unlock(dir, Some(Way::read_saved(key.as_bytes()).unwrap())).await.unwrap();
    let manager = open(id, Network::new(listeners.clone()), dir, keyring).await.unwrap();
    let server = manager.clone();
    let answer: crate::Answer = Arc::new(move |request| {
        let server = server.clone();
        Box::pin(async move { server.answer(&request).await })
    });
    listeners.0.lock().unwrap().insert(address, answer);
    manager
}

/// Writes a key command, which a follower forwards. It may be repeated.
pub async fn put_worker(manager: &Manager, name: &str) -> bool {
    manager
        .propose("alice", Request::put_node(name.parse().unwrap(), Labels::new(), None))
        .await
        .is_ok()
}

pub async fn has_worker(manager: &Manager, name: &str) -> bool {
    manager.sync().await.is_ok() && manager.view().node(&name.parse().unwrap()).is_some()
}

/// Gives an order in JSON, which both releases read. Returns the report's text.
pub async fn give(manager: &Manager, order: &[u8]) -> String {
    Report::from_json(manager.operate_json("alice", order).await.expose()).unwrap().to_string()
}
