//! Converts what the first release stored.
//!
//! Every other part of the crate refuses those formats with [`Error::EarlierRelease`](crate::Error::EarlierRelease).
//! Start with the key file: [`KeyFileUpgrade`] converts it, and [`EarlierKeys`] then opens what was sealed under it.

#[cfg(any(test, nodeseal_fuzzing))]
mod fuzz_keys;
mod key_file;
mod keys;
mod lock;
mod records;
#[cfg(feature = "swarm")]
mod swarm;

pub use keys::KeyFileUpgrade;
pub use lock::lock_record;
pub use records::EarlierKeys;
#[cfg(feature = "swarm")]
pub use swarm::{convert_swarm_export, import_swarm_export, read_attestation};
