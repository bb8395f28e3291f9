//! Salsa20 on sixteen blocks at once, one in each lane: word `i` of all blocks is one vector.
#![expect(
    clippy::needless_range_loop,
    reason = "some builds do not unroll `zip`, and keep its arrays on the stack"
)]

use core::arch::x86_64::*;
use core::hint::black_box;

use super::transpose::{all, quarters, whole};
use crate::crypto::kernel::Places;
use crate::crypto::kernel::common::Common;
use crate::crypto::kernel::many::LANES;
use crate::crypto::kernel::memory::{load_part, load_words512, load512, store_part, store512};
use crate::crypto::kernel::words::{self, Block, CONSTANTS, key_words, split};

pub(super) type Words = [__m512i; LANES];

/// The length of sixteen blocks, in bytes.
pub(super) const CHUNK: usize = 64 * LANES;

/// Returns the initial state of sixteen blocks.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn start(key: &[u8; 32], nonce: [__m512i; 2], counter: [__m512i; 2]) -> Words {
    let [k0, k1, k2, k3, k4, k5, k6, k7] = spread(key_words(key));
    let [x0, x1, x2, x3] = spread(CONSTANTS);
    let ([n0, n1], [c0, c1]) = (nonce, counter);
    [x0, k0, k1, k2, k3, x1, n0, n1, c0, c1, x2, k4, k5, k6, k7, x3]
}

/// Returns each word in all lanes. A loop: `map` is not always inlined where features differ.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn spread<const N: usize>(words: [u32; N]) -> [__m512i; N] {
    let mut out = [_mm512_setzero_si512(); N];
    for i in 0..N {
        out[i] = _mm512_set1_epi32(words[i].cast_signed());
    }
    out
}

/// Reloads that state from memory, or the compiler would keep all its earlier results in registers or the frame.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(super) fn start_again(key: &[u8; 32], nonce: [__m512i; 2], counter: [__m512i; 2]) -> Words {
    start(black_box(key), nonce, counter)
}

/// `x ^ ((y + z) <<< left)`
macro_rules! turn {
    ($x:expr, $left:literal, $y:expr, $z:expr) => {
        _mm512_xor_si512($x, _mm512_rol_epi32::<$left>(_mm512_add_epi32($y, $z)))
    };
}

/// The same in places that do not depend on each other.
macro_rules! step {
    ($x:ident, $left:literal, $([$to:literal, $y:literal, $z:literal]),*) => {
        $($x[$to] = turn!($x[$to], $left, $x[$y], $x[$z]);)*
    };
}

#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn double_round(x: &mut Words) {
    columns(x);
    rows(x);
}

#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(super) fn columns(x: &mut Words) {
    step!(x, 7, [4, 0, 12], [9, 5, 1], [14, 10, 6], [3, 15, 11]);
    step!(x, 9, [8, 4, 0], [13, 9, 5], [2, 14, 10], [7, 3, 15]);
    step!(x, 13, [12, 8, 4], [1, 13, 9], [6, 2, 14], [11, 7, 3]);
    step!(x, 18, [0, 12, 8], [5, 1, 13], [10, 6, 2], [15, 11, 7]);
}

#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(super) fn rows(x: &mut Words) {
    step!(x, 7, [1, 0, 3], [6, 5, 4], [11, 10, 9], [12, 15, 14]);
    step!(x, 9, [2, 1, 0], [7, 6, 5], [8, 11, 10], [13, 12, 15]);
    step!(x, 13, [3, 2, 1], [4, 7, 6], [9, 8, 11], [14, 13, 12]);
    step!(x, 18, [0, 3, 2], [5, 4, 7], [10, 9, 8], [15, 14, 13]);
}

/// Returns the sixteen blocks after their first double round.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(super) fn begun(common: &Common, counter: __m512i) -> Words {
    // From memory, as in `start_again`.
    let common = black_box(common);
    let mut x = spread(common.x);
    let [column4, row8, row12] = spread([common.column4, common.row8, common.row12]);
    x[8] = _mm512_xor_si512(x[8], counter);
    x[12] = turn!(x[12], 13, x[8], column4);
    x[0] = turn!(x[0], 18, x[12], x[8]);
    x[8] = _mm512_xor_si512(x[8], row8);
    x[12] = _mm512_xor_si512(x[12], row12);
    step!(x, 7, [1, 0, 3]);
    step!(x, 9, [2, 1, 0], [13, 12, 15]);
    step!(x, 13, [3, 2, 1], [9, 8, 11], [14, 13, 12]);
    step!(x, 18, [0, 3, 2], [10, 9, 8], [15, 14, 13]);
    x
}

#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn rounds(mut x: Words) -> Words {
    for _ in 0..10 {
        double_round(&mut x);
    }
    x
}

/// Returns counters from `first` on, as their low and high words.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(super) fn counters(first: u64) -> [__m512i; 2] {
    let ones = _mm512_set1_epi64(first.cast_signed());
    halves(
        _mm512_add_epi64(ones, _mm512_setr_epi64(0, 1, 2, 3, 4, 5, 6, 7)),
        _mm512_add_epi64(ones, _mm512_setr_epi64(8, 9, 10, 11, 12, 13, 14, 15)),
    )
}

/// Returns the low and the high words of sixteen numbers.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn halves(first: __m512i, second: __m512i) -> [__m512i; 2] {
    let even = _mm512_setr_epi32(0, 2, 4, 6, 8, 10, 12, 14, 16, 18, 20, 22, 24, 26, 28, 30);
    let odd = _mm512_setr_epi32(1, 3, 5, 7, 9, 11, 13, 15, 17, 19, 21, 23, 25, 27, 29, 31);
    [_mm512_permutex2var_epi32(first, even, second), _mm512_permutex2var_epi32(first, odd, second)]
}

/// The same, from memory.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn halves_of(numbers: &[u64; LANES]) -> [__m512i; 2] {
    match numbers.as_chunks::<8>().0 {
        [first, second] => halves(load_words512(first), load_words512(second)),
        _ => [_mm512_setzero_si512(); 2],
    }
}

/// Sixteen pending blocks, stored word by word.
///
/// The shuffles, loads and stores after the rounds leave the adders idle, so they run during the rounds of the next
/// sixteen blocks. The type is aligned because a vector that spans two cache lines takes twice as long.
#[repr(align(64))]
pub(super) struct Waiting([[u8; 64]; LANES]);

/// Computes blocks 1 to 16, and block 0 in parallel on the integer units. Passing them to `call`, the sixteen word by
/// word, gives each copy of this function a single caller and keeps them in registers.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn beside<Z, T>(
    key: &[u8; 32],
    suffix: &[u8; 8],
    zero: impl FnOnce(Block) -> Z,
    call: impl FnOnce(Z, Words) -> T,
) -> T {
    let (nonce, counters) = (nonce(suffix), counters(1));
    let mut x = start(key, nonce, counters);
    let mut beside = Block::from(words::start(key, suffix));
    for _ in 0..10 {
        double_round(&mut x);
        beside.double_round();
    }
    call(zero(beside), sum(x, start_again(key, nonce, counters)))
}

/// Computes block 0 and the pending blocks 1 to 16.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(super) fn first(key: &[u8; 32], suffix: &[u8; 8], zero: &mut [u8; 64]) -> Waiting {
    beside(key, suffix, |block| block.finish(zero), |(), words| wait(words))
}

/// Returns what `zero` makes of block 0, and blocks 1 to 16 in registers.
///
/// Each caller's closure gives it a copy of its own. A shared one is not inlined and returns its blocks through memory.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(super) fn near<Z>(
    key: &[u8; 32],
    suffix: &[u8; 8],
    zero: impl FnOnce(Block) -> Z,
) -> (Z, [__m512i; LANES]) {
    beside(key, suffix, zero, |zero, words| (zero, all(words)))
}

/// XORs the stream into `data` from byte `at`. The pending blocks start at `counter`. Calls `encrypted` along the way
/// with all of `data` and the length that is done.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(super) fn apply(
    key: &[u8; 32],
    suffix: &[u8; 8],
    mut counter: u64,
    waiting: &mut Waiting,
    data: &mut [u8],
    mut at: usize,
    mut encrypted: impl FnMut(&[u8], usize),
) {
    let nonce = nonce(suffix);
    let common = (data.len() - at > 2 * CHUNK).then(|| Common::new(key, suffix));
    while data.len() - at > CHUNK
        && let Some(chunk) = data[at..].first_chunk_mut()
    {
        counter = counter.wrapping_add(LANES as u64);
        let counters = counters(counter);
        let mut x = match &common {
            Some(common) if counter < Common::END - LANES as u64 => begun(common, counters[0]),
            _ => {
                let mut x = start_again(key, nonce, counters);
                double_round(&mut x);
                x
            }
        };
        for words in waiting.0.as_chunks_mut::<4>().0 {
            double_round(&mut x);
            to_quarters(words);
        }
        for j in 0..4 {
            double_round(&mut x);
            to_blocks(&waiting.0, j, chunk);
        }
        double_round(&mut x);
        *waiting = wait(sum(x, start_again(key, nonce, counters)));
        // The compiler would keep them in registers too, and so in the frame.
        black_box(&mut *waiting);
        at += CHUNK;
        encrypted(data, at);
    }
    waiting.0.as_chunks_mut().0.iter_mut().for_each(|words| to_quarters(words));
    xor_blocks(&waiting.0, &mut data[at..]);
}

/// XORs the stream from block `counter` onward into `data`.
#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(in crate::crypto::kernel) fn stream(
    key: &[u8; 32],
    suffix: &[u8; 8],
    counter: u64,
    data: &mut [u8],
) {
    if data.is_empty() {
        return;
    }
    let (nonce, counters) = (nonce(suffix), counters(counter));
    let x = rounds(start(key, nonce, counters));
    let mut waiting = wait(sum(x, start_again(key, nonce, counters)));
    apply(key, suffix, counter, &mut waiting, data, 0, |_, _| {});
}

/// Adds the blocks' initial state.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(super) fn sum(mut x: Words, start: Words) -> Words {
    for i in 0..LANES {
        x[i] = _mm512_add_epi32(x[i], start[i]);
    }
    x
}

#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn wait(words: Words) -> Waiting {
    let mut waiting = Waiting([[0; 64]; LANES]);
    for i in 0..LANES {
        store512(&mut waiting.0[i], words[i]);
    }
    waiting
}

/// Turns words 4·i … 4·i + 3 of all blocks into quarters of blocks.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn to_quarters(words: &mut [[u8; 64]; 4]) {
    let quarters =
        quarters([load512(&words[0]), load512(&words[1]), load512(&words[2]), load512(&words[3])]);
    for (bytes, quarter) in words.iter_mut().zip(quarters) {
        store512(bytes, quarter);
    }
}

/// XORs the blocks j, 4 + j, 8 + j, 12 + j into `data`.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn to_blocks(quarters: &[[u8; 64]; LANES], j: usize, data: &mut [u8; CHUNK]) {
    let blocks = blocks(quarters, j);
    for i in 0..4 {
        let bytes = &mut data.as_chunks_mut().0[4 * i + j];
        store512(bytes, _mm512_xor_si512(load512(bytes), blocks[i]));
    }
}

#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn blocks(quarters: &[[u8; 64]; LANES], j: usize) -> [__m512i; 4] {
    whole([
        load512(&quarters[j]),
        load512(&quarters[4 + j]),
        load512(&quarters[8 + j]),
        load512(&quarters[12 + j]),
    ])
}

/// XORs the blocks into `data`, which is no longer than they are.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn xor_blocks(quarters: &[[u8; 64]; LANES], data: &mut [u8]) {
    let (chunks, rest) = data.as_chunks_mut::<64>();
    let len = chunks.len();
    for j in 0..4 {
        for (i, block) in (j..).step_by(4).zip(blocks(quarters, j)) {
            if let Some(bytes) = chunks.get_mut(i) {
                store512(bytes, _mm512_xor_si512(load512(bytes), block));
            } else if i == len && !rest.is_empty() {
                store_part(rest, _mm512_xor_si512(load_part(rest), block));
            }
        }
    }
}

/// Computes the blocks at sixteen positions, even if fewer are needed.
#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(in crate::crypto::kernel) fn at(
    key: &[u8; 32],
    places: &Places<LANES>,
    _used: usize,
    out: &mut [[u8; 64]; LANES],
) {
    let (nonces, counters) = (halves_of(&places.nonces), halves_of(&places.counters));
    let x = rounds(start(key, nonces, counters));
    let words = sum(x, start_again(key, nonces, counters));
    for (out, block) in out.iter_mut().zip(all(words)) {
        store512(out, block);
    }
}

#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(super) fn nonce(suffix: &[u8; 8]) -> [__m512i; 2] {
    spread(split(u64::from_le_bytes(*suffix)))
}
