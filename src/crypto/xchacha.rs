//! XChaCha20-Poly1305 with a nonce drawn inside the call.
//!
//! A sealed message is `nonce 24 · tag 16 · ciphertext`. (draft-irtf-cfrg-xchacha-03.)
//!
//! These functions are for what is sealed per value or payload, where the `chacha20poly1305` crate's fixed cost would
//! dominate. Everything else belongs in [`cold`], which makes the same bytes with that crate.

mod aead;
pub(crate) mod cold;
mod crates;
#[cfg(not(nodeseal_kernel = "rustcrypto"))]
mod own;

#[cfg(any(test, feature = "cluster"))]
use zeroize::Zeroize;

use self::aead::{Aead, Key, NONCE_LEN, Nonce, Tag};
#[cfg(nodeseal_kernel = "rustcrypto")]
use self::crates as hot;
#[cfg(not(nodeseal_kernel = "rustcrypto"))]
use self::own as hot;
use super::stack::{SHALLOW, wiped, wiped_to};
#[cfg(test)]
use super::testing::derived::{Use, note};
#[cfg(any(test, feature = "cluster"))]
use super::verdict::equal;
use super::{TAG_LEN, random};
use crate::error::{Error, Misuse, Result};
use crate::length::wide;
use crate::secret::{KEY_LEN, SecretBytes};

/// The longest message: the block counter has 32 bits, and its first value is the authenticator's.
const LIMIT: u64 = (1 << 38) - 65;
/// The number of bytes that sealing adds to a plaintext.
pub(crate) const OVERHEAD: usize = NONCE_LEN + TAG_LEN;

/// Seals `message[OVERHEAD..]` in place and puts nonce and tag before it.
#[cfg_attr(not(feature = "cluster"), allow(dead_code, reason = "payloads are sealed in place"))]
pub(crate) fn seal(key: &[u8; KEY_LEN], aad: &[u8], message: &mut [u8]) -> Result<()> {
    seal_with::<hot::Cipher>(key, random::array()?, aad, message)
}

fn seal_with<A: Aead>(
    key: &[u8; KEY_LEN],
    nonce: [u8; NONCE_LEN],
    aad: &[u8],
    message: &mut [u8],
) -> Result<()> {
    #[cfg(test)]
    note(key, Use::XChaCha20(nonce));
    seal_by(nonce, message, |body| {
        wiped_to(A::depth(body.len()), || A::encrypt(key, &nonce, aad, body))
    })
}

/// Passes the body of `message` to `encrypt`, and puts `nonce` and the tag before it.
#[inline(always)]
fn seal_by(
    nonce: Nonce,
    message: &mut [u8],
    encrypt: impl FnOnce(&mut [u8]) -> Option<Tag>,
) -> Result<()> {
    let (head, body) = split(message)?;
    let actual = length(body);
    let too_large = || Misuse::TooLarge { what: "a message", actual, limit: LIMIT };
    if actual > LIMIT {
        return Err(too_large().into());
    }
    let tag = encrypt(body).ok_or_else(too_large)?;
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
    seal_copy::<hot::Cipher>(key, random::array()?, [aad, head, plaintext])
}

/// Like [`seal_to`] for each AAD, head and plaintext. The last eight bytes of one random nonce count up, so that all
/// share one draw, one subkey and one overwriting of the stack, which together cost more than a short seal.
pub(crate) fn seal_all(key: &[u8; KEY_LEN], messages: &[[&[u8]; 3]]) -> Result<Vec<Vec<u8>>> {
    let mut all: Vec<_> = messages.iter().map(|[_, head, text]| with_room(head, text)).collect();
    let first = random::array()?;
    #[cfg(test)]
    (0..wide(messages.len())).for_each(|n| note(key, Use::XChaCha20(counted(first, n))));
    wiped::<SHALLOW, _>(|| {
        let encrypt = hot::with_prefix(key, &first);
        (0..).zip(messages).zip(&mut all).try_for_each(|((n, [aad, head, _]), sealed)| {
            let nonce = counted(first, n);
            seal_by(nonce, &mut sealed.expose_mut()[head.len()..], |body| {
                encrypt(&nonce, aad, body)
            })
        })
    })?;
    Ok(all.into_iter().map(SecretBytes::into_vec).collect())
}

/// Adds `n` to the part of `nonce` that does not go into the subkey.
fn counted(mut nonce: Nonce, n: u64) -> Nonce {
    let suffix = u64::from_le_bytes(core::array::from_fn(|at| nonce[16 + at]));
    nonce[16..].copy_from_slice(&suffix.wrapping_add(n).to_le_bytes());
    nonce
}

fn seal_copy<A: Aead>(
    key: &[u8; KEY_LEN],
    nonce: [u8; NONCE_LEN],
    [aad, head, plaintext]: [&[u8]; 3],
) -> Result<Vec<u8>> {
    let mut sealed = with_room(head, plaintext);
    seal_with::<A>(key, nonce, aad, &mut sealed.expose_mut()[head.len()..])?;
    Ok(sealed.into_vec())
}

/// Returns `head`, room for nonce and tag, and `plaintext`.
fn with_room(head: &[u8], plaintext: &[u8]) -> SecretBytes {
    let mut bytes = SecretBytes::with_capacity(head.len() + OVERHEAD + plaintext.len());
    bytes.extend_from_slice(head);
    bytes.extend_from_slice(&[0; OVERHEAD]);
    bytes.extend_from_slice(plaintext);
    bytes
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
            hot::apply(before, &old_nonce, body);
            hot::Cipher::encrypt(key, &nonce, aad, body).is_some_and(|made| equal(&tag, made))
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
        crates::apply(key, &nonce, body);
        body.iter_mut().skip(known).for_each(|byte| *byte = 0);
        crates::apply(key, &nonce, body);
    });
}

/// Opens `message` in place and returns its plaintext; one that does not authenticate is unchanged.
#[cfg_attr(not(feature = "cluster"), allow(dead_code, reason = "payloads are opened in place"))]
pub(crate) fn open<'a>(
    key: &[u8; KEY_LEN],
    aad: &[u8],
    message: &'a mut [u8],
) -> Result<&'a mut [u8]> {
    let (head, body) = split(message)?;
    decrypt::<hot::Cipher>(key, aad, head, body)?;
    Ok(body)
}

/// Returns the plaintext of `message`.
pub(crate) fn open_from(key: &[u8; KEY_LEN], aad: &[u8], message: &[u8]) -> Result<SecretBytes> {
    open_copy::<hot::Cipher>(key, aad, message)
}

fn open_copy<A: Aead>(key: &Key, aad: &[u8], message: &[u8]) -> Result<SecretBytes> {
    let (head, body) = message.split_first_chunk().ok_or_else(too_short)?;
    let mut text = SecretBytes::from(body);
    decrypt::<A>(key, aad, head, text.expose_mut())?;
    Ok(text)
}

/// Decrypts `body` in place if it is authentic.
fn decrypt<A: Aead>(key: &Key, aad: &[u8], head: &[u8; OVERHEAD], body: &mut [u8]) -> Result<()> {
    let (nonce, tag) = parts(head);
    let opened = length(body) <= LIMIT
        && wiped_to(A::depth(body.len()), || A::decrypt(key, &nonce, aad, &tag, body));
    if opened { Ok(()) } else { Err(Error::Unauthentic) }
}

/// Returns `true` if `message` would open. Nothing is decrypted.
#[cfg(any(test, feature = "cluster"))]
pub(crate) fn is_authentic(key: &[u8; KEY_LEN], aad: &[u8], message: &[u8]) -> bool {
    let Some((head, body)) = message.split_first_chunk::<OVERHEAD>() else { return false };
    let (nonce, tag) = parts(head);
    length(body) <= LIMIT && wiped::<SHALLOW, _>(|| equal(&tag, hot::tag(key, &nonce, aad, body)))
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
