//! Shamir shares of a recovery key.

use core::fmt;

use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::text;
use crate::crypto::{hkdf, random, shamir, verdict};
use crate::error::{Error, Misuse, RecoveryFault, Result};
use crate::secret::{SecretBytes, SecretKey};

/// The prefix of its text.
const NAME: &str = "NSSHARE-1";
const SET_LEN: usize = 16;
const LEN: usize = 2 + SET_LEN + 32;

/// One of several shares of a [`RecoveryKey`](super::RecoveryKey), for a person to keep.
///
/// # Format
///
/// `threshold 1 · number 1 · set 16 · share 32`. The number is at least 1. The set is 8 random bytes and the first 8
/// bytes of `HKDF(key, "share-set", random)`: shares of different sets are not mixed, and a wrong result is detected.
/// The share is Shamir's, each byte over GF(2⁸) with the polynomial x⁸ + x⁴ + x³ + x + 1.
///
/// The text is `NSSHARE-1` and these bytes with a checksum, like that of a [`RecoveryKey`](super::RecoveryKey).
///
/// # Examples
///
/// ```
/// use nodeseal::key::{RecoveryKey, RecoveryShare};
///
/// let key = RecoveryKey::generate()?;
/// let pages: Vec<_> = key.split(2, 3)?.iter().map(RecoveryShare::to_text).collect();
///
/// let shares = [RecoveryShare::from_text(&pages[2])?, RecoveryShare::from_text(&pages[0])?];
/// assert_eq!(*RecoveryKey::combine(&shares)?.to_text(), *key.to_text());
/// # Ok::<(), nodeseal::Error>(())
/// ```
pub struct RecoveryShare {
    threshold: u8,
    number: u8,
    set: [u8; SET_LEN],
    share: SecretKey,
}

impl RecoveryShare {
    /// Parses the text form.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Recovery`], which identifies the malformed part without revealing any of the text.
    pub fn from_text(text: &str) -> Result<Self> {
        let bytes = text::read::<LEN>(NAME, text)?;
        let wrong = || Error::Recovery(RecoveryFault::Misread);
        let (head, share) =
            bytes.expose().split_first_chunk::<{ 2 + SET_LEN }>().ok_or_else(wrong)?;
        let [threshold, number, set @ ..] = *head;
        if threshold < 2 || number == 0 {
            return Err(wrong());
        }
        Ok(Self {
            threshold,
            number,
            set,
            share: SecretKey::init(|key| key.copy_from_slice(share)),
        })
    }

    /// Returns the text form, in memory that is wiped.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut bytes = SecretBytes::with_capacity(LEN);
        bytes.extend_from_slice(&[self.threshold, self.number]);
        bytes.extend_from_slice(&self.set);
        bytes.extend_from_slice(self.share.expose());
        text::write(NAME, bytes.expose())
    }

    /// Returns the share's number in its set, starting at 1.
    #[must_use]
    pub const fn number(&self) -> u8 {
        self.number
    }

    /// Returns the number of shares needed to reconstruct the key.
    #[must_use]
    pub const fn threshold(&self) -> u8 {
        self.threshold
    }

    /// Returns the set's fingerprint: 8 hexadecimal digits, the same on all shares that belong together.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        self.set.iter().take(4).map(|byte| format!("{byte:02x}")).collect()
    }
}

pub(super) fn split(key: &SecretKey, threshold: u8, count: u8) -> Result<Vec<RecoveryShare>> {
    if threshold < 2 || threshold > count {
        return Err(
            Misuse::OutOfBounds("the threshold must be from 2 to the number of shares").into()
        );
    }
    let set = set(key, random::array()?);
    let share = |(number, share)| RecoveryShare { threshold, number, set, share };
    Ok((1..=count).zip(shamir::split(key, threshold, count)?).map(share).collect())
}

pub(super) fn combine(shares: &[RecoveryShare]) -> Result<SecretKey> {
    let wrong = |fault| Err(Error::Recovery(fault));
    let Some(first) = shares.first() else {
        return wrong(RecoveryFault::TooFew { given: 0, needed: 2 });
    };
    if shares.iter().any(|share| (share.set, share.threshold) != (first.set, first.threshold)) {
        return wrong(RecoveryFault::OtherSet);
    }
    let mut numbers: Vec<u8> = shares.iter().map(|share| share.number).collect();
    numbers.sort_unstable();
    numbers.dedup();
    if numbers.len() < shares.len() {
        return wrong(RecoveryFault::Twice);
    }
    let needed = usize::from(first.threshold);
    if shares.len() < needed {
        return wrong(RecoveryFault::TooFew { given: shares.len(), needed });
    }
    let shares: Vec<_> = shares.iter().take(needed).map(|one| (one.number, &one.share)).collect();
    let key = shamir::combine(&shares);
    let [random @ .., _, _, _, _, _, _, _, _] = first.set;
    if verdict::public(set(&key, random).ct_eq(&first.set).into()) {
        Ok(key)
    } else {
        wrong(RecoveryFault::Altered)
    }
}

/// Returns the id of a set of shares of `key`.
fn set(key: &SecretKey, random: [u8; 8]) -> [u8; SET_LEN] {
    const LABEL: &str = "nodeseal/v1/share-set";
    let (mut set, mut proof) = ([0; SET_LEN], [0; 8]);
    hkdf::expand(key.expose(), LABEL, &[&random], &mut proof);
    set[..8].copy_from_slice(&random);
    set[8..].copy_from_slice(&proof);
    set
}

impl zeroize::ZeroizeOnDrop for RecoveryShare {}

impl fmt::Debug for RecoveryShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecoveryShare").field("number", &self.number).finish_non_exhaustive()
    }
}
