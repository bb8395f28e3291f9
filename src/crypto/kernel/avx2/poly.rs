//! Poly1305 with the 32-bit multiplier, four blocks at once; the arithmetic is [`narrow`]'s.

use core::arch::x86_64::{
    __m256i as Vector, _mm256_add_epi64 as add, _mm256_and_si256 as and,
    _mm256_mul_epu32 as times32, _mm256_or_si256 as or, _mm256_permute4x64_epi64,
    _mm256_set1_epi64x as every, _mm256_setr_m128i, _mm256_setzero_si256 as zero,
    _mm256_slli_epi64 as left, _mm256_sllv_epi64 as left_by, _mm256_srli_epi64 as right,
    _mm256_srlv_epi64 as right_by, _mm256_sub_epi64 as sub, _mm256_unpackhi_epi64,
    _mm256_unpacklo_epi64,
};

use super::authenticate;
use crate::crypto::TAG_LEN;
use crate::crypto::kernel::memory::{load_words256, load128, load256, store_words256};
use crate::crypto::kernel::narrow::abreast::{abreast, pays};
use crate::crypto::kernel::narrow::narrow;
use crate::crypto::kernel::narrow::steps::{joined, steps};
use crate::crypto::kernel::poly64::{CLAMP, Poly64, halves, times_plus};

narrow!("avx2");
abreast!("avx2");
steps!("avx2");

/// The number of lanes.
pub(super) const WIDTH: usize = 4;
/// The number of groups from which steps pay off. Messages that are too short for them take [`quarters`].
const LONG: usize = 0;

/// Absorbs `data`, of at least 64 bytes; unless it is the last call, a multiple of 16 bytes.
///
/// Each lane absorbs one quarter, `n` blocks, as a message of its own, which needs only the clamped `r`. The sum is
/// then `((h0·rⁿ + h1)·rⁿ + h2)·rⁿ + h3`.
#[inline(never)]
#[target_feature(enable = "avx2")]
pub(super) fn quarters(state: &mut Poly64, data: &[u8]) {
    let (blocks, n) = (data.as_chunks::<16>().0, data.len() / size_of::<Group>());
    let quarter = |lane: usize| &blocks[lane * n..][..n];
    let quarters = [quarter(0), quarter(1), quarter(2), quarter(3)];
    let ([r0, r1], [h0, h1, h2]) = (state.r.map(u64::cast_signed), state.h);
    let r = Clamped::new([every(r0), every(r1)]);
    let first = |word| vector([word, 0, 0, 0]);
    let mut sums = Words([zero(); 5]).plus([first(h0), first(h1)], first(h2));
    let power = state.power(n);
    #[expect(clippy::needless_range_loop, reason = "it counts the blocks of each quarter")]
    for at in 0..n {
        sums = sums.step(gather(|lane| &quarters[lane][at]), every(1), &r);
    }
    let [h0, h1, h2] = sums.reduced().joined();
    let (h0, h1, h2) = (lanes(h0), lanes(h1), lanes(h2));
    state.h = [h0[0], h1[0], h2[0]];
    for lane in 1..WIDTH {
        state.h = times_plus(state.h, power, [h0[lane], h1[lane], h2[lane]]);
    }
    state.update(&data[n * size_of::<Group>()..]);
}

/// Returns the low and the high words of each lane's block.
#[inline]
#[target_feature(enable = "avx2")]
fn gather<'a>(block: impl Fn(usize) -> &'a [u8; 16]) -> [Vector; 2] {
    let even = _mm256_setr_m128i(load128(block(0)), load128(block(2)));
    let odd = _mm256_setr_m128i(load128(block(1)), load128(block(3)));
    [_mm256_unpacklo_epi64(even, odd), _mm256_unpackhi_epi64(even, odd)]
}

#[inline]
#[target_feature(enable = "avx2")]
fn vector(words: [u64; WIDTH]) -> Vector {
    load_words256(&words)
}

#[inline]
#[target_feature(enable = "avx2")]
fn lanes(words: Vector) -> [u64; WIDTH] {
    let mut lanes = [0; WIDTH];
    store_words256(&mut lanes, words);
    lanes
}

/// Returns the low and the high words of four blocks, in the order 0, 2, 1, 3.
#[inline]
#[target_feature(enable = "avx2")]
fn load(group: &Group) -> [Vector; 2] {
    let (first, second) = match group.as_chunks::<32>().0 {
        [first, second] => (load256(first), load256(second)),
        _ => (zero(), zero()),
    };
    [_mm256_unpacklo_epi64(first, second), _mm256_unpackhi_epi64(first, second)]
}

#[inline]
#[target_feature(enable = "avx2")]
fn by_block(powers: Vector) -> Vector {
    _mm256_permute4x64_epi64::<0b00_10_01_11>(powers)
}
