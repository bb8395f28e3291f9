//! Cards: key material that seals to the holder of a secret, and its derivation.

use crate::crypto::hkdf;
use crate::crypto::xwing::{self, PUBLIC_LEN, Public};
use crate::error::{Error, Result};
use crate::secret::{KEY_LEN, SecretBytes, SecretKey};

/// The derivation contexts for the cards of unlock keys and recovery keys. They are the same on every node of a
/// cluster.
pub(crate) const UNLOCK: &str = "unlock";
pub(crate) const RECOVERY: &str = "recovery";

/// The unique id of a slot, generated at random when the slot is created.
pub(crate) type SlotId = [u8; 16];

/// Key material that can seal to the holder of a secret, but cannot open. The secret is a key file slot's or a node's
/// key.
///
/// `auth` keeps an attacker who can only write to the disk from forging, and keeps the KEM from
/// being the only barrier.
pub(crate) struct Card {
    pub(crate) recipient: Public,
    pub(crate) auth: SecretKey,
}

impl Card {
    /// Returns the card of an unlock key: the same one on every node of a cluster.
    pub(crate) fn of_unlock_key(key: &SecretKey) -> Self {
        Self::of(key, &[UNLOCK.as_bytes()])
    }

    /// Returns the card of a recovery key, which is the same on every node, too.
    pub(crate) fn of_recovery_key(key: &SecretKey) -> Self {
        Self::of(key, &[RECOVERY.as_bytes()])
    }

    /// Returns the card derived from `secret` in `context`.
    pub(crate) fn of(secret: &SecretKey, context: &[&[u8]]) -> Self {
        Self { recipient: xwing::public(&seed(secret, context)), auth: auth(secret, context) }
    }

    pub(crate) fn duplicate(&self) -> Self {
        Self { recipient: self.recipient.clone(), auth: self.auth.duplicate() }
    }

    pub(crate) fn same(&self, other: &Self) -> bool {
        self.auth.ct_eq(&other.auth) && self.recipient == other.recipient
    }

    /// Returns a hash of the public key, which reveals nothing of the auth.
    #[cfg(feature = "cluster")]
    pub(crate) fn digest(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = crate::crypto::sha256::digest(&[&*self.recipient]);
        u64::from_le_bytes([a, b, c, d, e, f, g, h])
    }

    /// Encodes the card as `recipient 1216 · auth 32`.
    pub(crate) fn put(&self, out: &mut SecretBytes) {
        out.extend_from_slice(&*self.recipient);
        out.extend_from_slice(self.auth.expose());
    }

    /// Decodes the output of [`Card::put`]. The recipient's public key is validated.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self> {
        let form = || Error::corrupted("not a card");
        let (recipient, auth) = bytes.split_first_chunk::<PUBLIC_LEN>().ok_or_else(form)?;
        let auth: &[u8; KEY_LEN] = auth.try_into().map_err(|_| form())?;
        xwing::check(recipient)?;
        let auth = SecretKey::init(|key| key.copy_from_slice(auth));
        Ok(Self { recipient: Box::new(*recipient), auth })
    }
}

/// Returns the X-Wing decapsulation key of a secret.
pub(crate) fn seed(secret: &SecretKey, context: &[&[u8]]) -> SecretKey {
    const LABEL: &str = "nodeseal/v1/seed";
    hkdf::derive(secret.expose(), LABEL, context)
}

/// Returns the auth of a secret, which authorizes sealing to its holder.
pub(crate) fn auth(secret: &SecretKey, context: &[&[u8]]) -> SecretKey {
    const LABEL: &str = "nodeseal/v1/auth";
    hkdf::derive(secret.expose(), LABEL, context)
}

/// Derives the PSK from an auth, so that the auth itself keys only one construction.
pub(crate) fn psk(auth: &SecretKey) -> SecretKey {
    const LABEL: &str = "nodeseal/v1/psk";
    hkdf::derive(auth.expose(), LABEL, &[])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::UnlockKey;

    #[test]
    fn each_context_has_a_card_of_its_own() {
        let key = UnlockKey::generate().unwrap();
        let unlock = Card::of_unlock_key(key.secret());
        let other = Card::of(key.secret(), &[b"passphrase"]);
        assert!(unlock.recipient != other.recipient && !unlock.auth.ct_eq(&other.auth));
        assert!(unlock.same(&unlock.duplicate()) && !unlock.same(&other));
        assert!(unlock.same(&Card::of(key.secret(), &[b"unlock"])));
        let auth = other.auth.duplicate();
        assert!(!unlock.same(&Card { recipient: unlock.recipient.clone(), auth }));
        let auth = unlock.auth.duplicate();
        assert!(!unlock.same(&Card { recipient: other.recipient, auth }));
    }

    #[test]
    fn neither_half_is_the_key_or_the_seed() {
        let key = UnlockKey::generate().unwrap();
        let card = Card::of_unlock_key(key.secret());
        let seed = seed(key.secret(), &[b"unlock"]);
        for secret in [key.secret(), &seed] {
            assert!(!secret.ct_eq(&card.auth));
            assert!(card.recipient.windows(32).all(|bytes| bytes != secret.expose()));
        }
        assert!(!seed.ct_eq(key.secret()));
    }
}
