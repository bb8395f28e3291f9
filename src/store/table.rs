//! The segment table: the live segments before the last one, and their chains.
//!
//! A segment begins with the full table, and updates are appended. The table is not sealed: its
//! frames are in the chain of the segment that they are in, which the state cell holds.

use std::collections::BTreeMap;

use super::format::{Chain, FileHash};
use crate::error::{Error, Misuse, Result};

/// A segment's row in the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Part {
    /// The number in its file name.
    pub(super) number: u64,
    /// The valid chains for its file: several during a replacement, and none once the segment is
    /// unlisted.
    pub(super) chains: Vec<Chain>,
    /// The hash of its file, if a DEK that its entries name was exposed.
    pub(super) file: Option<FileHash>,
    /// A rotation rewrote it, so it has each entry once, in order, and no replaced entries.
    pub(super) copied: bool,
}

const HASHED: u8 = 1;
const COPIED: u8 = 2;

impl Part {
    /// Returns a row for a segment that may have existed.
    pub(super) fn unknown(number: u64) -> Self {
        Self { chains: vec![Chain::default()], ..Self::gone(number) }
    }

    /// Returns a row that unlists a segment.
    pub(super) const fn gone(number: u64) -> Self {
        Self { number, chains: Vec::new(), file: None, copied: false }
    }
}

/// Encodes each segment as `number 8 · count 1 · chain 32 × count · flags 1 · file 32`, the last
/// one only with the flag 1. The flag 2 says that a rotation rewrote it.
pub(super) fn encode(parts: &[Part]) -> Result<Vec<u8>> {
    let mut out = Vec::new();
    for Part { number, chains, file, copied } in parts {
        let count = u8::try_from(chains.len()).map_err(|_| {
            Misuse::OutOfBounds("a segment has too many unfinished re-seals: finish the rotation")
        })?;
        out.extend_from_slice(&number.to_le_bytes());
        out.push(count);
        out.extend_from_slice(chains.as_flattened());
        out.push(if file.is_some() { HASHED } else { 0 } | if *copied { COPIED } else { 0 });
        out.extend_from_slice(file.as_slice().as_flattened());
    }
    Ok(out)
}

pub(super) fn decode(mut data: &[u8]) -> Result<Vec<Part>> {
    let damaged = || Error::corrupted("malformed segment table");
    let hashes = |data: &mut &[u8], count: u8| {
        let (hashes, rest) = data.split_at_checked(32 * usize::from(count))?;
        *data = rest;
        Some(hashes.as_chunks().0.to_vec())
    };
    let mut parts = Vec::new();
    while !data.is_empty() {
        let (number, rest) = data.split_first_chunk().ok_or_else(damaged)?;
        let (count, rest) = rest.split_first().ok_or_else(damaged)?;
        data = rest;
        let chains = hashes(&mut data, *count).ok_or_else(damaged)?;
        let (flags, rest) = data.split_first().ok_or_else(damaged)?;
        data = rest;
        if flags & !(HASHED | COPIED) != 0 {
            return Err(damaged());
        }
        let file = hashes(&mut data, flags & HASHED).ok_or_else(damaged)?.first().copied();
        let copied = flags & COPIED != 0;
        parts.push(Part { number: u64::from_le_bytes(*number), chains, file, copied });
    }
    Ok(parts)
}

/// The segments that count.
#[derive(Debug, Default)]
pub(super) struct Table(BTreeMap<u64, Part>);

impl Table {
    pub(super) fn add(&mut self, parts: Vec<Part>) {
        for part in parts {
            if part.chains.is_empty() {
                self.0.remove(&part.number);
            } else {
                self.0.insert(part.number, part);
            }
        }
    }

    /// Returns a segment's row, or `None` if it is not listed.
    pub(super) fn get(&self, number: u64) -> Option<&Part> {
        self.0.get(&number)
    }

    /// Returns the rows between these two numbers.
    pub(super) fn between(&self, before: u64, behind: u64) -> Vec<Part> {
        let after = self.0.range(before.saturating_add(1)..).map(|(_, part)| part);
        after.take_while(|part| part.number < behind).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(number: u64, chains: &[u8], file: Option<u8>) -> Part {
        let chains = chains.iter().map(|byte| [*byte; 32]).collect();
        Part { number, chains, file: file.map(|byte| [byte; 32]), copied: number.is_multiple_of(2) }
    }

    #[test]
    fn a_table_is_read_as_it_was_written_or_not_at_all() {
        let parts = vec![part(1, &[1], None), part(u64::MAX - 1, &[2, 3], Some(4)), Part::gone(7)];
        let bytes = encode(&parts).unwrap();
        assert_eq!(decode(&bytes).unwrap(), parts);
        let ends = [0, 42, 148, 158];
        for cut in 0..=bytes.len() {
            assert_eq!(decode(&bytes[..cut]).is_ok(), ends.contains(&cut), "{cut}");
        }
        assert!(encode(&[part(1, &[0; 256], None)]).is_err());
    }

    #[test]
    fn what_is_added_later_counts() {
        let mut table = Table::default();
        table.add(vec![part(1, &[1], None), part(2, &[2], None)]);
        table.add(vec![Part::gone(1), part(2, &[2, 4], Some(5))]);
        assert_eq!(table.get(1), None);
        assert_eq!(table.get(2), Some(&part(2, &[2, 4], Some(5))));
        assert_eq!([(0, 3), (2, 9), (1, 2)].map(|(a, b)| table.between(a, b).len()), [1, 0, 0]);
    }
}
