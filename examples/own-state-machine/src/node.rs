//! A node's directory, and the start that every node has: a founder, a joiner and a restored one.

use std::path::Path;
use std::sync::Arc;

use nodeseal::keyring::{FileAnchor, Provider, Way};
use nodeseal::{Alert, Identity, NodeDir};
use nodeseal_openraft10::{Network, config, unlock};

use crate::Result;
use crate::network::{Manager, Peers};
use crate::rows::Rows;

/// `anchor_path` is a file on another device, and `on_alert` wakes your operator.
pub fn describe(
    path: &Path,
    name: &str,
    anchor_path: &Path,
    key_service: Arc<dyn Provider>,
    on_alert: impl Fn(Alert) + Send + Sync + 'static,
) -> Result<NodeDir> {
    let anchor = Arc::new(FileAnchor::open(anchor_path));
    let dir = NodeDir::new(path, Identity::new("prod", name)?, on_alert)
        .provider("key-service", key_service)
        .anchor(move |_| Ok(anchor.clone()));
    Ok(dir)
}

/// The operator gives a `key` only if the provider cannot unlock the node.
pub async fn start(
    id: u64,
    dir: NodeDir,
    key: Option<Way>,
    transport: Peers,
    rows: Rows,
) -> Result<Manager> {
    let (keyring, network) = (unlock(&dir, key).await?, Network::new(transport));
    let manager = Manager::open_with(id, config().into(), network, &dir, keyring, rows).await?;
    Ok(manager)
}
