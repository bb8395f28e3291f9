//! Hooks that `ct` uses to look for secret-dependent branches.

use crate::crypto::secretbox::{Message, Subkey};
use crate::crypto::{hkdf, hmac, verdict, xchacha};
use crate::error::Result;
use crate::keyring;
use crate::secret::{SecretBytes, SecretKey};

/// The operation that [`secretbox_batch`] performs.
#[derive(Debug, Clone, Copy)]
pub enum BatchOperation {
    /// Seals.
    Seal,
    /// Opens.
    Open,
}

/// Registers `hook`, which is called with each comparison result before anything depends on it.
pub fn on_verdict(hook: fn(&mut bool)) {
    verdict::hook::set(hook);
}

/// Seals or opens messages, each with its nonce's last 8 bytes and its tag before its text. Returns which ones were
/// authentic.
pub fn secretbox_batch(
    key: &SecretKey,
    prefix: &[u8; 16],
    messages: &mut [([u8; 8], &mut [u8])],
    way: BatchOperation,
) -> Vec<bool> {
    let mut batch: Vec<_> = messages
        .iter_mut()
        .map(|(suffix, sealed)| Message { suffix: *suffix, sealed: &mut **sealed, right: false })
        .collect();
    Subkey::with(key.expose(), prefix, |subkey| match way {
        BatchOperation::Seal => subkey.seal_many(&mut batch),
        BatchOperation::Open => subkey.open_many(&mut batch),
    });
    batch.iter().map(|message| message.right).collect()
}

/// Seals with XChaCha20-Poly1305 in place: 40 bytes for nonce and tag, then the text.
///
/// # Errors
///
/// Returns the errors of `crypto::xchacha`.
pub fn xchacha_seal(key: &SecretKey, aad: &[u8], message: &mut [u8]) -> Result<()> {
    xchacha::seal(key.expose(), aad, message)
}

/// Opens what [`xchacha_seal`] made.
///
/// # Errors
///
/// Returns the errors of `crypto::xchacha`.
pub fn xchacha_open(key: &SecretKey, aad: &[u8], message: &mut [u8]) -> Result<()> {
    xchacha::open(key.expose(), aad, message).map(|_| ())
}

/// Like [`xchacha_seal`], on the `chacha20poly1305` crate, as for a key file.
///
/// # Errors
///
/// Returns the errors of `crypto::xchacha`.
pub fn xchacha_cold_seal(key: &SecretKey, aad: &[u8], message: &mut [u8]) -> Result<()> {
    xchacha::cold::seal(key.expose(), aad, message)
}

/// Returns the plaintext of what [`xchacha_cold_seal`] made.
///
/// # Errors
///
/// Returns the errors of `crypto::xchacha`.
// `verdicts.supp` looks for its frame.
#[inline(never)]
pub fn xchacha_cold_open(key: &SecretKey, aad: &[u8], message: &[u8]) -> Result<SecretBytes> {
    xchacha::cold::open_from(key.expose(), aad, message)
}

/// Returns the HMAC-SHA256 of `text`.
pub fn hmac_code(key: &SecretKey, text: &[u8]) -> [u8; 32] {
    hmac::code(key, &[text])
}

/// Returns `true` if `code` is the HMAC-SHA256 of `text`.
pub fn hmac_is_code(key: &SecretKey, text: &[u8], code: &[u8]) -> bool {
    hmac::is_code(key, &[text], code)
}

/// Returns the HKDF-SHA256 of `key` and `context`.
pub fn hkdf_derive(key: &SecretKey, context: &[u8]) -> SecretKey {
    hkdf::derive(key.expose(), "nodeseal/v1/ct", &[context])
}

/// Wraps `file_key` for the unlock key `key` as a key file does, and unwraps with `other` what `alter`
/// makes of it.
///
/// # Errors
///
/// Returns the errors of opening a key file.
pub fn wrap_unwrap(
    key: &SecretKey,
    file_key: &SecretKey,
    alter: fn(&mut [u8]),
    other: &SecretKey,
) -> Result<Option<SecretKey>> {
    keyring::wrap_unwrap(key, file_key, alter, other)
}
