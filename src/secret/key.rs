//! 32-byte keys in guarded memory.

use core::fmt;

use secrecy::{ExposeSecret, ExposeSecretMut, SecretBox};
use subtle::{Choice, ConstantTimeEq};

use super::memory::KeyCell;
use super::report::{KEYS_AT_RISK, ORDINARY};
use crate::error::{Misuse, Result};

/// The length of every symmetric key, in bytes.
pub(crate) const KEY_LEN: usize = 32;

/// A 32-byte key in [guarded memory](super), wiped on drop.
///
/// Moving a key moves a pointer; the bytes stay where they were filled in.
///
/// # Examples
///
/// ```
/// use nodeseal::secret::SecretKey;
///
/// let key = SecretKey::init(|bytes| bytes.fill(7));
/// assert_eq!(format!("{key:?}"), "SecretKey(..)");
/// assert!(key.ct_eq(&SecretKey::init(|bytes| bytes.fill(7))));
/// ```
///
/// Keys cannot be compared with `==` or cloned:
///
/// ```compile_fail
/// # use nodeseal::secret::SecretKey;
/// # let key = SecretKey::init(|bytes| bytes.fill(7));
/// let same = key == key;
/// ```
///
/// ```compile_fail
/// # use nodeseal::secret::SecretKey;
/// # let key = SecretKey::init(|bytes| bytes.fill(7));
/// let copy = key.clone();
/// ```
pub struct SecretKey(Memory);

enum Memory {
    Guarded(KeyCell),
    Ordinary(SecretBox<[u8; KEY_LEN]>),
}

impl SecretKey {
    /// Creates a key by calling `fill` on its zeroed memory.
    #[must_use]
    pub fn init(fill: impl FnOnce(&mut [u8; KEY_LEN])) -> Self {
        let mut key = Self(KeyCell::take().map_or_else(Memory::ordinary, Memory::Guarded));
        fill(key.expose_mut());
        key
    }

    /// Like [`SecretKey::init`], but `fill` may fail. The partly filled key is then wiped.
    ///
    /// # Errors
    ///
    /// Returns the error of `fill`.
    pub fn try_init<E>(fill: impl FnOnce(&mut [u8; KEY_LEN]) -> Result<(), E>) -> Result<Self, E> {
        let mut key = Self::init(|_| ());
        fill(key.expose_mut())?;
        Ok(key)
    }

    /// Returns the bytes. Every use of a key goes through this method.
    ///
    /// # Panics
    ///
    /// Panics in a forked process, where the parent's keys are zeroed.
    ///
    /// # Security
    ///
    /// The caller is responsible for wiping any copy that it makes.
    #[inline]
    #[must_use]
    pub fn expose(&self) -> &[u8; KEY_LEN] {
        match &self.0 {
            Memory::Guarded(slot) => {
                assert!(slot.is_kept(), "a forked process has none of its parent's keys");
                slot.get()
            }
            Memory::Ordinary(key) => key.expose_secret(),
        }
    }

    /// Returns the bytes, to fill them.
    pub(crate) fn expose_mut(&mut self) -> &mut [u8; KEY_LEN] {
        match &mut self.0 {
            Memory::Guarded(slot) => slot.get_mut(),
            Memory::Ordinary(key) => key.expose_secret_mut(),
        }
    }

    /// Fails in a forked process, which does not have the key.
    #[inline]
    pub(crate) fn check(&self) -> Result<()> {
        match &self.0 {
            Memory::Guarded(slot) if !slot.is_kept() => Err(Misuse::Forked.into()),
            _ => Ok(()),
        }
    }

    /// Returns `true` if the keys are equal. The comparison takes constant time.
    #[must_use]
    pub fn ct_eq(&self, other: &Self) -> bool {
        self.expose().ct_eq(other.expose()).into()
    }

    /// Copies the key into new memory.
    pub(crate) fn duplicate(&self) -> Self {
        Self::init(|bytes| bytes.copy_from_slice(self.expose()))
    }
}

impl Memory {
    fn ordinary() -> Self {
        ORDINARY.add(KEY_LEN);
        KEYS_AT_RISK.add(KEY_LEN);
        Self::Ordinary(SecretBox::default())
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        if let Self::Ordinary(_) = self {
            ORDINARY.sub(KEY_LEN);
            KEYS_AT_RISK.sub(KEY_LEN);
        }
    }
}

impl ExposeSecret<[u8; KEY_LEN]> for SecretKey {
    fn expose_secret(&self) -> &[u8; KEY_LEN] {
        self.expose()
    }
}

/// The method [`SecretKey::ct_eq`] hides this one, so call it as `ConstantTimeEq::ct_eq(&a, &b)`.
impl ConstantTimeEq for SecretKey {
    fn ct_eq(&self, other: &Self) -> Choice {
        self.expose_secret().ct_eq(other.expose_secret())
    }
}

impl zeroize::ZeroizeOnDrop for SecretKey {}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_fill_gives_its_error() {
        let failed = SecretKey::try_init(|bytes| {
            bytes.fill(1);
            Err("no")
        });
        assert_eq!(failed.err(), Some("no"));
    }

    #[test]
    fn keys_compare_by_value() {
        let one = SecretKey::init(|b| b.fill(1));
        assert!(one.ct_eq(&one.duplicate()));
        assert!(!one.ct_eq(&SecretKey::init(|b| b[31] = 1)));
    }
}
