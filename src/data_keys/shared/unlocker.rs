//! The secrets and providers with which a node unlocks the stored keys.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::worker::lock;
use crate::data_keys::DataKeys;
use crate::data_keys::slots::{Slots, fingerprint};
use crate::data_keys::stored::Stored;
use crate::error::{DataKeysError, Error, Result};
use crate::key::{Card, Credential, CredentialRef, UnlockKey};
use crate::keyring::{Answer, Provider, Slot, SlotStatus, Way, WayError, is_stale};

/// The longest that a status or a list of duties waits for each answer of a provider.
pub(super) const STATUS_WAIT: Duration = Duration::from_secs(5);

type Fingerprint = [u8; 16];

#[derive(Clone, Default)]
pub(super) struct Unlockers {
    /// The unlock keys, the recovery keys, and then the passphrases, which are slow and have no fingerprint.
    secrets: Vec<(Arc<dyn Credential>, Option<Fingerprint>)>,
    pub(super) providers: Vec<(String, Arc<dyn Provider>, Duration)>,
    /// The provider's answer that last opened the keys. It opens only a slot with the same context and blob.
    answer: Arc<Mutex<Option<Answer>>>,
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
        if self.providers.is_empty() {
            return Err(Error::WrongKey);
        }
        let (stored, mut kept) = (Stored::parse(stored, cluster)?, lock(&self.answer));
        match kept.as_ref().map(|answer| DataKeys::load(&stored, answer.with())) {
            None | Some(Err(Error::WrongKey)) => {}
            Some(unlocked) => return Ok((unlocked?, None)),
        }
        let mut failure = Error::WrongKey;
        for (name, provider, within) in &self.providers {
            let way = Way::provider(name, Arc::clone(provider)).within(*within);
            let load = |answer: Answer| Ok((DataKeys::load(&stored, answer.with())?, answer));
            match way.ask_for(&stored.file).and_then(load) {
                Ok((keys, answer)) => {
                    *kept = Some(answer);
                    return Ok((keys, None));
                }
                Err(WayError::NoSlot | WayError::Wrong) => {}
                Err(error) => failure = provider_failed(name, error),
            }
        }
        Err(failure)
    }

    /// Blocks. Returns the slots that their provider does not call fresh.
    pub(super) fn stale(&self, slots: &Slots) -> Vec<SlotStatus> {
        let stale = slots.held.iter().zip(slots.status()).filter_map(|((slot, _), status)| {
            let (provider, within) = self.provider(status.provider.as_ref()?)?;
            is_stale(provider, slot.head.blob.clone(), within).unwrap_or(true).then_some(status)
        });
        stale.collect()
    }

    /// Blocks. Returns the providers whose slot is stale and not exposed, unless a new slot would be stale too.
    pub(super) fn renewable(&self, slots: &Slots) -> Vec<String> {
        let renewable = self.stale(slots).into_iter().filter(|it| !it.exposed).filter_map(|it| {
            let name = it.provider?;
            let (provider, within) = self.provider(&name)?;
            let trial = Slot::enroll(&slots.identity, &name, provider, within);
            let is_futile = trial
                .and_then(|it| is_stale(provider, it.head.blob.clone(), within))
                .unwrap_or(false);
            (!is_futile).then_some(name)
        });
        renewable.collect()
    }

    fn provider(&self, name: &str) -> Option<(&Arc<dyn Provider>, Duration)> {
        let (_, provider, within) = self.providers.iter().find(|it| it.0 == name)?;
        Some((provider, STATUS_WAIT.min(*within)))
    }
}

pub(super) fn provider_failed(name: &str, error: WayError) -> Error {
    match error {
        WayError::File(error) => error,
        error => DataKeysError::Provider(format!("{name}: {error}")).into(),
    }
}
