//! Passphrases, and their minimum strength.

use core::fmt;

use crate::crypto::argon2id::{self, Costs};
use crate::error::{Misuse, Result};
use crate::secret::{GuardedBytes, SecretBytes, SecretKey};

/// A passphrase, as an additional way to unlock a key file.
///
/// Its 1 to 1024 bytes are used as given, without normalization. A new slot requires at least 8 characters.
///
/// # Examples
///
/// ```
/// use nodeseal::Passphrase;
/// use nodeseal::secret::SecretBytes;
///
/// let passphrase = Passphrase::new(SecretBytes::from(&b"correct horse"[..]))?;
/// assert_eq!(format!("{passphrase:?}"), "Passphrase(..)");
/// assert!(Passphrase::new(SecretBytes::new()).is_err());
/// # Ok::<(), nodeseal::Error>(())
/// ```
pub struct Passphrase(GuardedBytes);

impl Passphrase {
    /// Creates a passphrase, taking ownership of the bytes.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::OutOfBounds`] if it is empty or longer than 1024 bytes.
    pub fn new(bytes: SecretBytes) -> Result<Self> {
        if (1..=1024).contains(&bytes.len()) {
            Ok(Self(GuardedBytes::key(bytes.expose())))
        } else {
            Err(Misuse::OutOfBounds("a passphrase must have 1 to 1024 bytes").into())
        }
    }

    /// Rejects a passphrase, or costs, that are too weak for a new slot.
    pub(crate) fn check_new(&self, costs: Costs) -> Result<()> {
        const LEAST: usize = 8;
        self.0.check()?;
        let bytes = self.0.expose();
        // Input that is not UTF-8 is measured in bytes.
        let len = core::str::from_utf8(bytes).map_or(bytes.len(), |text| text.chars().count());
        if len < LEAST {
            return Err(Misuse::TooWeak { what: "the passphrase is", least: "8 characters" }.into());
        }
        if !Costs::FLOOR.are_within(&costs) {
            let least = "19 MiB, 2 passes, 1 lane";
            return Err(Misuse::TooWeak { what: "the Argon2id costs are", least }.into());
        }
        Ok(())
    }

    /// Stretches the passphrase with Argon2id into the equivalent of an unlock key.
    pub(crate) fn stretch(&self, salt: &[u8; 16], costs: Costs) -> Result<SecretKey> {
        self.0.check()?;
        argon2id::derive(self.0.expose(), salt, costs)
    }
}

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passphrase(..)")
    }
}
