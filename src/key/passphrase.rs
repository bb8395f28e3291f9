//! Passphrases, and their minimum strength.

use core::fmt;

use subtle::ConstantTimeEq;

use crate::crypto::argon2id::{self, Costs};
use crate::crypto::stack::{SHALLOW, wiped};
use crate::crypto::verdict;
use crate::error::{Misuse, Result};
use crate::secret::{GuardedBytes, SecretBytes, SecretKey};

mod normal;

/// A passphrase, as an additional way to unlock a key file.
///
/// It has 1 to 1024 bytes. A new slot requires at least 8 characters.
///
/// Systems encode accented letters in different ways, so it is tried as given, then in Unicode's NFC and NFD. Each form
/// that differs costs one more key derivation per slot. A new slot is for the bytes as given or, if they are UTF-8 in
/// neither form, for their NFC.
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
pub struct Passphrase {
    given: GuardedBytes,
    /// Its NFC and its NFD, as far as they differ from it and from each other.
    others: Vec<GuardedBytes>,
    /// It is in neither form.
    is_mixed: bool,
}

impl Passphrase {
    /// Creates a passphrase, taking ownership of the bytes.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::OutOfBounds`] if it is empty or longer than 1024 bytes.
    pub fn new(bytes: SecretBytes) -> Result<Self> {
        if !(1..=1024).contains(&bytes.len()) {
            return Err(Misuse::OutOfBounds("a passphrase must have 1 to 1024 bytes").into());
        }
        let given = GuardedBytes::key(bytes.expose());
        let (mut others, mut is_mixed) = (Vec::new(), false);
        if let Ok(text) = core::str::from_utf8(bytes.expose())
            && !text.is_ascii()
        {
            let same = |a: &[u8], b: &[u8]| verdict::public(a.ct_eq(b).into());
            let forms = wiped::<SHALLOW, _>(|| normal::forms(text));
            is_mixed = !forms.iter().any(|form| same(form.expose(), given.expose()));
            for form in forms.iter().map(SecretBytes::expose) {
                if !others.iter().chain([&given]).any(|known| same(known.expose(), form)) {
                    others.push(GuardedBytes::key(form));
                }
            }
        }
        Ok(Self { given, others, is_mixed })
    }

    pub(crate) fn duplicate(&self) -> Result<Self> {
        self.given.check()?;
        Self::new(self.given.expose().into())
    }

    /// Rejects a passphrase, or costs, that are too weak for a new slot.
    pub(crate) fn check_new(&self, costs: Costs) -> Result<()> {
        const LEAST: usize = 8;
        self.given.check()?;
        let bytes = self.given.expose();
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

    /// Stretches the passphrase with Argon2id into the equivalent of an unlock key, for a new slot.
    pub(crate) fn stretch(&self, salt: &[u8; 16], costs: Costs) -> Result<SecretKey> {
        stretch(self.others.first().filter(|_| self.is_mixed).unwrap_or(&self.given), salt, costs)
    }

    /// Stretches one form after the other, to open a slot.
    pub(crate) fn stretch_each(
        &self,
        salt: &[u8; 16],
        costs: Costs,
    ) -> impl Iterator<Item = Result<SecretKey>> {
        [&self.given].into_iter().chain(&self.others).map(move |form| stretch(form, salt, costs))
    }
}

fn stretch(form: &GuardedBytes, salt: &[u8; 16], costs: Costs) -> Result<SecretKey> {
    form.check()?;
    argon2id::derive(form.expose(), salt, costs)
}

impl zeroize::ZeroizeOnDrop for Passphrase {}

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passphrase(..)")
    }
}
