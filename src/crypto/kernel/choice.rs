//! Selects the kernel of a process, once: the fastest one that the build allows, if it passes its self-test.

use core::fmt;
use core::sync::atomic::{AtomicU32, Ordering};
use std::sync::OnceLock;

use super::{Kernel, ONLY, self_test};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Choice {
    pub(super) kernel: Kernel,
    pub(super) fallback: Option<Fallback>,
}

/// The reason why the portable kernel stands in for a faster one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fallback {
    Failed(Kernel),
    Forked,
}

impl fmt::Display for Fallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(kernel) => write!(
                f,
                "the kernel {} failed its self-test on {}; please report this",
                kernel.name(),
                super::vector::family()
            ),
            Self::Forked => f.write_str("the process was forked during the kernel's self-test"),
        }
    }
}

/// Returns the choice of this process.
#[inline]
pub(super) fn get() -> Choice {
    static CHOOSER: Chooser = Chooser::new();
    CHOOSER.made.get().copied().unwrap_or_else(|| CHOOSER.choose(self_test::passes))
}

struct Chooser {
    /// The id of the process that began to choose, or zero.
    process: AtomicU32,
    made: OnceLock<Choice>,
}

impl Chooser {
    const fn new() -> Self {
        Self { process: AtomicU32::new(0), made: OnceLock::new() }
    }

    /// Makes the choice, or waits for the thread that does.
    #[cold]
    fn choose(&self, passes: impl FnOnce(Kernel) -> bool) -> Choice {
        let own = std::process::id();
        let first = self.process.compare_exchange(0, own, Ordering::SeqCst, Ordering::SeqCst);
        if first.is_err_and(|first| first != own) {
            // That thread does not exist in a forked child, which would wait forever.
            return Choice { kernel: Kernel::Portable, fallback: Some(Fallback::Forked) };
        }
        *self.made.get_or_init(|| {
            let is_allowed = |kernel: &Kernel| ONLY.is_none_or(|name| kernel.name() == name);
            match Kernel::available().find(is_allowed).unwrap_or_else(Kernel::portable) {
                // Nothing could stand in for it.
                kernel @ (Kernel::Sse2(_) | Kernel::Portable) => Choice { kernel, fallback: None },
                kernel if passes(kernel) => Choice { kernel, fallback: None },
                kernel => {
                    Choice { kernel: Kernel::portable(), fallback: Some(Fallback::Failed(kernel)) }
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the kernel that has to prove itself in this process. Without AVX2 there is none.
    fn tested() -> Option<Kernel> {
        Some(Kernel::current()).filter(|kernel| *kernel != Kernel::portable())
    }

    #[test]
    fn a_kernel_that_fails_gives_way_to_the_portable_one_for_good() {
        let chooser = Chooser::new();
        let expected =
            Choice { kernel: Kernel::portable(), fallback: tested().map(Fallback::Failed) };
        assert_eq!(chooser.choose(|_| false), expected);
        assert_eq!(chooser.choose(|_| true), expected);
    }

    #[test]
    fn threads_share_one_self_test() {
        let (chooser, tests) = (Chooser::new(), AtomicU32::new(0));
        let choose = || {
            chooser.choose(|kernel| {
                tests.fetch_add(1, Ordering::SeqCst);
                self_test::passes(kernel)
            })
        };
        std::thread::scope(|scope| {
            for thread in [(); 4].map(|()| scope.spawn(choose)) {
                assert_eq!(thread.join().unwrap(), get());
            }
        });
        assert_eq!(tests.into_inner(), u32::from(tested().is_some()));
    }

    #[test]
    fn a_child_does_not_wait_for_its_parents_self_test() {
        let chooser = Chooser::new();
        chooser.process.store(std::process::id() + 1, Ordering::SeqCst);
        // Inside this call, the cell is as a fork leaves it.
        chooser.made.get_or_init(|| {
            let choice = chooser.choose(|_| true);
            assert_eq!(
                choice,
                Choice { kernel: Kernel::Portable, fallback: Some(Fallback::Forked) }
            );
            choice
        });
    }
}
