//! Poly1305 with the 32-bit multiplier, four blocks at once; the arithmetic is [`narrow`]'s.
//!
//! Lane `i` takes every fourth block, three of them a step: `h ← h·r¹² + m0·r⁸ + m1·r⁴ + m2`, whose products are
//! carried only once.

use core::arch::x86_64::{
    __m256i as Vector, _mm256_add_epi64 as add, _mm256_and_si256 as and,
    _mm256_mul_epu32 as times32, _mm256_or_si256 as or, _mm256_permute4x64_epi64,
    _mm256_set1_epi64x as every, _mm256_setr_epi64x, _mm256_setr_m128i,
    _mm256_setzero_si256 as zero, _mm256_slli_epi64 as left, _mm256_srli_epi64 as right,
    _mm256_unpackhi_epi64, _mm256_unpacklo_epi64,
};

use crate::crypto::TAG_LEN;
use crate::crypto::kernel::memory::{load128, load256, store256};
use crate::crypto::kernel::narrow::abreast::{STEP, abreast};
use crate::crypto::kernel::narrow::narrow;
use crate::crypto::kernel::poly64::{CLAMP, Poly64, halves};
use crate::crypto::kernel::power::{Power, joined};

narrow!("avx2");
abreast!("avx2");

/// The number of lanes.
pub(super) const WIDTH: usize = 4;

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
fn lanes(words: Vector) -> [u64; WIDTH] {
    let mut bytes = [0; 8 * WIDTH];
    store256(&mut bytes, words);
    core::array::from_fn(|lane| u64::from_le_bytes(bytes.as_chunks().0[lane]))
}

impl Limbs {
    /// Returns four blocks, in the order 0, 2, 1, 3.
    #[inline]
    #[target_feature(enable = "avx2")]
    fn load(data: &[u8; 64], bits: Bits) -> Self {
        let (first, second) = match data.as_chunks::<32>().0 {
            [first, second] => (load256(first), load256(second)),
            _ => (zero(), zero()),
        };
        let low = _mm256_unpacklo_epi64(first, second);
        Self::block(low, _mm256_unpackhi_epi64(first, second), bits)
    }
}

/// The factors of fours: the powers 12, 8 and 4 of `r`.
pub(super) struct Powers([Factor; 3]);

impl Powers {
    /// Computes the powers on the integer units while the vector units are busy.
    #[inline]
    #[target_feature(enable = "avx2")]
    pub(super) fn new(state: &Poly64) -> Self {
        let r4 = Power::new(state.r).square().square();
        let r8 = r4.square();
        Self([factor(r8.times(r4)), factor(r8), factor(r4)])
    }
}

/// Absorbs `data`; unless it is the last call, a multiple of 16 bytes.
#[inline(never)]
#[target_feature(enable = "avx2")]
pub(super) fn update(state: &mut Poly64, powers: &Powers, data: &[u8]) {
    let (fours, rest) = data.as_chunks::<64>();
    if let Some((first, fours)) = fours.split_first() {
        let bits = Bits::new();
        let h = before(state.h, Limbs::load(first, bits), bits);
        join(sum(h, &powers.0, fours, bits), state);
    }
    state.update(rest);
}

/// Absorbs groups of four blocks, one group per factor in each step.
#[inline]
#[target_feature(enable = "avx2")]
fn sum(mut h: Limbs, factors: &[Factor], fours: &[[u8; 64]], bits: Bits) -> Limbs {
    for fours in fours.chunks(factors.len()) {
        // The last group is only added. `h` and the others are each multiplied by a factor.
        let Some((last, others)) = fours.split_last() else { break };
        let mut sums = Products(Limbs::load(last, bits).0);
        let first = factors.len() - fours.len();
        for (i, four) in others.iter().enumerate() {
            sums = sums.and(Limbs::load(four, bits), &factors[first + 1 + i]);
        }
        h = sums.and(h, &factors[first]).carried(bits);
    }
    h
}

/// Adds the sum of the previous blocks to the first block.
#[inline]
#[target_feature(enable = "avx2")]
fn before([h0, h1, h2]: [u64; 3], Limbs(mut first): Limbs, bits: Bits) -> Limbs {
    let lane = |x: u64| _mm256_setr_epi64x(x.cast_signed(), 0, 0, 0);
    let Limbs([x0, x1, x2, x3, x4]) = Limbs::new(lane(h0), lane(h1), bits);
    for (sum, x) in first.iter_mut().zip([x0, x1, x2, x3, add(x4, lane(h2 << 24))]) {
        *sum = add(*sum, x);
    }
    Limbs(first)
}

/// Adds up the lanes, each times the power of `r` for its block: on the integer units, as if they were
/// blocks themselves.
#[inline]
#[target_feature(enable = "avx2")]
fn join(Limbs(limbs): Limbs, state: &mut Poly64) {
    let mut lanes = [[0; 32]; 5];
    for (lanes, limb) in lanes.iter_mut().zip(limbs) {
        store256(lanes, _mm256_permute4x64_epi64::<0b11_01_10_00>(limb));
    }
    state.h = [0; 3];
    for lane in 0..4 {
        let [h0, h1, h2] = joined(lanes.map(|lanes| u64::from_le_bytes(lanes.as_chunks().0[lane])));
        state.block(u128::from(h0) | u128::from(h1) << 64, h2);
    }
}
