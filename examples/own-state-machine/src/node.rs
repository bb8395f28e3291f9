//! A node's files, and how it starts.

use std::path::{Path, PathBuf};

use nodeseal::store::{Options, StoreBackup};
use nodeseal::{Identity, Keyring, Protector, Store, UnlockKey};
use nodeseal_openraft10::{WithKeys, restore_with};
use openraft::{BasicNode, Config};

use crate::Result;
use crate::network::Network;
use crate::rows::{Rows, Types};

pub type Manager = nodeseal_openraft10::Manager<Types, Network, WithKeys<Types, Rows>>;

/// A node that is not running.
pub struct Home {
    pub id: u64,
    pub dir: PathBuf,
    pub me: Identity,
}

/// A running node.
#[derive(Clone)]
pub struct Node {
    pub manager: Manager,
    pub keyring: Keyring,
    pub rows: Rows,
}

impl Home {
    pub fn new(root: &Path, id: u64) -> Result<Self> {
        let name = format!("m{id}");
        Ok(Self { id, dir: root.join(&name), me: Identity::new("prod", &name)? })
    }

    /// Once in a node's life.
    pub fn create(&self, protector: Protector, tls_key: &[u8]) -> nodeseal::Result<Keyring> {
        Keyring::create(self.dir.join("keys"), &self.me, protector, &[("tls-key", tls_key)])
    }

    /// At every later start.
    pub fn unlock(&self, key: &UnlockKey) -> nodeseal::Result<Keyring> {
        Keyring::unlock(self.dir.join("keys"), &self.me, key)
    }

    pub fn store(&self, keyring: &Keyring) -> nodeseal::Result<Store> {
        Store::open_or_create(self.dir.join("raft"), keyring, Options::new("raft"))
    }

    pub async fn start(&self, store: Store, rows: Rows, network: Network) -> Result<Node> {
        let keyring = store.keyring().clone();
        // Each entry waits for an fsync, and openraft's default timeouts are too short for that.
        let config = Config {
            heartbeat_interval: 150,
            election_timeout_min: 600,
            election_timeout_max: 1200,
            install_snapshot_timeout: 10_000,
            ..Config::default()
        };
        let (config, audit) = (config.validate()?.into(), self.dir.join("audit.log"));
        let manager =
            Manager::start_with(self.id, config, network, store, audit, rows.clone()).await?;
        Ok(Node { manager, keyring, rows })
    }

    pub fn restore(
        &self,
        path: &Path,
        backup_key: &UnlockKey,
        new_key: &UnlockKey,
        tls_key: &[u8],
    ) -> Result<(Store, Rows)> {
        let backup = StoreBackup::open(path)?.unlock(backup_key)?;
        let create = |protector| {
            let keyring = self.create(protector, tls_key)?;
            Ok((self.store(&keyring)?, Rows::default()))
        };
        Ok(restore_with::<Types, _>(backup, Some(new_key), self.id, BasicNode::default(), create)?)
    }
}
