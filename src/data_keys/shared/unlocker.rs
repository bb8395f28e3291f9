//! The secrets and providers with which a node unlocks the stored keys.

use std::sync::Arc;
use std::time::Duration;

use crate::data_keys::DataKeys;
use crate::data_keys::slots::fingerprint;
use crate::error::{DataKeysError, Error, Result};
use crate::key::{Card, Credential, CredentialRef, UnlockKey};
use crate::keyring::{Provider, Way, WayError};

type Fingerprint = [u8; 16];

#[derive(Clone, Default)]
pub(super) struct Unlockers {
    /// The unlock keys, the recovery keys, and then the passphrases, which are slow and have no fingerprint.
    secrets: Vec<(Arc<dyn Credential>, Option<Fingerprint>)>,
    pub(super) providers: Vec<(String, Arc<dyn Provider>, Duration)>,
}

impl Unlockers {
    pub(super) fn add(&mut self, secret: Arc<dyn Credential>) {
        let print = match (*secret).secret() {
            CredentialRef::UnlockKey(key) => Some(fingerprint(&Card::of_unlock_key(key.secret()))),
            CredentialRef::RecoveryKey(key) => Some(fingerprint(key.card().card())),
            CredentialRef::Passphrase(_) => None,
        };
        self.secrets.retain(|(_, known)| print.is_none() || *known != print);
        self.secrets.insert(0, (secret, print));
        self.secrets.sort_by_key(|(secret, _)| match (**secret).secret() {
            CredentialRef::UnlockKey(_) => 0,
            CredentialRef::RecoveryKey(_) => 1,
            CredentialRef::Passphrase(_) => 2,
        });
    }

    /// Returns the unlock key that was added last.
    pub(super) fn unlock_key(&self) -> Option<&UnlockKey> {
        match (*self.secrets.first()?.0).secret() {
            CredentialRef::UnlockKey(key) => Some(key),
            _ => None,
        }
    }

    pub(super) fn has_passphrase(&self) -> bool {
        self.secrets.iter().any(|(_, print)| print.is_none())
    }

    /// Blocks. Also returns the fingerprint of the key that opened them.
    pub(super) fn unlock(
        &self,
        stored: &[u8],
        cluster: &str,
    ) -> Result<(DataKeys, Option<Fingerprint>)> {
        for (secret, print) in &self.secrets {
            match DataKeys::unlock(stored, cluster, &**secret) {
                Err(Error::WrongKey) => {}
                unlocked => return Ok((unlocked?, *print)),
            }
        }
        let mut failure = Error::WrongKey;
        for (name, provider, within) in &self.providers {
            let way = Way::provider(name, Arc::clone(provider)).within(*within);
            match DataKeys::unlock_by(stored, cluster, way) {
                Ok(keys) => return Ok((keys, None)),
                Err(WayError::NoSlot | WayError::Wrong) => {}
                Err(error) => failure = provider_failed(name, error),
            }
        }
        Err(failure)
    }
}

pub(super) fn provider_failed(name: &str, error: WayError) -> Error {
    match error {
        WayError::File(error) => error,
        error => DataKeysError::Provider(format!("{name}: {error}")).into(),
    }
}
