//! Many messages under one subkey: the lanes hold blocks of different messages.
//!
//! Messages come in groups of as many as there are lanes. The first pass computes block 0 of each, whose first half is
//! its authenticator's key. The kernel can then authenticate them, eight at once. The other blocks take one of three
//! ways:
//!
//! - In a full group of short messages, each block that all of them have gets a pass, with one message in each lane.
//! - Runs of one message's blocks that fill the lanes get passes of their own.
//! - The remaining blocks share passes, in their order.

use core::ops::Range;

use super::words::{xor, xor_whole};
use super::{Message, Places};
use crate::crypto::TAG_LEN;
use crate::crypto::verdict::equal;

/// Blocks that one pass makes, and messages in a group.
pub(super) const LANES: usize = 16;
/// Messages that are authenticated at once.
pub(super) const ABREAST: usize = 8;
/// The minimum number of useful blocks for a message to get a pass of its own.
const FILLED: usize = 12;

/// The operations that a kernel provides for batches.
pub(super) trait Lanes: Copy {
    /// The blocks at the first `used` places.
    fn blocks(
        self,
        key: &[u8; 32],
        places: &Places<LANES>,
        used: usize,
        out: &mut [[u8; 64]; LANES],
    );

    /// XORs the stream from block `counter` onward into `data`.
    fn apply(self, key: &[u8; 32], suffix: &[u8; 8], counter: u64, data: &mut [u8]);

    /// XORs a block into the beginning of `data`, up to the shorter length.
    fn xor(self, data: &mut [u8], block: &[u8; 64]);

    /// The tags of at most eight texts, each under the one-time key that its block begins with.
    fn macs(self, keys: &[[u8; 64]; ABREAST], texts: &[&[u8]], tags: &mut [[u8; TAG_LEN]; ABREAST]);
}

/// The operation to apply to the messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Seal,
    Open,
}

/// Blocks that each fill one cache line, because a vector that spans two is slower.
#[repr(align(64))]
struct Aligned<T>(T);

/// Seals or opens all `messages`.
#[inline(always)]
pub(super) fn run<L: Lanes>(
    lanes: L,
    way: Direction,
    key: &[u8; 32],
    messages: &mut [Message<'_>],
) {
    let mut pass = Pass::new();
    let Aligned([firsts, stream]) = &mut Aligned([[[0; 64]; LANES]; 2]);
    for group in messages.chunks_mut(LANES) {
        let (mut shortest, mut longest) = (usize::MAX, 0);
        for (nonce, message) in pass.places.nonces.iter_mut().zip(&mut *group) {
            // A message shorter than a tag wastes its lane.
            let len = message.sealed.len();
            (*nonce, message.right) = (u64::from_le_bytes(message.suffix), len >= TAG_LEN);
            (shortest, longest) = (shortest.min(len), longest.max(len));
        }
        (pass.places.counters, pass.used) = ([0; LANES], group.len());
        let even = if group.len() == LANES && last(longest) < FILLED { last(shortest) } else { 0 };
        let next = if even == last(longest) { group.len() } else { 0 };
        let mut shared = Shared { even, next, suffix: [0; 8], blocks: 0..0 };
        pass.fill(&mut shared, group);
        // Blocks 0 of the group, and what else there is room for.
        lanes.blocks(key, &pass.places, pass.used, firsts);
        if way == Direction::Open {
            authenticate(lanes, firsts, group, |tag, made| equal(tag, made));
        }
        each_right(group, firsts, xor_head);
        pass.finish(lanes, firsts, group.len(), group);
        for block in 1..even + 1 {
            pass.places.counters = [block as u64; LANES];
            lanes.blocks(key, &pass.places, LANES, stream);
            each_right(group, stream, |sealed, stream| xor_at(lanes, sealed, block, stream));
        }
        if last(longest) >= FILLED {
            for message in group.iter_mut().filter(|message| message.right) {
                apply_unshared(lanes, key, message);
            }
        }
        while pass.fill(&mut shared, group) {
            lanes.blocks(key, &pass.places, pass.used, stream);
            pass.finish(lanes, stream, 0, group);
        }
        if way == Direction::Seal {
            authenticate(lanes, firsts, group, |tag, made| {
                *tag = made;
                true
            });
        }
    }
}

/// Returns the number of the last block of a message that has `len` bytes with its tag.
#[inline(always)]
const fn last(len: usize) -> usize {
    (len + 31 - TAG_LEN) / 64
}

/// Passes each message that is right so far to `call`, with the block in its lane.
#[inline(always)]
fn each_right(group: &mut [Message<'_>], blocks: &[[u8; 64]], call: impl Fn(&mut [u8], &[u8; 64])) {
    // With `zip`, the loop computes both addresses from an index, again and again.
    let mut blocks = blocks.iter();
    for message in group {
        let Some(block) = blocks.next() else { break };
        if message.right {
            call(message.sealed, block);
        }
    }
}

/// Applies the second half of block 0 to a message.
#[inline(always)]
fn xor_head(sealed: &mut [u8], first: &[u8; 64]) {
    let head = sealed.get_mut(TAG_LEN..TAG_LEN + 32).and_then(|head| head.first_chunk_mut::<32>());
    match (head, first.last_chunk()) {
        (Some(head), Some(stream)) => xor_whole(head, stream),
        _ => xor(&mut sealed[TAG_LEN..], &first[32..]),
    }
}

/// Applies a later block to a message.
#[inline(always)]
fn xor_at<L: Lanes>(lanes: L, sealed: &mut [u8], block: usize, stream: &[u8; 64]) {
    lanes.xor(&mut sealed[TAG_LEN + 64 * block - 32..], stream);
}

/// Applies the blocks that get passes of their own to a message.
#[inline(always)]
fn apply_unshared<L: Lanes>(lanes: L, key: &[u8; 32], message: &mut Message<'_>) {
    let (start, len) = (TAG_LEN + 32, message.sealed.len());
    let end = len.min(start + 64 * unshared(last(len)));
    if let Some(body @ [_, ..]) = message.sealed.get_mut(start..end) {
        lanes.apply(key, &message.suffix, 1, body);
    }
}

/// Passes each message's computed and expected tags to `call`, which returns `true` if the message is authentic.
#[inline(always)]
fn authenticate<L: Lanes>(
    lanes: L,
    firsts: &[[u8; 64]; LANES],
    group: &mut [Message<'_>],
    call: impl Fn(&mut [u8; TAG_LEN], [u8; TAG_LEN]) -> bool,
) {
    for (part, keys) in group.chunks_mut(ABREAST).zip(firsts.as_chunks::<ABREAST>().0) {
        let mut tags = [[0; TAG_LEN]; ABREAST];
        let mut texts: [&[u8]; ABREAST] = [&[]; ABREAST];
        for (text, message) in texts.iter_mut().zip(&*part) {
            *text = message.sealed.get(TAG_LEN..).unwrap_or_default();
        }
        lanes.macs(keys, &texts[..part.len()], &mut tags);
        for (message, made) in part.iter_mut().zip(&tags) {
            message.right = match message.sealed.first_chunk_mut() {
                Some(tag) => call(tag, *made),
                None => false,
            };
        }
    }
}

/// Returns the number of blocks after block 0 that get passes of their own, in a message that ends with block `last`.
#[inline(always)]
const fn unshared(last: usize) -> usize {
    let over = last % LANES;
    if over >= FILLED { last } else { last - over }
}

/// The shared blocks of a group that have no lane yet.
struct Shared {
    /// The number of blocks after block 0 for which each message keeps its lane.
    even: usize,
    /// The first message that has not been looked at.
    next: usize,
    /// The nonce and the remaining blocks of the message before it.
    suffix: [u8; 8],
    blocks: Range<usize>,
}

/// The lanes of one pass.
struct Pass {
    places: Places<LANES>,
    /// The message that each lane belongs to.
    owners: [usize; LANES],
    used: usize,
}

impl Pass {
    const fn new() -> Self {
        Self {
            places: Places { nonces: [0; LANES], counters: [0; LANES] },
            owners: [0; LANES],
            used: 0,
        }
    }

    #[inline(always)]
    fn set(&mut self, lane: usize, at: usize, block: usize, suffix: [u8; 8]) {
        self.places.nonces[lane] = u64::from_le_bytes(suffix);
        self.places.counters[lane] = block as u64;
        self.owners[lane] = at;
    }

    /// Fills the remaining lanes, and returns `true` if any is used.
    #[inline(always)]
    fn fill(&mut self, shared: &mut Shared, group: &[Message<'_>]) -> bool {
        let mut lane = self.used;
        while lane < LANES {
            if let Some(block) = shared.blocks.next() {
                self.set(lane, shared.next - 1, block, shared.suffix);
                lane += 1;
            } else if let Some(Message { suffix, sealed, .. }) = group.get(shared.next) {
                let last = last(sealed.len());
                shared.blocks = shared.even + unshared(last) + 1..last + 1;
                (shared.next, shared.suffix) = (shared.next + 1, *suffix);
            } else {
                break;
            }
        }
        self.used = lane;
        lane > 0
    }

    /// Applies the blocks starting at lane `from` to their messages, and starts a new pass.
    #[inline(always)]
    #[expect(clippy::cast_possible_truncation, reason = "it was the number of a block in memory")]
    fn finish<L: Lanes>(
        &mut self,
        lanes: L,
        stream: &[[u8; 64]; LANES],
        from: usize,
        group: &mut [Message<'_>],
    ) {
        for (lane, stream) in (from..self.used.min(LANES)).zip(&stream[from..]) {
            let (at, block) = (self.owners[lane], self.places.counters[lane] as usize);
            if group[at].right {
                xor_at(lanes, group[at].sealed, block, stream);
            }
        }
        self.used = 0;
    }
}
