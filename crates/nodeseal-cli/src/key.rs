//! The key that an operator presents.

use std::sync::Arc;
use std::time::Duration;

use nodeseal::key::Credential;
use nodeseal::keyring::{Order, Provider, Way, WayError};
use nodeseal::{Error, Keyring, LockedKeyring, Passphrase, RecoveryKey, UnlockKey};

/// The key that an operator has for a store.
pub(crate) enum Key {
    Unlock(UnlockKey),
    Recovery(RecoveryKey),
    Passphrase(Passphrase),
    Device(Linked),
}

/// The device of an unlock method.
pub(crate) struct Linked {
    pub(crate) name: String,
    pub(crate) provider: Arc<dyn Provider>,
    pub(crate) timeout: Duration,
}

impl Key {
    /// Fails for a device, which opens nothing but its own slot.
    pub(crate) fn credential(&self) -> nodeseal::Result<&dyn Credential> {
        match self {
            Self::Unlock(key) => Ok(key),
            Self::Recovery(key) => Ok(key),
            Self::Passphrase(passphrase) => Ok(passphrase),
            Self::Device(_) => Err(Error::KeyRequired),
        }
    }

    pub(crate) const fn is_method(&self) -> bool {
        matches!(self, Self::Passphrase(_) | Self::Device(_))
    }

    pub(crate) fn unlock(&self, locked: LockedKeyring) -> nodeseal::Result<Keyring> {
        let Self::Device(device) = self else { return Ok(locked.unlock(self.credential()?)?) };
        device.unlock(locked).map_err(|error| match error {
            WayError::File(error) => error,
            error => {
                tell!("unlock method {}: {error}", device.name);
                Error::KeyRequired
            }
        })
    }
}

impl Linked {
    /// If the key file is open for writing, this also renews a slot that is exposed or under a previous key.
    pub(crate) fn unlock(&self, locked: LockedKeyring) -> Result<Keyring, WayError> {
        let way = Way::provider(&self.name, Arc::clone(&self.provider)).within(self.timeout);
        let unlocked = locked.unlock_any(vec![way], Order::InTurn).map_err(|failed| {
            failed.tried.into_iter().find_map(|it| it.opened?.err()).unwrap_or(WayError::NoSlot)
        })?;
        if let Some(error) = unlocked.tried.into_iter().find_map(|it| it.enrolled?.err()) {
            tell!("could not renew the unlock method {}: {error}", self.name);
        }
        Ok(unlocked.keyring)
    }
}
