//! Poly1305 with the multiplier of 32 bits for several messages at once, one in each lane, each with its own `r`.
//!
//! No powers are needed, so every product is with the clamped `r`. Its four words are below 2²⁸, and all but `r0` are
//! multiples of four. That leaves room for limbs of 32 bits, `h = h0 + h1·2³² + h2·2⁶⁴ + h3·2⁹⁶ + h4·2¹²⁸`. As in
//! [`poly64`](crate::crypto::kernel::poly64), with `s = 5·r/4`,
//!
//! ```text
//! d0 = h0·r0 + h1·s3 + h2·s2 + h3·s1
//! d1 = h0·r1 + h1·r0 + h2·s3 + h3·s2 + h4·s1
//! d2 = h0·r2 + h1·r1 + h2·r0 + h3·s3 + h4·s2
//! d3 = h0·r3 + h1·r2 + h2·r1 + h3·r0 + h4·s3
//! d4 = h4·r0
//! ```
//!
//! A product is below 1.25·2⁶⁰, and so is the part of `d4` that folds back into `d0`. Five of them, a word of the message
//! and a carry stay below 2⁶³, so `h4` is below 2³¹ + 5. The other limbs keep their carries in their high halves, which
//! the multiplier ignores.
//!
//! All lanes end together. A shorter text starts later: until then, its lane absorbs zeros without a padding bit, and
//! stays zero.

/// The number of bytes that a lane absorbs in the time that one message alone takes to compute the powers of `r`.
const POWERS: usize = 768;
/// The length from which the powers of `r` are faster, in bytes.
const LONG: usize = 16 << 10;

/// Returns `true` if `N` lanes can absorb `texts`, and do so faster than one text at a time.
#[inline(always)]
pub(in crate::crypto::kernel) fn pays<const N: usize>(texts: &[&[u8]]) -> bool {
    let (mut longest, mut total) = (0, 0);
    for len in texts.iter().map(|text| text.len()) {
        if !(16..LONG).contains(&len) {
            return false;
        }
        (longest, total) = (len.max(longest), total + len);
    }
    // Without the powers, a text takes about twice as long as in a lane.
    N * longest <= total + total.min(texts.len() * POWERS)
}

/// The code for one width of vectors. Besides the names that [`narrow`](super::narrow) needs, the module defines:
///
/// - `WIDTH`, the number of lanes
/// - the intrinsics `sub`, `left_by` and `right_by`
/// - `authenticate`, which returns the tag of one text
/// - `gather`, which loads a block into each lane
/// - `vector` and `lanes`, which convert from and to words
macro_rules! abreast {
    ($features:literal) => {
        /// Returns the tags of at most `WIDTH` texts, each under the one-time key that its block begins with.
        #[inline]
        #[target_feature(enable = $features)]
        pub(super) fn macs(
            keys: &[[u8; 64]; WIDTH],
            texts: &[&[u8]],
            tags: &mut [[u8; TAG_LEN]; WIDTH],
        ) {
            match (texts.first_chunk(), texts) {
                (Some(texts), _) if pays::<WIDTH>(texts) => abreast(keys, texts, tags),
                (None, [first, ..]) if pays::<WIDTH>(texts) => {
                    // Lanes that would be idle repeat the first text.
                    let mut lanes = [*first; WIDTH];
                    lanes[..texts.len()].copy_from_slice(texts);
                    abreast(keys, &lanes, tags);
                }
                _ => in_turn(keys, texts, tags),
            }
        }

        /// Like [`macs`], one text at a time.
        #[inline(never)]
        #[target_feature(enable = $features)]
        fn in_turn(keys: &[[u8; 64]], texts: &[&[u8]], tags: &mut [[u8; TAG_LEN]]) {
            for ((tag, key), text) in tags.iter_mut().zip(keys).zip(texts) {
                *tag = authenticate(Poly64::from_key(&key.as_chunks().0[0]), text);
            }
        }

        /// Like [`macs`], one text in each lane. Each has at least 16 bytes.
        #[inline(never)]
        #[target_feature(enable = $features)]
        fn abreast(
            keys: &[[u8; 64]; WIDTH],
            texts: &[&[u8]; WIDTH],
            tags: &mut [[u8; TAG_LEN]; WIDTH],
        ) {
            // The copy lets the compiler remember their lengths.
            let texts = *texts;
            let r = Clamped::new(gather(|lane| &keys[lane].as_chunks().0[0]));
            // The last block of a text, whole or not, is absorbed separately.
            let (mut blocks, mut lens): ([&[[u8; 16]]; WIDTH], _) = ([&[]; WIDTH], [0; WIDTH]);
            let (mut fewest, mut most) = (usize::MAX, 0);
            for ((blocks, len), text) in blocks.iter_mut().zip(&mut lens).zip(texts) {
                assert!(text.len() >= 16);
                (*blocks, *len) = (text[..text.len() - 1].as_chunks().0, text.len() as u64);
                (fewest, most) = (fewest.min(blocks.len()), most.max(blocks.len()));
            }
            let (mut sums, lens) = (Words([zero(); 5]), vector(lens));
            for left in (fewest + 1..most + 1).rev() {
                let block = |lane: usize| blocks[lane].get(blocks[lane].len().wrapping_sub(left));
                let begun = right::<63>(sub(every((16 * left as u64).cast_signed()), lens));
                sums = sums.step(gather(|lane| block(lane).unwrap_or(&[0; 16])), begun, &r);
            }
            for blocks in &mut blocks {
                *blocks = &blocks[blocks.len() - fewest..][..fewest];
            }
            for at in 0..fewest {
                sums = sums.step(gather(|lane| &blocks[lane][at]), every(1), &r);
            }
            let (last, padding) =
                last(gather(|lane| texts[lane].last_chunk().unwrap_or(&[0; 16])), lens);
            let pad = gather(|lane| &keys[lane].as_chunks().0[1]);
            let [low, high] = sums.step(last, padding, &r).finish(pad);
            for ((tag, low), high) in tags.iter_mut().zip(lanes(low)).zip(lanes(high)) {
                *tag = (u128::from(low) | u128::from(high) << 64).to_le_bytes();
            }
        }

        /// Returns the last block of each text from its last 16 bytes, and the padding bit if the block is whole.
        #[inline]
        #[target_feature(enable = $features)]
        fn last([low, high]: [Vector; 2], lens: Vector) -> ([Vector; 2], Vector) {
            // The padding bit is a third word. A shift by less than 0 or more than 63 bits gives zero.
            let (one, by) = (every(1), left::<3>(and(sub(zero(), lens), every(15))));
            let shifted = |low, high| or(right_by(low, by), left_by(high, sub(every(64), by)));
            let far = or(right_by(high, sub(by, every(64))), left_by(one, sub(every(128), by)));
            ([or(shifted(low, high), far), shifted(high, one)], right_by(one, by))
        }

        /// The words of each lane's `r`, and its words 1 to 3 times 5/4, in the low halves.
        struct Clamped {
            r: [Vector; 4],
            s: [Vector; 3],
        }

        impl Clamped {
            #[inline]
            #[target_feature(enable = $features)]
            fn new([low, high]: [Vector; 2]) -> Self {
                let [clamp0, clamp1] = halves(CLAMP).map(u64::cast_signed);
                let (r0, r2) = (and(low, every(clamp0)), and(high, every(clamp1)));
                let (r1, r3) = (right::<32>(r0), right::<32>(r2));
                let s = |r| add(r, right::<2>(r));
                // As with `Bits`, the compiler must not know how large a factor is.
                core::hint::black_box(Self { r: [r0, r1, r2, r3], s: [s(r1), s(r2), s(r3)] })
            }
        }

        /// Each lane's number, in five parts that are 32 bits apart.
        struct Words([Vector; 5]);

        impl Words {
            /// Absorbs a block, from its low and high words, and its padding bit.
            #[inline]
            #[target_feature(enable = $features)]
            fn step(self, block: [Vector; 2], padding: Vector, r: &Clamped) -> Self {
                self.plus(block, padding).carried().times(r)
            }

            #[inline]
            #[target_feature(enable = $features)]
            fn plus(self, [low, high]: [Vector; 2], top: Vector) -> Self {
                let Self([d0, d1, d2, d3, d4]) = self;
                Self([
                    add(d0, low_half(low)),
                    add(d1, right::<32>(low)),
                    add(d2, low_half(high)),
                    add(d3, right::<32>(high)),
                    add(d4, top),
                ])
            }

            /// Folds the last part, and carries. The low halves of the result are the limbs.
            #[inline]
            #[target_feature(enable = $features)]
            fn carried(self) -> Self {
                let Self([d0, d1, d2, d3, d4]) = self;
                let h0 = add(d0, add(and(d4, every(!3)), right::<2>(d4)));
                let h1 = add(d1, right::<32>(h0));
                let h2 = add(d2, right::<32>(h1));
                let h3 = add(d3, right::<32>(h2));
                Self([h0, h1, h2, h3, add(and(d4, every(3)), right::<32>(h3))])
            }

            /// Multiplies numbers that were just carried.
            #[inline]
            #[target_feature(enable = $features)]
            fn times(self, by: &Clamped) -> Self {
                let Self([h0, h1, h2, h3, h4]) = self;
                let Clamped { r: [r0, r1, r2, r3], s: [s1, s2, s3] } = *by;
                let mul = |x, y| times32(x, y);
                let four =
                    |a, b, c, d| add(add(add(mul(h0, a), mul(h1, b)), mul(h2, c)), mul(h3, d));
                Self([
                    four(r0, s3, s2, s1),
                    add(four(r1, r0, s3, s2), mul(h4, s1)),
                    add(four(r2, r1, r0, s3), mul(h4, s2)),
                    add(four(r3, r2, r1, r0), mul(h4, s3)),
                    mul(h4, r0),
                ])
            }

            /// Like [`Words::carried`], but the last limb is at most 4.
            #[inline]
            #[target_feature(enable = $features)]
            fn reduced(self) -> Self {
                let Self([d0, d1, d2, d3, d4]) = self;
                Self([d0, d1, d2, low_half(d3), add(d4, right::<32>(d3))]).carried()
            }

            /// Returns the three 64-bit words of numbers that were just carried.
            #[inline]
            #[target_feature(enable = $features)]
            fn joined(self) -> [Vector; 3] {
                let Self([h0, h1, h2, h3, h4]) = self;
                [or(low_half(h0), left::<32>(h1)), or(low_half(h2), left::<32>(h3)), h4]
            }

            /// Returns the low and the high words of the tags.
            #[inline]
            #[target_feature(enable = $features)]
            fn finish(self, pad: [Vector; 2]) -> [Vector; 2] {
                let Self([h0, h1, h2, h3, h4]) = self.reduced();
                let [h0, h1, h2, h3] = [low_half(h0), low_half(h1), low_half(h2), low_half(h3)];
                // As h4 is at most 4, h is below 2·p, and p = 2¹³⁰ - 5 must come off exactly if h + 5 ≥ 2¹³⁰.
                let Self([.., top]) = Self([add(h0, every(5)), h1, h2, h3, zero()]).carried();
                let h = Self([h0, h1, h2, h3, add(h4, top)]);
                let [low, high, _] = h.plus(pad, zero()).carried().joined();
                [low, high]
            }
        }

        #[inline]
        #[target_feature(enable = $features)]
        fn low_half(words: Vector) -> Vector {
            and(words, every(u32::MAX.into()))
        }
    };
}

pub(in crate::crypto::kernel) use abreast;
