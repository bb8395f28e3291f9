//! The audit key and the MAC keys derived from it.

use core::fmt;

use crate::crypto::{hkdf, random};
use crate::error::{Error, Result};
use crate::secret::{ExposeSecret, SecretKey};

/// The key that authenticates an audit file. An attacker who has it can forge a file that verifies.
///
/// Store it as an attachment of the key file ([`Keyring::attach`](crate::Keyring::attach)).
/// [`Status::attachments`](crate::keyring::Status::attachments) then reports whether it is exposed and must be replaced
/// with [`FileSink::rekey`](super::FileSink::rekey). It must outlive the DEKs, so it is independent of them.
///
/// # Examples
///
/// ```
/// use nodeseal::audit_file::AuditKey;
///
/// let key = AuditKey::generate()?;
/// let kept = AuditKey::from_bytes(key.expose())?;
/// assert_eq!(format!("{kept:?}"), "AuditKey(..)");
/// # Ok::<(), nodeseal::Error>(())
/// ```
pub struct AuditKey(SecretKey);

impl AuditKey {
    /// Generates a random key.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Random`] if the system's random number generator fails.
    pub fn generate() -> Result<Self> {
        random::key().map(Self)
    }

    /// Creates a key from its 32 bytes.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] if the input is not 32 bytes long.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self> {
        let bytes: &[u8; 32] =
            bytes.try_into().map_err(|_| Error::corrupted("the audit key is not 32 bytes long"))?;
        Ok(Self(SecretKey::init(|key| key.copy_from_slice(bytes))))
    }

    /// Returns the key's bytes.
    ///
    /// # Security
    ///
    /// The caller must wipe any copy that it makes.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        self.0.expose()
    }

    pub(super) fn for_lines(&self) -> Result<SecretKey> {
        self.0.check()?;
        Ok(hkdf::derive(self.0.expose(), "nodeseal/v1/audit-line", &[]))
    }

    pub(super) fn for_end(&self) -> Result<SecretKey> {
        self.0.check()?;
        Ok(hkdf::derive(self.0.expose(), "nodeseal/v1/audit-end", &[]))
    }
}

impl ExposeSecret<[u8]> for AuditKey {
    fn expose_secret(&self) -> &[u8] {
        self.expose()
    }
}

impl zeroize::ZeroizeOnDrop for AuditKey {}

impl fmt::Debug for AuditKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuditKey(..)")
    }
}
