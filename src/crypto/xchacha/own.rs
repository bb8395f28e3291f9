//! XChaCha20-Poly1305 from the `chacha20` crate's block function and the kernels' Poly1305.
//!
//! Nothing here wipes the stream: callers overwrite the stack.

use core::array;

use chacha20::cipher::array::Array;
use chacha20::cipher::consts::U64;
use chacha20::cipher::{KeyIvInit, StreamCipherCore};
use chacha20::variants::Ietf;
use chacha20::{ChaChaCore, R20, hchacha};

use super::{Aead, Key, Nonce, Tag, length};
use crate::crypto::kernel::{Kernel, Poly64};
use crate::crypto::verdict::equal;

#[cfg(test)]
std::thread_local! {
    /// The number of streams that this thread began.
    pub(super) static STREAMS: core::cell::Cell<usize> = const { core::cell::Cell::new(0) };
}

pub(super) struct Cipher;

impl Aead for Cipher {
    #[inline(always)]
    fn encrypt(key: &Key, nonce: &Nonce, aad: &[u8], body: &mut [u8]) -> Option<Tag> {
        Some(Stream::new(key, nonce).encrypt(aad, body))
    }

    #[inline(always)]
    fn decrypt(key: &Key, nonce: &Nonce, aad: &[u8], tag: &Tag, body: &mut [u8]) -> bool {
        let stream = Stream::new(key, nonce);
        let right = equal(tag, tag_of(stream.mac(), aad, body));
        if right {
            stream.apply(body);
        }
        right
    }
}

/// Returns [`Aead::encrypt`] under `key`, for nonces that share their first 16 bytes with `first`.
#[inline(always)]
pub(super) fn with_prefix(
    key: &Key,
    first: &Nonce,
) -> impl Fn(&Nonce, &[u8], &mut [u8]) -> Option<Tag> {
    let subkey = subkey(key, first);
    move |nonce, aad, body| Some(Stream::under(&subkey, nonce).encrypt(aad, body))
}

#[inline(always)]
fn subkey(key: &Key, nonce: &Nonce) -> chacha20::Key {
    hchacha::<R20>(key.into(), &Array::from_fn(|at| nonce[at]))
}

/// XORs the stream from block 1 on into `text`.
#[cfg(any(test, feature = "cluster"))]
#[inline(always)]
pub(super) fn apply(key: &Key, nonce: &Nonce, text: &mut [u8]) {
    Stream::new(key, nonce).apply(text);
}

/// Returns the tag of a ciphertext.
#[cfg(any(test, feature = "cluster"))]
#[inline(always)]
pub(super) fn tag(key: &Key, nonce: &Nonce, aad: &[u8], sealed: &[u8]) -> Tag {
    tag_of(Stream::new(key, nonce).mac(), aad, sealed)
}

/// Returns the tag over `aad` and `sealed`, each padded with zeros to whole blocks, and their lengths.
#[inline(always)]
fn tag_of(mut mac: Poly64, aad: &[u8], sealed: &[u8]) -> Tag {
    mac.update_padded(aad);
    let (blocks, tail) = sealed.split_at(sealed.len() & !15);
    Kernel::current().absorb(&mut mac, blocks);
    mac.update_padded(tail);
    let lengths = u128::from(length(aad)) | u128::from(length(sealed)) << 64;
    mac.tag(&lengths.to_le_bytes())
}

/// The stream of one message.
struct Stream {
    /// Four blocks take hardly longer than one, and hold all of a state cell.
    first: [Array<u8, U64>; 4],
    rest: ChaChaCore<R20, Ietf>,
}

impl Stream {
    #[inline(always)]
    fn new(key: &Key, nonce: &Nonce) -> Self {
        Self::under(&subkey(key, nonce), nonce)
    }

    #[inline(always)]
    fn under(subkey: &chacha20::Key, nonce: &Nonce) -> Self {
        #[cfg(test)]
        STREAMS.set(STREAMS.get() + 1);
        let mut suffix = Array::default();
        suffix[4..].copy_from_slice(&nonce[16..]);
        let mut stream = Self { first: Default::default(), rest: ChaChaCore::new(subkey, &suffix) };
        stream.rest.write_keystream_blocks(&mut stream.first);
        stream
    }

    #[inline(always)]
    fn encrypt(self, aad: &[u8], body: &mut [u8]) -> Tag {
        let mac = self.mac();
        self.apply(body);
        tag_of(mac, aad, body)
    }

    /// Returns the authenticator, whose key begins block 0.
    #[inline(always)]
    fn mac(&self) -> Poly64 {
        Poly64::from_key(&array::from_fn(|at| self.first[0][at]))
    }

    /// XORs the stream from block 1 on into `text`.
    #[inline(always)]
    fn apply(mut self, text: &mut [u8]) {
        let first = Array::slice_as_flattened(&self.first[1..]);
        let (start, rest) = text.split_at_mut(text.len().min(first.len()));
        start.iter_mut().zip(first).for_each(|(byte, stream)| *byte ^= stream);
        if !rest.is_empty() {
            Kernel::current().apply_chacha(&mut self.rest, rest);
        }
    }
}
