//! Payloads and attachments in guarded pages.

use core::fmt;

use secrecy::ExposeSecret;
use subtle::{Choice, ConstantTimeEq};

use super::memory::Pages;
use super::report::{KEYS_AT_RISK, ORDINARY};
use super::{KEY_LEN, SecretBytes, SecretKey};
use crate::error::{Misuse, Result};

/// A long-lived payload or attachment, in guarded memory that is wiped on drop.
///
/// # Examples
///
/// ```
/// use nodeseal::secret::GuardedBytes;
///
/// let payload = GuardedBytes::from(&b"correct horse"[..]);
/// assert_eq!(payload.expose(), b"correct horse");
/// assert_eq!(format!("{payload:?}"), "GuardedBytes(13 bytes)");
/// ```
///
/// # Security
///
/// [`protection`](super::protection) reports what the system grants for the pages, and how many bytes have no guarded
/// pages.
pub struct GuardedBytes {
    memory: Memory,
    len: usize,
    /// The bytes that count as keys which lack a protection.
    at_risk: usize,
}

enum Memory {
    Guarded(Pages),
    /// It shares its page with other keys.
    Key(SecretKey),
    Ordinary(SecretBytes),
}

impl GuardedBytes {
    /// Copies an attachment or a passphrase, which is protected like a key: before any payload.
    pub(crate) fn key(bytes: &[u8]) -> Self {
        if bytes.len() != KEY_LEN {
            return Self::new(bytes, true);
        }
        // A node never drops a row key, so a page for each would use up the locked memory.
        let key = SecretKey::init(|key| key.copy_from_slice(bytes));
        Self { memory: Memory::Key(key), len: KEY_LEN, at_risk: 0 }
    }

    fn new(bytes: &[u8], is_key: bool) -> Self {
        let len = bytes.len();
        let pages = if len == 0 { None } else { Pages::map(len, is_key) };
        let at_risk = if is_key && !pages.as_ref().is_some_and(Pages::has_all) { len } else { 0 };
        KEYS_AT_RISK.add(at_risk);
        let Some(mut pages) = pages else {
            ORDINARY.add(len);
            return Self { memory: Memory::Ordinary(bytes.into()), len, at_risk };
        };
        pages.get_mut()[..len].copy_from_slice(bytes);
        Self { memory: Memory::Guarded(pages), len, at_risk }
    }

    /// Returns the bytes.
    ///
    /// # Panics
    ///
    /// Panics in a forked process, which does not have the bytes.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        match &self.memory {
            Memory::Guarded(pages) => {
                assert!(pages.is_kept(), "a forked process has none of its parent's payloads");
                &pages.get()[..self.len]
            }
            Memory::Key(key) => key.expose(),
            Memory::Ordinary(bytes) => bytes.expose(),
        }
    }

    /// Fails in a forked process, which does not have the bytes.
    pub(crate) fn check(&self) -> Result<()> {
        match &self.memory {
            Memory::Guarded(pages) if !pages.is_kept() => Err(Misuse::Forked.into()),
            Memory::Key(key) => key.check(),
            _ => Ok(()),
        }
    }

    /// Returns the number of bytes.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns `true` if there are no bytes.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }
}

impl From<&[u8]> for GuardedBytes {
    fn from(bytes: &[u8]) -> Self {
        Self::new(bytes, false)
    }
}

impl From<SecretBytes> for GuardedBytes {
    fn from(bytes: SecretBytes) -> Self {
        Self::from(bytes.expose())
    }
}

impl Drop for GuardedBytes {
    fn drop(&mut self) {
        KEYS_AT_RISK.sub(self.at_risk);
        if matches!(self.memory, Memory::Ordinary(_)) {
            ORDINARY.sub(self.len);
        }
    }
}

impl ExposeSecret<[u8]> for GuardedBytes {
    fn expose_secret(&self) -> &[u8] {
        self.expose()
    }
}

/// The time depends on the lengths, but not on the contents.
impl ConstantTimeEq for GuardedBytes {
    fn ct_eq(&self, other: &Self) -> Choice {
        self.expose_secret().ct_eq(other.expose_secret())
    }
}

impl zeroize::ZeroizeOnDrop for GuardedBytes {}

impl fmt::Debug for GuardedBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GuardedBytes({} bytes)", self.len)
    }
}
