//! The kernel for processors with AVX-512 (F, BW, VL) that lack its 52-bit multiplier: Salsa20 is the same,
//! Poly1305 takes the 32-bit one.

mod poly;

use super::rows::Key;
use super::{BEYOND_MEDIUM, MEDIUM, derived, pipeline, short, split, xor_start};
use crate::crypto::TAG_LEN;
use crate::crypto::kernel::many::{self, ABREAST, Direction};
use crate::crypto::kernel::poly64::Poly64;
use crate::crypto::kernel::vector::Avx512f;
use crate::crypto::kernel::{Call, Message};
use crate::crypto::verdict::equal;

pub(in crate::crypto::kernel) use super::{at, derive_in_vectors as derive, stream, xor};

/// The minimum length at which the powers of `r` pay off, in bytes.
const WIDE: usize = BEYOND_MEDIUM;
/// The number of bytes encrypted before they are authenticated, chosen to fit the L2 cache.
pub(in crate::crypto::kernel) const PIECE: usize = 128 << 10;

/// Returns the maximum stack use of a call, in bytes.
pub(in crate::crypto::kernel) const fn depth(call: Call) -> usize {
    match call {
        Call::Derive | Call::Seal(..=MEDIUM) | Call::Open(..=MEDIUM) => 1280,
        Call::Seal(_) | Call::Open(_) | Call::Many(..WIDE) => 6144,
        Call::Many(_) => 10240,
    }
}

/// Seals `data` under a subkey.
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(in crate::crypto::kernel) fn seal(
    key: &[u8; 32],
    suffix: &[u8; 8],
    data: &mut [u8],
) -> [u8; TAG_LEN] {
    match data.len() {
        ..=MEDIUM => short::seal(&Key::load(key), suffix, data),
        _ => seal_long(key, suffix, data),
    }
}

/// Opens `data` under a subkey if the tag is authentic.
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(in crate::crypto::kernel) fn open(
    key: &[u8; 32],
    suffix: &[u8; 8],
    tag: &[u8; TAG_LEN],
    data: &mut [u8],
) -> bool {
    match data.len() {
        ..=MEDIUM => short::open(&Key::load(key), suffix, tag, data),
        _ => open_long(key, suffix, tag, data),
    }
}

/// Like [`seal`], under the subkey of `key` and `prefix`, which stays in registers where `data` is short.
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(in crate::crypto::kernel) fn derive_seal(
    key: &[u8; 32],
    prefix: &[u8; 16],
    suffix: &[u8; 8],
    data: &mut [u8],
) -> [u8; TAG_LEN] {
    match data.len() {
        ..=MEDIUM => short::seal(&Key::load(key).derive(prefix), suffix, data),
        _ => seal(&derived(key, prefix), suffix, data),
    }
}

/// Like [`open`], under the subkey of `key` and `prefix`.
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(in crate::crypto::kernel) fn derive_open(
    key: &[u8; 32],
    prefix: &[u8; 16],
    suffix: &[u8; 8],
    tag: &[u8; TAG_LEN],
    data: &mut [u8],
) -> bool {
    match data.len() {
        ..=MEDIUM => short::open(&Key::load(key).derive(prefix), suffix, tag, data),
        _ => open(&derived(key, prefix), suffix, tag, data),
    }
}

#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn seal_long(key: &[u8; 32], suffix: &[u8; 8], data: &mut [u8]) -> [u8; TAG_LEN] {
    let mut first = [0; 64];
    let mut waiting = pipeline::first(key, suffix, &mut first);
    let ((mut poly, head), mut taken) = (split(&first), 0);
    xor_start(data, head);
    pipeline::apply(key, suffix, &mut waiting, data, |data, done| {
        if let Some(piece) = data[taken..done].first_chunk::<PIECE>() {
            poly::update(&mut poly, piece);
            taken += PIECE;
        }
    });
    authenticate(poly, &data[taken..])
}

#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn open_long(key: &[u8; 32], suffix: &[u8; 8], tag: &[u8; TAG_LEN], data: &mut [u8]) -> bool {
    let mut first = [0; 64];
    let mut waiting = pipeline::first(key, suffix, &mut first);
    let (poly, head) = split(&first);
    let right = equal(tag, authenticate(poly, data));
    if right {
        xor_start(data, head);
        pipeline::apply(key, suffix, &mut waiting, data, |_, _| {});
    }
    right
}

/// Seals or opens `messages`. Defined here so that all of it can use the CPU features.
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(in crate::crypto::kernel) fn many(
    lanes: Avx512f,
    way: Direction,
    key: &[u8; 32],
    messages: &mut [Message<'_>],
) {
    many::run(lanes, way, key, messages);
}

/// Returns the tag of `data` under a one-time key.
#[cfg(any(test, nodeseal_fuzzing))]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(in crate::crypto::kernel) fn mac(key: &[u8; 32], data: &[u8]) -> [u8; TAG_LEN] {
    authenticate(Poly64::from_key(key), data)
}

/// Returns the tags of texts, each under the one-time key that its block begins with.
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(in crate::crypto::kernel) fn macs(
    keys: &[[u8; 64]; ABREAST],
    texts: &[&[u8]],
    tags: &mut [[u8; TAG_LEN]; ABREAST],
) {
    poly::macs(keys, texts, tags);
}

#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn authenticate(mut poly: Poly64, data: &[u8]) -> [u8; TAG_LEN] {
    update(&mut poly, data);
    poly.finish()
}

/// Absorbs `data`; unless it is the last call, a multiple of 16 bytes.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(in crate::crypto::kernel) fn update(poly: &mut Poly64, data: &[u8]) {
    match data.len() {
        ..WIDE => poly.update(data),
        _ => poly::update(poly, data),
    }
}
