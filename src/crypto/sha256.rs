//! SHA-256 (FIPS 180-4) of secret input.

use sha2::{Digest, Sha256};

use super::stack::{SHALLOW, wiped};

/// Returns the hash of all parts, one after the other, and leaves no copy of them on the stack.
pub(crate) fn digest(parts: &[&[u8]]) -> [u8; 32] {
    wiped::<SHALLOW, _>(|| parts.iter().fold(Sha256::new(), Sha256::chain_update).finalize().into())
}
