//! A locked key file that the tests of all providers open.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod directory;
pub mod proxy;
mod python;
pub mod release;
mod vault;

use std::sync::Arc;
use std::time::Duration;

use nodeseal::keyring::{Order, Provider, SlotKind, Tried, Way, WayError};
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector, UnlockKey};

pub use directory::Directory;
pub use python::python;
pub use vault::Vault;

/// The name under which the provider is enrolled.
const NAME: &str = "it";
/// Time that a provider may take.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// A node whose key file opens with an unlock key and with a provider.
#[derive(Debug)]
pub struct Node {
    dir: tempfile::TempDir,
    me: Identity,
    key: String,
}

impl Node {
    /// Creates the key file and enrolls `provider`.
    ///
    /// # Errors
    ///
    /// Returns the provider's error.
    ///
    /// # Panics
    ///
    /// If anything else fails.
    pub fn enroll(provider: &Arc<dyn Provider>) -> Result<Self, WayError> {
        let (dir, me) = (tempfile::tempdir().unwrap(), Identity::new("prod", "m1").unwrap());
        let key = UnlockKey::generate().unwrap();
        let keyring = Keyring::create(dir.path(), &me, Protector::unlock_key(&key), &[]).unwrap();
        keyring.add_provider(NAME, provider, PATIENCE)?;
        Ok(Self { dir, me, key: key.to_text().to_string() })
    }

    /// Opens the key file with `provider`, falling back to the unlock key, and returns the provider's result.
    ///
    /// # Panics
    ///
    /// If the unlock key does not open it either.
    #[must_use]
    pub fn open(&self, provider: &Arc<dyn Provider>, within: Duration) -> Tried {
        let key = UnlockKey::from_text(&self.key).unwrap();
        let ways = vec![Way::provider(NAME, Arc::clone(provider)).within(within), Way::key(key)];
        let unlocked = self.locked().unlock_any(ways, Order::InTurn).unwrap();
        unlocked.tried.into_iter().next().unwrap()
    }

    /// Removes the slot of the provider.
    ///
    /// # Panics
    ///
    /// If that fails.
    pub fn remove(&self) {
        let key = UnlockKey::from_text(&self.key).unwrap();
        let keyring = self.locked().unlock(&key).unwrap();
        keyring.remove_slots(|slot| slot.kind == SlotKind::Provider).unwrap();
    }

    fn locked(&self) -> nodeseal::LockedKeyring {
        match Keyring::open(self.dir.path(), &self.me, LockPolicy::Locked).unwrap() {
            Opened::Locked(locked) => locked,
            Opened::Unlocked(_) => panic!("not locked"),
        }
    }
}
