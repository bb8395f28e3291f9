//! Poly1305 with the 32-bit multiplier, eight blocks at once; the arithmetic is [`narrow`]'s.
//!
//! Lane `i` takes every eighth block: `h ← h·r⁸ + m`. At the end each lane is multiplied by the power of
//! `r` for its block, and the lanes are added. Long messages take steps of `r³²` instead,
//! `h ← h·r³² + m0·r²⁴ + m1·r¹⁶ + m2·r⁸ + m3`, whose four products are carried only once.

use core::arch::x86_64::{
    __m512i as Vector, __mmask8, _mm256_setr_m128i, _mm512_add_epi64 as add,
    _mm512_and_si512 as and, _mm512_castsi256_si512, _mm512_inserti64x4, _mm512_mask_blend_epi64,
    _mm512_mul_epu32 as times32, _mm512_or_si512 as or, _mm512_reduce_add_epi64,
    _mm512_set1_epi64 as every, _mm512_setzero_si512 as zero, _mm512_slli_epi64 as left,
    _mm512_srli_epi64 as right, _mm512_unpackhi_epi64, _mm512_unpacklo_epi64,
};
use core::hint::black_box;

use crate::crypto::TAG_LEN;
use crate::crypto::kernel::memory::{load128, load512, store512};
use crate::crypto::kernel::narrow::abreast::{STEP, abreast};
use crate::crypto::kernel::narrow::narrow;
use crate::crypto::kernel::poly64::{CLAMP, Poly64, halves};
use crate::crypto::kernel::power::{Power, joined};

narrow!("avx512f,avx512bw,avx512vl");
abreast!("avx512f,avx512bw,avx512vl");

/// The number of lanes.
const WIDTH: usize = 8;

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
fn lanes(words: Vector) -> [u64; WIDTH] {
    let mut bytes = [0; 8 * WIDTH];
    store512(&mut bytes, words);
    core::array::from_fn(|lane| u64::from_le_bytes(bytes.as_chunks().0[lane]))
}

impl Limbs {
    /// Returns eight blocks, in the order 0, 4, 1, 5, 2, 6, 3, 7.
    #[inline]
    #[target_feature(enable = "avx512f,avx512bw,avx512vl")]
    fn load(data: &[u8; 128], bits: Bits) -> Self {
        let (first, second) = match data.as_chunks::<64>().0 {
            [first, second] => (load512(first), load512(second)),
            _ => (zero(), zero()),
        };
        let low = _mm512_unpacklo_epi64(first, second);
        Self::block(low, _mm512_unpackhi_epi64(first, second), bits)
    }

    /// Returns the lanes of `mask` from `other`.
    #[inline]
    #[target_feature(enable = "avx512f,avx512bw,avx512vl")]
    fn blend(self, mask: __mmask8, other: Self) -> Self {
        let Self(mut limbs) = self;
        for (limb, other) in limbs.iter_mut().zip(other.0) {
            *limb = _mm512_mask_blend_epi64(mask, *limb, other);
        }
        Self(limbs)
    }
}

/// Powers of `r`, made on the integer units, while the vectors are busy with something else.
#[derive(Clone, Copy)]
pub(super) struct Powers {
    /// 1, 2, 4 and 8.
    low: [Power; 4],
    /// 16, 24 and 32, for long messages.
    high: [Power; 3],
}

impl Powers {
    #[inline(always)]
    pub(super) fn new(r: [u64; 2], long: bool) -> Self {
        let r1 = Power::new(r);
        let r2 = r1.square();
        let r4 = r2.square();
        let r8 = r4.square();
        let high = if long {
            let r16 = r8.square();
            [r16, r16.times(r8), r16.square()]
        } else {
            [r1; 3]
        };
        black_box(Self { low: [r1, r2, r4, r8], high })
    }
}

/// The sums of blocks that came in eights, a lane for every eighth block.
pub(super) struct Sums(Limbs);

impl Sums {
    #[inline]
    #[target_feature(enable = "avx512f,avx512bw,avx512vl")]
    pub(super) fn none() -> Self {
        Self(Limbs([zero(); 5]))
    }

    /// Absorbs `data` in groups of 32 blocks and returns the rest. Requires the high powers.
    #[inline(never)]
    #[target_feature(enable = "avx512f,avx512bw,avx512vl")]
    pub(super) fn update_long<'a>(&mut self, powers: &Powers, data: &'a [u8]) -> &'a [u8] {
        let ([_, _, _, r8], [r16, r24, r32], bits) = (powers.low, powers.high, Bits::new());
        let (r8, r16, r24, r32) = (factor(r8), factor(r16), factor(r24), factor(r32));
        let ((chunks, rest), mut h) = (data.as_chunks::<512>(), self.0);
        for chunk in chunks {
            if let [first, second, third, last] = chunk.as_chunks::<128>().0 {
                h = Products(Limbs::load(last, bits).0)
                    .and(Limbs::load(third, bits), &r8)
                    .and(Limbs::load(second, bits), &r16)
                    .and(Limbs::load(first, bits), &r24)
                    .and(h, &r32)
                    .carried(bits);
            }
        }
        self.0 = h;
        rest
    }

    /// Absorbs `data` in groups of eight blocks, sums the lanes into `state`, and returns the rest.
    #[inline(never)]
    #[target_feature(enable = "avx512f,avx512bw,avx512vl")]
    pub(super) fn finish<'a>(
        self,
        powers: &Powers,
        data: &'a [u8],
        state: &mut Poly64,
    ) -> &'a [u8] {
        let ([r1, r2, r4, r8], bits, mut h) = (powers.low, Bits::new(), self.0);
        let (eights, rest) = data.as_chunks::<128>();
        let by = factor(r8);
        for eight in eights {
            h = Products(Limbs::load(eight, bits).0).and(h, &by).carried(bits);
        }
        // Block b needs 8 - b factors. 7 - b in binary, with the lanes' order: 111, 011, 110, 010, 101, 001,
        // 100, 000.
        let last = Limbs::spread(r1).blend(0b0011_0011, Limbs::spread(r2));
        let last = last.blend(0b0000_1111, last.times(&factor(r2), bits));
        let last = last.blend(0b0101_0101, last.times(&factor(r4), bits));
        let sums = h.times(&last.factor(), bits).0;
        state.h = joined(sums.map(|sum| _mm512_reduce_add_epi64(sum).cast_unsigned()));
        rest
    }
}
