//! SHA-256 (FIPS 180-4) of secret input.

use sha2::{Digest, Sha256};

use super::stack::{LARGE_FRAMES, wiped};

/// Stack that one call may use, in bytes. Unoptimized builds use more.
const STACK: usize = if LARGE_FRAMES { 8 << 10 } else { 2 << 10 };

/// Returns the hash of all parts, one after the other, and leaves no copy of them on the stack.
pub(crate) fn digest(parts: &[&[u8]]) -> [u8; 32] {
    wiped::<STACK, _>(|| parts.iter().fold(Sha256::new(), Sha256::chain_update).finalize().into())
}
