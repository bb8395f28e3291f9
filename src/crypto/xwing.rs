//! X-Wing (draft-connolly-cfrg-xwing-kem): a KEM that holds as long as ML-KEM-768 or X25519 does.
//!
//! The crate computes it. Here are the checks that it leaves to its callers, and the wiping of the
//! stack: it wipes neither the seeds that it expands nor ML-KEM's shared secret.

use core::convert::Infallible;

use rand_core::{TryCryptoRng, TryRng, utils};
use x_wing::{
    DecapsulationKeyRejectNonContrib, Decapsulator, ENCAPSULATION_RANDOMNESS_SIZE, Encapsulate,
    EncapsulationKey, KeyExport, TryDecapsulate,
};

use super::stack::{DEEP, wiped};
#[cfg(test)]
use super::testing::derived::{Use, note};
use super::x25519;
use crate::error::{Error, Result};
use crate::secret::{KEY_LEN, SecretKey};

/// The length of a public key, in bytes.
pub(crate) const PUBLIC_LEN: usize = x_wing::ENCAPSULATION_KEY_SIZE;
/// The length of a KEM ciphertext, in bytes.
pub(crate) const SHARE_LEN: usize = x_wing::CIPHERTEXT_SIZE;
/// The number of random bytes that an encapsulation takes.
pub(crate) const RANDOMNESS_LEN: usize = ENCAPSULATION_RANDOMNESS_SIZE;

/// A public key of X-Wing.
pub(crate) type Public = Box<[u8; PUBLIC_LEN]>;
/// A KEM ciphertext.
pub(crate) type Share = Box<[u8; SHARE_LEN]>;

/// Returns the public key of `key`.
pub(crate) fn public(key: &SecretKey) -> Public {
    #[cfg(test)]
    note(key.expose(), Use::XWing);
    let mut public = Box::new([0; PUBLIC_LEN]);
    wiped::<DEEP, _>(|| {
        let key = DecapsulationKeyRejectNonContrib::from(*key.expose());
        public.copy_from_slice(&key.encapsulation_key().to_bytes());
    });
    public
}

/// Checks that something can be encapsulated to `public`.
///
/// # Errors
///
/// Fails with [`Error::Corrupted`] if it is not the encoding of an ML-KEM key and a point of X25519 that is not of low
/// order.
pub(crate) fn check(public: &[u8; PUBLIC_LEN]) -> Result<()> {
    parse(public).map(drop)
}

/// Draws a secret and sends it to the holder of `public`: returns what is sent, and the secret.
///
/// `randomness` must be random and never be used again.
///
/// # Errors
///
/// Fails like [`check`], or with [`Error::Random`] if the crate asks for more than `randomness`.
pub(crate) fn encapsulate(
    public: &[u8; PUBLIC_LEN],
    randomness: &[u8; RANDOMNESS_LEN],
) -> Result<(Share, SecretKey)> {
    let key = parse(public)?;
    let mut share = Box::new([0; SHARE_LEN]);
    let mut drawn = Drawn(Some(randomness));
    let secret = SecretKey::init(|secret| {
        wiped::<DEEP, _>(|| {
            let (sent, shared) = key.encapsulate_with_rng(&mut drawn);
            share.copy_from_slice(&sent);
            secret.copy_from_slice(&shared);
        });
    });
    drawn.0.map(|_| (share, secret)).ok_or(Error::Random)
}

/// Hands out bytes that were drawn before, because the crate takes only a generator that cannot fail. `None` once it was
/// asked for more than it had.
struct Drawn<'a>(Option<&'a [u8]>);

impl TryRng for Drawn<'_> {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        utils::next_word_via_fill(self)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        utils::next_word_via_fill(self)
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        self.0 = self.0.and_then(|left| left.split_at_checked(bytes.len())).map(|(next, left)| {
            bytes.copy_from_slice(next);
            left
        });
        Ok(())
    }
}

impl TryCryptoRng for Drawn<'_> {}

/// Returns the secret that `share` sends to the holder of `key`.
///
/// ML-KEM rejects implicitly: a share for another key gives another secret, not an error.
///
/// # Errors
///
/// Fails with [`Error::Corrupted`] if the share's point of X25519 is of low order.
pub(crate) fn decapsulate(key: &SecretKey, share: &[u8; SHARE_LEN]) -> Result<SecretKey> {
    SecretKey::try_init(|secret| {
        // An error is made after the wiping: moved out of there, its unused bytes would take along what
        // the stack held.
        let contributory = wiped::<DEEP, _>(|| {
            let key = DecapsulationKeyRejectNonContrib::from(*key.expose());
            let shared = key.try_decapsulate(share.into());
            shared.is_ok_and(|shared| {
                secret.copy_from_slice(&shared);
                true
            })
        });
        if contributory { Ok(()) } else { Err(Error::corrupted("a share of low order")) }
    })
}

fn parse(public: &[u8; PUBLIC_LEN]) -> Result<EncapsulationKey> {
    let key = EncapsulationKey::try_from(&public[..]).map_err(|_| malformed())?;
    // With a point of low order every scalar shares the same secret.
    let point: &[u8; KEY_LEN] = public.last_chunk().ok_or_else(malformed)?;
    x25519::shared(&SecretKey::init(|scalar| scalar.fill(1)), point)?;
    Ok(key)
}

fn malformed() -> Error {
    Error::corrupted("not an X-Wing public key")
}

#[cfg(test)]
mod tests;
