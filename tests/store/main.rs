//! The store on real disks, in child processes that are killed, starved or lied to.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::unwrap_in_result,
    reason = "a test says that it failed by panicking"
)]

mod block_device;
mod kill;
mod small_disk;
mod storm;
// Its faults come from a preloaded library, which a static program ignores.
#[cfg(not(target_feature = "crt-static"))]
mod sync_fault;
