//! The row keys of an open key file.
//!
//! Each is a random attachment, named after its number and the DEK under which it was made. One that has leaked becomes
//! a public attachment once the rows are rebuilt.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, Weak};
use std::time::Instant;

use super::set::KeySet;
use crate::error::Result;
use crate::key::{DekId, ROW_KEY};
use crate::secret::GuardedBytes;

#[derive(Clone)]
pub(super) struct RowKey {
    pub(super) id: DekId,
    number: usize,
    pub(super) bytes: Arc<GuardedBytes>,
    /// It is exposed, and the key file can now hold one that is not.
    pub(super) has_leaked: bool,
    pub(super) is_refused: bool,
}

pub(super) struct Ring {
    pub(super) keys: BTreeMap<DekId, RowKey>,
    pub(super) active: DekId,
    /// The version of the lock record whose leak the key file has followed last.
    #[cfg_attr(not(feature = "cluster"), expect(dead_code, reason = "only a replica reads it"))]
    pub(super) leak: u64,
}

/// Repeats a step for as long as it fails for a shortage, and returns `true` once it has succeeded.
pub(super) type Repeat = dyn Fn(&mut dyn FnMut() -> Result<()>) -> bool + Send + Sync;

/// The row keys as they were last written, and what is known of their use.
pub(crate) struct Keeper {
    ring: RwLock<Arc<Ring>>,
    /// A `WithKeys` has started, which rebuilds the rows after a leak.
    pub(super) is_managed: AtomicBool,
    pub(super) holds: Mutex<Vec<Weak<Ring>>>,
    /// The time and the cause of the failure to make the active DEK's key.
    pub(super) failure: Mutex<Option<(Instant, String)>>,
    /// A manager's way to wait out a shortage.
    pub(super) repeat: Mutex<Option<Arc<Repeat>>>,
    /// The directories of the databases.
    pub(super) dirs: Mutex<BTreeSet<PathBuf>>,
    /// The program has called `RowKeys::trust_save`.
    pub(super) trusts_save: AtomicBool,
}

impl RowKey {
    pub(super) fn name(&self) -> String {
        name(self.number, self.id)
    }
}

impl Ring {
    pub(super) fn of(set: &KeySet) -> Self {
        let life = &set.lifecycle;
        let keys = set.attachments.iter().filter_map(|(name, bytes)| {
            let (number, id) = name.strip_prefix(ROW_KEY)?.split_once('.')?;
            let id = DekId::from_bytes(u64::from_str_radix(id, 16).ok()?.to_be_bytes());
            let (bytes, exposed) = (Arc::clone(bytes), life.attachments.get(name));
            let (has_leaked, is_refused) =
                (exposed == Some(&true) && !life.active.exposed, exposed.is_none());
            let key = RowKey { id, number: number.parse().ok()?, bytes, has_leaked, is_refused };
            (key.name() == *name).then_some((id, key))
        });
        Self { keys: keys.collect(), active: life.active.id, leak: life.leak }
    }

    pub(super) fn find(&self, id: DekId) -> Option<RowKey> {
        self.keys.get(&id).cloned()
    }

    /// Returns the key of the active DEK.
    pub(super) fn current(&self) -> Option<RowKey> {
        self.find(self.active).filter(may_seal)
    }

    /// Returns the newest key that may seal.
    pub(super) fn newest(&self) -> Option<RowKey> {
        self.keys.values().filter(|key| may_seal(key)).max_by_key(|key| key.number).cloned()
    }

    pub(super) fn next_name(&self) -> String {
        name(self.keys.len(), self.active)
    }
}

impl Keeper {
    pub(super) fn new(set: &KeySet) -> Self {
        let (is_managed, holds, failure, repeat, dirs, trusts_save) = Default::default();
        let ring = RwLock::new(Arc::new(Ring::of(set)));
        Self { ring, is_managed, holds, failure, repeat, dirs, trusts_save }
    }

    /// Lets the keys in `set` take effect, once it is durable.
    pub(super) fn publish(&self, set: &KeySet) {
        *self.ring.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(Ring::of(set));
    }

    pub(super) fn ring(&self) -> RwLockReadGuard<'_, Arc<Ring>> {
        self.ring.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_managed(&self) -> bool {
        self.is_managed.load(SeqCst)
    }

    /// Returns `true` if a holder took the key `id` before it was refused.
    pub(super) fn is_held(&self, id: DekId) -> bool {
        let has = |ring: Arc<Ring>| ring.keys.get(&id).is_some_and(|key| !key.is_refused);
        lock(&self.holds).iter().filter_map(Weak::upgrade).any(has)
    }

    #[cfg(feature = "cluster")]
    pub(crate) fn dirs(&self) -> BTreeSet<PathBuf> {
        lock(&self.dirs).clone()
    }

    /// Returns `true` if the rows are to be rebuilt.
    pub(crate) fn are_exposed(&self) -> bool {
        self.is_managed() && self.ring().keys.values().any(|key| key.has_leaked)
    }

    /// Returns `true` if there are row keys, or somebody has a handle to make one.
    pub(super) fn is_used(self: &Arc<Self>) -> bool {
        !self.ring().keys.is_empty() || Arc::weak_count(self) > 0
    }

    /// Returns the last leak that the key file has followed, if row keys [are used](Self::is_used).
    #[cfg(feature = "cluster")]
    pub(crate) fn followed_leak(self: &Arc<Self>) -> Option<u64> {
        self.is_used().then(|| self.ring().leak)
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

const fn may_seal(key: &RowKey) -> bool {
    !key.has_leaked && !key.is_refused
}

fn name(number: usize, id: DekId) -> String {
    format!("{ROW_KEY}{number}.{id}")
}
