//! Slots: the file key, wrapped for whatever opens the key file.
//!
//! A slot's secret gives a card: an X-Wing public key and `auth`. The file key is wrapped with HPKE in PSK mode to that
//! public key, with a PSK derived from `auth`. Wrapping therefore requires the card, and unwrapping requires the
//! secret.

use subtle::ConstantTimeEq;

use crate::crypto::hpke::{Psk, Receiver, SUITE, Sender};
use crate::crypto::xwing::Share;
use crate::crypto::{TAG_LEN, hkdf, random, verdict};
use crate::error::{Error, Result};
use crate::key::{
    Card, Costs, CredentialRef, Identity, Passphrase, RECOVERY, SlotId, UNLOCK, auth, psk, seed,
};
use crate::secret::{KEY_LEN, SecretBytes, SecretKey};

pub(super) const CONFIRM_LEN: usize = 32;
pub(super) const WRAPPED_LEN: usize = KEY_LEN + TAG_LEN;
/// The size of the largest blob of a [`Provider`](super::Provider), in bytes.
pub const MAX_BLOB: usize = 4 << 10;

/// The kind of secret that opens a slot, with its parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Opener {
    /// An unlock key of the lock record.
    Unlock,
    /// A recovery key: that of the lock record, or one for this node only.
    Recovery { of_cluster: bool },
    /// A passphrase, with what a guess costs.
    Passphrase(Costs),
    /// The provider of this name.
    Provider(String),
}

impl Opener {
    /// Returns the word that is stored in the key file and in derivations.
    pub(super) const fn word(&self) -> &'static str {
        match self {
            Self::Unlock => UNLOCK,
            Self::Recovery { .. } => RECOVERY,
            Self::Passphrase(_) => "passphrase",
            Self::Provider(_) => "provider",
        }
    }

    /// Returns `true` if the lock record decides over the slot.
    pub(crate) const fn follows_record(&self) -> bool {
        matches!(self, Self::Unlock | Self::Recovery { of_cluster: true })
    }

    /// Returns the parameters as derivations have them.
    fn parameters(&self) -> Vec<u8> {
        match self {
            Self::Unlock => Vec::new(),
            Self::Recovery { of_cluster } => vec![u8::from(*of_cluster)],
            Self::Passphrase(costs) => {
                let words = [costs.memory_kib(), costs.passes(), costs.lanes()];
                words.iter().flat_map(|word| word.to_le_bytes()).collect()
            }
            Self::Provider(name) => name.as_bytes().to_vec(),
        }
    }
}

/// The fields of a slot's line that precede the wrapped key.
#[derive(Clone)]
pub(crate) struct Head {
    pub(crate) kind: Opener,
    /// Random, generated when the slot is made; a passphrase's salt.
    pub(crate) id: SlotId,
    /// The provider's blob.
    pub(crate) blob: Vec<u8>,
}

/// A slot as the keyring keeps it: what it takes to wrap again at every write.
pub(crate) struct Slot {
    pub(crate) head: Head,
    pub(crate) card: Card,
}

/// A slot as it is stored in the file.
pub(super) struct WrappedSlot {
    pub(super) head: Head,
    /// Derived from auth. Distinguishes a wrong secret from corruption.
    pub(super) confirm: [u8; CONFIRM_LEN],
    pub(super) share: Share,
    pub(super) wrapped: [u8; WRAPPED_LEN],
}

/// The secret that a file is opened with.
#[derive(Clone, Copy)]
pub(crate) enum With<'a> {
    /// A secret, forevery slot of its kind.
    Secret(CredentialRef<'a>),
    /// The secret that the provider of this slot returned.
    Provided(SlotId, &'a SecretKey),
}

impl Slot {
    pub(crate) fn for_card(kind: Opener, card: Card) -> Result<Self> {
        card.auth.check()?;
        Ok(Self { head: Head { kind, id: random::array()?, blob: Vec::new() }, card })
    }

    /// Makes the slot of a provider. `wrap` gets what the blob is to be bound to, and the slot's secret.
    pub(super) fn for_provider<E: From<Error>>(
        identity: &Identity,
        name: &str,
        wrap: impl FnOnce(&[u8], &SecretKey) -> Result<Vec<u8>, E>,
    ) -> Result<Self, E> {
        let (kind, id) = (Opener::Provider(name.to_owned()), random::array()?);
        let mut head = Head { kind, id, blob: Vec::new() };
        let secret = random::key()?;
        head.blob = wrap(&head.bound_to(identity), &secret)?;
        if head.blob.len() > MAX_BLOB {
            return Err(Error::too_large("a provider's blob", head.blob.len(), MAX_BLOB).into());
        }
        let card = Card::of(&secret, &Context::new(identity, &head).of_card());
        Ok(Self { head, card })
    }

    pub(crate) fn for_passphrase(
        identity: &Identity,
        passphrase: &Passphrase,
        costs: Costs,
    ) -> Result<Self> {
        let kind = Opener::Passphrase(costs);
        let head = Head { kind, id: random::array()?, blob: Vec::new() };
        let secret = passphrase.stretch(&head.id, costs)?;
        let card = Card::of(&secret, &Context::new(identity, &head).of_card());
        Ok(Self { head, card })
    }

    /// Wraps `file_key`. Needs no secret: only the card.
    pub(super) fn wrap(&self, identity: &Identity, file_key: &SecretKey) -> Result<WrappedSlot> {
        let context = Context::new(identity, &self.head);
        let (psk, id) = (psk(&self.card.auth), context.psk_id());
        let psk = Psk { key: &psk, id: &id };
        let (share, mut sender) = Sender::new(&self.card.recipient, psk, &context.info())?;
        let mut message = SecretBytes::with_capacity(WRAPPED_LEN);
        message.extend_from_slice(file_key.expose());
        message.resize(WRAPPED_LEN);
        sender.seal(&[], message.expose_mut())?;
        let mut wrapped = [0; WRAPPED_LEN];
        wrapped.copy_from_slice(message.expose());
        let confirm = context.confirm(&self.card.auth);
        Ok(WrappedSlot { head: self.head.clone(), confirm, share, wrapped })
    }
}

impl Head {
    /// Returns what a provider binds its blob to: the slot's context without the blob.
    pub(super) fn bound_to(&self, identity: &Identity) -> Vec<u8> {
        const LABEL: &str = "nodeseal/v1/provider";
        let context = Context::new(identity, self);
        let [cluster, node, _, id, name, _] = context.whole();
        hkdf::encode(&[LABEL.as_bytes(), cluster, node, name, id])
    }
}

impl WrappedSlot {
    /// Returns the file key, if this slot opens `with` that.
    ///
    /// The confirmation decides whether the secret is the right one; what fails after that is
    /// corruption.
    pub(super) fn unwrap(&self, identity: &Identity, with: With<'_>) -> Result<Option<SecretKey>> {
        match (with, &self.head.kind) {
            (With::Secret(CredentialRef::UnlockKey(key)), Opener::Unlock) => {
                self.open(identity, key.secret())
            }
            (With::Secret(CredentialRef::RecoveryKey(key)), Opener::Recovery { .. }) => {
                self.open(identity, key.secret())
            }
            (With::Secret(CredentialRef::Passphrase(passphrase)), Opener::Passphrase(costs)) => {
                let mut secrets = passphrase.stretch_each(&self.head.id, *costs);
                let open = |secret: Result<SecretKey>| self.open(identity, &secret?);
                secrets.find_map(|secret| open(secret).transpose()).transpose()
            }
            (With::Provided(slot, secret), Opener::Provider(_)) if slot == self.head.id => {
                self.open(identity, secret)
            }
            _ => Ok(None),
        }
    }

    fn open(&self, identity: &Identity, secret: &SecretKey) -> Result<Option<SecretKey>> {
        secret.check()?;
        let context = Context::new(identity, &self.head);
        let auth = auth(secret, &context.of_card());
        if !self.confirms(identity, &auth) {
            return Ok(None);
        }
        let (psk, id) = (psk(&auth), context.psk_id());
        let psk = Psk { key: &psk, id: &id };
        let seed = seed(secret, &context.of_card());
        let mut receiver = Receiver::new(&seed, &self.share, psk, &context.info())?;
        let mut wrapped = SecretBytes::from(self.wrapped.as_slice());
        let opened = receiver.open(&[], wrapped.expose_mut())?;
        let file_key = SecretKey::try_init(|bytes| match opened.first_chunk::<KEY_LEN>() {
            Some(opened) => {
                bytes.copy_from_slice(opened);
                Ok(())
            }
            None => Err(Error::Unauthentic),
        })?;
        Ok(Some(file_key))
    }

    /// Returns `true` if the slot is for the secret that `auth` follows from.
    pub(super) fn confirms(&self, identity: &Identity, auth: &SecretKey) -> bool {
        let confirm = Context::new(identity, &self.head).confirm(auth);
        verdict::public(confirm.ct_eq(&self.confirm).into())
    }
}

/// The context that a slot's keys are bound to: cluster, node, kind, id, parameters and blob.
struct Context<'a> {
    identity: &'a Identity,
    head: &'a Head,
    parameters: Vec<u8>,
}

impl<'a> Context<'a> {
    fn new(identity: &'a Identity, head: &'a Head) -> Self {
        Self { identity, head, parameters: head.kind.parameters() }
    }

    fn whole(&self) -> [&[u8]; 6] {
        [
            self.identity.cluster().as_bytes(),
            self.identity.node().as_bytes(),
            self.head.kind.word().as_bytes(),
            &self.head.id,
            &self.parameters,
            &self.head.blob,
        ]
    }

    /// Returns the card's derivation context. For an unlock key and a recovery key that is the kind alone: every node
    /// derives the same card.
    fn of_card(&self) -> Vec<&[u8]> {
        match self.head.kind {
            Opener::Unlock | Opener::Recovery { .. } => vec![self.head.kind.word().as_bytes()],
            Opener::Passphrase(_) | Opener::Provider(_) => self.whole().to_vec(),
        }
    }

    fn confirm(&self, auth: &SecretKey) -> [u8; CONFIRM_LEN] {
        const LABEL: &str = "nodeseal/v1/confirm";
        let mut confirm = [0; CONFIRM_LEN];
        hkdf::expand(auth.expose(), LABEL, &self.whole(), &mut confirm);
        confirm
    }

    fn psk_id(&self) -> Vec<u8> {
        hkdf::encode(&[self.head.kind.word().as_bytes(), &self.head.id])
    }

    fn info(&self) -> Vec<u8> {
        const LABEL: &str = "nodeseal/v1/slot";
        hkdf::encode(&[&[LABEL.as_bytes(), &SUITE], &self.whole()[..]].concat())
    }
}

/// Returns the commitment to a file key, which ensures that all slots hold the same key.
pub(super) fn commitment(file_key: &SecretKey) -> [u8; CONFIRM_LEN] {
    const LABEL: &str = "nodeseal/v1/commit";
    let mut commitment = [0; CONFIRM_LEN];
    hkdf::expand(file_key.expose(), LABEL, &[], &mut commitment);
    commitment
}

/// For `ct`: wraps `file_key` for an unlock key, and unwraps with `other` what `alter` makes of it.
#[cfg(nodeseal_ct)]
pub(crate) fn wrap_unwrap(
    key: &SecretKey,
    file_key: &SecretKey,
    alter: fn(&mut [u8]),
    other: &SecretKey,
) -> Result<Option<SecretKey>> {
    let identity = Identity::new("cluster", "node")?;
    let slot = Slot::for_card(Opener::Unlock, Card::of_unlock_key(key))?;
    let mut wrapped = slot.wrap(&identity, file_key)?;
    alter(&mut wrapped.wrapped);
    let other = crate::key::UnlockKey::from_key(other.duplicate());
    wrapped.unwrap(&identity, With::Secret(CredentialRef::UnlockKey(&other)))
}
