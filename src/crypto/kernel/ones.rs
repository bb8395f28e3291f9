//! The substitute for `fours` on architectures that need not have vectors: one block after the other.

use super::Places;
use super::many::LANES;
use super::words::{block, start, xor_whole};

/// Number of blocks that [`first`] makes.
pub(super) const FIRST: usize = 1;
/// Length of a pass, in bytes.
pub(super) const PASS: usize = 64;
/// The minimum number of messages at which sharing passes pays off: it never does.
pub(super) const BATCH: Option<usize> = None;

/// Returns block 0.
#[inline]
pub(super) fn first(start: &[u32; 16]) -> [[u8; 64]; FIRST] {
    let mut out = [[0; 64]];
    apply(start, 0, &mut out);
    out
}

/// XORs the stream from block `counter` onward into `data`.
#[inline]
pub(super) fn apply(start: &[u32; 16], counter: u64, data: &mut [[u8; PASS]]) {
    for (data, counter) in data.iter_mut().zip(counter..) {
        let mut stream = [0; 64];
        block(start, counter, &mut stream);
        xor_whole(data, &stream);
    }
}

/// Computes the blocks at the first `used` of sixteen places.
pub(super) fn at(key: &[u8; 32], places: &Places<LANES>, used: usize, out: &mut [[u8; 64]; LANES]) {
    for ((out, nonce), counter) in out.iter_mut().zip(places.nonces).zip(places.counters).take(used)
    {
        block(&start(key, &nonce.to_le_bytes()), counter, out);
    }
}
