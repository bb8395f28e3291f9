//! Tests of the adapter. They are one program, because openraft's generic code takes long to compile.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::unwrap_in_result,
    clippy::result_large_err,
    reason = "a test says that it failed by panicking"
)]
#![allow(unreachable_pub, reason = "a program of several files")]

mod cluster;
#[path = "../../../../tests/adapters/fixture.rs"]
mod fixture;
mod managers;
mod own;
mod release;
mod suite;
mod support;
mod versions;

// For the tests that both adapters share.
use nodeseal_openraft10 as adapter;
use openraft::errors;
