//! The DEKs that a keyring's handles share while it is open.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, TryLockError, Weak};
use std::time::Instant;

use super::striped::Striped;
use crate::error::Error;
use crate::key::{Dek, DekId};
use crate::secret::{KEY_LEN, SecretKey};

/// The number of DEK uses that a thread leases at a time, to count them locally.
const LEASE: u64 = 1 << 10;
/// The extra uses that a process may take on a full disk without recording them: enough to free space.
pub(super) const OVERDRAFT: u64 = 1 << 12;
/// The time for which a guard that is dropped keeps its DEK, in seconds.
const LINGER: u64 = 600;

/// A DEK in use.
pub(crate) struct LiveDek {
    dek: Dek,
    /// Uses that threads have taken.
    taken: AtomicU64,
    /// Uses that they may take before the key file must be written.
    reserved: AtomicU64,
    threads: Striped<Thread>,
    /// The keys that seal, derived once; they go when the DEK goes.
    derived: RwLock<Derived>,
    loaded: Instant,
    /// The seconds after `loaded` until which guards that were dropped keep it.
    kept_until: AtomicU64,
}

/// State that a thread changes with every use.
#[derive(Default)]
struct Thread {
    /// Uses that it has leased and not yet consumed.
    left: AtomicU64,
    /// The key that it derived last.
    last: Mutex<Last>,
}

/// The format that a key is for, and what else it is derived from.
type KeyInput = (u8, [u8; 32]);

/// A key, and the input that it was derived from.
#[derive(Default)]
struct Last {
    of: Option<KeyInput>,
    key: Option<SecretKey>,
}

/// Keys, by keyspace and format.
type Derived = BTreeMap<([u8; 16], u8), Arc<SecretKey>>;

impl LiveDek {
    pub(super) fn new(dek: Dek, used: u64) -> Self {
        Self {
            dek,
            taken: AtomicU64::new(used),
            reserved: AtomicU64::new(used),
            threads: Striped::new(Thread::default),
            derived: RwLock::default(),
            loaded: Instant::now(),
            kept_until: AtomicU64::new(0),
        }
    }

    pub(crate) const fn id(&self) -> DekId {
        self.dek.id()
    }

    pub(crate) const fn secret(&self) -> &SecretKey {
        self.dek.secret()
    }

    /// Returns the key for `format` in `keyspace`; `derive` derives it from the DEK at the first call.
    pub(crate) fn derived(
        &self,
        format: u8,
        keyspace: &[u8; 16],
        derive: impl FnOnce(&SecretKey) -> SecretKey,
    ) -> Arc<SecretKey> {
        let of = (*keyspace, format);
        let known = self.derived.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(key) = known.get(&of) {
            return Arc::clone(key);
        }
        drop(known);
        let mut all = self.derived.write().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(all.entry(of).or_insert_with(|| Arc::new(derive(self.secret()))))
    }

    /// Runs `call` with the key that `derive` makes for `of`, unless it is the one that this thread used last.
    pub(crate) fn with_last<T>(
        &self,
        of: KeyInput,
        derive: impl FnOnce(&mut [u8; KEY_LEN]),
        call: impl FnOnce(&[u8; KEY_LEN]) -> T,
    ) -> T {
        let mut last = match self.threads.mine().last.try_lock() {
            Ok(last) => last,
            Err(TryLockError::Poisoned(last)) => last.into_inner(),
            // Nobody waits for another thread's message.
            Err(TryLockError::WouldBlock) => {
                return call(SecretKey::init(derive).expose());
            }
        };
        let Last { of: known, key } = &mut *last;
        let key = key.get_or_insert_with(|| SecretKey::init(|_| ()));
        if *known != Some(of) {
            *known = None;
            derive(key.expose_mut());
            *known = Some(of);
        }
        call(key.expose())
    }

    /// Keeps this DEK for a guard that is being dropped. The drop of its pin publishes that.
    pub(crate) fn linger(&self) {
        self.kept_until.fetch_max(self.loaded.elapsed().as_secs() + LINGER + 1, Ordering::Relaxed);
    }

    /// Returns `true` while a guard that was dropped keeps this DEK.
    pub(super) fn lingers(&self) -> bool {
        self.loaded.elapsed().as_secs() < self.kept_until.load(Ordering::Relaxed)
    }

    /// Acts as if so many seconds had passed.
    #[cfg(test)]
    pub(crate) fn age(&self, seconds: u64) {
        let left = self.kept_until.load(Ordering::Relaxed).saturating_sub(seconds);
        self.kept_until.store(left, Ordering::Relaxed);
    }

    /// Returns how often it has sealed, or may have.
    pub(super) fn used(&self) -> u64 {
        let left: u64 = self.threads.all().map(|one| one.left.load(Ordering::Relaxed)).sum();
        self.taken().saturating_sub(left)
    }

    /// Returns the number of uses, including those that threads have leased.
    pub(super) fn taken(&self) -> u64 {
        self.taken.load(Ordering::Relaxed)
    }

    /// Counts `uses` more uses. Returns `false`, and counts nothing, if they are not reserved.
    pub(super) fn count(&self, uses: u64) -> bool {
        let left = &self.threads.mine().left;
        let had = |left: u64| left.checked_sub(uses);
        if left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, had).is_ok() {
            return true;
        }
        let reserved = self.reserved.load(Ordering::Acquire);
        // The last uses are not leased ahead: on a full disk no more can be reserved.
        let lease = |taken: u64| {
            let free = reserved.saturating_sub(taken);
            let more = if free > OVERDRAFT { uses.max(LEASE) } else { uses };
            (uses <= free).then(|| more.min(free))
        };
        let take = |taken| lease(taken).map(|more| taken + more);
        let before = self.taken.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        let Some(more) = before.ok().and_then(lease) else { return false };
        left.fetch_add(more - uses, Ordering::Relaxed);
        true
    }

    /// Returns how many uses threads may still take before the key file must be written.
    pub(crate) fn left(&self) -> u64 {
        self.reserved.load(Ordering::Acquire).saturating_sub(self.taken())
    }

    pub(super) fn allow(&self, reserved: u64) {
        self.reserved.store(reserved, Ordering::Release);
    }
}

/// A thread's handle on a DEK, with its own reference count.
pub(crate) type DekHandle = Arc<Arc<LiveDek>>;

/// Keeps a DEK from being dropped while in-flight sealed data references it.
pub(crate) struct Pin(pub(super) DekHandle);

impl Pin {
    pub(crate) fn dek(&self) -> &LiveDek {
        &self.0
    }
}

/// Handles that were once [`Live::active`]. They give out no new pins, so constant sealing does not keep them held.
#[derive(Clone, Default)]
pub(super) struct Pins(Vec<(DekId, Weak<Arc<LiveDek>>)>);

impl Pins {
    /// Replaces `live`, and remembers the pins that it gave out.
    pub(super) fn replace(&mut self, live: &mut Live, next: Live) {
        self.0.push((live.active.id(), Arc::downgrade(&live.active)));
        *live = next;
        self.0.retain(|(_, handle)| is_held(handle));
    }

    /// Returns the DEKs that are still pinned.
    pub(super) fn held(&self) -> impl Iterator<Item = DekId> {
        self.0.iter().filter(|(_, handle)| is_held(handle)).map(|(id, _)| *id)
    }
}

fn is_held(handle: &Weak<Arc<LiveDek>>) -> bool {
    let held = handle.strong_count() != 0;
    // Pairs with the drop of the last pin: what was stored before it is visible to the scan.
    core::sync::atomic::fence(Ordering::Acquire);
    held
}

/// The DEKs that seal and open at this moment.
pub(super) struct Live {
    /// Cloned only for a [`Pin`], so that its reference count tells whether one is held.
    pub(super) active: DekHandle,
    pub(super) all: Vec<DekHandle>,
    pub(super) exposed: Vec<DekId>,
    /// The first release's DEKs, which open nothing in a keyspace.
    pub(super) earlier: Vec<DekId>,
    /// The epoch of the file that holds them, without its renewals.
    pub(super) epoch: u64,
}

impl Live {
    pub(super) fn find(&self, id: DekId) -> Option<&DekHandle> {
        self.all.iter().find(|dek| dek.id() == id)
    }

    /// Returns the error for a DEK that [`Live::find`] lacks.
    #[cold]
    pub(super) fn lacks(&self, id: DekId) -> Error {
        if self.earlier.contains(&id) { Error::earlier("the sealed data") } else { id.unknown() }
    }

    /// Returns a copy for another thread.
    pub(super) fn again(&self) -> Self {
        let again = |dek: &DekHandle| Arc::new(Arc::clone(&**dek));
        let (active, all) = (again(&self.active), self.all.iter().map(again).collect());
        Self {
            active,
            all,
            exposed: self.exposed.clone(),
            earlier: self.earlier.clone(),
            epoch: self.epoch,
        }
    }
}

/// Set by the first write that fails; nothing is written or sealed after that.
#[derive(Default)]
pub(super) struct Poison(OnceLock<String>);

impl Poison {
    pub(super) fn set(&self, cause: &dyn ToString) {
        self.0.get_or_init(|| cause.to_string());
    }

    pub(super) fn cause(&self) -> Option<&str> {
        self.0.get().map(String::as_str)
    }

    pub(super) fn is_set(&self) -> bool {
        self.cause().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_cache_gives_the_right_key_and_keeps_its_own() {
        let dek = LiveDek::new(Dek::generate(|_| false).unwrap(), 0);
        let key_of = |n| dek.with_last((0, [n; 32]), |key| key.fill(n), |key| *key);
        let keys = dek.with_last((0, [1; 32]), |key| key.fill(1), |key| [key_of(2), *key]);
        assert_eq!(keys, [[2; KEY_LEN], [1; KEY_LEN]]);
        dek.with_last(
            (0, [1; 32]),
            |_| panic!("it is cached"),
            |key| assert_eq!(*key, [1; KEY_LEN]),
        );
        assert_eq!(key_of(2), [2; KEY_LEN]);
    }
}
