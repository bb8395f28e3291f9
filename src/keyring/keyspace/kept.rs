//! Keyspaces that the keyring keeps open for its deprecated methods, whose callers know no keyspaces.
//!
//! Any number of handles can be made. The name stays claimed, so no store and no other caller can use it while
//! [`Sweep::finish`](crate::Sweep::finish) counts it as shown.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};

use super::{Claim, Keyspace};
use crate::crypto::random;
use crate::error::{Misuse, Result};
use crate::keyring::Keyring;
use crate::keyring::registry::{KeyspaceId, Owner, Registered};
use crate::keyring::shared::Shared;

/// The keyspace of all cells and streams. Its id is fixed, because a handle can exist before it is registered.
const COMMON: &str = "nodeseal.keyring";
const COMMON_ID: KeyspaceId = KeyspaceId(*b"nodeseal/keyring");

impl Shared {
    fn kept(&self) -> Result<MutexGuard<'_, BTreeMap<String, KeyspaceId>>> {
        self.check_process()?;
        Ok(self.names().1.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(in crate::keyring) fn kept_names(&self) -> Result<Vec<String>> {
        Ok(self.kept()?.keys().cloned().collect())
    }

    /// Claims `name` for good, and registers it under `fresh` if necessary.
    fn keep(self: &Arc<Self>, name: &str, fresh: KeyspaceId) -> Result<KeyspaceId> {
        let mut kept = self.kept()?;
        if let Some(id) = kept.get(name) {
            return Ok(*id);
        }
        let mut claim = Claim::take(self, name)?;
        let id = match self.registered(name) {
            Some(found) if found.owner == Owner::Caller => found.id,
            Some(_) => return Err(Misuse::State("a store has that name: choose another").into()),
            None => self.enter(name, Registered::new(fresh, Owner::Caller)).map(|()| fresh)?,
        };
        // A claim without its name releases nothing.
        kept.insert(core::mem::take(&mut claim.name), id);
        Ok(id)
    }
}

impl Keyring {
    pub(crate) fn kept_keyspace(&self, name: &str) -> Result<Keyspace> {
        let id = self.shared().keep(name, KeyspaceId(random::array()?))?;
        Ok(Keyspace::new(self.shared(), name, id, None))
    }

    /// Opens the keyspace of cells and streams. If it cannot be registered now, each seal tries again, or fails.
    pub(crate) fn common_keyspace(&self) -> Keyspace {
        let shared = self.shared();
        let kept = shared.keep(COMMON, COMMON_ID);
        // The caller may have it open already, under a random id.
        let known = || {
            shared.check_process().ok()?;
            shared.registered(COMMON).filter(|it| it.owner == Owner::Caller).map(|it| it.id)
        };
        let id = kept.as_ref().ok().copied().or_else(known).unwrap_or(COMMON_ID);
        let keyspace = Keyspace::new(shared, COMMON, id, None);
        keyspace.open.unregistered.store(kept.is_err(), Ordering::Relaxed);
        keyspace
    }
}

impl Keyspace {
    /// Registers the keyspace before its first seal. Otherwise no sweep would know of the sealed data.
    #[cold]
    pub(super) fn register_late(&self) -> Result<()> {
        if self.shared().keep(self.name(), self.id())? != self.id() {
            return Err(Misuse::State("the keyspace has another id: open it again").into());
        }
        self.open.unregistered.store(false, Ordering::Relaxed);
        Ok(())
    }
}
