//! The parent's functions on the `chacha20poly1305` crate in every build: for key files, headers and all else that is
//! not sealed per value or payload.

use super::crates::Cipher;
use super::{Key, open_copy, seal_copy, seal_with};
use crate::crypto::random;
use crate::error::Result;
use crate::secret::SecretBytes;

/// Like [`super::seal`].
pub(crate) fn seal(key: &Key, aad: &[u8], message: &mut [u8]) -> Result<()> {
    seal_with::<Cipher>(key, random::array()?, aad, message)
}

/// Like [`seal`], with a random nonce that `key` has not seen.
#[cfg(all(feature = "cluster", feature = "upgrade"))]
pub(crate) fn seal_with_nonce(
    key: &Key,
    nonce: super::Nonce,
    aad: &[u8],
    message: &mut [u8],
) -> Result<()> {
    seal_with::<Cipher>(key, nonce, aad, message)
}

/// Like [`super::seal_to`].
pub(crate) fn seal_to(key: &Key, aad: &[u8], head: &[u8], plaintext: &[u8]) -> Result<Vec<u8>> {
    seal_copy::<Cipher>(key, random::array()?, [aad, head, plaintext])
}

/// Like [`super::open`].
#[cfg(any(test, all(feature = "cluster", feature = "upgrade")))]
pub(crate) fn open<'a>(key: &Key, aad: &[u8], message: &'a mut [u8]) -> Result<&'a mut [u8]> {
    let (head, body) = super::split(message)?;
    super::decrypt::<Cipher>(key, aad, head, body)?;
    Ok(body)
}

/// Like [`super::open_from`].
pub(crate) fn open_from(key: &Key, aad: &[u8], message: &[u8]) -> Result<SecretBytes> {
    open_copy::<Cipher>(key, aad, message)
}
