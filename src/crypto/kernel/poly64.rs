//! Poly1305 on 64-bit integers, one block at a time.
//!
//! `h` is kept in two words and a few bits, `h0 + h1·2⁶⁴ + h2·2¹²⁸`. Clamping leaves `r0, r1 < 2⁶⁰`
//! and `r1` a multiple of four, so the part at 2¹²⁸ times `r1` folds back without a remainder:
//! `2¹²⁸·r1 = 2¹³⁰·r1/4 ≡ 5·r1/4 = r1 + r1/4`, here `s1`. Hence
//!
//! ```text
//! d0 = h0·r0 + h1·s1
//! d1 = h0·r1 + h1·r0 + h2·s1
//! d2 = h2·r0
//! ```
//!
//! with products below 2¹²⁵, so that sums of three fit. `h2` is at most 4 before a block, and at most 6 after adding
//! the block, its padding bit and the carry. So `h2·s1` fits a word, together with the carry of `d0`.

use crate::crypto::TAG_LEN;

/// The bits that `r` may have.
pub(super) const CLAMP: u128 = 0x0fff_fffc_0fff_fffc_0fff_fffc_0fff_ffff;

/// Number of blocks that are absorbed between two jumps.
const RUN: usize = if cfg!(target_arch = "aarch64") { 8 } else { 1 };

/// The state of one authenticator.
pub(crate) struct Poly64 {
    pub(super) r: [u64; 2],
    s1: u64,
    pub(super) h: [u64; 3],
    pad: u128,
}

impl Poly64 {
    /// Returns a one-time authenticator: `r` is the key's first half, unclamped, what is added at the end
    /// its second.
    #[inline(always)]
    pub(super) fn new(r: u128, pad: u128) -> Self {
        let r = r & CLAMP;
        let [r0, r1] = halves(r);
        Self { r: [r0, r1], s1: r1 + (r1 >> 2), h: [0; 3], pad }
    }

    /// Like [`Poly64::new`], from the 32 bytes of the key.
    #[inline(always)]
    pub(crate) fn from_key(key: &[u8; 32]) -> Self {
        let (halves, _) = key.as_chunks::<16>();
        match halves {
            [r, pad] => Self::new(u128::from_le_bytes(*r), u128::from_le_bytes(*pad)),
            _ => Self::new(0, 0),
        }
    }

    /// Absorbs `data`; unless it is the last call, a multiple of 16 bytes.
    #[inline(always)]
    pub(super) fn update(&mut self, data: &[u8]) {
        let (blocks, tail) = data.as_chunks::<16>();
        let (runs, rest) = blocks.as_chunks::<RUN>();
        for run in runs {
            for block in run {
                self.block(u128::from_le_bytes(*block), 1);
            }
        }
        for block in rest {
            self.block(u128::from_le_bytes(*block), 1);
        }
        if !tail.is_empty() {
            // The padding bit follows the message's last byte.
            let last = read_tail(data, tail) | 1 << (8 * tail.len());
            self.block(last, 0);
        }
    }

    /// Absorbs `data`, and zeros up to a whole block.
    #[inline(always)]
    pub(crate) fn update_padded(&mut self, data: &[u8]) {
        let (_, tail) = data.as_chunks::<16>();
        self.update(&data[..data.len() - tail.len()]);
        if !tail.is_empty() {
            self.block(read_tail(data, tail), 1);
        }
    }

    /// Like [`Poly64::update`], for at least two blocks. A block waits for the one before it, so the two halves of
    /// `data`, `n` blocks each, are absorbed side by side. The sum is then `h0·rⁿ + h1`.
    #[cfg(target_arch = "x86_64")]
    #[inline(never)]
    pub(super) fn update_halves(&mut self, data: &[u8]) {
        let n = data.len() / 32;
        let (early, late) = data.as_chunks::<16>().0.split_at(n);
        let (mut first, mut second) = (Self { ..*self }, Self { h: [0; 3], ..*self });
        for (early, late) in early.iter().zip(late) {
            first.block(u128::from_le_bytes(*early), 1);
            second.block(u128::from_le_bytes(*late), 1);
        }
        self.h = times_plus(first.h, self.power(n), second.h);
        self.update(&data[32 * n..]);
    }

    /// Absorbs a block and its padding bit.
    #[inline(always)]
    pub(super) fn block(&mut self, block: u128, top: u64) {
        let ([b0, b1], [r0, r1], [h0, h1, h2]) = (halves(block), self.r, self.h);
        let (h0, carry0) = h0.overflowing_add(b0);
        let (h1, carry1) = h1.overflowing_add(b1);
        let (h1, carry2) = h1.overflowing_add(carry0.into());
        let h2 = h2 + top + u64::from(carry1) + u64::from(carry2);
        let [d0, carry] = halves(wide(h0, r0) + wide(h1, self.s1));
        let d1 = u128::from(h2 * self.s1 + carry) + wide(h0, r1) + wide(h1, r0);
        let [d1, carry] = halves(d1);
        self.h = fold([d0, d1, h2 * r0 + carry]);
    }

    /// Returns the first `N` powers of `r`, in the form of `h`.
    #[cfg(target_arch = "x86_64")]
    #[inline(always)]
    pub(super) fn powers<const N: usize>(&self) -> [[u64; 3]; N] {
        let mut chain = Self { h: [self.r[0], self.r[1], 0], ..*self };
        let mut powers = [chain.h; N];
        for power in &mut powers[1..] {
            chain.block(0, 0);
            *power = chain.h;
        }
        powers
    }

    /// Returns `rⁿ` in the form of `h`. `n` is public, and not zero.
    #[cfg(target_arch = "x86_64")]
    #[inline(always)]
    pub(super) fn power(&self, n: usize) -> [u64; 3] {
        let mut chain = Self { h: [self.r[0], self.r[1], 0], ..*self };
        for bit in (0..n.ilog2()).rev() {
            chain.h = times_plus(chain.h, chain.h, [0; 3]);
            if n >> bit & 1 == 1 {
                chain.block(0, 0);
            }
        }
        chain.h
    }

    /// Returns the tag of all that was absorbed, and `data`.
    #[inline(always)]
    pub(crate) fn tag(mut self, data: &[u8]) -> [u8; TAG_LEN] {
        self.update(data);
        self.finish()
    }

    /// Returns the tag of all that was absorbed.
    #[inline(always)]
    pub(super) fn finish(self) -> [u8; TAG_LEN] {
        // As h2 is at most 4, h is below 2·p, and p = 2¹³⁰ - 5 must come off exactly if h + 5 ≥ 2¹³⁰.
        let [h0, h1, h2] = self.h;
        let (_, carry) = h0.overflowing_add(5);
        let (_, carry) = h1.overflowing_add(carry.into());
        let over = (h2 + u64::from(carry)) >> 2;
        let h = u128::from(h0) | u128::from(h1) << 64;
        h.wrapping_add(self.pad).wrapping_add((5 * over).into()).to_le_bytes()
    }
}

/// Returns `a·b + c`. All four numbers have the form of `h`, and neither factor needs to be clamped.
#[cfg(target_arch = "x86_64")]
#[inline(always)]
pub(super) fn times_plus(
    [a0, a1, a2]: [u64; 3],
    [b0, b1, b2]: [u64; 3],
    [c0, c1, c2]: [u64; 3],
) -> [u64; 3] {
    // A product and two words fit 128 bits. So does any sum here whose products are with `a2` or `b2`.
    let sum = |product: u128, x: u64, y: u64| halves(product + u128::from(x) + u128::from(y));
    let [d0, carry] = sum(wide(a0, b0), c0, 0);
    let [d1, first] = sum(wide(a0, b1), c1, carry);
    let [d1, second] = sum(wide(a1, b0), d1, 0);
    let [d2, d3] = sum(wide(a1, b1), first, second);
    let [d2, carry] = sum(wide(a0, b2) + wide(a2, b0), d2, c2);
    let [d3, carry] = sum(wide(a1, b2) + wide(a2, b1), d3, carry);
    let d4 = a2 * b2 + carry;
    // The bits from 2¹³⁰ on come back four times, and once more.
    let four = u128::from(d2 & !3) | u128::from(d3) << 64;
    let (low, first) = (u128::from(d0) | u128::from(d1) << 64).overflowing_add(four);
    let (low, second) = low.overflowing_add(four >> 2 | u128::from(d4) << 126);
    let [h0, h1] = halves(low);
    fold([h0, h1, (d2 & 3) + d4 + (d4 >> 2) + u64::from(first) + u64::from(second)])
}

/// Folds the bits at or above 2¹³⁰ back in, multiplied by five.
#[inline(always)]
pub(super) fn fold([h0, h1, h2]: [u64; 3]) -> [u64; 3] {
    let (h0, carry) = h0.overflowing_add((h2 >> 2) * 5);
    let (h1, carry) = h1.overflowing_add(carry.into());
    [h0, h1, (h2 & 3) + u64::from(carry)]
}

#[inline(always)]
pub(super) fn wide(a: u64, b: u64) -> u128 {
    u128::from(a) * u128::from(b)
}

/// Returns the low and the high half.
#[inline(always)]
#[expect(clippy::cast_possible_truncation, reason = "the low half is meant")]
pub(super) const fn halves(x: u128) -> [u64; 2] {
    [x as u64, (x >> 64) as u64]
}

/// Returns the last, incomplete block of `data`, which is `tail`.
#[inline(always)]
fn read_tail(data: &[u8], tail: &[u8]) -> u128 {
    match data.last_chunk::<16>() {
        // Reading what precedes it, and shifting that out, costs no loop.
        Some(last) => u128::from_le_bytes(*last) >> (8 * (16 - tail.len())),
        None => tail.iter().rev().fold(0, |word, byte| word << 8 | u128::from(*byte)),
    }
}

#[cfg(test)]
#[cfg(target_arch = "x86_64")]
mod tests {
    use super::*;

    fn plus([a0, a1, a2]: [u64; 3], [b0, b1, b2]: [u64; 3]) -> [u64; 3] {
        let [low, carry] = halves(u128::from(a0) + u128::from(b0));
        let [high, carry] = halves(u128::from(a1) + u128::from(b1) + u128::from(carry));
        fold([low, high, a2 + b2 + carry])
    }

    /// Messages cannot be chosen to reach these carries, because the factors are powers of the key.
    #[test]
    fn products_agree_with_doubling_and_adding() {
        let words = [0, 3, 1 << 63, u64::MAX - 4, u64::MAX];
        let numbers = || (0..75).map(|i| [words[i % 5], words[i / 5 % 5], [0, 3, 4][i / 25]]);
        let tag = |h| Poly64 { h, ..Poly64::new(0, 0) }.finish();
        for (a, b) in numbers().flat_map(|a| numbers().map(move |b| (a, b))) {
            let product = (0..131).rev().fold([0; 3], |sum, bit: usize| {
                plus(plus(sum, sum), if b[bit / 64] >> (bit % 64) & 1 == 1 { a } else { [0; 3] })
            });
            for c in [[0; 3], [u64::MAX, u64::MAX, 4]] {
                let (made, expected) = (times_plus(a, b, c), plus(product, c));
                assert!(made[2] <= 4 && tag(made) == tag(expected), "{a:x?} {b:x?} {c:x?}");
            }
        }
    }
}
