//! How every node starts: the same for a founder, a joiner and a restored node.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use nodeseal::keyring::{FileAnchor, Order, Provider, Way};
use nodeseal::store::Options;
use nodeseal::{Error, Identity, Keyring, LockPolicy, LockedKeyring, Opened, Store, UnlockKey};
use nodeseal_openraft10::WithKeys;
use openraft::Config;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;

use crate::Result;
use crate::network::Network;
use crate::rows::{Rows, Types};

pub type Manager = nodeseal_openraft10::Manager<Types, Network, WithKeys<Types, Rows>>;

/// The name of the provider's slot in the key file.
pub const SLOT: &str = "key-service";
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// A node's configuration. It holds no key.
#[derive(Clone)]
pub struct Home {
    pub id: u64,
    pub me: Identity,
    pub dir: PathBuf,
    /// A file on another device, which shows if `dir` is from before its last checkpoint.
    pub anchor: PathBuf,
    pub provider: Arc<dyn Provider>,
    /// The time between two checks of the provider: a day.
    pub check_every: Duration,
    /// Stands in for whatever wakes your operator.
    pub alerts: Sender<(u64, String)>,
}

/// A running node. Its timers end with its last clone.
#[derive(Clone)]
pub struct Node {
    pub manager: Manager,
    pub keyring: Keyring,
    pub rows: Rows,
    _timers: Arc<JoinSet<()>>,
}

impl Home {
    /// Runs at every start. The operator types a key only if the provider cannot unlock the node.
    pub async fn start(&self, typed: Option<&UnlockKey>, network: Network) -> Result<Node> {
        let keyring = match typed {
            Some(key) => self.open().await?.unlock(key).map_err(Error::from)?,
            None => self.unlock().await?,
        };
        keyring.set_anchor(Arc::new(FileAnchor::open(&self.anchor)), TIMEOUT)?;
        let store = Store::open(self.dir.join("raft"), &keyring, Options::new("raft"))?;
        // If you choose `Encoding::Json`, record it here.
        // Only now: a renewal writes the key file, and could make an old copy look current.
        self.check_provider(&keyring).await;

        // Each entry waits for an fsync, and openraft's default timeouts are too short for that.
        let config = Config {
            heartbeat_interval: 150,
            election_timeout_min: 600,
            election_timeout_max: 1200,
            install_snapshot_timeout: 10_000,
            ..Config::default()
        };
        let (config, audit) = (config.validate()?.into(), self.dir.join("audit.log"));
        let rows = Rows::default();
        let manager =
            Manager::start_with(self.id, config, network, store, audit, rows.clone()).await?;

        let mut timers = JoinSet::new();
        // In a cluster that moves in, start this one only once all nodes have moved.
        timers.spawn(maintain(manager.clone()));
        timers.spawn(self.clone().raise_anchor(keyring.clone()));
        timers.spawn(self.clone().check_daily(keyring.clone()));
        Ok(Node { manager, keyring, rows, _timers: timers.into() })
    }

    async fn open(&self) -> Result<LockedKeyring> {
        let (dir, me) = (self.dir.join("keys"), self.me.clone());
        match spawn_blocking(move || Keyring::open(dir, &me, LockPolicy::Locked)).await?? {
            Opened::Locked(locked) => Ok(locked),
            Opened::Unlocked(_) => Err("the node is not locked".into()),
        }
    }

    /// Tries until the provider answers. After a power cut, it may come up later than this node.
    async fn unlock(&self) -> Result<Keyring> {
        loop {
            let locked = self.open().await?;
            let ways = vec![Way::provider(SLOT, self.provider.clone())];
            match spawn_blocking(|| locked.unlock_any(ways, Order::InTurn)).await? {
                Ok(unlocked) => return Ok(unlocked.keyring),
                Err(error) => self.alert(error.to_string()),
            }
            sleep(Duration::from_secs(5)).await;
        }
    }

    /// Checks that the next reboot will work, and moves the slot to the provider's newest key.
    pub async fn check_provider(&self, keyring: &Keyring) {
        let (home, keyring) = (self.clone(), keyring.clone());
        let check = move || {
            // Never replace a slot that fails: the operator may have shut this provider out.
            if let Err(error) = keyring.drill(Way::provider(SLOT, home.provider.clone())) {
                home.alert(format!("the provider would not unlock this node: {error}"));
            } else if let Err(error) = keyring.renew_provider(SLOT, &home.provider, TIMEOUT) {
                home.alert(format!("the provider's slot was not renewed: {error}"));
            }
        };
        spawn_blocking(check).await.unwrap_or_else(|error| self.alert(error.to_string()));
    }

    async fn check_daily(self, keyring: Keyring) {
        loop {
            sleep(self.check_every).await;
            self.check_provider(&keyring).await;
        }
    }

    /// Lets the anchor cover recent votes and entries. A TPM's would wear out if this ran much more often.
    async fn raise_anchor(self, keyring: Keyring) {
        loop {
            sleep(Duration::from_secs(15 * 60)).await;
            let keyring = keyring.clone();
            if let Ok(Err(error)) = spawn_blocking(move || keyring.checkpoint()).await {
                self.alert(error.to_string());
            }
        }
    }

    fn alert(&self, text: String) {
        let _ = self.alerts.send((self.id, text));
    }
}

/// Re-seals the log and reports this node's keys. Learners need that too.
async fn maintain(manager: Manager) {
    loop {
        // It waits for a leader, and fails routinely when one dies.
        if let Err(error) = manager.maintain().await {
            eprintln!("maintenance will be repeated: {error}");
        }
        sleep(Duration::from_secs(60)).await;
    }
}
