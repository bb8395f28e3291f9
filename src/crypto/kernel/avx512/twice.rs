//! Salsa20 on thirty-two blocks at once: two passes of [`lanes`](super::lanes) that alternate round by round.
//!
//! If a vector step takes two cycles, the four quarter-rounds of one pass keep only half of the vector units busy.

use core::arch::x86_64::*;

use super::lanes::{CHUNK, begun, columns, low_counters, nonce, rows, start_again, sum};
use super::transpose::all;
use crate::crypto::kernel::common::Common;
use crate::crypto::kernel::many::LANES;
use crate::crypto::kernel::memory::{load_part, load512, store_part, store512};

/// XORs the stream from block `counter` onward into `data`.
#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
pub(in crate::crypto::kernel) fn stream(
    key: &[u8; 32],
    suffix: &[u8; 8],
    mut counter: u64,
    mut data: &mut [u8],
) {
    let mut common = None;
    while data.len() > CHUNK && counter <= Common::END - 2 * LANES as u64 {
        let (chunk, rest) = data.split_at_mut(data.len().min(2 * CHUNK));
        passes(common.get_or_insert_with(|| Common::new(key, suffix)), key, suffix, counter, chunk);
        (counter, data) = (counter + 2 * LANES as u64, rest);
    }
    super::stream(key, suffix, counter, data);
}

/// XORs thirty-two blocks into `data`, which is longer than sixteen.
#[inline(never)]
#[target_feature(enable = "avx512f,avx512bw,avx512vl")]
fn passes(common: &Common, key: &[u8; 32], suffix: &[u8; 8], counter: u64, data: &mut [u8]) {
    let Some((first, second)) = data.split_first_chunk_mut::<CHUNK>() else { return };
    let (low, next) = (low_counters(counter), low_counters(counter + LANES as u64));
    let (mut x, mut y, high) = (begun(common, low), begun(common, next), _mm512_setzero_si512());
    for _ in 1..10 {
        columns(&mut x);
        columns(&mut y);
        rows(&mut x);
        rows(&mut y);
    }
    let blocks = all(sum(x, start_again(key, nonce(suffix), [low, high])));
    for (bytes, block) in first.as_chunks_mut::<64>().0.iter_mut().zip(blocks) {
        store512(bytes, _mm512_xor_si512(load512(bytes), block));
    }
    let (chunks, part) = second.as_chunks_mut::<64>();
    let (mut chunks, mut stream) = (chunks.iter_mut(), _mm512_setzero_si512());
    for block in all(sum(y, start_again(key, nonce(suffix), [next, high]))) {
        stream = block;
        let Some(chunk) = chunks.next() else { break };
        store512(chunk, _mm512_xor_si512(load512(chunk), stream));
    }
    if !part.is_empty() {
        store_part(part, _mm512_xor_si512(load_part(part), stream));
    }
}
