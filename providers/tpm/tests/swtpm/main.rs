//! The provider and the anchor with a software TPM (`swtpm`), which each test starts for itself.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod anchor;
mod bus;
mod device;
mod node_dir;
mod owner;
mod policy;
mod provider;
mod release;
mod wear;
