//! The cluster's unlock key and its text form.

use core::fmt;

use base64ct::{Base64Unpadded, Encoding};
use subtle::{Choice, ConstantTimeEq};
use zeroize::Zeroizing;

use crate::crypto::random;
use crate::crypto::stack::{SHALLOW, wiped};
use crate::error::{Error, KeyTextFault, Result};
use crate::secret::{ExposeSecret, KEY_LEN, SecretBytes, SecretKey};

const PREFIX: &str = "SWMKEY-1-";
/// 32 bytes in base64 without padding.
const BODY_LEN: usize = 43;

/// The key that opens every node's key file: the cluster's key encryption key (KEK), of 32 bytes.
///
/// # Format
///
/// Its text is Docker's: `SWMKEY-1-` and the standard base64 of the key without padding, 52 characters in all. Unlike
/// Docker's reader, which takes any length and ignores unused bits, this one accepts exactly one text per key, with or
/// without a trailing line ending.
///
/// # Examples
///
/// ```
/// use nodeseal::UnlockKey;
///
/// let key = UnlockKey::generate()?;
/// let text = key.to_text();
/// let again: UnlockKey = text.parse()?;
/// assert!(key.ct_eq(&again));
/// # Ok::<(), nodeseal::Error>(())
/// ```
#[doc(alias("KEK", "key encryption key", "master key"))]
pub struct UnlockKey(SecretKey);

impl SecretKey {
    /// Returns a new random key.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::secret::SecretKey;
    ///
    /// assert!(!SecretKey::generate()?.ct_eq(&SecretKey::generate()?));
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Random`] if the system's generator fails.
    pub fn generate() -> Result<Self> {
        random::key()
    }
}

impl UnlockKey {
    /// Returns a new random key.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Random`] if the system's generator fails.
    pub fn generate() -> Result<Self> {
        random::key().map(Self)
    }

    /// Creates a key from its bytes.
    #[must_use]
    pub const fn from_key(key: SecretKey) -> Self {
        Self(key)
    }

    /// Parses the text form. One trailing line ending, as files and tools often add, is ignored.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::KeyText`], which identifies the malformed part without revealing any of the text.
    pub fn from_text(text: &str) -> Result<Self> {
        let text =
            text.strip_suffix('\n').map_or(text, |line| line.strip_suffix('\r').unwrap_or(line));
        let body = text.strip_prefix(PREFIX).ok_or(Error::KeyText(KeyTextFault::Prefix))?;
        SecretKey::try_init(|bytes| {
            match wiped::<SHALLOW, _>(|| Base64Unpadded::decode(body, bytes).map(<[u8]>::len)) {
                Ok(KEY_LEN) => Ok(()),
                _ => Err(Error::KeyText(fault(body))),
            }
        })
        .map(Self)
    }

    /// Returns the text form, in memory that is wiped.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut buffer = SecretBytes::new();
        buffer.resize(BODY_LEN);
        let mut text = Zeroizing::new(String::with_capacity(PREFIX.len() + BODY_LEN));
        text.push_str(PREFIX);
        wiped::<SHALLOW, _>(|| {
            let body = Base64Unpadded::encode(self.0.expose(), buffer.expose_mut());
            text.push_str(body.unwrap_or_default());
        });
        text
    }

    /// Returns the key's bytes.
    ///
    /// # Security
    ///
    /// The caller is responsible for wiping any copy that it makes.
    #[must_use]
    pub const fn secret(&self) -> &SecretKey {
        &self.0
    }

    /// Returns `true` if the keys are equal. The comparison takes constant time.
    #[must_use]
    pub fn ct_eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0)
    }
}

impl core::str::FromStr for UnlockKey {
    type Err = Error;

    /// Parses the text form, like [`UnlockKey::from_text`].
    fn from_str(text: &str) -> Result<Self> {
        Self::from_text(text)
    }
}

/// Reads the text form, and wipes a string that it is given to own.
///
/// # Security
///
/// The error holds none of the text, but a format's own error may quote the input line, as TOML's does. The input and
/// the format's buffers are not wiped.
#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for UnlockKey {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;

        impl serde::de::Visitor<'_> for Text {
            type Value = UnlockKey;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the text of an unlock key")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<UnlockKey, E> {
                text.parse().map_err(E::custom)
            }

            fn visit_string<E: serde::de::Error>(self, text: String) -> Result<UnlockKey, E> {
                self.visit_str(&Zeroizing::new(text))
            }

            fn visit_byte_buf<E: serde::de::Error>(self, bytes: Vec<u8>) -> Result<UnlockKey, E> {
                self.visit_bytes(SecretBytes::from_vec(bytes).expose())
            }
        }

        // A format that has to allocate the text then hands it over, to be wiped.
        deserializer.deserialize_string(Text)
    }
}

impl ExposeSecret<[u8; KEY_LEN]> for UnlockKey {
    fn expose_secret(&self) -> &[u8; KEY_LEN] {
        self.0.expose()
    }
}

/// The method [`UnlockKey::ct_eq`] hides this one, so call it as `ConstantTimeEq::ct_eq(&a, &b)`.
impl ConstantTimeEq for UnlockKey {
    fn ct_eq(&self, other: &Self) -> Choice {
        self.expose_secret().ct_eq(other.expose_secret())
    }
}

impl zeroize::ZeroizeOnDrop for UnlockKey {}

impl fmt::Debug for UnlockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UnlockKey(..)")
    }
}

/// Diagnoses a body that did not decode to 32 bytes.
fn fault(body: &str) -> KeyTextFault {
    let alphabet = |c: char| c.is_ascii_alphanumeric() || c == '+' || c == '/';
    let unpadded = body.trim_end_matches('=');
    if !unpadded.chars().all(alphabet) {
        KeyTextFault::Alphabet
    } else if unpadded.len() != BODY_LEN {
        KeyTextFault::Length
    } else {
        KeyTextFault::Padding
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(text: &str) -> KeyTextFault {
        match UnlockKey::from_text(text) {
            Err(Error::KeyText(fault)) => fault,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_text_form_is_dockers() {
        let key = UnlockKey::from_key(SecretKey::init(|b| b.fill(0xff)));
        assert_eq!(*key.to_text(), format!("SWMKEY-1-{}8", "/".repeat(42)));
        for end in ["", "\n", "\r\n"] {
            let text = format!("{}{end}", *key.to_text());
            assert!(UnlockKey::from_text(&text).unwrap().ct_eq(&key), "{end:?}");
        }
    }

    #[test]
    fn what_is_wrong_is_named() {
        let body = "A".repeat(43);
        assert!(UnlockKey::from_text(&format!("SWMKEY-1-{body}")).is_ok());
        assert_eq!(refused(&body), KeyTextFault::Prefix);
        assert_eq!(refused(&format!(" SWMKEY-1-{body}")), KeyTextFault::Prefix);
        assert_eq!(refused(&format!("swmkey-1-{body}")), KeyTextFault::Prefix);
        assert_eq!(refused("SWMKEY-1-"), KeyTextFault::Length);
        assert_eq!(refused(&format!("SWMKEY-1-{body}A")), KeyTextFault::Length);
        assert_eq!(refused(&format!("SWMKEY-1-{}", &body[1..])), KeyTextFault::Length);
        assert_eq!(refused(&format!("SWMKEY-1-{body}=")), KeyTextFault::Padding);
        assert_eq!(refused(&format!("SWMKEY-1-{}B", &body[1..])), KeyTextFault::Padding);
        assert_eq!(refused(&format!("SWMKEY-1-{}_", &body[1..])), KeyTextFault::Alphabet);
        assert_eq!(refused(&format!("SWMKEY-1-{body}\n\n")), KeyTextFault::Alphabet);
        assert_eq!(refused(&format!("SWMKEY-1-{body}\r")), KeyTextFault::Alphabet);
        assert_eq!(refused(&format!("SWMKEY-1-{}é", &body[2..])), KeyTextFault::Alphabet);
    }

    #[test]
    fn a_parsed_key_exposes_its_bytes() {
        let key: UnlockKey = format!("SWMKEY-1-{}8", "/".repeat(42)).parse().unwrap();
        assert_eq!([key.expose_secret(), key.secret().expose_secret()], [&[0xff; 32]; 2]);
        assert!(matches!("SWMKEY-1-".parse::<UnlockKey>(), Err(Error::KeyText(_))));
    }

    #[cfg(feature = "serde")]
    #[test]
    fn a_key_is_deserialized_from_its_text_which_no_error_repeats() {
        let text = format!("SWMKEY-1-{}8", "/".repeat(42));
        let read = |text: &str| {
            [serde_json::from_str(&format!("{text:?}")), serde_json::from_value(text.into())]
        };
        for key in read(&text).map(Result::<UnlockKey, _>::unwrap) {
            assert_eq!(key.expose_secret(), &[0xff; 32]);
        }
        for bad in [&text[1..], &text[..50], &format!("{text}=")] {
            for error in read(bad).map(Result::unwrap_err) {
                assert!(!format!("{error} {error:?}").contains("//"));
            }
        }
    }

    #[test]
    fn plus_and_slash_are_in_the_alphabet() {
        assert_eq!(refused("SWMKEY-1-A+/"), KeyTextFault::Length);
    }

    #[test]
    fn keys_that_differ_in_one_bit_are_not_equal() {
        let key = |last: u8| UnlockKey::from_key(SecretKey::init(|bytes| bytes[31] = last));
        assert!(key(0).ct_eq(&key(0)) && !key(0).ct_eq(&key(1)));
    }
}
