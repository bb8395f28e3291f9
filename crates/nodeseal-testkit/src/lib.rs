//! Test utilities shared by several packages: a linearizability checker, seeded random numbers, and
//! a node's store on any disk.
#![allow(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "a test says that it failed by panicking"
)]

mod disk;
mod history;
mod random;
mod store;

pub use disk::{Hooked, Operation};
pub use history::{Counts, History};
pub use random::Random;
pub use store::{open, open_in, open_with};
