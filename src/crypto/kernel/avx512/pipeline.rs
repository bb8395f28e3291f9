//! The stream of one message, in passes of [`lanes`](super::lanes) that each finish the previous one.
#![expect(
    clippy::needless_range_loop,
    reason = "some builds do not unroll `zip`, and keep its arrays on the stack"
)]

use core::arch::x86_64::*;
use core::hint::black_box;

use super::lanes::{
    CHUNK, Words, begun, counters, double_round, low_counters, nonce, start, start_again, sum,
};
use super::transpose::{all, quarters, whole};
use crate::crypto::kernel::common::Common;
use crate::crypto::kernel::many::LANES;
use crate::crypto::kernel::memory::{load_part, load512, store_part, store512};
use crate::crypto::kernel::words::{self, Block};

/// The sixteen blocks from `counter` on after their first double round, and their counters. A function of this size
/// would not be inlined.
macro_rules! begin {
    ($common:expr, $key:ident, $nonce:ident, $counter:ident) => {
        match $common {
            Some(common) if $counter < Common::END - LANES as u64 => {
                let low = low_counters($counter);
                (begun(common, low), [low, _mm512_setzero_si512()])
            }
            _ => {
                let counters = counters($counter);
                let mut x = start_again($key, $nonce, counters);
                double_round(&mut x);
                (x, counters)
            }
        }
    };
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

/// XORs the stream from block 1 onward, where the pending blocks start, into `data` from byte 32. Calls `encrypted`
/// along the way with all of `data` and the length that is done.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(super) fn apply(
    key: &[u8; 32],
    suffix: &[u8; 8],
    waiting: &mut Waiting,
    data: &mut [u8],
    encrypted: impl FnMut(&[u8], usize),
) {
    let common = (data.len() > 32 + 2 * CHUNK).then(|| Common::new(key, suffix));
    apply_from((1, 32), key, nonce(suffix), common.as_ref(), waiting, data, encrypted);
}

/// Like [`apply`], from block `counter` and byte `at`.
#[inline]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn apply_from(
    (mut counter, mut at): (u64, usize),
    key: &[u8; 32],
    nonce: [__m512i; 2],
    common: Option<&Common>,
    waiting: &mut Waiting,
    data: &mut [u8],
    mut encrypted: impl FnMut(&[u8], usize),
) {
    while data.len() - at > CHUNK
        && let Some(chunk) = data[at..].first_chunk_mut()
    {
        counter = counter.wrapping_add(LANES as u64);
        let (mut x, counters) = begin!(common, key, nonce, counter);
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
    let nonce = nonce(suffix);
    let common = (data.len() > CHUNK).then(|| Common::new(key, suffix));
    let (mut x, counters) = begin!(common.as_ref(), key, nonce, counter);
    for _ in 1..10 {
        double_round(&mut x);
    }
    let mut waiting = wait(sum(x, start_again(key, nonce, counters)));
    apply_from((counter, 0), key, nonce, common.as_ref(), &mut waiting, data, |_, _| {});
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
