//! Messages whose last blocks are solved, so that Poly1305's sum lies beside a carry. A random one almost never does.

use super::{Kernel, Poly64, array, messages, pattern, reference};

/// A number modulo p = 2¹³⁰ - 5: the bits from 128 up, and the rest. The arithmetic is slow, and shares no code with ours.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
struct Number(u8, u128);

const P: Number = Number(3, u128::MAX - 4);

impl Number {
    /// Returns a whole block with the bit that Poly1305 appends.
    const fn of(block: &[u8; 16]) -> Self {
        Self(1, u128::from_le_bytes(*block))
    }

    fn plus(self, other: Self) -> Self {
        let (low, carry) = self.1.overflowing_add(other.1);
        let sum = Self(self.0 + other.0 + u8::from(carry), low);
        if sum < P { sum } else { sum.minus(P) }
    }

    fn minus(self, other: Self) -> Self {
        if self < other {
            return P.minus(other.minus(self));
        }
        let (low, borrow) = self.1.overflowing_sub(other.1);
        Self(self.0 - other.0 - u8::from(borrow), low)
    }

    /// Joins `count` copies of this number, by doubling.
    fn repeated(self, count: Self, neutral: Self, join: fn(Self, Self) -> Self) -> Self {
        (0..130).rev().fold(neutral, |all, bit| {
            let bits = if bit < 128 { count.1 >> bit } else { u128::from(count.0) >> (bit - 128) };
            if bits & 1 == 1 { join(join(all, all), self) } else { join(all, all) }
        })
    }

    fn times(self, other: Self) -> Self {
        self.repeated(other, Self(0, 0), Self::plus)
    }

    /// By Fermat's little theorem.
    fn inverse(self) -> Self {
        self.repeated(P.minus(Self(0, 2)), Self(0, 1), Self::times)
    }
}

/// Returns the sums around p, and around the ends of limbs of 26, 32, 44 and 64 bits.
fn sums() -> impl Iterator<Item = Number> {
    let limbs = [26, 32, 44, 52, 64, 78, 88, 96, 104].map(|bit| Number(0, 1 << bit));
    let edges = (0..4).map(|high| Number(high, 0)).chain(limbs);
    edges.flat_map(|edge| [0, 4, 5, 6, 9].map(|n| edge.minus(Number(0, 5)).plus(Number(0, n))))
}

/// Returns a box for each of the sums: a tag, and a ciphertext of so many blocks.
fn solve(one_time: &[u8; 32], blocks: usize) -> Vec<Vec<u8>> {
    let [r, pad] = [0, 1].map(|half| u128::from_le_bytes(one_time.as_chunks().0[half]));
    let r = Number(0, r & 0x0fff_fffc_0fff_fffc_0fff_fffc_0fff_ffff);
    let absorb = |sum: Number, block: &[u8; 16]| sum.plus(Number::of(block)).times(r);
    let (start, inverse) = (pattern(16 * (blocks - 2)), r.inverse());
    let before = start.as_chunks().0.iter().fold(Number(0, 0), absorb);
    Vec::from_iter(sums().map(|sum| {
        // One in four solutions is a block, so the block before the last one varies.
        let mut tries = (0..200)
            .map(array::<16>)
            .map(|free| (free, sum.times(inverse).minus(absorb(before, &free))));
        let (free, last) = tries.find(|(_, last)| last.0 == 1).unwrap();
        let text = [&start[..], &free, &last.1.to_le_bytes()].concat();
        let tag = reference::mac(one_time, &text);
        assert_eq!(tag, sum.1.wrapping_add(pad).to_le_bytes(), "the sum is not the wanted one");
        [&tag, &*text].concat()
    }))
}

#[test]
fn sums_beside_a_carry_agree_alone_and_in_batches() {
    // The vectors must reach the end of a message, before or after the 32 bytes that the one-time key takes.
    let long = [32, 48, 64, 96, 128, 256, 1024].into_iter().flat_map(|blocks| [blocks, blocks + 2]);
    for blocks in (2..=18).chain(long).chain([4096]) {
        let (key, suffix) = (array(blocks), array(blocks + 32));
        let one_time = reference::one_time_key(&key, &suffix);
        let boxes = Vec::from_iter(solve(&one_time, blocks).into_iter().map(|it| (suffix, it)));
        for kernel in Kernel::available().chain([Kernel::Portable]) {
            for ((_, sealed), sum) in boxes.iter().zip(sums()) {
                let ((tag, text), what) =
                    (sealed.split_first_chunk().unwrap(), (kernel, blocks, sum));
                let mut data = text.to_vec();
                assert!(kernel.open(&key, &suffix, tag, &mut data), "{what:x?}");
                assert_eq!(kernel.seal(&key, &suffix, &mut data), *tag, "{what:x?}");
                // As XChaCha20-Poly1305 does.
                let mut poly = Poly64::from_key(&one_time);
                kernel.absorb(&mut poly, text);
                assert_eq!(poly.finish(), *tag, "{what:x?}");
            }
            let mut batch = boxes.clone();
            let mut all = messages(&mut batch);
            kernel.open_many(&key, &mut all);
            assert!(all.iter().all(|message| message.right), "{kernel:?} {blocks}");
            all.iter_mut().for_each(|message| message.sealed[..16].fill(0));
            kernel.seal_many(&key, &mut all);
            assert!(batch == boxes, "{kernel:?} {blocks}");
        }
    }
}
