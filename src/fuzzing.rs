//! Private functions that the fuzz targets call. Not part of the API.

#[cfg(all(feature = "cluster", feature = "delivery", feature = "swarm"))]
mod features;

#[cfg(all(feature = "cluster", feature = "delivery", feature = "swarm"))]
pub use features::*;

#[cfg(not(nodeseal_kernel = "rustcrypto"))]
pub use crate::crypto::kernel::fuzzing::{on_kernel, poly1305, poly1305_abreast};
use crate::data_keys::DataKeys;
use crate::error::Result;

/// Returns the active DEK's keys for values and for entries.
///
/// # Errors
///
/// Fails in a forked process.
pub fn sealing_keys(keys: &DataKeys) -> Result<[&[u8; 32]; 2]> {
    keys.sealing_keys()
}

/// Returns the stored form of `keys`, or of their tenant `acme` of `tenants`, with contents that `edit` has changed.
///
/// # Errors
///
/// Fails if the tenant does not open.
pub fn forge_data_keys(
    keys: &DataKeys,
    tenant: Option<&[u8]>,
    edit: impl FnOnce(&[u8]) -> Vec<u8>,
) -> Result<Vec<u8>> {
    keys.forge(tenant, edit)
}

/// Parses a record of disabled DEKs, given without its checksum.
pub fn disabled_record(body: &[u8]) {
    crate::data_keys::parse_record(body);
}
