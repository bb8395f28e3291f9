//! Tests of the public API, and of the repository.
//!
//! Each program takes seconds to link, so a test gets another one only if it needs a process to itself.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::unwrap_in_result,
    reason = "a test says that it failed by panicking"
)]

mod anchor_wear;
mod architecture;
mod data_keys;
mod documents;
mod earlier_cluster;
mod earlier_keys;
mod earlier_store;
mod earlier_swarm;
mod exposed_locks;
mod forged_log;
mod fuzz_regressions;
mod kept_spare;
mod key_changes;
#[cfg(unix)]
mod keyring_files;
mod keyring_format;
mod keyspaces;
mod nightly_backups;
#[cfg(not(unix))]
mod no_files;
mod other_build;
mod own_storage;
mod put_back_keys;
mod release;
mod saved_keys;
mod saved_rows;
mod seal_properties;
mod swarm;
mod thief;
mod vectors;
