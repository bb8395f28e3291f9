//! Tests of the adapter. They are one program, because openraft's generic code takes long to compile.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::unwrap_in_result,
    clippy::result_large_err,
    reason = "a test says that it failed by panicking"
)]
#![allow(unreachable_pub, reason = "a program of several files")]

#[path = "../../../../tests/adapters/fixture.rs"]
mod fixture;
#[cfg(feature = "network")]
mod managers;
mod own;
mod release;
mod suite;
mod support;

// For the tests that both adapters share.
#[cfg(feature = "network")]
use {nodeseal_openraft10 as adapter, openraft::errors};
