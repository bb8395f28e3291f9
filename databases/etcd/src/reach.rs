//! The range of keys in which to look for the next page.
//!
//! For each page, etcd counts all keys in the range, so ranges that reach to the label's end make a scan quadratic.
//! Larger pages are no cure: nothing tells the size of their values before etcd has them all in memory.

use crate::prefixes::end_of;

/// The number of rows in a range above which the next one is narrower.
const MANY: i64 = 4096;

/// The width of a range. Its steps grow while they go one way, because keys may have long parts in common.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Reach {
    /// The number of bits after the label's prefix that the range's keys share with its start.
    bits: usize,
    /// The number of ranges in a row that held too many keys.
    crowded: usize,
}

impl Reach {
    /// The whole rest of the label.
    pub(crate) const ALL: Self = Self { bits: 0, crowded: 0 };

    /// Returns the end of the range that begins at `from`, whose first `prefix` bytes are the label's.
    pub(crate) fn end(self, from: &[u8], prefix: usize) -> Vec<u8> {
        let mut shared = Vec::from_iter(from.iter().copied().take(prefix + self.bits.div_ceil(8)));
        if let Some(partly) = shared.get_mut(prefix + self.bits / 8) {
            *partly |= 0xff >> (self.bits % 8);
        }
        end_of(&shared)
    }

    /// Returns the reach after so many empty ranges in a row.
    pub(crate) fn wider(self, empty: usize) -> Self {
        Self { bits: self.bits.saturating_sub(2 * empty), crowded: 0 }
    }

    /// Returns the reach after a range of `count` keys.
    pub(crate) fn after(self, count: i64) -> Self {
        let crowded = if count > MANY { self.crowded + 1 } else { 0 };
        Self { bits: self.bits + crowded.pow(2), crowded }
    }
}
