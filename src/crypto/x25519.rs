//! X25519 (RFC 7748) with scalars that are wiped.

use x25519_dalek::{PublicKey, StaticSecret};

use super::stack::{DEEP, wiped};
use super::verdict;
use crate::error::{Error, Result};
use crate::secret::SecretKey;

/// The length of a public key, in bytes.
pub(crate) const POINT_LEN: usize = 32;

/// Returns the secret that `scalar` shares with the holder of `point`.
///
/// A point of low order, with which every scalar shares the same secret, is refused.
pub(crate) fn shared(scalar: &SecretKey, point: &[u8; POINT_LEN]) -> Result<SecretKey> {
    SecretKey::try_init(|bytes| {
        wiped::<DEEP, _>(|| {
            let secret = StaticSecret::from(*scalar.expose());
            let shared = secret.diffie_hellman(&PublicKey::from(*point));
            if !verdict::public(shared.was_contributory()) {
                return Err(Error::corrupted("a public key of low order"));
            }
            bytes.copy_from_slice(shared.as_bytes());
            Ok(())
        })
    })
}

#[cfg(test)]
mod tests;
