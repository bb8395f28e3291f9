//! Salsa20's matrix in words, and one block of it on ordinary integers.

/// "expand 32-byte k"
pub(super) const CONSTANTS: [u32; 4] = [0x6170_7865, 0x3320_646e, 0x7962_2d32, 0x6b20_6574];

/// Returns the words of a key.
#[inline(always)]
pub(super) fn key_words(key: &[u8; 32]) -> [u32; 8] {
    let word = |i: usize| u32::from_le_bytes(key.as_chunks().0[i]);
    [word(0), word(1), word(2), word(3), word(4), word(5), word(6), word(7)]
}

/// Returns the low and the high word.
#[inline(always)]
#[expect(clippy::cast_possible_truncation, reason = "the low word is meant")]
pub(super) const fn split(x: u64) -> [u32; 2] {
    [x as u32, (x >> 32) as u32]
}

/// Returns the words that block 0 starts from.
#[inline(always)]
pub(super) fn start(key: &[u8; 32], suffix: &[u8; 8]) -> [u32; 16] {
    let [n0, n1] = split(u64::from_le_bytes(*suffix));
    with_input(key, [n0, n1, 0, 0])
}

#[inline(always)]
fn with_input(key: &[u8; 32], [n0, n1, n2, n3]: [u32; 4]) -> [u32; 16] {
    let [x0, x1, x2, x3] = CONSTANTS;
    let [k0, k1, k2, k3, k4, k5, k6, k7] = key_words(key);
    [x0, k0, k1, k2, k3, x1, n0, n1, n2, n3, x2, k4, k5, k6, k7, x3]
}

/// `(y + z) <<< left`
#[inline(always)]
pub(super) const fn turned(y: u32, z: u32, left: u32) -> u32 {
    y.wrapping_add(z).rotate_left(left)
}

#[inline(always)]
pub(super) fn quarter(x: &mut [u32; 16], [a, b, c, d]: [usize; 4]) {
    x[b] ^= turned(x[a], x[d], 7);
    x[c] ^= turned(x[b], x[a], 9);
    x[d] ^= turned(x[c], x[b], 13);
    x[a] ^= turned(x[d], x[c], 18);
}

/// A block while its rounds run beside those of other blocks in vectors.
pub(super) struct Block {
    pub(super) start: [u32; 16],
    pub(super) x: [u32; 16],
}

impl Block {
    /// Returns the block that starts from these words.
    #[inline(always)]
    pub(super) const fn from(start: [u32; 16]) -> Self {
        Self { start, x: start }
    }

    /// Runs one of the ten double rounds.
    #[inline(always)]
    pub(super) fn double_round(&mut self) {
        let x = &mut self.x;
        quarter(x, [0, 4, 8, 12]);
        quarter(x, [5, 9, 13, 1]);
        quarter(x, [10, 14, 2, 6]);
        quarter(x, [15, 3, 7, 11]);
        quarter(x, [0, 1, 2, 3]);
        quarter(x, [5, 6, 7, 4]);
        quarter(x, [10, 11, 8, 9]);
        quarter(x, [15, 12, 13, 14]);
    }

    /// Runs all ten double rounds, with few jumps.
    #[inline(always)]
    fn rounds(&mut self) {
        for _ in 0..2 {
            self.double_round();
            self.double_round();
            self.double_round();
            self.double_round();
            self.double_round();
        }
    }

    /// Returns the block as four little-endian numbers. Unlike its bytes they stay in registers: a load that spans
    /// several stored words has to wait until those reach the cache.
    #[inline(always)]
    pub(super) fn quarters(&self) -> [u128; 4] {
        let word = |i: usize| u128::from(self.x[i].wrapping_add(self.start[i])) << (i % 4 * 32);
        let quarter = |i| word(i) | word(i + 1) | word(i + 2) | word(i + 3);
        [quarter(0), quarter(4), quarter(8), quarter(12)]
    }

    /// The block's bytes.
    #[inline(always)]
    pub(super) fn finish(self, out: &mut [u8; 64]) {
        let words = self.x.iter().zip(&self.start);
        for (out, (x, start)) in out.as_chunks_mut::<4>().0.iter_mut().zip(words) {
            *out = x.wrapping_add(*start).to_le_bytes();
        }
    }
}

/// Computes the block at `counter`; `start` is its initial state without the counter.
#[inline(never)]
pub(super) fn block(start: &[u32; 16], counter: u64, out: &mut [u8; 64]) {
    let mut start = *start;
    [start[8], start[9]] = split(counter);
    let mut block = Block::from(start);
    block.rounds();
    block.finish(out);
}

/// `HSalsa20(key, input)`: the output of the rounds at the positions of constants and input.
#[inline(always)]
pub(super) fn derive(key: &[u8; 32], input: &[u8; 16], out: &mut [u8; 32]) {
    let mut words = [0; 4];
    for (word, bytes) in words.iter_mut().zip(input.as_chunks::<4>().0) {
        *word = u32::from_le_bytes(*bytes);
    }
    let mut block = Block::from(with_input(key, words));
    block.rounds();
    let places = [0, 5, 10, 15, 6, 7, 8, 9];
    for (bytes, place) in out.as_chunks_mut::<4>().0.iter_mut().zip(places) {
        *bytes = block.x[place].to_le_bytes();
    }
}

/// Like [`derive`], but returns the subkey.
#[inline(always)]
pub(super) fn derived(key: &[u8; 32], input: &[u8; 16]) -> [u8; 32] {
    let mut subkey = [0; 32];
    derive(key, input, &mut subkey);
    subkey
}

/// XORs `stream` into `data`, up to the shorter length.
#[inline(always)]
pub(super) fn xor(data: &mut [u8], stream: &[u8]) {
    for (byte, stream) in data.iter_mut().zip(stream) {
        *byte ^= stream;
    }
}

/// XORs the quarters of blocks into the beginning of `data`, and returns the rest.
#[inline(always)]
pub(super) fn xor_quarters<'a>(mut data: &'a mut [u8], stream: &[u128]) -> &'a mut [u8] {
    for quarter in stream {
        if data.len() < 16 {
            xor(data, &quarter.to_le_bytes());
            return &mut [];
        }
        let (bytes, rest) = data.split_at_mut(16);
        if let Some(bytes) = bytes.first_chunk_mut() {
            *bytes = (u128::from_le_bytes(*bytes) ^ quarter).to_le_bytes();
        }
        data = rest;
    }
    data
}

/// XORs a block into the beginning of `data`, up to the shorter length.
#[inline(always)]
pub(super) fn xor_block(data: &mut [u8], block: &[u8; 64]) {
    let ([half, other], _) = block.as_chunks::<32>() else { return };
    if let Some(data) = data.first_chunk_mut() {
        xor_whole(data, block);
    } else if let Some((data, rest)) = data.split_first_chunk_mut() {
        xor_whole(data, half);
        if !rest.is_empty() {
            xor(rest, other);
        }
    } else {
        xor(data, half);
    }
}

/// XORs `stream` into `data`.
#[inline(always)]
pub(super) fn xor_whole<const N: usize>(data: &mut [u8; N], stream: &[u8; N]) {
    // Work on a copy, because a possible overlap would force byte-by-byte code.
    let mut sum = *data;
    for (byte, stream) in sum.iter_mut().zip(stream) {
        *byte ^= stream;
    }
    *data = sum;
}
