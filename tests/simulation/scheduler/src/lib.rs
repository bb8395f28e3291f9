//! Virtual time and a seeded order of threads, for unchanged code.
//!
//! This crate defines the few functions of libc through which Rust's standard library waits, starts
//! threads, tells the time and draws random bytes. After [`start`], each new thread is a coroutine on
//! the thread that has called it. One runs at a time, and the seed chooses the next. Time jumps ahead
//! when all of them wait. Before [`start`], the functions do what libc's do.

#[cfg(not(all(target_arch = "x86_64", target_os = "linux", target_env = "gnu")))]
compile_error!("the simulation runs only on x86-64 Linux with glibc, whose functions it replaces");

mod coroutine;
mod hooks;
mod queue;
mod random;
mod system;

use std::time::Duration;

pub use random::Random;

use coroutine::{sleep_until, with_queue};

/// The threads that stand for one process. A new thread is in the group of its parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Group(pub u32);

/// Takes over this process, which must have no other thread. The kernel ends it after `cpu_limit`,
/// because virtual time stands still in a loop that never waits.
///
/// # Panics
///
/// Panics on a second call, or if the processor or the kernel lacks FSGSBASE.
pub fn start(seed: u64, cpu_limit: Duration) {
    assert!(system::has_fsgsbase(), "the simulation needs FSGSBASE, and so Linux 5.9 or later");
    system::limit_cpu(cpu_limit);
    coroutine::start(seed);
}

/// Returns the virtual time since [`start`].
pub fn elapsed() -> Duration {
    with_queue(|queue| queue.elapsed())
}

/// Moves the calling thread into `group`.
pub fn enter(group: Group) {
    with_queue(|queue| queue.current().group = group);
}

/// Suspends a group like `SIGSTOP`. It first lets all threads come to a wait, so that none is
/// suspended while it holds a lock of the simulation's own.
pub fn freeze(group: Group) {
    for _ in 0..1000 {
        if with_queue(|queue| queue.runnable() == 1) {
            break;
        }
        sleep_until(with_queue(|queue| queue.now) + 1000);
    }
    with_queue(|queue| queue.freeze(group));
}

/// Continues a frozen group.
pub fn thaw(group: Group) {
    with_queue(|queue| queue.thaw(group));
}

/// Ends a group like `SIGKILL`: none of its threads runs again, and nothing of it is dropped.
pub fn kill(group: Group) {
    freeze(group);
    with_queue(|queue| queue.forget_frozen(group));
}

/// Ends the real process at once. Destructors would wait for threads that no longer run.
pub fn exit(code: i32) -> ! {
    system::exit(code)
}
