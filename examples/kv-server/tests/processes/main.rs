//! Runs the real processes on loopback, beside a client that writes throughout.
//!
//! Each test has addresses of its own, which only Linux routes to loopback unasked.
#![cfg(test)]
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_in_result, reason = "a test says that it failed by panicking")]

mod caller;
mod cluster;
mod disks;
mod guards;
mod life;
mod link;
mod nemesis;
mod prometheus;
mod scripts;
#[cfg(feature = "vault")]
mod vault;

use std::thread;
use std::time::{Duration, Instant};

/// Waits for a condition. The limit only ends a test that has failed.
#[track_caller]
fn until(mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(180), "it never came true");
        thread::sleep(Duration::from_millis(50));
    }
}
