//! A manager's work for itself: its membership in the cluster, its certificate, the shares of its keys.

use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};

use nodeseal::cluster::{
    Cluster, Found, Labels, NewSecret, NodeInfo, Request, SecretInfo, TaskState,
};
use nodeseal::grant::{AssignmentChange, NodeProgress, Reference};
use nodeseal::id::{SecretId, ServiceId, TaskId};
use tokio::time::{sleep, timeout};

use super::peers::Shares;
use super::{LIFETIME_OF, PATIENCE, PAUSE, Running};
use crate::Result;
use crate::authority::{Authority, Role, generate_key, pin};
use crate::labels::Place;
use crate::tls::Tls;

/// The secret with the cluster's authority, and the service of the managers, to which it is granted.
pub(super) const AUTHORITY: &str = "cluster-authority";
pub(super) const MANAGERS: &str = "managers";
/// Seconds for which certificates are valid unless an operator says otherwise.
pub(crate) const LIFETIME: u64 = 90 * 24 * 60 * 60;

/// The state of a manager's work for itself.
#[derive(Default)]
pub(super) struct Enrolled {
    /// The version of the authority's secret, and the authority in it.
    authority: RwLock<Option<(u64, Arc<Authority>)>>,
}

impl Running {
    pub(super) async fn stay_enrolled(self: Arc<Self>) {
        let (mut last, mut shares) = (String::new(), Shares::default());
        let payload_key = || self.manager.view().payload_key().map(|key| key.version());
        loop {
            let known = payload_key();
            let failed = self
                .enroll(&mut shares)
                .await
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default();
            if failed != last && !failed.is_empty() {
                crate::say(&format!("{}: {failed}", self.me));
            }
            last = failed;
            // The authority is replaced as soon as another payload key is applied.
            let changed = self.manager.raft().wait(Some(PAUSE));
            let _ = changed.metrics(|_| payload_key() != known, "another payload key").await;
        }
    }

    async fn enroll(&self, shares: &mut Shares) -> Result<()> {
        // Without a certificate, the leader cannot be asked for the rest.
        let certified = self.renew_papers().await;
        let view = self.manager.view();
        let placed = self.take_place(&view).await;
        let has_authority = matches!(view.find_secret(AUTHORITY), Found::One(_))
            && matches!(view.find_service(MANAGERS), Found::One(_));
        if self.network.leads() && !has_authority {
            self.create_authority().await?;
        }
        let own = match certified.and(placed) {
            Ok(()) => self.look_after_shares(shares).await,
            failed => failed,
        };
        // A stolen authority is replaced even if this manager cannot write its own key file.
        let Ok(authority) = self.authority() else { return own };
        let payload_key = view.payload_key().map_or(0, |key| key.version());
        if self.network.leads() && authority.payload_key()? != payload_key {
            self.add_authority("").await?;
        }
        own
    }

    /// Takes the newest authority, and has this manager certified by it.
    async fn renew_papers(&self) -> Result<()> {
        let view = self.manager.view();
        if let Found::One(secret) = view.find_secret(AUTHORITY)
            && self.enrolled.version() != Some(secret.current)
            && let Some(authority) = self.read_authority(&secret).await?
        {
            *write(&self.enrolled.authority) = Some((secret.current, Arc::new(authority)));
        }
        let Ok(authority) = self.authority() else { return Ok(()) };
        let (tls, is_exposed) =
            (Arc::clone(&self.network.tls), self.keyring(Tls::is_exposed).await?);
        let is_new = tls.root().as_ref() != authority.roots()?.first();
        if !(is_exposed || is_new || tls.is_stale()) {
            return Ok(());
        }
        let old = tls.public_key()?;
        let (mut key, mut public_key) = (None, old.clone());
        if is_exposed && let Some(row) = view.node(&self.me) {
            let next = generate_key()?;
            // Either key may be presented until `take_place` reports that the new one is in use. If the others cannot
            // be told now, the old one is certified again.
            if self.show_pins(&row, vec![pin(&old), pin(&next.1)]).await.is_ok() {
                (key, public_key) = (Some(next.0), next.1);
            }
        }
        let papers = self.papers(self.me.as_str(), Role::Manager, &public_key)?;
        self.keyring(move |keyring| tls.replace(keyring, key, papers)).await?
    }

    /// Publishes this node's role and key, and makes it one of the nodes that are granted the authority.
    async fn take_place(&self, view: &Cluster) -> Result<()> {
        let Some(row) = view.node(&self.me) else { return Ok(()) };
        let pins = vec![pin(&self.network.tls.public_key()?)];
        if Place::of(&row.labels).is_none_or(|place| place.pins != pins) {
            self.show_pins(&row, pins).await?;
        }
        if let Found::One(service) = view.find_service(MANAGERS)
            && !view.tasks_on(&self.me).iter().any(|task| task.service == service.id)
        {
            let (me, state) = (Some(self.me.clone()), TaskState::Running);
            let task = Request::create_task(TaskId::random()?, service.id, me, state);
            self.propose("", task).await?;
        }
        Ok(())
    }

    /// Tells the other managers the hashes of the keys that this one may present.
    async fn show_pins(&self, row: &NodeInfo, pins: Vec<String>) -> Result<()> {
        let manager = Some((self.id, self.settings.listen.clone()));
        let mut labels = row.labels.clone();
        let leaves = Place::of(&labels).is_some_and(|place| place.leaves);
        labels.extend(Place { pins, leaves, manager }.labels());
        self.propose("", Request::put_node(self.me.clone(), labels, None)).await.map(drop)
    }

    /// Creates the authority's secret and the service that it is granted to, as far as the cluster lacks them.
    async fn create_authority(&self) -> Result<()> {
        let view = self.current().await?;
        let Some(key) = view.payload_key() else { return Ok(()) };
        let id = if let Found::One(secret) = view.find_secret(AUTHORITY) {
            secret.id
        } else {
            let mut secret = NewSecret::new(SecretId::random()?, AUTHORITY);
            secret.internal = true;
            let id = secret.id.clone();
            let (cluster, lifetime) = self
                .keyring(|keyring| {
                    let lifetime = keyring.attachment(LIFETIME_OF);
                    let lifetime = lifetime.and_then(|bytes| bytes.expose().try_into().ok());
                    let lifetime = lifetime.map_or(LIFETIME, u64::from_le_bytes);
                    (keyring.identity().cluster().to_owned(), lifetime)
                })
                .await?;
            let authority = Authority::create(&cluster, lifetime, key.version())?;
            self.propose("", key.create_secret(secret, authority.payload())?).await?;
            id
        };
        let uses = vec![Reference::new(id, AUTHORITY)?];
        let service = Request::create_service(ServiceId::random()?, MANAGERS, Labels::new(), uses);
        self.propose("", service).await.map(drop)
    }

    /// Reads the authority as it was granted to this node, like any secret.
    async fn read_authority(&self, secret: &SecretInfo) -> Result<Option<Authority>> {
        let (me, id, current) = (self.me.clone(), secret.id.clone(), secret.current);
        // Each reading is in the audit file.
        let tasks = self.manager.view().tasks_on(&me);
        let mut granted = tasks.iter().flat_map(|task| &task.grants);
        if !granted.any(|grant| grant.secret == id && grant.version == current) {
            return Ok(None);
        }
        let (assignment, _) = self.manager.dispatch(me, NodeProgress::default()).await??;
        let payload = assignment.changes.into_iter().find_map(|change| match change {
            AssignmentChange::Secret { secret, version, payload, .. } => {
                (secret == id && version == current).then_some(payload)
            }
            _ => None,
        });
        Ok(payload.map(Authority::from_payload))
    }

    /// Returns the authority, once this manager has it.
    pub(super) fn authority(&self) -> Result<Arc<Authority>> {
        let held = self.enrolled.authority.read().unwrap_or_else(PoisonError::into_inner);
        let held = held.as_ref().map(|(_, authority)| Arc::clone(authority));
        Ok(held.ok_or("this manager does not have the cluster's authority yet")?)
    }

    /// Returns the cluster's authority, or an error if this manager only knows an older one.
    pub(super) fn newest_authority(&self, view: &Cluster) -> Result<Arc<Authority>> {
        match view.find_secret(AUTHORITY) {
            Found::One(secret) if self.enrolled.version() == Some(secret.current) => {
                self.authority()
            }
            _ => Err("this manager does not have the cluster's authority yet".into()),
        }
    }

    /// Adds the next authority. Each manager uses it as soon as it sees it.
    pub(super) async fn add_authority(&self, by: &str) -> Result<()> {
        let view = self.current().await?;
        let (Found::One(secret), Some(key)) = (view.find_secret(AUTHORITY), view.payload_key())
        else {
            return Err("the cluster has no authority yet".into());
        };
        // If an authority had two successors, the other managers would trust only one of them.
        let next = self.newest_authority(&view)?.next(key.version())?;
        self.propose(by, key.add_version(&secret.id, secret.next, next.payload(), true)?).await?;
        Ok(())
    }

    /// Waits until the authority is not older than the payload key, and has certified the managers that can be reached.
    pub(super) async fn await_authority(&self) -> Result<()> {
        let payload_key = self.current().await?.payload_key().map_or(0, |key| key.version());
        let replaced = async {
            let is_new =
                |authority: Arc<Authority>| Some(authority.payload_key().ok()? >= payload_key);
            while self.newest_authority(&self.manager.view()).ok().and_then(is_new) != Some(true) {
                sleep(PAUSE).await;
            }
        };
        timeout(PATIENCE, replaced)
            .await
            .map_err(|_| "the authority has not been replaced yet: try again")?;
        // One that is down is certified when it comes back: it can verify the new authority with an older one.
        let others = self.members().into_iter().filter(|(id, _)| *id != self.id);
        for (_, member) in others {
            let certified = async {
                while let Ok(connection) = self.network.connect(&member).await {
                    let peer = connection.peer.as_ref();
                    if peer.is_some_and(|peer| self.network.tls.is_certified(peer)) {
                        break;
                    }
                    sleep(PAUSE).await;
                }
            };
            let _ = timeout(PATIENCE, certified).await;
        }
        Ok(())
    }
}

impl Enrolled {
    fn version(&self) -> Option<u64> {
        let held = self.authority.read().unwrap_or_else(PoisonError::into_inner);
        held.as_ref().map(|(version, _)| *version)
    }
}

fn write<T>(value: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    value.write().unwrap_or_else(PoisonError::into_inner)
}
