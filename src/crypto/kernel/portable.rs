//! The kernel for every processor: blocks on integers, and four at once where the architecture has vectors
//! in any case.

use super::common::Common;
use super::many::{self, ABREAST, Direction, LANES, Lanes};
use super::words::{self, block, derived, xor, xor_block, xor_quarters, xor_whole};
use super::{Call, Message, Places, Poly64, fours};
use crate::crypto::TAG_LEN;
use crate::crypto::verdict::equal;

/// The maximum length at which a message takes two blocks, in bytes: the first half of block 0 is the authenticator's.
pub(super) const SHORT: usize = 2 * 64 - 32;

/// Returns the maximum stack use of a call, in bytes.
pub(super) const fn depth(call: Call) -> usize {
    match call {
        // Others have larger frames.
        _ if cfg!(not(any(target_arch = "x86_64", target_arch = "aarch64"))) => 2560,
        // With twice the registers, less is spilled.
        Call::Seal(..=SHORT) | Call::Open(..=SHORT) if cfg!(target_arch = "aarch64") => 1024,
        Call::Seal(_) | Call::Open(_) if cfg!(target_arch = "aarch64") => 1536,
        Call::Derive | Call::Seal(..=SHORT) | Call::Open(..=SHORT) => 1280,
        Call::Seal(_) | Call::Open(_) => 2048,
        Call::Many(_) => 6144,
    }
}

pub(super) use super::words::derive;

/// Seals `data` under a subkey.
pub(super) fn seal(key: &[u8; 32], suffix: &[u8; 8], data: &mut [u8]) -> [u8; TAG_LEN] {
    match data.len() {
        ..=SHORT => seal_short(key, suffix, data),
        _ => Stream::new(key, suffix).seal(data),
    }
}

/// Opens `data` under a subkey if the tag is authentic.
pub(super) fn open(key: &[u8; 32], suffix: &[u8; 8], tag: &[u8; TAG_LEN], data: &mut [u8]) -> bool {
    match data.len() {
        ..=SHORT => open_short(key, suffix, tag, data),
        _ => Stream::new(key, suffix).open(tag, data),
    }
}

/// Seals `data` under the subkey of `key` and `prefix`.
#[inline(never)]
pub(super) fn derive_seal(
    key: &[u8; 32],
    prefix: &[u8; 16],
    suffix: &[u8; 8],
    data: &mut [u8],
) -> [u8; TAG_LEN] {
    seal(&derived(key, prefix), suffix, data)
}

/// Opens `data` under the subkey of `key` and `prefix` if the tag is authentic.
#[inline(never)]
pub(super) fn derive_open(
    key: &[u8; 32],
    prefix: &[u8; 16],
    suffix: &[u8; 8],
    tag: &[u8; TAG_LEN],
    data: &mut [u8],
) -> bool {
    open(&derived(key, prefix), suffix, tag, data)
}

/// Seals each of `messages` under a subkey.
pub(super) fn seal_many(key: &[u8; 32], messages: &mut [Message<'_>]) {
    if fours::BATCH.is_some_and(|least| messages.len() >= least) {
        return Batch.run(Direction::Seal, key, messages);
    }
    for message in messages {
        let parts = message.sealed.split_first_chunk_mut();
        message.right = parts.is_some();
        if let Some((tag, data)) = parts {
            *tag = seal(key, &message.suffix, data);
        }
    }
}

/// Opens each of `messages` under a subkey.
pub(super) fn open_many(key: &[u8; 32], messages: &mut [Message<'_>]) {
    if fours::BATCH.is_some_and(|least| messages.len() >= least) {
        return Batch.run(Direction::Open, key, messages);
    }
    for message in messages {
        let parts = message.sealed.split_first_chunk_mut();
        message.right = parts.is_some_and(|(tag, data)| open(key, &message.suffix, tag, data));
    }
}

/// Returns the tag of `data` under a one-time key.
#[cfg(any(test, nodeseal_fuzzing))]
pub(super) fn mac(key: &[u8; 32], data: &[u8]) -> [u8; TAG_LEN] {
    Poly64::from_key(key).tag(data)
}

#[inline(never)]
fn seal_short(key: &[u8; 32], suffix: &[u8; 8], data: &mut [u8]) -> [u8; TAG_LEN] {
    let common = Common::from(words::start(key, suffix));
    let [r, pad, stream @ ..] = common.block(0, true);
    let mut poly = Poly64::new(r, pad);
    let Some((head, rest @ [_, ..])) = data.split_first_chunk_mut::<32>() else {
        xor_quarters(data, &stream);
        return poly.tag(data);
    };
    xor_quarters(head, &stream);
    // This runs on the units that block 1 leaves idle.
    poly.update(head);
    xor_quarters(rest, &common.block(1, rest.len() > 32));
    poly.tag(rest)
}

#[inline(never)]
fn open_short(key: &[u8; 32], suffix: &[u8; 8], tag: &[u8; TAG_LEN], data: &mut [u8]) -> bool {
    let common = Common::from(words::start(key, suffix));
    let [r, pad, stream @ ..] = common.block(0, true);
    let right = equal(tag, Poly64::new(r, pad).tag(data));
    if right && let rest @ [_, ..] = xor_quarters(data, &stream) {
        xor_quarters(rest, &common.block(1, rest.len() > 32));
    }
    right
}

/// The operations for messages that share their passes.
#[derive(Clone, Copy)]
pub(super) struct Batch;

impl Batch {
    #[inline(never)]
    fn run(self, way: Direction, key: &[u8; 32], messages: &mut [Message<'_>]) {
        many::run(self, way, key, messages);
    }
}

impl Lanes for Batch {
    #[inline]
    fn blocks(
        self,
        key: &[u8; 32],
        places: &Places<LANES>,
        used: usize,
        out: &mut [[u8; 64]; LANES],
    ) {
        fours::at(key, places, used, out);
    }

    #[inline]
    fn apply(self, key: &[u8; 32], suffix: &[u8; 8], counter: u64, data: &mut [u8]) {
        Stream::new(key, suffix).apply_from(counter, data);
    }

    #[inline]
    fn xor(self, data: &mut [u8], block: &[u8; 64]) {
        xor_block(data, block);
    }

    #[inline]
    fn macs(
        self,
        keys: &[[u8; 64]; ABREAST],
        texts: &[&[u8]],
        tags: &mut [[u8; TAG_LEN]; ABREAST],
    ) {
        for ((tag, key), text) in tags.iter_mut().zip(keys).zip(texts) {
            *tag = authenticator(core::slice::from_ref(key)).tag(text);
        }
    }
}

/// The stream of a longer message.
struct Stream {
    /// The initial state of its blocks, without the counter.
    start: [u32; 16],
}

impl Stream {
    #[inline(always)]
    fn new(key: &[u8; 32], suffix: &[u8; 8]) -> Self {
        Self { start: words::start(key, suffix) }
    }

    #[inline(never)]
    fn seal(&self, data: &mut [u8]) -> [u8; TAG_LEN] {
        let first = fours::first(&self.start);
        self.apply(&first, data);
        authenticator(&first).tag(data)
    }

    #[inline(never)]
    fn open(&self, tag: &[u8; TAG_LEN], data: &mut [u8]) -> bool {
        let first = fours::first(&self.start);
        let right = equal(tag, authenticator(&first).tag(data));
        if right {
            self.apply(&first, data);
        }
        right
    }

    /// XORs the stream after the authenticator's key, which begins with `first`, into `data`.
    #[inline(always)]
    fn apply(&self, first: &[[u8; 64]], data: &mut [u8]) {
        let stream = &first.as_flattened()[32..];
        let (near, far) = data.split_at_mut(data.len().min(stream.len()));
        let (whole, rest) = near.as_chunks_mut::<64>();
        for (data, stream) in whole.iter_mut().zip(stream.as_chunks().0) {
            xor_whole(data, stream);
        }
        xor(rest, &stream[64 * whole.len()..]);
        if !far.is_empty() {
            self.apply_from(first.len() as u64, far);
        }
    }

    /// XORs the stream from block `counter` onward into `data`.
    #[inline(never)]
    fn apply_from(&self, counter: u64, data: &mut [u8]) {
        let (passes, rest) = data.as_chunks_mut();
        fours::apply(&self.start, counter, passes);
        let counter = counter + passes.as_flattened().len() as u64 / 64;
        if rest.len() > 64 {
            let mut stream = [[0; fours::PASS]];
            fours::apply(&self.start, counter, &mut stream);
            xor(rest, stream.as_flattened());
        } else if !rest.is_empty() {
            let mut stream = [0; 64];
            block(&self.start, counter, &mut stream);
            xor(rest, &stream);
        }
    }
}

/// Returns the authenticator whose key is the first half of block 0.
#[inline(always)]
fn authenticator(blocks: &[[u8; 64]]) -> Poly64 {
    let key = blocks.first().and_then(|zero| zero.first_chunk());
    key.map_or_else(|| Poly64::new(0, 0), Poly64::from_key)
}
