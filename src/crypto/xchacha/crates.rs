//! XChaCha20-Poly1305 from the `chacha20poly1305` crate, and from its parts where that has no such function.
//!
//! The crates do not wipe every copy: callers overwrite the stack.

use chacha20::XChaCha20;
use chacha20::cipher::{KeyIvInit, StreamCipher, StreamCipherSeek};
use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};

use super::aead::{Aead, Key, Nonce, Tag};
use crate::crypto::verdict;

pub(super) struct Cipher;

impl Aead for Cipher {
    fn encrypt(key: &Key, nonce: &Nonce, aad: &[u8], body: &mut [u8]) -> Option<Tag> {
        let aead = XChaCha20Poly1305::new(key.into());
        aead.encrypt_inout_detached(nonce.into(), aad, body.into()).ok().map(Into::into)
    }

    fn decrypt(key: &Key, nonce: &Nonce, aad: &[u8], tag: &Tag, body: &mut [u8]) -> bool {
        let aead = XChaCha20Poly1305::new(key.into());
        let opened = aead.decrypt_inout_detached(nonce.into(), aad, body.into(), tag.into());
        verdict::public(opened.is_ok())
    }
}

/// Returns [`Aead::encrypt`] under `key`. The crate derives the subkey again for each nonce.
#[cfg(nodeseal_kernel = "rustcrypto")]
pub(super) fn with_prefix(
    key: &Key,
    _: &Nonce,
) -> impl Fn(&Nonce, &[u8], &mut [u8]) -> Option<Tag> {
    |nonce, aad, body| Cipher::encrypt(key, nonce, aad, body)
}

/// XORs the stream from block 1 on into `text`, which is no longer than a message can be.
pub(super) fn apply(key: &Key, nonce: &Nonce, text: &mut [u8]) {
    let mut stream = XChaCha20::new(key.into(), nonce.into());
    stream.seek(64_u32);
    stream.apply_keystream(text);
}

/// Returns the tag of a ciphertext. The crate cannot check one without decrypting.
#[cfg(all(nodeseal_kernel = "rustcrypto", any(test, feature = "cluster")))]
pub(super) fn tag(key: &Key, nonce: &Nonce, aad: &[u8], sealed: &[u8]) -> Tag {
    use poly1305::universal_hash::UniversalHash;

    let mut one_time = poly1305::Key::default();
    XChaCha20::new(key.into(), nonce.into()).apply_keystream(&mut one_time);
    let mut mac = poly1305::Poly1305::new(&one_time);
    let lengths = [aad, sealed].map(|part| super::length(part).to_le_bytes());
    for part in [aad, sealed, lengths.as_flattened()] {
        mac.update_padded(part);
    }
    mac.finalize().into()
}
