//! Managers that open each other's keys after a restart, so that no operator has to.

use std::sync::Arc;
use std::time::{Duration, Instant};

use nodeseal::cluster::NodeInfo;
use nodeseal::id::NodeId;
use nodeseal::keyring::{Provider, Way, WayError};
use nodeseal::peers::{self, Link, Peer, Standing};
use nodeseal::secret::SecretBytes;
use nodeseal::{Keyring, LockPolicy, NodeDir, Opened};
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::network::Network;
use super::{Daemon, NOT_LOCKED, PAUSE, Phase, Running};
use crate::Result;
use crate::labels::Place;
use crate::messages::{Ask, Member};
use crate::tls::Connection;

/// The time that the others may take to open this manager's keys, or to take shares of them.
const WITHIN: Duration = Duration::from_secs(4);
/// The time in which a majority must answer.
const SYNC: Duration = Duration::from_secs(1);
/// The time after which the shares are looked after again: if nothing has changed, and if it failed.
const ROUTINE: Duration = Duration::from_secs(60);
const AGAIN: Duration = Duration::from_secs(1);
/// The longest time between two questions of a locked manager.
const SELDOM: Duration = Duration::from_secs(5);
const COPIED: &str = "did it crash, or was its disk copied?";

/// The shares of this manager that the others hold: what is known about them.
#[derive(Default)]
pub(super) struct Shares {
    /// The managers that were to get them, and when.
    tried: Option<(Vec<Peer>, Instant)>,
    /// Returns whether it succeeded.
    making: Option<JoinHandle<bool>>,
    failed: bool,
}

/// Reaches managers from threads that may block.
struct Reach {
    runtime: Handle,
    /// `None` while this manager is locked. It has no certificate then, and needs none.
    network: Option<Network>,
}

impl Link for Reach {
    fn ask(&self, peer: &Peer, message: &[u8]) -> Result<Vec<u8>, WayError> {
        let asked = async {
            let mut connection = match &self.network {
                Some(network) => {
                    let (node, address) = (peer.node.to_string(), peer.address.clone());
                    network.connect(&Member { node, address }).await?
                }
                None => Connection::to_anyone(&peer.address).await?,
            };
            connection.ask(&Ask::Peers(message)).await
        };
        let answer = self.runtime.block_on(async { timeout(WITHIN / 2, asked).await });
        let answer = answer.unwrap_or_else(|late| Err(late.into()));
        answer.map_err(|error| WayError::Gone(format!("{}: {error}", peer.node)))
    }
}

impl Daemon {
    /// Opens the keys with the help of the managers that run, unless an operator is faster.
    pub(super) async fn ask_peers(self: Arc<Self>) {
        let (mut last, mut pause, mut asking) = (String::new(), PAUSE, None);
        loop {
            let mut phase = self.phase.lock().await;
            let Phase::Locked(dir) = &*phase else { return };
            let failed = match self.open_by_peers(dir, &mut asking).await {
                Ok(running) => return *phase = Phase::Running(running),
                Err(error) => error.to_string(),
            };
            drop(phase);
            if failed != last {
                crate::say(&format!("still locked: {failed}"));
            }
            last = failed;
            sleep(pause).await;
            pause = (pause * 2).min(SELDOM);
        }
    }

    /// Asks the others once. `asking` is the same each time: so is the question, which is not counted twice.
    async fn open_by_peers(
        &self,
        dir: &NodeDir,
        asking: &mut Option<Arc<dyn Provider>>,
    ) -> Result<Arc<Running>> {
        let asking = match asking {
            Some(asking) => asking,
            None => asking.insert(self.asking()?),
        };
        // Not a provider of the `NodeDir`, whose tests of it would look like a copied disk to the others.
        let way = Way::provider(peers::NAME, Arc::clone(asking)).within(WITHIN);
        self.open_locked(dir, way).await
    }

    fn asking(&self) -> Result<Arc<dyn Provider>> {
        let me = Keyring::inspect(self.keys())?.identity;
        let Opened::Locked(locked) = Keyring::open_read_only(self.keys(), &me, LockPolicy::Locked)?
        else {
            return Err(NOT_LOCKED.into());
        };
        Ok(peers::asking(&locked, Arc::new(Reach { runtime: Handle::current(), network: None }))?)
    }
}

impl Running {
    /// Answers a message of another manager about shares.
    pub(super) async fn answer_peer(&self, from: Option<&str>, message: &[u8]) -> Result<Vec<u8>> {
        let from: Option<NodeId> = from.map(str::parse).transpose()?;
        let (holder, message) = (Arc::clone(&self.holder), SecretBytes::from(message));
        let (manager, runtime) = (self.manager.clone(), Handle::current());
        let standing = move |node: &NodeId| {
            // Only a majority knows whether a manager was removed.
            let synced = runtime.block_on(async { timeout(SYNC, manager.sync()).await });
            match manager.view().node(node).and_then(as_peer) {
                None => Standing::Stranger,
                Some(_) if matches!(synced, Ok(Ok(()))) => Standing::Manager,
                Some(_) => Standing::Unsure,
            }
        };
        let answer = move || holder.answer(from.as_ref(), message.expose(), standing);
        let answer = spawn_blocking(answer).await?;
        if answer.alarm {
            crate::say(&format!("{}: a manager asked for its keys again: {COPIED}", self.me));
        }
        Ok(answer.message)
    }

    /// Keeps the shares of this manager's keys as they should be, and forgets those of managers that left.
    pub(super) async fn look_after_shares(&self, shares: &mut Shares) -> Result<()> {
        if let Some(making) = shares.making.take_if(|making| making.is_finished()) {
            shares.failed = !making.await?;
        }
        if shares.making.is_some() {
            return Ok(());
        }
        let view = self.manager.view();
        let managers: Vec<Peer> = view.nodes().into_iter().filter_map(as_peer).collect();
        let others: Vec<_> = managers.iter().filter(|peer| peer.node != self.me).cloned().collect();
        let holder = Arc::clone(&self.holder);
        let look = move |keyring: &Keyring| {
            holder.tidy(|node| managers.iter().any(|peer| peer.node == *node))?;
            let slots = keyring.status().slots;
            Ok::<_, nodeseal::Error>(
                slots.iter().any(|slot| slot.provider.as_deref() == Some(peers::NAME)),
            )
        };
        let is_enrolled = self.keyring(look).await??;
        let version = view.lock_record().map_or(0, |record| record.version());
        let holders = shares.tried.iter().filter(|_| is_enrolled).flat_map(|(to, _)| to);
        // A manager that is behind would store a new share under a key that was replaced.
        let may_hold = |peer: &&Peer| {
            let keys = view.node(&peer.node).and_then(|node| node.keys);
            let holds = holders.clone().any(|holder| holder == *peer);
            keys.is_some_and(|keys| keys.locked && (holds || keys.kek_version >= version))
        };
        let mut peers: Vec<_> = others.iter().filter(may_hold).cloned().collect();
        // After a leak, all of them can have something to replace: the shares wait for that, unless a holder left.
        let wait = peers.is_empty()
            && !others.is_empty()
            && holders.clone().all(|one| others.contains(one));
        if self.settings.operator_only {
            peers.clear();
        } else if wait {
            return Ok(());
        }
        let settled = !shares.failed && is_enrolled != peers.is_empty();
        let pause = if settled { ROUTINE } else { AGAIN };
        let tried = shares.tried.as_ref();
        let is_done = tried.is_some_and(|(to, at)| *to == peers && at.elapsed() < pause);
        if is_done {
            return Ok(());
        }
        shares.tried = Some((peers.clone(), Instant::now()));
        let network = Some(self.network.clone());
        let link: Arc<dyn Link> = Arc::new(Reach { runtime: Handle::current(), network });
        let (keyring, me) = (self.keyring(Keyring::clone).await?, self.me.clone());
        shares.making = Some(spawn_blocking(move || {
            let made = peers::maintain(&keyring, &peers, 1, &link, 2 * WITHIN);
            match &made {
                Ok(copied) if copied.is_empty() => {}
                Ok(copied) => crate::say(&format!("{me}: {copied:?} gave its keys away: {COPIED}")),
                Err(error) => crate::say(&format!("{me}: no manager can open its keys: {error}")),
            }
            made.is_ok()
        }));
        Ok(())
    }
}

/// Returns a node as a holder of shares, if it is a manager that is not being removed.
fn as_peer(node: NodeInfo) -> Option<Peer> {
    let (_, Member { address, .. }) = Place::of(&node.labels)?.member(node.id.as_str())?;
    Some(Peer { node: node.id, address })
}
