//! Poly1305 with the multiplier of 32 bits for one message, whose blocks take turns in the `w` lanes.
//!
//! A group has one block for each lane. A short message takes `h ← h·rʷ + m` for each group. At the end, each lane is
//! multiplied by the power of `r` for its block, and the lanes are added.
//!
//! A long message takes steps of `w` groups, which are carried only once. For `w = 4`, a step is
//! `h ← h·r¹⁶ + m0·r¹² + m1·r⁸ + m2·r⁴ + m3`. Only its last group is cut into limbs. The others are multiplied as four
//! words of 32 bits, each by its own multiple of the power `p`:
//!
//! ```text
//! m·p = w0·p + w1·(2³²·p) + w2·(2⁶⁴·p) + w3·(2⁹⁶·p) + 2¹²⁸·p
//! ```
//!
//! That takes 20 products instead of 25, and 2 operations instead of 10 to prepare them. The last term comes from the
//! padding bit, and does not depend on the message. The multiples have limbs below 2²⁶ + 2¹⁶, so the 28 products of
//! seven groups, with those of `h`, stay below 2⁶³.

use crate::crypto::kernel::poly64::{fold, halves};

/// Returns the words of a number in limbs of 26 bits and a few more.
#[inline(always)]
pub(in crate::crypto::kernel) fn joined(limbs: [u64; 5]) -> [u64; 3] {
    let [x0, x1, x2, x3, x4] = limbs.map(u128::from);
    let (low, carry) =
        (x0 + (x1 << 26) + (x2 << 52) + (x3 << 78)).overflowing_add((x4 & ((1 << 24) - 1)) << 104);
    let [h0, h1] = halves(low);
    let [top, _] = halves(x4 >> 24);
    fold([h0, h1, top + u64::from(carry)])
}

/// The code for one width of vectors. Besides calling [`narrow`](super::narrow), the module defines:
///
/// - `WIDTH`, the number of lanes, and `LONG`, the number of groups from which steps pay off
/// - `vector` and `lanes`, which convert from and to words
/// - `load`, which loads a group with its first block in lane 0
/// - `by_block`, which gives the lane of block `b` the word of lane `WIDTH - 1 - b`
macro_rules! steps {
    ($features:literal) => {
        /// One block for each lane.
        type Group = [u8; 16 * WIDTH];

        /// One number for each power of `r`, limb by limb.
        type Row = [[u64; WIDTH]; 5];

        /// Absorbs `data`; unless it is the last call, a multiple of 16 bytes.
        #[inline(never)]
        #[target_feature(enable = $features)]
        pub(super) fn update(state: &mut Poly64, data: &[u8]) {
            let (groups, rest) = data.as_chunks();
            if let Some((first, groups)) = groups.split_first() {
                let bits = Bits::new();
                let powers = Limbs::of(&state.powers::<WIDTH>(), bits);
                let mut h = Limbs::group(first, bits).plus(Limbs::of(&[state.h], bits));
                if (..LONG).contains(&groups.len()) {
                    let by = spread(&powers.row(), WIDTH - 1).factor();
                    for group in groups {
                        h = Products(Limbs::group(group, bits).0).and(h, &by).carried(bits);
                    }
                } else {
                    h = steps(h, powers, groups, bits);
                }
                let Limbs(mut last) = powers;
                for limb in &mut last {
                    *limb = by_block(*limb);
                }
                let mut sums = [0; 5];
                for (sum, lanes) in sums.iter_mut().zip(h.times(&Limbs(last).factor(), bits).row())
                {
                    for lane in lanes {
                        *sum += lane;
                    }
                }
                state.h = joined(sums);
            }
            state.update(rest);
        }

        /// Returns `h` after it has absorbed `groups`. `powers` has `rᵏ⁺¹` in lane `k`.
        #[inline]
        #[target_feature(enable = $features)]
        fn steps(mut h: Limbs, mut powers: Limbs, groups: &[Group], bits: Bits) -> Limbs {
            for _ in 0..WIDTH.ilog2() {
                powers = powers.square(bits);
            }
            // Row j has the multiples for word j, and column k those of the power that spans k + 1 groups.
            let mut rows = [[[0; WIDTH]; 5]; 5];
            let [words @ .., padding] = &mut rows;
            for row in words {
                *row = powers.row();
                powers = powers.shifted(bits);
            }
            // The last row has what the padding bits of k + 1 groups come to.
            for ((sums, terms), mut sum) in
                padding.iter_mut().zip(powers.row()).zip([0, 0, 0, 0, 1 << 24])
            {
                for (before, term) in sums.iter_mut().zip(terms) {
                    *before = sum;
                    sum += term;
                }
            }
            for step in groups.chunks(WIDTH) {
                let Some((last, others)) = step.split_last() else { break };
                // The compiler would spread all multiples before the loop, into a frame that must be wiped.
                let [w0, w1, w2, w3, padding] = core::hint::black_box(&rows);
                let ([low, high], k) = (load(last), others.len() % WIDTH);
                let mut sums = Products(Limbs::new(low, high, bits).plus(spread(padding, k)).0);
                for (k, group) in (0..WIDTH).zip(others.iter().rev()) {
                    let [low, high] = load(group);
                    sums = sums
                        .and_word(low, spread(w0, k))
                        .and_word(right::<32>(low), spread(w1, k))
                        .and_word(high, spread(w2, k))
                        .and_word(right::<32>(high), spread(w3, k));
                }
                h = sums.and(h, &spread(w0, k).factor()).carried(bits);
            }
            h
        }

        /// Returns one number of a row in all lanes.
        #[inline]
        #[target_feature(enable = $features)]
        fn spread(row: &Row, k: usize) -> Limbs {
            let mut limbs = [zero(); 5];
            for (limb, words) in limbs.iter_mut().zip(row) {
                *limb = every(words[k].cast_signed());
            }
            Limbs(limbs)
        }

        impl Limbs {
            /// Returns `numbers` in the first lanes, and zero in the others. Their last words are at most 4.
            #[inline]
            #[target_feature(enable = $features)]
            fn of<const N: usize>(numbers: &[[u64; 3]; N], bits: Bits) -> Self {
                let mut words = [[0; WIDTH]; 3];
                for (lane, [low, high, top]) in numbers.iter().enumerate() {
                    (words[0][lane], words[1][lane], words[2][lane]) = (*low, *high, *top);
                }
                let Self([x0, x1, x2, x3, x4]) =
                    Self::new(vector(words[0]), vector(words[1]), bits);
                Self([x0, x1, x2, x3, add(x4, left::<24>(vector(words[2])))])
            }

            #[inline]
            #[target_feature(enable = $features)]
            fn group(group: &Group, bits: Bits) -> Self {
                let [low, high] = load(group);
                Self::block(low, high, bits)
            }

            #[inline]
            #[target_feature(enable = $features)]
            fn row(self) -> Row {
                let Self([x0, x1, x2, x3, x4]) = self;
                [lanes(x0), lanes(x1), lanes(x2), lanes(x3), lanes(x4)]
            }

            /// Returns the numbers times 2³², which is one limb and six bits.
            #[inline]
            #[target_feature(enable = $features)]
            fn shifted(self, bits: Bits) -> Self {
                let Self([x0, x1, x2, x3, x4]) = self;
                let up = |x| left::<6>(x);
                Products([add(up(x4), left::<8>(x4)), up(x0), up(x1), up(x2), up(x3)]).carried(bits)
            }
        }

        impl Products {
            /// Adds `by` times the low 32 bits of `word`.
            #[inline]
            #[target_feature(enable = $features)]
            fn and_word(self, word: Vector, Limbs(by): Limbs) -> Self {
                let Self(mut sums) = self;
                for (sum, limb) in sums.iter_mut().zip(by) {
                    *sum = add(*sum, times32(word, limb));
                }
                Self(sums)
            }
        }
    };
}

pub(in crate::crypto::kernel) use steps;
