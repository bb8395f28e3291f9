//! The key that an operator presents.

use nodeseal::key::Credential;
use nodeseal::{RecoveryKey, UnlockKey};

/// The key that an operator has for a store.
pub(crate) enum Key {
    Unlock(UnlockKey),
    Recovery(RecoveryKey),
}

impl Key {
    pub(crate) fn credential(&self) -> &dyn Credential {
        match self {
            Self::Unlock(key) => key,
            Self::Recovery(key) => key,
        }
    }

    /// Returns `true` if `bytes` could be read as this key.
    pub(crate) fn is_in(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Unlock(key) => UnlockKey::from_saved(bytes).is_ok_and(|it| it.ct_eq(key)),
            Self::Recovery(key) => {
                RecoveryKey::from_saved(bytes).is_ok_and(|it| it.to_text() == key.to_text())
            }
        }
    }
}
