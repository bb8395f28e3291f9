//! The range of keys in which to look for the next page.
//!
//! For each page, etcd counts all keys in the range, so ranges that reach to the label's end make a scan quadratic.
//! Larger pages are no cure: nothing tells the size of their values before etcd has them all in memory.

use crate::prefixes::end_of;

/// The number of rows in a range above which the next one is narrower.
const MANY: i64 = 4096;

/// The number of bits after the label's prefix that the keys of a range share with its start.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Reach(usize);

impl Reach {
    /// The whole rest of the label.
    pub(crate) const ALL: Self = Self(0);

    /// Returns the end of the range that begins at `from`, whose first `prefix` bytes are the label's.
    pub(crate) fn end(self, from: &[u8], prefix: usize) -> Vec<u8> {
        let mut shared = Vec::from_iter(from.iter().copied().take(prefix + self.0.div_ceil(8)));
        if let Some(partly) = shared.get_mut(prefix + self.0 / 8) {
            *partly |= 0xff >> (self.0 % 8);
        }
        end_of(&shared)
    }

    /// Returns the reach after so many empty ranges in a row.
    pub(crate) fn wider(self, empty: usize) -> Self {
        Self(self.0.saturating_sub(2 * empty))
    }

    /// Returns the reach after a page with these first and last keys, from a range of `count` rows.
    pub(crate) fn after(self, [first, last]: [&[u8]; 2], prefix: usize, count: i64) -> Self {
        let shared = first.iter().zip(last).skip(prefix).take_while(|(a, b)| a == b).count();
        // Only halfway to the page's own range, because the way back costs requests.
        if count > MANY { Self((self.0 + 2).max(self.0.midpoint(8 * shared))) } else { self }
    }
}
