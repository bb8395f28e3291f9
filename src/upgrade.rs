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
mod segment;
mod store;
mod switch;

pub use keys::KeyFileUpgrade;
pub use lock::lock_record;
pub use records::EarlierKeys;
pub use store::{NewStore, OldStore, StoreUpgrade, StoreUpgraded};
pub use switch::{UpgradeProgress, UpgradeStep};
