//! Salsa20 on four blocks at once, one in each lane, in vectors that every processor of its architecture has.
#![expect(unsafe_code, reason = "a function that needs processor features is unsafe to call")]

use quad::{Beside, Quad, add, begin, load, quad, rows, spread, store, turn, xor};

#[cfg(target_arch = "x86_64")]
pub(super) use self::quad::turn as turn_sse2;
use super::many::LANES;
use super::{Places, words};

/// The number of blocks per pass.
const FOUR: usize = 4;
/// Length of a pass, in bytes.
pub(super) const PASS: usize = FOUR * 64;
/// Number of blocks that [`first`] makes.
pub(super) const FIRST: usize = 1 + FOUR;
/// The minimum number of messages at which sharing passes pays off.
pub(super) const BATCH: Option<usize> = Some(FOUR);

/// `x ^= (y + z) <<< left`
macro_rules! step {
    ($x:ident, $left:literal, $to:literal, $y:literal, $z:literal) => {
        $x[$to] = turn!($x[$to], $left, add($x[$y], $x[$z]));
    };
}

macro_rules! quarter_rounds {
    ($x:ident, $([$a:literal, $b:literal, $c:literal, $d:literal])*) => {$(
        step!($x, 7, $b, $a, $d);
        step!($x, 9, $c, $b, $a);
        step!($x, 13, $d, $c, $b);
        step!($x, 18, $a, $d, $c);
    )*};
}

macro_rules! double_round {
    ($x:ident) => {
        quarter_rounds!($x, [0, 4, 8, 12] [5, 9, 13, 1] [10, 14, 2, 6] [15, 3, 7, 11]);
        quarter_rounds!($x, [0, 1, 2, 3] [5, 6, 7, 4] [10, 11, 8, 9] [15, 12, 13, 14]);
    };
}

// Declared after the macros that it uses.
#[cfg_attr(target_arch = "x86_64", path = "fours/sse2.rs")]
#[cfg_attr(target_arch = "aarch64", path = "fours/neon.rs")]
mod quad;

/// Returns blocks 0 to 4; `start` is their initial state without the counter.
#[inline]
pub(super) fn first(start: &[u32; 16]) -> [[u8; 64]; FIRST] {
    // SAFETY: SSE2 is a part of x86-64, and NEON of the aarch64 that std runs on.
    unsafe { five(start) }
}

/// XORs the stream from block `counter` onward into `data`.
#[inline]
pub(super) fn apply(start: &[u32; 16], counter: u64, data: &mut [[u8; PASS]]) {
    // SAFETY: as above.
    unsafe { passes(start, counter, data) }
}

/// Computes the blocks at the first `used` of sixteen places.
#[inline]
pub(super) fn at(key: &[u8; 32], places: &Places<LANES>, used: usize, out: &mut [[u8; 64]; LANES]) {
    let start = words::start(key, &[0; 8]);
    let places = places.nonces.as_chunks().0.iter().zip(places.counters.as_chunks().0);
    for (out, (nonces, counters)) in
        out.as_chunks_mut().0.iter_mut().zip(places).take(used.div_ceil(FOUR))
    {
        // SAFETY: as above.
        unsafe { four(&start, nonces, counters, out) }
    }
}

#[inline(never)]
#[cfg_attr(target_arch = "x86_64", target_feature(enable = "sse2"))]
#[cfg_attr(target_arch = "aarch64", target_feature(enable = "neon"))]
fn four(
    start: &[u32; 16],
    nonces: &[u64; FOUR],
    counters: &[u64; FOUR],
    out: &mut [[u8; 64]; FOUR],
) {
    let mut input = input(start, 0);
    [input[6], input[7]] = halves(*nonces);
    [input[8], input[9]] = halves(*counters);
    let mut x = input;
    for _ in 0..10 {
        double_round!(x);
    }
    finish::<false>(x, input, out);
}

#[inline(never)]
#[cfg_attr(target_arch = "x86_64", target_feature(enable = "sse2"))]
#[cfg_attr(target_arch = "aarch64", target_feature(enable = "neon"))]
fn five(start: &[u32; 16]) -> [[u8; 64]; FIRST] {
    let mut out = [[0; 64]; FIRST];
    let [zero, fours @ ..] = &mut out;
    let input = input(start, 1);
    let (mut x, mut beside) = (input, Beside::from(*start));
    begin(&mut x, &mut beside);
    for _ in 0..quad::LEFT {
        double_round!(x);
        beside.double_round();
    }
    beside.finish(zero);
    finish::<false>(x, input, fours);
    out
}

#[inline(never)]
#[cfg_attr(target_arch = "x86_64", target_feature(enable = "sse2"))]
#[cfg_attr(target_arch = "aarch64", target_feature(enable = "neon"))]
fn passes(start: &[u32; 16], counter: u64, data: &mut [[u8; PASS]]) {
    for (data, counter) in data.iter_mut().zip((counter..).step_by(FOUR)) {
        let input = input(start, counter);
        let mut x = input;
        for _ in 0..10 {
            double_round!(x);
        }
        finish::<true>(x, input, data.as_chunks_mut().0);
    }
}

/// Returns the input of the blocks from `counter` on.
#[inline]
#[cfg_attr(target_arch = "x86_64", target_feature(enable = "sse2"))]
#[cfg_attr(target_arch = "aarch64", target_feature(enable = "neon"))]
fn input(start: &[u32; 16], counter: u64) -> [Quad; 16] {
    let mut input = [spread(0); 16];
    for (vector, word) in input.iter_mut().zip(start) {
        *vector = spread(*word);
    }
    [input[8], input[9]] = halves([counter, counter + 1, counter + 2, counter + 3]);
    input
}

/// Returns the low and the high words of four numbers.
#[inline]
#[cfg_attr(target_arch = "x86_64", target_feature(enable = "sse2"))]
#[cfg_attr(target_arch = "aarch64", target_feature(enable = "neon"))]
fn halves(numbers: [u64; FOUR]) -> [Quad; 2] {
    let [mut low, mut high] = [[0; FOUR]; 2];
    for ((low, high), number) in low.iter_mut().zip(&mut high).zip(numbers) {
        [*low, *high] = words::split(number);
    }
    [quad(low), quad(high)]
}

/// Finishes the blocks from `x`, the result of the rounds, and writes them to `data` or, if `XOR`, XORs them into it.
#[inline]
#[cfg_attr(target_arch = "x86_64", target_feature(enable = "sse2"))]
#[cfg_attr(target_arch = "aarch64", target_feature(enable = "neon"))]
fn finish<const XOR: bool>(mut x: [Quad; 16], input: [Quad; 16], data: &mut [[u8; 64]]) {
    for (x, input) in x.iter_mut().zip(input) {
        *x = add(*x, input);
    }
    // Each four words become a part of all blocks.
    for (part, words) in x.as_chunks::<4>().0.iter().enumerate() {
        for (block, row) in data.iter_mut().zip(rows(*words)) {
            if let Some(bytes) = block.as_chunks_mut().0.get_mut(part) {
                store(bytes, if XOR { xor(load(bytes), row) } else { row });
            }
        }
    }
}
