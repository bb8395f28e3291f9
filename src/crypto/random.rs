//! The operating system's generator. This crate keeps no state of it, so a fork cannot make it
//! repeat. glibc 2.41 and later keep some, in pages that the kernel clears in a child.

use getrandom::SysRng;
use rand_core::TryRng;

use crate::error::{Error, Result};
use crate::secret::SecretKey;

/// Fills `bytes`.
pub(crate) fn fill(bytes: &mut [u8]) -> Result<()> {
    SysRng.try_fill_bytes(bytes).map_err(|_| Error::Random)
}

/// Returns a random array of public bytes: a nonce, a salt.
pub(crate) fn array<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    fill(&mut bytes)?;
    Ok(bytes)
}

/// Returns a random key.
pub(crate) fn key() -> Result<SecretKey> {
    SecretKey::try_init(|bytes| fill(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_are_drawn_anew() {
        let (one, other) = (array::<1024>().unwrap(), array::<1024>().unwrap());
        // By chance, two equal runs of eight bytes occur once in 2^57 tries.
        assert!(one.chunks(8).zip(other.chunks(8)).all(|(a, b)| a != b));
        assert!(!key().unwrap().ct_eq(&key().unwrap()));
    }
}
