//! Delivery on a real kernel: as root, and as the root of a user namespace, each test in a mount
//! namespace of its own. What the machine does not allow is passed over, and said.

#![cfg(all(feature = "delivery", target_os = "linux"))]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test that cannot set itself up fails"
)]

mod audit;
mod crash;
mod earlier;
mod faults;
mod hostile;
mod life;
#[cfg(feature = "cluster")]
mod loss;
mod namespaces;
mod owners;
mod protections;
mod races;
#[cfg(feature = "cluster")]
mod reconcile;
#[cfg(feature = "oci")]
mod runtimes;
mod sets;
mod support;
mod updates;
mod withdrawal;
