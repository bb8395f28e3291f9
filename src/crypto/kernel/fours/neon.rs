//! Four words in a vector of NEON.

use core::arch::aarch64::*;

pub(super) type Quad = uint32x4_t;

/// `x ^ (sum <<< left)`
macro_rules! turn {
    ($x:expr, $left:literal, $sum:expr) => {{
        use core::arch::aarch64::{veorq_u32, vshlq_n_u32, vsriq_n_u32};
        let sum = $sum;
        veorq_u32($x, vsriq_n_u32::<{ 32 - $left }>(vshlq_n_u32::<$left>(sum), sum))
    }};
}
pub(super) use turn;

#[inline]
#[target_feature(enable = "neon")]
pub(super) fn add(x: Quad, y: Quad) -> Quad {
    vaddq_u32(x, y)
}

/// Returns the word in all lanes.
#[inline]
#[target_feature(enable = "neon")]
pub(super) fn spread(word: u32) -> Quad {
    vdupq_n_u32(word)
}

/// Returns the words in their lanes.
#[inline]
#[target_feature(enable = "neon")]
pub(super) fn quad([a, b, c, d]: [u32; 4]) -> Quad {
    let x = vsetq_lane_u32::<1>(b, vdupq_n_u32(a));
    vsetq_lane_u32::<3>(d, vsetq_lane_u32::<2>(c, x))
}

/// Returns four words of four blocks.
#[inline]
#[target_feature(enable = "neon")]
pub(super) fn rows([a, b, c, d]: [Quad; 4]) -> [Quad; 4] {
    let (low, high) = (vzip1q_u32(a, b), vzip2q_u32(a, b));
    let (next_low, next_high) = (vzip1q_u32(c, d), vzip2q_u32(c, d));
    let [low, high, next_low, next_high] =
        [low, high, next_low, next_high].map(|x| vreinterpretq_u64_u32(x));
    [
        vzip1q_u64(low, next_low),
        vzip2q_u64(low, next_low),
        vzip1q_u64(high, next_high),
        vzip2q_u64(high, next_high),
    ]
    .map(|x| vreinterpretq_u32_u64(x))
}

#[inline]
#[target_feature(enable = "neon")]
pub(super) fn xor(x: Quad, y: Quad) -> Quad {
    veorq_u32(x, y)
}

#[inline]
#[target_feature(enable = "neon")]
pub(super) fn load(bytes: &[u8; 16]) -> Quad {
    // SAFETY: `bytes` is as long as the vector; the intrinsic needs no alignment.
    vreinterpretq_u32_u8(unsafe { vld1q_u8(bytes.as_ptr()) })
}

#[inline]
#[target_feature(enable = "neon")]
pub(super) fn store(bytes: &mut [u8; 16], x: Quad) {
    // SAFETY: as above.
    unsafe { vst1q_u8(bytes.as_mut_ptr(), vreinterpretq_u8_u32(x)) }
}

/// One block by diagonals, beside four by lanes: those leave the units for vectors waiting.
pub(super) struct Beside {
    start: [Quad; 4],
    x: [Quad; 4],
}

/// The words of each diagonal, by their place in the matrix.
const DIAGONALS: [[usize; 4]; 4] = [[0, 5, 10, 15], [4, 9, 14, 3], [8, 13, 2, 7], [12, 1, 6, 11]];

impl Beside {
    /// Returns the block that starts from these words.
    #[inline]
    #[target_feature(enable = "neon")]
    pub(super) fn from(words: [u32; 16]) -> Self {
        let mut start = [spread(0); 4];
        for (diagonal, [a, b, c, d]) in start.iter_mut().zip(DIAGONALS) {
            *diagonal = quad([words[a], words[b], words[c], words[d]]);
        }
        Self { start, x: start }
    }

    /// Runs one of the ten double rounds.
    #[inline]
    #[target_feature(enable = "neon")]
    pub(super) fn double_round(&mut self) {
        self.round();
        self.round();
    }

    /// Half a double round; the words are then where the other half takes them.
    #[inline]
    #[target_feature(enable = "neon")]
    fn round(&mut self) {
        let [a, b, c, d] = self.x;
        let b = turn!(b, 7, add(a, d));
        let c = turn!(c, 9, add(b, a));
        let d = turn!(d, 13, add(c, b));
        let a = turn!(a, 18, add(d, c));
        self.x = [a, vextq_u32::<1>(d, d), vextq_u32::<2>(c, c), vextq_u32::<3>(b, b)];
    }

    /// Returns each word in all lanes of a vector.
    #[inline]
    #[target_feature(enable = "neon")]
    fn spread(&self) -> [[Quad; 4]; 4] {
        self.x.map(|x| {
            [
                vdupq_laneq_u32::<0>(x),
                vdupq_laneq_u32::<1>(x),
                vdupq_laneq_u32::<2>(x),
                vdupq_laneq_u32::<3>(x),
            ]
        })
    }

    /// The block's bytes.
    #[inline]
    #[target_feature(enable = "neon")]
    pub(super) fn finish(self, out: &mut [u8; 64]) {
        let out = out.as_chunks_mut::<4>().0;
        for ((x, start), [a, b, c, d]) in self.x.into_iter().zip(self.start).zip(DIAGONALS) {
            let sum = add(x, start);
            out[a] = vgetq_lane_u32::<0>(sum).to_le_bytes();
            out[b] = vgetq_lane_u32::<1>(sum).to_le_bytes();
            out[c] = vgetq_lane_u32::<2>(sum).to_le_bytes();
            out[d] = vgetq_lane_u32::<3>(sum).to_le_bytes();
        }
    }
}

/// The number of double rounds left after [`begin`].
pub(super) const LEFT: i32 = 9;

/// Computes the first double round of `x`, the lanes, and the block `beside` them.
///
/// All blocks start alike but for word 8, the counter, which is zero in the one beside. Words that no counter has
/// reached yet are taken from there.
#[inline]
#[target_feature(enable = "neon")]
pub(super) fn begin(x: &mut [Quad; 16], beside: &mut Beside) {
    let counter = x[8];
    beside.round();
    let [[_, _, x10, x15], [x1, ..], [x2, _, x8, x13], [x3, x4, x9, x14]] = beside.spread();
    x[8] = xor(x8, counter);
    x[4] = x4;
    step!(x, 13, 12, 8, 4);
    step!(x, 18, 0, 12, 8);
    beside.round();
    let [[_, x5, ..], [x4, ..], [x8, _, _, x7], [_, _, x6, x11]] = beside.spread();
    let x8 = xor(x8, counter);
    *x = [x[0], x1, x2, x3, x4, x5, x6, x7, x8, x9, x10, x11, x[12], x13, x14, x15];
    step!(x, 13, 9, 8, 11);
    step!(x, 18, 10, 9, 8);
    quarter_rounds!(x, [0, 1, 2, 3] [15, 12, 13, 14]);
}
