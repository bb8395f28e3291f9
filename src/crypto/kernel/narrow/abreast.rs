//! Poly1305 with the multiplier of 32 bits for several messages at once, one in each lane, each with its own `r`.
//!
//! A step takes two blocks, `h ← (h + m0)·r² + m1·r`, whose products are carried only once.

use core::ops::Range;

/// The length of a step, in bytes.
pub(in crate::crypto::kernel) const STEP: usize = 32;
/// The lengths at which this is faster than one message at a time, in bytes.
const PAYS: Range<usize> = 64..2048;
/// The most by which the lengths may differ, in bytes. The excess is absorbed on the integer units.
const SPREAD: usize = 128;

/// Returns the number of bytes to absorb from all `texts` at once, if that pays off.
#[inline(always)]
pub(in crate::crypto::kernel) fn common<const N: usize>(texts: &[&[u8]; N]) -> Option<usize> {
    let lens = || texts.iter().map(|text| text.len());
    let (shortest, longest) = (lens().min()?, lens().max()?);
    (PAYS.contains(&shortest) && longest - shortest <= SPREAD).then_some(shortest - shortest % STEP)
}

/// The code for one width of vectors. Besides calling [`narrow`](super::narrow), the module defines the number of
/// lanes, `WIDTH`, and the functions `gather`, which loads a block into each lane, and `lanes`, which stores them.
macro_rules! abreast {
    ($features:literal) => {
        /// Returns the tags of texts, each under the one-time key that its block begins with. All have at least
        /// `len` bytes, a multiple of [`STEP`].
        #[inline(never)]
        #[target_feature(enable = $features)]
        pub(super) fn abreast(
            keys: &[[u8; 64]; WIDTH],
            texts: &[&[u8]; WIDTH],
            len: usize,
            tags: &mut [[u8; TAG_LEN]; WIDTH],
        ) {
            let bits = Bits::new();
            let [low, high] = gather(|lane| &keys[lane].as_chunks().0[0]);
            let [clamp0, clamp1] = halves(CLAMP).map(u64::cast_signed);
            let r = Limbs::new(and(low, every(clamp0)), and(high, every(clamp1)), bits);
            // As with the bits, the compiler must not know how large a limb is.
            let r = core::hint::black_box(r);
            let (square, r) = (r.square(bits).factor(), r.factor());
            let mut steps: [&[[u8; STEP]]; WIDTH] = [&[]; WIDTH];
            for (steps, text) in steps.iter_mut().zip(texts) {
                *steps = &text.as_chunks().0[..len / STEP];
            }
            let mut h = Limbs([zero(); 5]);
            for step in 0..len / STEP {
                let [low, high] = gather(|lane| &steps[lane][step].as_chunks().0[1]);
                let second = Products([zero(); 5]).and(Limbs::block(low, high, bits), &r);
                let [low, high] = gather(|lane| &steps[lane][step].as_chunks().0[0]);
                h = second.and(h.plus(Limbs::block(low, high, bits)), &square).carried(bits);
            }
            let [h0, h1, h2] = h.words(bits);
            let (h0, h1, h2) = (lanes(h0), lanes(h1), lanes(h2));
            for (lane, tag) in tags.iter_mut().enumerate() {
                let mut poly = Poly64::from_key(&keys[lane].as_chunks().0[0]);
                poly.h = [h0[lane], h1[lane], h2[lane]];
                *tag = poly.tag(&texts[lane][len..]);
            }
        }

        impl Limbs {
            /// Returns the three words of numbers that were just carried. The last is at most 4.
            #[inline]
            #[target_feature(enable = $features)]
            fn words(self, Bits { limb, .. }: Bits) -> [Vector; 3] {
                let Self([x0, x1, x2, x3, x4]) = self;
                let x2 = add(x2, right::<26>(x1));
                let x3 = add(x3, right::<26>(x2));
                let x4 = add(x4, right::<26>(x3));
                let (x1, x2, x3) = (and(x1, limb), and(x2, limb), and(x3, limb));
                [
                    or(or(x0, left::<26>(x1)), left::<52>(x2)),
                    or(or(right::<12>(x2), left::<14>(x3)), left::<40>(x4)),
                    right::<24>(x4),
                ]
            }
        }
    };
}

pub(in crate::crypto::kernel) use abreast;
