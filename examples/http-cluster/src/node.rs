//! A node's start and stop.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use nodeseal::console::read_key;
use nodeseal::{Identity, NodeDir};
use nodeseal_openraft10::{Network, OrderSocket, config, unlock};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::rows::Rows;
use crate::transport::{self, Manager, transport};
use crate::values;

/// Describes a node's directory, without touching a file.
pub fn describe(path: &Path, id: &str) -> io::Result<NodeDir> {
    let me = Identity::new("prod", &format!("node-{id}"))?;
    Ok(NodeDir::new(path, me, |alert| eprintln!("alert: {alert}")))
}

pub async fn run(path: &Path, id: u64, listen: SocketAddr) -> Result<(), Box<dyn Error>> {
    if !listen.ip().is_loopback() {
        return Err("this program has no TLS, so it listens only on loopback".into());
    }
    let key = read_key()?;
    let (dir, rows) = (describe(path, &id.to_string())?, Rows::default());
    let (keyring, network) = (unlock(&dir, Some(key)).await?, Network::new(transport()));
    let manager =
        Manager::open_with(id, config().into(), network, &dir, keyring, rows.clone()).await?;

    let mut terminate = signal(SignalKind::terminate())?;
    let routes =
        transport::routes(manager.clone()).merge(values::routes(manager.clone(), rows, dir));
    // It continues during the stop, in which a leader hands over.
    tokio::spawn(axum::serve(TcpListener::bind(listen).await?, routes).into_future());
    let orders = OrderSocket::bind(&manager)?;
    eprintln!("node {id} listens on {listen}");
    terminate.recv().await;
    drop(orders);
    Ok(manager.stop().await?)
}
