//! Both sides of the calls between nodes.

use std::io;

use nodeseal_openraft10::{Network, Transport, WithKeys};
use openraft::BasicNode;

use crate::Result;
use crate::connection::Connection;
use crate::rows::{Rows, Types};
use crate::tls::Tls;

pub(crate) type Manager = nodeseal_openraft10::Manager<Types, Network<Tls>, WithKeys<Types, Rows>>;

/// Answers one call. It controls the cluster, so only a node's certificate may make it.
pub(crate) async fn serve(manager: &Manager, from: &mut Connection) -> Result {
    let reply = manager.answer(from.read().await?.expose()).await;
    from.write(&reply).await
}

impl Transport<Types> for Tls {
    type Connection = Connection;

    async fn connect(&self, id: &u64, node: &BasicNode) -> io::Result<Connection> {
        self.clone().connect(*id, node.addr.clone()).await.map_err(io::Error::other)
    }

    async fn call(&self, to: &mut Connection, request: &[u8]) -> io::Result<Vec<u8>> {
        to.write(request).await.map_err(io::Error::other)?;
        Ok(to.read().await.map_err(io::Error::other)?.expose().to_vec())
    }
}
