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
mod sync_fault;
