//! Four words in a vector of SSE2.

use core::arch::x86_64::*;

pub(super) use crate::crypto::kernel::memory::{load128 as load, store128 as store};
/// One block on integers, beside four by lanes.
pub(super) use crate::crypto::kernel::words::Block as Beside;

pub(super) type Quad = __m128i;

/// `x ^ (sum <<< left)`
macro_rules! turn {
    ($x:expr, $left:literal, $sum:expr) => {{
        use core::arch::x86_64::{_mm_slli_epi32, _mm_srli_epi32, _mm_xor_si128};
        let sum = $sum;
        let (high, low) = (_mm_slli_epi32::<$left>(sum), _mm_srli_epi32::<{ 32 - $left }>(sum));
        _mm_xor_si128(_mm_xor_si128($x, high), low)
    }};
}
pub(in crate::crypto::kernel) use turn;

#[inline]
#[target_feature(enable = "sse2")]
pub(super) fn add(x: Quad, y: Quad) -> Quad {
    _mm_add_epi32(x, y)
}

/// Returns the word in all lanes.
#[inline]
#[target_feature(enable = "sse2")]
pub(super) fn spread(word: u32) -> Quad {
    _mm_set1_epi32(word.cast_signed())
}

/// Returns the words in their lanes.
#[inline]
#[target_feature(enable = "sse2")]
pub(super) fn quad(words: [u32; 4]) -> Quad {
    let [a, b, c, d] = words.map(u32::cast_signed);
    _mm_setr_epi32(a, b, c, d)
}

/// Returns four words of four blocks.
#[inline]
#[target_feature(enable = "sse2")]
pub(super) fn rows([a, b, c, d]: [Quad; 4]) -> [Quad; 4] {
    let (low, high) = (_mm_unpacklo_epi32(a, b), _mm_unpackhi_epi32(a, b));
    let (next_low, next_high) = (_mm_unpacklo_epi32(c, d), _mm_unpackhi_epi32(c, d));
    [
        _mm_unpacklo_epi64(low, next_low),
        _mm_unpackhi_epi64(low, next_low),
        _mm_unpacklo_epi64(high, next_high),
        _mm_unpackhi_epi64(high, next_high),
    ]
}

#[inline]
#[target_feature(enable = "sse2")]
pub(super) fn xor(x: Quad, y: Quad) -> Quad {
    _mm_xor_si128(x, y)
}

/// The number of double rounds left after [`begin`].
pub(super) const LEFT: i32 = 10;

/// Runs no rounds, because the extra block is on integers and its words would have to be moved.
#[inline]
pub(super) const fn begin(_: &mut [Quad; 16], _: &mut Beside) {}
