//! A value for each of a few threads, on cache lines of its own: threads that seal and open at the same time
//! write to no memory that another one reads.

use core::sync::atomic::{AtomicUsize, Ordering};

/// Number of threads that have a value of their own; others share one.
const STRIPES: usize = 8;

pub(crate) struct Striped<T>([Line<T>; STRIPES]);

/// Two lines, which processors fetch together.
#[repr(align(128))]
struct Line<T>(T);

impl<T> Striped<T> {
    pub(super) fn new(mut make: impl FnMut() -> T) -> Self {
        Self(core::array::from_fn(|_| Line(make())))
    }

    /// Returns the value of this thread.
    pub(super) fn mine(&self) -> &T {
        let Line(value) = &self.0[stripe() % STRIPES];
        value
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|Line(value)| value)
    }
}

/// Returns the number of this thread. Threads get theirs in turn.
fn stripe() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    std::thread_local! {
        static MINE: usize = NEXT.fetch_add(1, Ordering::Relaxed) % STRIPES;
    }
    // A thread that ends has none any more.
    MINE.try_with(|mine| *mine).unwrap_or(0)
}
