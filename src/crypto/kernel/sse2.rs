//! The portable kernel on x86-64, unless its integers are faster: a message of two blocks has their diagonals in SSE2
//! vectors. That takes little more than half the instructions.

use core::arch::x86_64::*;

use super::memory::store128;
use super::portable::{self, SHORT};
use super::words::{self, xor_block, xor_whole};
use super::{Poly64, fours::turn_sse2 as turn};
use crate::crypto::TAG_LEN;
use crate::crypto::verdict::equal;

/// The minimum length at which a message takes two blocks, in bytes.
const TWO: usize = 33;

/// Seals `data` under a subkey.
#[target_feature(enable = "sse2")]
pub(super) fn seal(key: &[u8; 32], suffix: &[u8; 8], data: &mut [u8]) -> [u8; TAG_LEN] {
    match data.len() {
        TWO..=SHORT => seal_pair(key, suffix, data),
        _ => portable::seal(key, suffix, data),
    }
}

/// Opens `data` under a subkey if the tag is authentic.
#[target_feature(enable = "sse2")]
pub(super) fn open(key: &[u8; 32], suffix: &[u8; 8], tag: &[u8; TAG_LEN], data: &mut [u8]) -> bool {
    match data.len() {
        TWO..=SHORT => open_pair(key, suffix, tag, data),
        _ => portable::open(key, suffix, tag, data),
    }
}

/// Returns the tag of `data` under a one-time key.
#[cfg(any(test, nodeseal_fuzzing))]
#[target_feature(enable = "sse2")]
pub(super) fn mac(key: &[u8; 32], data: &[u8]) -> [u8; TAG_LEN] {
    portable::mac(key, data)
}

#[inline(never)]
#[target_feature(enable = "sse2")]
fn seal_pair(key: &[u8; 32], suffix: &[u8; 8], data: &mut [u8]) -> [u8; TAG_LEN] {
    let pair = Pair::new(key, suffix);
    pair.apply(data);
    pair.authenticator().tag(data)
}

#[inline(never)]
#[target_feature(enable = "sse2")]
fn open_pair(key: &[u8; 32], suffix: &[u8; 8], tag: &[u8; TAG_LEN], data: &mut [u8]) -> bool {
    let pair = Pair::new(key, suffix);
    let right = equal(tag, pair.authenticator().tag(data));
    if right {
        pair.apply(data);
    }
    right
}

/// Blocks 0 and 1.
struct Pair([[u8; 64]; 2]);

impl Pair {
    #[inline]
    #[target_feature(enable = "sse2")]
    fn new(key: &[u8; 32], suffix: &[u8; 8]) -> Self {
        let word = words::start(key, suffix).map(u32::cast_signed);
        let row = |a: usize, b: usize, c: usize, d: usize| {
            _mm_setr_epi32(word[a], word[b], word[c], word[d])
        };
        let (a, b, c, d) =
            (row(0, 5, 10, 15), row(4, 9, 14, 3), row(8, 13, 2, 7), row(12, 1, 6, 11));
        let start = [[a, b, c, d], [a, b, _mm_or_si128(c, _mm_cvtsi32_si128(1)), d]];
        let [mut zero, mut one] = start;
        for _ in 0..10 {
            (zero, one) = (round(zero), round(one));
            (zero, one) = (round(zero), round(one));
        }
        let mut blocks = [[0; 64]; 2];
        store(&mut blocks[0], zero, start[0]);
        store(&mut blocks[1], one, start[1]);
        Self(blocks)
    }

    #[inline(always)]
    fn authenticator(&self) -> Poly64 {
        Poly64::from_key(&self.0[0].as_chunks().0[0])
    }

    /// XORs the stream after the authenticator's key into `data`, which reaches into block 1.
    #[inline(always)]
    fn apply(&self, data: &mut [u8]) {
        if let Some((head, rest)) = data.split_first_chunk_mut::<32>() {
            xor_whole(head, &self.0[0].as_chunks().0[1]);
            xor_block(rest, &self.0[1]);
        }
    }
}

/// Runs a round, and the turn that makes the next one a round of the other kind. The diagonals and their turns are
/// those of `rows` for AVX-512.
#[inline]
#[target_feature(enable = "sse2")]
fn round([a, b, c, d]: [__m128i; 4]) -> [__m128i; 4] {
    let b = turn!(b, 7, _mm_add_epi32(a, d));
    let c = turn!(c, 9, _mm_add_epi32(b, a));
    let d = turn!(d, 13, _mm_add_epi32(c, b));
    [
        turn!(a, 18, _mm_add_epi32(d, c)),
        _mm_shuffle_epi32::<0b00_11_10_01>(d),
        _mm_shuffle_epi32::<0b01_00_11_10>(c),
        _mm_shuffle_epi32::<0b10_01_00_11>(b),
    ]
}

/// Stores a block from its diagonals after and before the rounds.
#[inline]
#[target_feature(enable = "sse2")]
fn store(out: &mut [u8; 64], after: [__m128i; 4], before: [__m128i; 4]) {
    let sum = |i: usize| _mm_add_epi32(after[i], before[i]);
    let (a, b, c, d) = (sum(0), sum(1), sum(2), sum(3));
    // Takes the bits of `mask` from `y`, and the others from `x`.
    let blend = |mask, x, y| _mm_or_si128(_mm_andnot_si128(mask, x), _mm_and_si128(mask, y));
    let (odd, high) = (_mm_setr_epi32(0, -1, 0, -1), _mm_setr_epi32(0, 0, -1, -1));
    let (ad, cb, ba, dc) = (blend(odd, a, d), blend(odd, c, b), blend(odd, b, a), blend(odd, d, c));
    let rows = [blend(high, ad, cb), blend(high, ba, dc), blend(high, cb, ad), blend(high, dc, ba)];
    for (bytes, row) in out.as_chunks_mut().0.iter_mut().zip(rows) {
        store128(bytes, row);
    }
}
