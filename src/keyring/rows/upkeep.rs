//! Making, holding and refusing the row keys of an open key file.

use core::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use crate::crypto::random;
use crate::error::{Error, Misuse, Result};
use crate::key::KeyEvent;
use crate::keyring::room::MAX_ROW_KEYS;
use crate::keyring::row_set::{Repeat, Ring, RowKey, lock};
use crate::keyring::transition::Edits;
use crate::keyring::{Keyring, Shared};
use crate::secret::GuardedBytes;

/// The number of places that only a leak may take, because the rows then have no other key.
const FOR_LEAKS: usize = 256;
/// The pause after a key could not be made. Otherwise each row would wait for a full disk.
const RETRY: Duration = Duration::from_secs(5);
const NO_ROOM: Misuse =
    Misuse::State("the key file has no room for another row key: replace this node with a new one");

/// The row keys of one moment, which open rows for as long as this exists. It is public for `nodeseal-raft`.
#[doc(hidden)]
pub struct HeldRowKeys(Arc<Ring>);

impl Shared {
    /// Like [`Shared::renew_row_key`], but waits out a shortage under a manager.
    pub(super) fn await_row_key(&self) -> Result<RowKey> {
        self.renew_row_key().or_else(|error| {
            let repeat = lock(&self.rows.repeat).clone();
            let is_made =
                repeat.is_some_and(|repeat| repeat(&mut || self.renew_row_key().map(drop)));
            if is_made { self.renew_row_key() } else { Err(error) }
        })
    }

    /// Returns the active DEK's row key, or else the newest that may seal.
    fn renew_row_key(&self) -> Result<RowKey> {
        // A backup may have brought keys with higher numbers.
        let newest = || {
            let ring = self.rows.ring();
            ring.current().or_else(|| ring.newest())
        };
        let is_pausing = lock(&self.rows.failure).as_ref().is_some_and(|it| it.0.elapsed() < RETRY);
        if let Some(key) = newest().filter(|_| is_pausing) {
            return Ok(key);
        }
        // Without the lock, because the health must not wait for the disk.
        let made = self.with_room(|| self.add_row_key());
        // The key stays if only a store has failed to record it.
        let (key, active) = (newest(), self.rows.ring().active);
        let cause = made.as_ref().err().filter(|_| key.as_ref().is_some_and(|it| it.id != active));
        *lock(&self.rows.failure) = cause.map(|error| (Instant::now(), error.to_string()));
        key.ok_or_else(|| made.err().unwrap_or(super::LEAKED.into()))
    }

    fn add_row_key(&self) -> Result<()> {
        let key = Arc::new(GuardedBytes::key(random::key()?.expose()));
        let name = std::cell::OnceCell::new();
        self.drive(|set| {
            let ring = Ring::of(set);
            if ring.keys.contains_key(&ring.active) {
                return Ok((KeyEvent::Normalize, Edits::default()));
            }
            let reserved = ring.newest().map_or(0, |_| FOR_LEAKS);
            if ring.keys.len() + reserved >= MAX_ROW_KEYS {
                return Err(Error::from(NO_ROOM));
            }
            let name: &String = name.get_or_init(|| ring.next_name());
            let owned = name.clone();
            let edit = Edits::edit(|set| drop(set.attachments.insert(owned, key)));
            Ok((KeyEvent::Attached(name), edit))
        })
    }

    /// Makes the key for the next rows, if no other may seal or the last attempt has failed.
    #[cfg(feature = "cluster")]
    pub(crate) fn prepare_row_key(&self) -> Result<()> {
        let has_failed = lock(&self.rows.failure).is_some();
        let ring = Arc::clone(&self.rows.ring());
        let is_due = has_failed || !ring.keys.is_empty() && ring.newest().is_none();
        if is_due { self.renew_row_key().map(drop) } else { Ok(()) }
    }
}

/// The calls of `nodeseal-raft`.
#[doc(hidden)]
impl Keyring {
    /// Lets rows be sealed, and makes exposed ones count, because the caller rebuilds them.
    pub fn manage_rows(&self) {
        self.shared.rows.is_managed.store(true, SeqCst);
    }

    /// Returns `true` if a row was ever sealed.
    #[must_use]
    pub fn has_row_keys(&self) -> bool {
        !self.shared.rows.ring().keys.is_empty()
    }

    /// Returns `true` also if the program only holds a [`RowKeys`](super::RowKeys), and has sealed nothing yet.
    #[must_use]
    pub fn uses_row_keys(&self) -> bool {
        self.shared.rows.is_used()
    }

    /// Returns `true` if the rows are to be rebuilt.
    #[must_use]
    pub fn has_exposed_rows(&self) -> bool {
        self.shared.rows.are_exposed()
    }

    /// Keeps the present keys from being refused.
    #[must_use]
    pub fn hold_row_keys(&self) -> HeldRowKeys {
        let (rows, mut holds) = (&self.shared.rows, lock(&self.shared.rows.holds));
        let ring = Arc::clone(&rows.ring());
        holds.retain(|held| held.strong_count() > 0 && held.as_ptr() != Arc::as_ptr(&ring));
        holds.push(Arc::downgrade(&ring));
        HeldRowKeys(ring)
    }

    /// Refuses the keys that had leaked when they were held, in one write of the key file.
    pub fn refuse_leaked_row_keys(&self, held: &HeldRowKeys) -> Result<()> {
        let leaked = held.0.keys.values().filter(|key| key.has_leaked);
        let names = Vec::from_iter(leaked.map(RowKey::name));
        let plan = |_: &_| Ok((KeyEvent::Published(&names), Edits::default()));
        self.shared.with_room(|| self.shared.drive(plan))
    }

    /// Returns the reason why rows are sealed under an earlier DEK's key.
    #[must_use]
    pub fn row_key_failure(&self) -> Option<String> {
        lock(&self.shared.rows.failure).as_ref().map(|(_, cause)| cause.clone())
    }

    /// Lets `repeat` try again if a row has no key, and none can be made.
    pub fn repeat_row_keys_with(&self, repeat: Arc<Repeat>) {
        *lock(&self.shared.rows.repeat) = Some(repeat);
    }

    /// Returns `true` after [`RowKeys::trust_save`](super::RowKeys::trust_save).
    #[must_use]
    pub fn trusts_save(&self) -> bool {
        self.shared.rows.trusts_save.load(SeqCst)
    }
}

impl fmt::Debug for HeldRowKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeldRowKeys").finish_non_exhaustive()
    }
}
