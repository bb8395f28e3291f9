//! No heap block is released with a secret in it: an allocator looks at every one.
//!
//! Registers and stacks are not looked at; the library does not promise them either.
#![allow(unsafe_code)]
#![allow(clippy::unwrap_used, reason = "a test says that it failed by panicking")]

mod by_hand;
#[cfg(feature = "cluster")]
mod cluster;
mod data_keys;
mod handles;
mod keys;
mod payloads;
mod saved;
#[cfg(feature = "swarm")]
mod swarm;
mod watch;
