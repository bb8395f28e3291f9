//! Cryptographic primitives, independent of the data that they seal.

pub(crate) mod argon2id;
pub(crate) mod hkdf;
pub(crate) mod hmac;
pub(crate) mod hpke;
#[cfg(not(nodeseal_kernel = "rustcrypto"))]
pub(crate) mod kernel;
mod message;
pub(crate) mod random;
#[cfg(nodeseal_kernel = "rustcrypto")]
pub(crate) mod rustcrypto;
pub(crate) mod secretbox;
pub(crate) mod sha256;
pub(crate) mod shamir;
pub(crate) mod stack;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod verdict;
pub(crate) mod x25519;
pub(crate) mod xchacha;
pub(crate) mod xwing;

#[cfg(nodeseal_kernel = "rustcrypto")]
pub(crate) use rustcrypto as kernel;

/// The length of a Poly1305 tag, in bytes.
pub(crate) const TAG_LEN: usize = 16;

#[cfg(test)]
mod tests;
