//! Poly1305 with the multiplier of 32 bits, one block in each lane of a vector, whatever its width.
//!
//! Numbers are `x0 + x1·2²⁶ + x2·2⁵² + x3·2⁷⁸ + x4·2¹⁰⁴`, one limb a vector. As `2¹³⁰ ≡ 5`, with `s = 5·r`,
//!
//! ```text
//! d0 = h0·r0 + h1·s4 + h2·s3 + h3·s2 + h4·s1
//! d1 = h0·r1 + h1·r0 + h2·s4 + h3·s3 + h4·s2
//! d2 = h0·r2 + h1·r1 + h2·r0 + h3·s4 + h4·s3
//! d3 = h0·r3 + h1·r2 + h2·r1 + h3·r0 + h4·s4
//! d4 = h0·r4 + h1·r3 + h2·r2 + h3·r1 + h4·r0
//! ```
//!
//! Before a product, limbs are below 2²⁷ + 2¹⁶, and `s` is below 2²⁹. All are in the multiplier's range, and a sum of
//! twenty products is below 2⁶¹.

pub(super) mod abreast;
pub(super) mod steps;

/// The arithmetic for one width of vectors. The module that calls it names its [`Vector`] and the intrinsics
/// `zero`, `every`, `add`, `and`, `or`, `times32`, `left` and `right`.
macro_rules! narrow {
    ($features:literal) => {
        #[derive(Clone, Copy)]
        struct Limbs([Vector; 5]);

        /// A factor, and its limbs 1 to 4 times five.
        #[derive(Clone, Copy)]
        struct Factor {
            r: [Vector; 5],
            s: [Vector; 4],
        }

        /// Bit masks in all lanes. They are hidden from the compiler, which would otherwise use 64-bit products that
        /// take three multiplications each.
        #[derive(Clone, Copy)]
        struct Bits {
            /// The bits of a limb.
            limb: Vector,
            /// The padding bit of a whole block, in its last limb.
            end: Vector,
        }

        impl Bits {
            #[inline]
            #[target_feature(enable = $features)]
            fn new() -> Self {
                core::hint::black_box(Self { limb: every((1 << 26) - 1), end: every(1 << 24) })
            }
        }

        impl Limbs {
            #[inline]
            #[target_feature(enable = $features)]
            fn factor(self) -> Factor {
                let Self(r) = self;
                let mut s = [zero(); 4];
                for i in 0..4 {
                    s[i] = add(r[i + 1], left::<2>(r[i + 1]));
                }
                Factor { r, s }
            }

            #[inline]
            #[target_feature(enable = $features)]
            fn plus(self, Self(others): Self) -> Self {
                let Self(mut limbs) = self;
                for (limb, other) in limbs.iter_mut().zip(others) {
                    *limb = add(*limb, other);
                }
                Self(limbs)
            }

            #[inline]
            #[target_feature(enable = $features)]
            fn times(self, by: &Factor, bits: Bits) -> Self {
                Products([zero(); 5]).and(self, by).carried(bits)
            }

            #[inline]
            #[target_feature(enable = $features)]
            fn square(self, bits: Bits) -> Self {
                let Factor { r: [x0, x1, x2, x3, x4], s: [_, _, s3, s4] } = self.factor();
                let [y0, y1, y2, y3] = [add(x0, x0), add(x1, x1), add(x2, x2), add(x3, x3)];
                Products([
                    add(add(times32(x0, x0), times32(y1, s4)), times32(y2, s3)),
                    add(add(times32(y0, x1), times32(y2, s4)), times32(x3, s3)),
                    add(add(times32(y0, x2), times32(x1, x1)), times32(y3, s4)),
                    add(add(times32(y0, x3), times32(y1, x2)), times32(x4, s4)),
                    add(add(times32(y0, x4), times32(y1, x3)), times32(x2, x2)),
                ])
                .carried(bits)
            }

            /// Returns each lane's number from its two words; what is above them is zero.
            #[inline]
            #[target_feature(enable = $features)]
            fn new(low: Vector, high: Vector, Bits { limb, .. }: Bits) -> Self {
                let middle = or(right::<52>(low), left::<12>(high));
                Self([
                    and(low, limb),
                    and(right::<26>(low), limb),
                    and(middle, limb),
                    and(right::<14>(high), limb),
                    right::<40>(high),
                ])
            }

            /// The same for whole blocks, with the padding bit.
            #[inline]
            #[target_feature(enable = $features)]
            fn block(low: Vector, high: Vector, bits: Bits) -> Self {
                let Self([x0, x1, x2, x3, x4]) = Self::new(low, high, bits);
                Self([x0, x1, x2, x3, or(x4, bits.end)])
            }
        }

        /// A sum of products before anything is carried.
        struct Products([Vector; 5]);

        impl Products {
            /// Adds `x·by`.
            #[inline]
            #[target_feature(enable = $features)]
            fn and(self, Limbs([h0, h1, h2, h3, h4]): Limbs, by: &Factor) -> Self {
                let Self([d0, d1, d2, d3, d4]) = self;
                let Factor { r: [r0, r1, r2, r3, r4], s: [s1, s2, s3, s4] } = *by;
                let mul = |x, y| times32(x, y);
                let six = |d, a, b, c, e, f| add(add(add(a, b), add(c, e)), add(d, f));
                let d0 = six(d0, mul(h0, r0), mul(h1, s4), mul(h2, s3), mul(h3, s2), mul(h4, s1));
                let d3 = six(d3, mul(h0, r3), mul(h1, r2), mul(h2, r1), mul(h3, r0), mul(h4, s4));
                let d1 = six(d1, mul(h0, r1), mul(h1, r0), mul(h2, s4), mul(h3, s3), mul(h4, s2));
                let d4 = six(d4, mul(h0, r4), mul(h1, r3), mul(h2, r2), mul(h3, r1), mul(h4, r0));
                let d2 = six(d2, mul(h0, r2), mul(h1, r1), mul(h2, r0), mul(h3, s4), mul(h4, s3));
                Self([d0, d1, d2, d3, d4])
            }

            /// Returns two chains of carries: 0 to 1 to 2 to 3, and 3 to 4 to 0 to 1.
            #[inline]
            #[target_feature(enable = $features)]
            fn carried(self, Bits { limb, .. }: Bits) -> Limbs {
                let Self([d0, d1, d2, d3, d4]) = self;
                let low = |x| and(x, limb);
                let over = |x| right::<26>(x);
                let (d1, d4) = (add(d1, over(d0)), add(d4, over(d3)));
                let (d0, d3) = (low(d0), low(d3));
                let (d2, top) = (add(d2, over(d1)), over(d4));
                let (d1, d4) = (low(d1), low(d4));
                let d0 = add(d0, add(top, left::<2>(top)));
                let (d3, d1) = (add(d3, over(d2)), add(d1, over(d0)));
                let (d2, d0) = (low(d2), low(d0));
                let d4 = add(d4, over(d3));
                Limbs([d0, d1, d2, low(d3), d4])
            }
        }
    };
}

pub(super) use narrow;
