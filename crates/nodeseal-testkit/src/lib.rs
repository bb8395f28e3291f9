//! Test utilities shared by the nodeseal packages: a linearizability checker, seeded random numbers, a node's store
//! on any disk, a model of the store, and fixtures for Swarm state and mounts. They panic if setup fails.
//!
//! Embedders with storage of their own can check it against the [`rotation`] model, or against the rules for a
//! [`database`].
#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a test says that it failed by panicking"
)]

pub mod capture;
pub mod database;
#[cfg(feature = "cluster")]
pub mod incident;
pub mod model;
pub mod namespace;
pub mod needs;
pub mod oracle;
pub mod rotation;
pub mod sample;
#[cfg(unix)]
pub mod segment;
pub mod tmpfs;
pub mod workload;

mod disk;
mod history;
mod random;
mod store;

pub use disk::{Hooked, Operation};
pub use history::{Counts, History};
pub use random::Random;
pub use store::{corrupt_entry, open, open_in, open_with};
