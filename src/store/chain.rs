//! The chain: a running SHA-256 over the heads of a segment's frames.
//!
//! A record is bound to its index, its era and the previous era, but these do not identify its
//! content: a log may rewrite an index in the same era, and may be rolled back. The state cell
//! therefore stores the chain of its segment, which pins the *set* of records. The chain needs no
//! key: a second record with the same tag cannot be made without the DEK, so the tag represents the
//! whole record. The chain does not protect against an attacker who has the DEK.

use core::fmt;

use sha2::{Digest, Sha256};

use super::format::{Chain, RECORD, RECORD_HEAD, STATE};
use crate::crypto::TAG_LEN;
use crate::length::wide;
use crate::seal::RECORD_OVERHEAD;
use crate::wal::RecordType;

const LABEL: &[u8] = b"nodeseal/v1/segment";
/// The number of bytes hashed per entry frame (kind, ids and tag). Less than one SHA-256 block.
const ENTRY: usize = 1 + RECORD_HEAD + TAG_LEN;
/// Replaces the kind and ids of an entry that follows its predecessor in the same era. Most entries
/// do, so the chain adds little to the cost of an append.
const NEXT: u8 = 0;

const WAITING: usize = 256;

/// The chain of a segment up to some frame:
/// `SHA-256("nodeseal/v1/segment" · segment number 8 · heads)`. An entry's head is `kind 1 · index
/// 8 · era 8 · era of the entry before 8 · its record's tag 16`, or only `0x00 · tag 16` if it has
/// the next index and the era of the segment's previous entry as both its era and its previous era.
/// The head of any other frame is `kind 1 · length 8 · data`. States and the CRC record have none.
#[derive(Clone)]
pub(super) struct Heads {
    hash: Sha256,
    /// Buffered input: hashing heads in batches halves the cost.
    waiting: [u8; WAITING],
    len: usize,
    /// The ids that are left out.
    next: [u8; RECORD_HEAD],
}

impl Heads {
    /// Starts the chain of segment `number`.
    pub(super) fn new(number: u64) -> Self {
        let hash = Sha256::new().chain_update(LABEL).chain_update(number.to_le_bytes());
        Self { hash, waiting: [0; WAITING], len: 0, next: [0; RECORD_HEAD] }
    }

    /// Adds an entry.
    pub(super) fn entry(&mut self, ids: &[u8; RECORD_HEAD], record: &[u8]) {
        let tag = record.get(RECORD_OVERHEAD - TAG_LEN..).and_then(<[u8]>::first_chunk);
        let tag = tag.unwrap_or(&[0; TAG_LEN]);
        if self.len + ENTRY > WAITING {
            self.flush();
        }
        if *ids == self.next {
            self.wait([NEXT]);
        } else {
            self.wait([RECORD.number().to_le_bytes()[0]]);
            self.wait(*ids);
        }
        self.wait(*tag);
        let (index, eras) = ids.split_at(8);
        let index = u64::from_le_bytes(index.try_into().unwrap_or_default()).wrapping_add(1);
        self.next[..8].copy_from_slice(&index.to_le_bytes());
        self.next[8..16].copy_from_slice(&eras[..8]);
        self.next[16..].copy_from_slice(&eras[..8]);
    }

    fn wait<const N: usize>(&mut self, bytes: [u8; N]) {
        if let Some(place) = self.waiting.get_mut(self.len..self.len + N) {
            place.copy_from_slice(&bytes);
            self.len += N;
        }
    }

    fn flush(&mut self) {
        self.hash.update(&self.waiting[..self.len]);
        self.len = 0;
    }

    /// Adds a frame that is no entry and whose data is `parts`, joined.
    pub(super) fn frame(&mut self, kind: RecordType, parts: &[&[u8]]) {
        if matches!(kind, RecordType::Crc | STATE) {
            return;
        }
        self.flush();
        let len: usize = parts.iter().map(|part| part.len()).sum();
        self.hash.update(&kind.number().to_le_bytes()[..1]);
        self.hash.update(wide(len).to_le_bytes());
        parts.iter().for_each(|part| self.hash.update(part));
    }

    /// Adds a frame as it was read.
    pub(super) fn stored(&mut self, kind: RecordType, data: &[u8]) {
        match data.split_first_chunk() {
            Some((ids, record)) if kind == RECORD => self.entry(ids, record),
            _ => self.frame(kind, &[data]),
        }
    }

    /// Returns the chain after the last frame.
    pub(super) fn chain(&self) -> Chain {
        self.hash.clone().chain_update(&self.waiting[..self.len]).finalize().into()
    }
}

impl Default for Heads {
    fn default() -> Self {
        Self::new(0)
    }
}

impl fmt::Debug for Heads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Heads(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::super::format::record_head;
    use super::*;
    use crate::seal::{Era, LogId};

    /// The heads are buffered, so every mix of long and short ones must reach the hash.
    #[test]
    fn the_chain_covers_the_head_of_every_entry() {
        for per_era in [1, 2, 7, 100] {
            let mut heads = Heads::new(9);
            let mut expected = [&b"nodeseal/v1/segment"[..], &9_u64.to_le_bytes()].concat();
            let mut prev = Era::NONE;
            for n in 0..60_u8 {
                let era = Era::term(u64::from(n / per_era) + 1);
                let ids = record_head(LogId::new(u64::from(n) + 1, era), prev);
                heads.entry(&ids, &[n; RECORD_OVERHEAD + 5]);
                if era == prev {
                    expected.push(0);
                } else {
                    expected.push(16);
                    expected.extend(ids);
                }
                expected.extend([n; 16]);
                assert_eq!(heads.chain()[..], Sha256::digest(&expected)[..], "{per_era}: {n}");
                prev = era;
            }
        }
    }
}
