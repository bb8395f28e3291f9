//! The extent of long searches.
//!
//! By default a long search tries a seeded sample. `NODESEAL_FULL` turns the sampling off, and `NODESEAL_LONG` also
//! widens the searches, which then take hours.
//!
//! ```
//! use nodeseal_testkit::sample::{Sample, extent};
//!
//! let mut sample = Sample::one_in(10);
//! let tried = (0..1000).filter(|_| sample.takes()).count();
//! assert!(extent(70..=130, 1000..=1000).contains(&tried));
//! ```

use std::cell::Cell;
use std::env;

/// Returns `true` if `NODESEAL_LONG` is set.
pub fn is_long() -> bool {
    env::var_os("NODESEAL_LONG").is_some()
}

/// Returns `true` if `NODESEAL_FULL` or `NODESEAL_LONG` is set.
pub fn is_full() -> bool {
    is_long() || env::var_os("NODESEAL_FULL").is_some()
}

/// Returns `full` in a full run, and `quick` otherwise.
pub fn extent<T>(quick: T, full: T) -> T {
    if is_full() { full } else { quick }
}

/// A choice among the cases of a search, the same in every run. Unlike a stride, it does not fall into step with
/// nested loops, and each further sample of a test makes another choice.
#[derive(Debug)]
pub struct Sample {
    one_in: u64,
    state: u64,
}

impl Sample {
    /// Returns a sample of about one in `cases`, which in a full run takes all. Panics if `cases` is 0.
    pub fn one_in(cases: u64) -> Self {
        assert!(cases > 0, "a sample of one in 0");
        // Each test has a thread of its own.
        thread_local!(static MADE: Cell<u64> = const { Cell::new(0) });
        MADE.set(MADE.get() + 1);
        Self { one_in: extent(cases, 1), state: MADE.get() }
    }

    /// Returns `true` if the next case is to be tried.
    pub fn takes(&mut self) -> bool {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.state >> 33).is_multiple_of(self.one_in)
    }
}
