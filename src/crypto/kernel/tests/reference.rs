//! The crates `salsa20` and `poly1305`, against which every kernel is checked.

use poly1305::Poly1305;
use poly1305::universal_hash::KeyInit;
use salsa20::cipher::consts::U10;
use salsa20::cipher::{KeyIvInit, StreamCipherCore};
use salsa20::{SalsaCore, hsalsa};

use super::Message;
use crate::crypto::TAG_LEN;

/// `HSalsa20(key, input)`
pub(crate) fn derive(key: &[u8; 32], input: &[u8; 16], out: &mut [u8; 32]) {
    *out = hsalsa::<U10>(key.into(), input.into()).into();
}

/// Seals `data` under a subkey.
pub(crate) fn seal(key: &[u8; 32], suffix: &[u8; 8], data: &mut [u8]) -> [u8; TAG_LEN] {
    let mut whole = [&[0; 32], &*data].concat();
    let stream = SalsaCore::<U10>::new(key.into(), suffix.into());
    stream.apply_keystream_partial((&mut *whole).into());
    let (key, sealed) = whole.split_first_chunk().unwrap();
    data.copy_from_slice(sealed);
    mac(key, sealed)
}

/// Returns the key of the tag that [`seal`] computes.
pub(super) fn one_time_key(key: &[u8; 32], suffix: &[u8; 8]) -> [u8; 32] {
    let mut start = [0; 32];
    let stream = SalsaCore::<U10>::new(key.into(), suffix.into());
    stream.apply_keystream_partial((&mut start[..]).into());
    start
}

/// Seals each of `messages`.
pub(super) fn seal_many(key: &[u8; 32], messages: &mut [Message<'_>]) {
    for message in messages {
        let (tag, text) = message.sealed.split_first_chunk_mut().unwrap();
        *tag = seal(key, &message.suffix, text);
        message.right = true;
    }
}

/// Returns the tag of `data` under a one-time key.
pub(crate) fn mac(key: &[u8; 32], data: &[u8]) -> [u8; TAG_LEN] {
    Poly1305::new(key.into()).compute_unpadded(data).into()
}

/// Returns the tags of texts, each under the one-time key that its block begins with.
pub(super) fn macs(keys: &[[u8; 64]; 8], texts: &[&[u8]]) -> [[u8; TAG_LEN]; 8] {
    let mut tags = [[0; TAG_LEN]; 8];
    for ((tag, key), text) in tags.iter_mut().zip(keys).zip(texts) {
        *tag = mac(key.first_chunk().unwrap(), text);
    }
    tags
}
