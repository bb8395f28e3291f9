//! Serializes a [`SecretBytes`] **in plaintext**, where a field asks for it:
//! `#[serde(with = "nodeseal::secret::exposed")]`.
//!
//! The field may also be an `Arc`, so that a command can be cloned. postcard writes the length and the bytes, and JSON
//! an array of numbers. A string is read as its bytes. The length is limited only by the input.
//!
//! # Examples
//!
//! ```
//! use std::sync::Arc;
//!
//! use nodeseal::secret::SecretBytes;
//!
//! #[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
//! struct SetPassword {
//!     user: String,
//!     #[serde(with = "nodeseal::secret::exposed")]
//!     password: Arc<SecretBytes>,
//! }
//!
//! let typed = String::from("hunter2");
//! let command = SetPassword { user: "alice".into(), password: Arc::new(typed.into()) };
//! let mut encoded = SecretBytes::new(); // a vector would not be wiped
//! serde_json::to_writer(&mut encoded, &command)?; // or `postcard::to_io`
//! let again: SetPassword = serde_json::from_slice(encoded.expose())?;
//! assert_eq!(again.password.expose(), b"hunter2");
//! # Ok::<(), serde_json::Error>(())
//! ```
//!
//! # Security
//!
//! This adapter leaves no copy, but others may: the buffers that you encode into and decode from, a JSON string with
//! escapes or from a reader, and serde's `flatten`, `untagged` and `tag`.

use core::borrow::Borrow;
use core::fmt;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserializer, Serializer};

use super::SecretBytes;

/// Writes the secret's bytes. The [module](self) has an example.
///
/// # Errors
///
/// Returns the errors of the serializer.
pub fn serialize<T: Borrow<SecretBytes>, S: Serializer>(
    secret: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(secret.borrow().expose())
}

/// Reads the output of [`serialize`]. The [module](self) has an example.
///
/// # Errors
///
/// Fails if the deserializer does. Its own error is not passed on, because that may quote the input.
pub fn deserialize<'de, T: From<SecretBytes>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    bytes(deserializer)
        .map(T::from)
        .map_err(|_| D::Error::custom("cannot read a secret: it is cut short, or is not bytes"))
}

struct Bytes;

impl<'de> Visitor<'de> for Bytes {
    type Value = SecretBytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<SecretBytes, E> {
        Ok(bytes.into())
    }

    fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<SecretBytes, E> {
        Ok(SecretBytes::from_vec(bytes))
    }

    fn visit_str<E>(self, text: &str) -> Result<SecretBytes, E> {
        Ok(text.as_bytes().into())
    }

    fn visit_string<E>(self, text: String) -> Result<SecretBytes, E> {
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<SecretBytes, A::Error> {
        let mut bytes = SecretBytes::new();
        while let Some(byte) = seq.next_element()? {
            bytes.extend_from_slice(&[byte]);
        }
        Ok(bytes)
    }
}

pub(crate) fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SecretBytes, D::Error> {
    deserializer.deserialize_bytes(Bytes)
}
