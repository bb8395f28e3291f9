//! The part of the first double round that many blocks share.

#[cfg(target_arch = "x86_64")]
use super::words::start;
use super::words::{Block, quarter, turned};

/// State shared by the blocks of one stream whose counters have the same high word.
///
/// They differ in word 8, the counter's low word. In the first double round it gets into words 12 and 0 of
/// its column, not into the other columns; and of the rows neither into that of words 5, 6, 7 and 4 nor into
/// the sums that are turned into words 11, 8 and 12: 21 of the 32 sums are made and turned only once.
pub(super) struct Common {
    /// The words at the beginning, the counter's low one zero.
    pub(super) input: [u32; 16],
    /// The words after the first double round, as far as they are done.
    pub(super) x: [u32; 16],
    /// Word 4 between columns and rows.
    pub(super) column4: u32,
    /// Sums that the rows bring to words 8 and 12 first.
    pub(super) row8: u32,
    pub(super) row12: u32,
}

impl Common {
    /// For as many blocks as the low word counts.
    #[cfg(target_arch = "x86_64")]
    pub(super) const END: u64 = 1 << 32;

    /// For the blocks below [`Common::END`].
    #[cfg(target_arch = "x86_64")]
    #[inline(always)]
    pub(super) fn new(key: &[u8; 32], suffix: &[u8; 8]) -> Self {
        Self::from(start(key, suffix))
    }

    /// For those that start from `input`.
    #[inline(always)]
    pub(super) fn from(input: [u32; 16]) -> Self {
        let mut x = input;
        x[4] ^= turned(x[0], x[12], 7);
        x[8] ^= turned(x[4], x[0], 9);
        quarter(&mut x, [5, 9, 13, 1]);
        quarter(&mut x, [10, 14, 2, 6]);
        quarter(&mut x, [15, 3, 7, 11]);
        let column4 = x[4];
        quarter(&mut x, [5, 6, 7, 4]);
        x[11] ^= turned(x[10], x[9], 7);
        let (row8, row12) = (turned(x[11], x[10], 9), turned(x[15], x[14], 7));
        Self { input, x, column4, row8, row12 }
    }

    /// Returns the quarters of the block at `counter`. The last two are zero unless it is `whole`.
    #[inline(always)]
    pub(super) fn block(&self, counter: u32, whole: bool) -> [u128; 4] {
        let mut start = self.input;
        start[8] = counter;
        let mut block = Block { start, x: self.first_round(counter) };
        for _ in 0..2 {
            block.double_round();
            block.double_round();
            block.double_round();
            block.double_round();
        }
        let x = &mut block.x;
        quarter(x, [0, 4, 8, 12]);
        quarter(x, [5, 9, 13, 1]);
        quarter(x, [10, 14, 2, 6]);
        quarter(x, [15, 3, 7, 11]);
        quarter(x, [0, 1, 2, 3]);
        quarter(x, [5, 6, 7, 4]);
        if !whole {
            let [first, second, ..] = block.quarters();
            return [first, second, 0, 0];
        }
        quarter(x, [10, 11, 8, 9]);
        quarter(x, [15, 12, 13, 14]);
        block.quarters()
    }

    /// Returns the block at `counter` after the first double round.
    #[inline(always)]
    fn first_round(&self, counter: u32) -> [u32; 16] {
        let mut x = self.x;
        x[8] ^= counter;
        x[12] ^= turned(x[8], self.column4, 13);
        x[0] ^= turned(x[12], x[8], 18);
        x[8] ^= self.row8;
        x[12] ^= self.row12;
        quarter(&mut x, [0, 1, 2, 3]);
        x[9] ^= turned(x[8], x[11], 13);
        x[10] ^= turned(x[9], x[8], 18);
        x[13] ^= turned(x[12], x[15], 9);
        x[14] ^= turned(x[13], x[12], 13);
        x[15] ^= turned(x[14], x[13], 18);
        x
    }
}
