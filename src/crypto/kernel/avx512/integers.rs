//! Single messages on a processor that runs dependent steps faster on integers than in vectors.
//!
//! The subkey and block 0 are computed on the integer units, and stay in registers if the message is short. Running
//! block 0 beside the others also slows the filling of the vector scheduler, which doubles vector latency on Zen 5.

use core::arch::x86_64::*;

use super::poly::{HighPowers, Sums};
use super::rows::Rows;
use super::short::xor_blocks;
use super::{
    NEAR, PIECE, Powers, authenticate, authenticate_with, fours, pipeline, room, split, twice,
    xor_near, xor_start,
};
use crate::crypto::TAG_LEN;
use crate::crypto::kernel::Call;
use crate::crypto::kernel::poly64::{Poly64, halves};
use crate::crypto::kernel::words::{self, Block, derived, xor_quarters};
use crate::crypto::verdict::equal;

/// The maximum length at which a message is encrypted with block 0 and four blocks of diagonals, in bytes.
const FIVE: usize = room(5);
const BEYOND_FIVE: usize = FIVE + 1;

/// Returns the maximum stack use of a call, in bytes.
pub(in crate::crypto::kernel) const fn depth(call: Call) -> usize {
    match call {
        Call::Derive | Call::Seal(..=FIVE) | Call::Open(..=FIVE) => 1280,
        Call::Seal(..=NEAR) | Call::Open(..=NEAR) => 3072,
        Call::Open(_) => 3840,
        Call::Seal(_) => 4608,
        Call::Many(_) => 9216,
    }
}

/// Seals `data` under a subkey.
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512ifma")]
pub(in crate::crypto::kernel) fn seal(
    key: &[u8; 32],
    suffix: &[u8; 8],
    data: &mut [u8],
) -> [u8; TAG_LEN] {
    if data.len() > NEAR { seal_long(key, suffix, data) } else { super::seal(key, suffix, data) }
}

/// Opens `data` under a subkey if the tag is authentic.
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512ifma")]
pub(in crate::crypto::kernel) fn open(
    key: &[u8; 32],
    suffix: &[u8; 8],
    tag: &[u8; TAG_LEN],
    data: &mut [u8],
) -> bool {
    if data.len() > NEAR {
        open_long(key, suffix, tag, data)
    } else {
        super::open(key, suffix, tag, data)
    }
}

/// Seals `data` under the subkey of `key` and `prefix`.
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512ifma")]
pub(in crate::crypto::kernel) fn derive_seal(
    key: &[u8; 32],
    prefix: &[u8; 16],
    suffix: &[u8; 8],
    data: &mut [u8],
) -> [u8; TAG_LEN] {
    match data.len() {
        ..=FIVE => seal_five(key, prefix, suffix, data),
        BEYOND_FIVE..=NEAR => seal_near(key, prefix, suffix, data),
        _ => with_subkey(key, prefix, |key| seal_long(key, suffix, data)),
    }
}

/// Opens `data` under the subkey of `key` and `prefix` if the tag is authentic.
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512ifma")]
pub(in crate::crypto::kernel) fn derive_open(
    key: &[u8; 32],
    prefix: &[u8; 16],
    suffix: &[u8; 8],
    tag: &[u8; TAG_LEN],
    data: &mut [u8],
) -> bool {
    match data.len() {
        ..=FIVE => open_five(key, prefix, suffix, tag, data),
        BEYOND_FIVE..=NEAR => open_near(key, prefix, suffix, tag, data),
        _ => with_subkey(key, prefix, |key| open_long(key, suffix, tag, data)),
    }
}

/// Runs `call` with the subkey. It is not inlined, so short messages do not pay for its frame.
#[inline(never)]
fn with_subkey<T>(key: &[u8; 32], prefix: &[u8; 16], call: impl FnOnce(&[u8; 32]) -> T) -> T {
    call(&derived(key, prefix))
}

#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn seal_five(
    key: &[u8; 32],
    prefix: &[u8; 16],
    suffix: &[u8; 8],
    data: &mut [u8],
) -> [u8; TAG_LEN] {
    let ([r, pad, head @ ..], blocks) = five::<false>(key, prefix, suffix);
    xor_blocks(blocks, xor_quarters(data, &head));
    Poly64::new(r, pad).tag(data)
}

#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn open_five(
    key: &[u8; 32],
    prefix: &[u8; 16],
    suffix: &[u8; 8],
    tag: &[u8; TAG_LEN],
    data: &mut [u8],
) -> bool {
    let ([r, pad, head @ ..], blocks) = five::<true>(key, prefix, suffix);
    let right = equal(tag, Poly64::new(r, pad).tag(data));
    if right {
        xor_blocks(blocks, xor_quarters(data, &head));
    }
    right
}

/// Returns the quarters of block 0, and blocks 1 to 4. `OPEN` gives each caller a copy, as in [`pipeline::near`].
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn five<const OPEN: bool>(
    key: &[u8; 32],
    prefix: &[u8; 16],
    suffix: &[u8; 8],
) -> ([u128; 4], [__m512i; 4]) {
    let mut zero = Block::from(words::start(&derived(key, prefix), suffix));
    let [blocks] = fours::blocks_beside(Rows::new(&zero.start), 1, || zero.double_round());
    (zero.quarters(), blocks)
}

#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512ifma")]
fn seal_near(
    key: &[u8; 32],
    prefix: &[u8; 16],
    suffix: &[u8; 8],
    data: &mut [u8],
) -> [u8; TAG_LEN] {
    let ([r, pad, head @ ..], blocks) =
        pipeline::near(&derived(key, prefix), suffix, |zero| zero.quarters());
    let poly = Poly64::new(r, pad);
    let powers = Powers::new(poly.r);
    xor_near(second_half(head), blocks, data);
    authenticate_with(&powers, poly, data)
}

#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512ifma")]
fn open_near(
    key: &[u8; 32],
    prefix: &[u8; 16],
    suffix: &[u8; 8],
    tag: &[u8; TAG_LEN],
    data: &mut [u8],
) -> bool {
    let ([r, pad, head @ ..], blocks) =
        pipeline::near(&derived(key, prefix), suffix, |zero| zero.quarters());
    let poly = Poly64::new(r, pad);
    let right = equal(tag, authenticate_with(&Powers::new(poly.r), poly, data));
    if right {
        xor_near(second_half(head), blocks, data);
    }
    right
}

/// Encrypts `data`, and authenticates each piece as soon as it is encrypted.
#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512ifma")]
fn seal_long(key: &[u8; 32], suffix: &[u8; 8], data: &mut [u8]) -> [u8; TAG_LEN] {
    let mut zero = [0; 64];
    words::block(&words::start(key, suffix), 0, &mut zero);
    let (mut poly, head) = split(&zero);
    xor_start(data, head);
    let powers = Powers::new(poly.r);
    let (high, mut sums) = (HighPowers::new(&powers), Sums::none());
    let mut left = 0;
    for start in (0..data.len()).step_by(PIECE) {
        // The stream runs half a block ahead.
        let at = |offset| data.len().min(start + offset);
        let [from, end, to] = [at(32), at(PIECE), at(PIECE + 32)];
        twice::stream(key, suffix, 1 + start as u64 / 64, &mut data[from..to]);
        left = absorb(&mut sums, &powers, &high, &data[start..end]);
    }
    sums.finish(&powers, &mut poly);
    poly.tag(&data[data.len() - left..])
}

/// Absorbs `piece` and returns the length of its rest. It is not inlined, so the factors leave the stack before more
/// keystream is computed.
#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512ifma")]
fn absorb(sums: &mut Sums, powers: &Powers, high: &HighPowers, piece: &[u8]) -> usize {
    sums.update_long(powers, high, piece).len()
}

#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512ifma")]
fn open_long(key: &[u8; 32], suffix: &[u8; 8], tag: &[u8; TAG_LEN], data: &mut [u8]) -> bool {
    let mut zero = [0; 64];
    words::block(&words::start(key, suffix), 0, &mut zero);
    let (poly, head) = split(&zero);
    let right = equal(tag, authenticate(poly, data));
    if right {
        xor_start(data, head);
        twice::stream(key, suffix, 1, &mut data[32..]);
    }
    right
}

/// Returns a block that ends with these two quarters.
#[inline]
#[target_feature(enable = "avx512f")]
fn second_half([third, fourth]: [u128; 2]) -> __m512i {
    let ([a, b], [c, d]) = (halves(third), halves(fourth));
    _mm512_setr_epi64(
        0,
        0,
        0,
        0,
        a.cast_signed(),
        b.cast_signed(),
        c.cast_signed(),
        d.cast_signed(),
    )
}
