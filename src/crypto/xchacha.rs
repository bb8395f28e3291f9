//! XChaCha20-Poly1305 with a nonce drawn inside the call.
//!
//! A sealed message is `nonce 24 · tag 16 · ciphertext`. (draft-irtf-cfrg-xchacha-03.)

mod stream;

#[cfg(any(test, feature = "cluster"))]
use zeroize::Zeroize;

use self::stream::Stream;
use super::kernel::{Kernel, Poly64};
use super::stack::{SHALLOW, wiped};
#[cfg(test)]
use super::testing::derived::{Use, note};
use super::verdict::equal;
use super::{TAG_LEN, random};
use crate::error::{Error, Misuse, Result};
use crate::length::wide;
use crate::secret::{KEY_LEN, SecretBytes};

/// The longest message: the block counter has 32 bits, and its first value is the authenticator's.
const LIMIT: u64 = (1 << 38) - 65;
const NONCE_LEN: usize = 24;
/// The number of bytes that sealing adds to a plaintext.
pub(crate) const OVERHEAD: usize = NONCE_LEN + TAG_LEN;

/// Seals `message[OVERHEAD..]` in place and puts nonce and tag before it.
pub(crate) fn seal(key: &[u8; KEY_LEN], aad: &[u8], message: &mut [u8]) -> Result<()> {
    seal_with(key, random::array()?, aad, message)
}

pub(crate) fn seal_with(
    key: &[u8; KEY_LEN],
    nonce: [u8; NONCE_LEN],
    aad: &[u8],
    message: &mut [u8],
) -> Result<()> {
    let (head, body) = split(message)?;
    let actual = length(body);
    if actual > LIMIT {
        return Err(Misuse::TooLarge { what: "a message", actual, limit: LIMIT }.into());
    }
    #[cfg(test)]
    note(key, Use::XChaCha20(nonce));
    let tag = wiped::<SHALLOW, _>(|| encrypt(key, &nonce, aad, body));
    head[..NONCE_LEN].copy_from_slice(&nonce);
    head[NONCE_LEN..].copy_from_slice(&tag);
    Ok(())
}

/// Returns `head`, and after it `plaintext` as a sealed message.
pub(crate) fn seal_to(
    key: &[u8; KEY_LEN],
    aad: &[u8],
    head: &[u8],
    plaintext: &[u8],
) -> Result<Vec<u8>> {
    seal_copy(key, random::array()?, [aad, head, plaintext])
}

/// Like [`seal_to`] for each AAD, head and plaintext, with one draw of randomness: a draw costs more than a short seal.
pub(crate) fn seal_all(key: &[u8; KEY_LEN], messages: &[[&[u8]; 3]]) -> Result<Vec<Vec<u8>>> {
    let mut nonces = vec![[0; NONCE_LEN]; messages.len()];
    random::fill(nonces.as_flattened_mut())?;
    nonces
        .into_iter()
        .zip(messages)
        .map(|(nonce, message)| seal_copy(key, nonce, *message))
        .collect()
}

fn seal_copy(
    key: &[u8; KEY_LEN],
    nonce: [u8; NONCE_LEN],
    [aad, head, plaintext]: [&[u8]; 3],
) -> Result<Vec<u8>> {
    let mut sealed = SecretBytes::with_capacity(head.len() + OVERHEAD + plaintext.len());
    sealed.extend_from_slice(head);
    sealed.extend_from_slice(&[0; OVERHEAD]);
    sealed.extend_from_slice(plaintext);
    seal_with(key, nonce, aad, &mut sealed.expose_mut()[head.len()..])?;
    Ok(sealed.into_vec())
}

/// Turns `message`, which is sealed under `before`, into what [`seal`] made of its plaintext under `key`, given the
/// nonce and the tag that this produced. The new tag vouches for the plaintext, so that the old one is not checked.
///
/// Returns `true` if the tag is authentic. If not, the text is overwritten: no second ciphertext under that nonce
/// leaves.
#[cfg(any(test, feature = "cluster"))]
pub(crate) fn repeat(
    [before, key]: [&[u8; KEY_LEN]; 2],
    aad: &[u8],
    head: &[u8; OVERHEAD],
    message: &mut [u8],
) -> bool {
    let Ok((old_head, body)) = split(message) else { return false };
    let ((old_nonce, _), (nonce, tag)) = (parts(old_head), parts(head));
    *old_head = *head;
    let right = length(body) <= LIMIT
        && wiped::<SHALLOW, _>(|| {
            Stream::new(before, &old_nonce).apply(body);
            equal(&tag, encrypt(key, &nonce, aad, body))
        });
    if !right {
        body.zeroize();
    }
    right
}

/// Rewrites the ciphertext of `message` as if its plaintext were zeros after `known` bytes. The tag stays as it is.
pub(crate) fn refill_zeros(key: &[u8; KEY_LEN], message: &mut [u8], known: usize) {
    let Ok((head, body)) = split(message) else { return };
    let (nonce, _) = parts(head);
    wiped::<SHALLOW, _>(|| {
        Stream::new(key, &nonce).apply(body);
        body.iter_mut().skip(known).for_each(|byte| *byte = 0);
        Stream::new(key, &nonce).apply(body);
    });
}

/// Encrypts `body` in place, and returns its tag.
#[inline(always)]
fn encrypt(
    key: &[u8; KEY_LEN],
    nonce: &[u8; NONCE_LEN],
    aad: &[u8],
    body: &mut [u8],
) -> [u8; TAG_LEN] {
    let stream = Stream::new(key, nonce);
    let mac = stream.mac();
    stream.apply(body);
    tag_of(mac, aad, body)
}

/// Opens `message` in place and returns its plaintext; one that does not authenticate is unchanged.
pub(crate) fn open<'a>(
    key: &[u8; KEY_LEN],
    aad: &[u8],
    message: &'a mut [u8],
) -> Result<&'a mut [u8]> {
    let (head, body) = split(message)?;
    decrypt(key, aad, head, body)?;
    Ok(body)
}

/// Returns the plaintext of `message`.
pub(crate) fn open_from(key: &[u8; KEY_LEN], aad: &[u8], message: &[u8]) -> Result<SecretBytes> {
    let (head, body) = message.split_first_chunk().ok_or_else(too_short)?;
    let mut text = SecretBytes::from(body);
    decrypt(key, aad, head, text.expose_mut())?;
    Ok(text)
}

/// Decrypts `body` in place if it is authentic.
fn decrypt(key: &[u8; KEY_LEN], aad: &[u8], head: &[u8; OVERHEAD], body: &mut [u8]) -> Result<()> {
    let (nonce, tag) = parts(head);
    let opened = length(body) <= LIMIT
        && wiped::<SHALLOW, _>(|| {
            let stream = Stream::new(key, &nonce);
            let right = equal(&tag, tag_of(stream.mac(), aad, body));
            if right {
                stream.apply(body);
            }
            right
        });
    if opened { Ok(()) } else { Err(Error::Unauthentic) }
}

/// Returns `true` if `message` would open. Nothing is decrypted.
#[cfg(any(test, feature = "cluster"))]
pub(crate) fn is_authentic(key: &[u8; KEY_LEN], aad: &[u8], message: &[u8]) -> bool {
    let Some((head, body)) = message.split_first_chunk::<OVERHEAD>() else { return false };
    let (nonce, tag) = parts(head);
    length(body) <= LIMIT
        && wiped::<SHALLOW, _>(|| {
            let mac = Stream::new(key, &nonce).mac();
            equal(&tag, tag_of(mac, aad, body))
        })
}

/// Returns the tag over `aad` and `sealed`, each padded with zeros to whole blocks, and their lengths.
#[inline(always)]
fn tag_of(mut mac: Poly64, aad: &[u8], sealed: &[u8]) -> [u8; TAG_LEN] {
    mac.update_padded(aad);
    let (blocks, tail) = sealed.split_at(sealed.len() & !15);
    Kernel::current().absorb(&mut mac, blocks);
    mac.update_padded(tail);
    let lengths = u128::from(length(aad)) | u128::from(length(sealed)) << 64;
    mac.tag(&lengths.to_le_bytes())
}

fn parts(head: &[u8; OVERHEAD]) -> ([u8; NONCE_LEN], [u8; TAG_LEN]) {
    (core::array::from_fn(|at| head[at]), core::array::from_fn(|at| head[NONCE_LEN + at]))
}

fn length(bytes: &[u8]) -> u64 {
    wide(bytes.len())
}

fn split(message: &mut [u8]) -> Result<(&mut [u8; OVERHEAD], &mut [u8])> {
    message.split_first_chunk_mut().ok_or_else(too_short)
}

fn too_short() -> Error {
    Error::corrupted("a sealed message is too short")
}

#[cfg(test)]
mod tests;
