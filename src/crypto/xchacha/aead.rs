//! What an implementation of XChaCha20-Poly1305 provides.

use crate::crypto::TAG_LEN;
use crate::crypto::stack::SHALLOW;

pub(super) const NONCE_LEN: usize = 24;

pub(super) type Key = [u8; 32];
pub(super) type Nonce = [u8; NONCE_LEN];
pub(super) type Tag = [u8; TAG_LEN];

/// An implementation of the cipher. It wipes nothing: the caller overwrites the stack.
pub(super) trait Aead {
    /// Returns how much stack to overwrite after a text of `len` bytes.
    fn depth(_len: usize) -> usize {
        SHALLOW
    }

    /// Encrypts `body` in place and returns its tag, unless it is too long.
    fn encrypt(key: &Key, nonce: &Nonce, aad: &[u8], body: &mut [u8]) -> Option<Tag>;

    /// Decrypts `body` in place and returns `true` if it is authentic, and otherwise leaves it unchanged.
    fn decrypt(key: &Key, nonce: &Nonce, aad: &[u8], tag: &Tag, body: &mut [u8]) -> bool;
}
