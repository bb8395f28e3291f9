//! Poly1305 with the 32-bit multiplier, eight blocks at once; the arithmetic is [`narrow`]'s.

use core::arch::x86_64::{
    __m512i as Vector, _mm256_setr_m128i, _mm512_add_epi64 as add, _mm512_and_si512 as and,
    _mm512_castsi256_si512, _mm512_inserti64x4, _mm512_mul_epu32 as times32, _mm512_or_si512 as or,
    _mm512_permutexvar_epi64, _mm512_set1_epi64 as every, _mm512_setzero_si512 as zero,
    _mm512_slli_epi64 as left, _mm512_sllv_epi64 as left_by, _mm512_srli_epi64 as right,
    _mm512_srlv_epi64 as right_by, _mm512_sub_epi64 as sub, _mm512_unpackhi_epi64,
    _mm512_unpacklo_epi64,
};

use super::authenticate;
use crate::crypto::TAG_LEN;
use crate::crypto::kernel::memory::{load_words512, load128, load512, store_words512};
use crate::crypto::kernel::narrow::abreast::{abreast, pays};
use crate::crypto::kernel::narrow::narrow;
use crate::crypto::kernel::narrow::steps::{joined, steps};
use crate::crypto::kernel::poly64::{CLAMP, Poly64, halves};

narrow!("avx512f,avx512bw,avx512vl");
abreast!("avx512f,avx512bw,avx512vl");
steps!("avx512f,avx512bw,avx512vl");

/// The number of lanes.
const WIDTH: usize = 8;
/// The number of groups from which steps pay off.
const LONG: usize = 15;

/// Returns the low and the high words of each lane's block.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn gather<'a>(block: impl Fn(usize) -> &'a [u8; 16]) -> [Vector; 2] {
    let two = |lane| _mm256_setr_m128i(load128(block(lane)), load128(block(lane + 2)));
    let even = _mm512_inserti64x4::<1>(_mm512_castsi256_si512(two(0)), two(4));
    let odd = _mm512_inserti64x4::<1>(_mm512_castsi256_si512(two(1)), two(5));
    [_mm512_unpacklo_epi64(even, odd), _mm512_unpackhi_epi64(even, odd)]
}

#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn vector(words: [u64; WIDTH]) -> Vector {
    load_words512(&words)
}

#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn lanes(words: Vector) -> [u64; WIDTH] {
    let mut lanes = [0; WIDTH];
    store_words512(&mut lanes, words);
    lanes
}

/// Returns the low and the high words of eight blocks, in the order 0, 4, 1, 5, 2, 6, 3, 7.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn load(group: &Group) -> [Vector; 2] {
    let (first, second) = match group.as_chunks::<64>().0 {
        [first, second] => (load512(first), load512(second)),
        _ => (zero(), zero()),
    };
    [_mm512_unpacklo_epi64(first, second), _mm512_unpackhi_epi64(first, second)]
}

#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn by_block(powers: Vector) -> Vector {
    _mm512_permutexvar_epi64(vector([7, 3, 6, 2, 5, 1, 4, 0]), powers)
}
