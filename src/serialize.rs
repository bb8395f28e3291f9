//! Serialization on top of the crate's own encoding, for engines that ask for serde.

use core::fmt;

use serde::Deserializer;
use serde::de::{SeqAccess, Visitor};

use crate::secret::SecretBytes;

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

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<SecretBytes, A::Error> {
        let mut bytes = SecretBytes::new();
        while let Some(byte) = seq.next_element()? {
            bytes.extend_from_slice(&[byte]);
        }
        Ok(bytes)
    }
}

fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SecretBytes, D::Error> {
    deserializer.deserialize_bytes(Bytes)
}

/// Serializes a [`LockRecord`](crate::LockRecord) as its own bytes, for a state that is replicated as a whole.
///
/// The record holds secrets of the managers, so it is serialized only where a field asks for it. The field may also be
/// an `Arc`.
///
/// # Examples
///
/// ```
/// use std::sync::Arc;
///
/// use nodeseal::LockRecord;
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct State {
///     #[serde(with = "nodeseal::key::lock_record")]
///     lock: Arc<LockRecord>,
/// }
///
/// let state = State { lock: LockRecord::off(7).into() };
/// let again: State = serde_json::from_str(&serde_json::to_string(&state)?)?;
/// assert_eq!(again.lock.version(), 7);
/// # Ok::<(), serde_json::Error>(())
/// ```
pub mod lock_record {
    use core::borrow::Borrow;

    use serde::de::Error as _;
    use serde::{Deserializer, Serializer};

    use crate::key::LockRecord;

    /// Writes the bytes of [`LockRecord::encode`].
    ///
    /// # Errors
    ///
    /// Returns the errors of the serializer.
    pub fn serialize<T: Borrow<LockRecord>, S: Serializer>(
        record: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(record.borrow().encode().expose())
    }

    /// Decodes the output of [`serialize`].
    ///
    /// # Errors
    ///
    /// Returns the errors of the deserializer and of [`LockRecord::decode`].
    pub fn deserialize<'de, T: From<LockRecord>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        let bytes = super::bytes(deserializer)?;
        LockRecord::decode(bytes.expose()).map(T::from).map_err(D::Error::custom)
    }
}

#[cfg(feature = "cluster")]
mod cluster {
    use serde::de::Error as _;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::bytes;
    use crate::cluster::{Cluster, Command, Outcome};
    use crate::secret::SecretBytes;

    macro_rules! as_bytes {
        ($($name:ident $expose:expr;)*) => {$(
            /// Serializes the value as bytes, in its own encoding.
            impl Serialize for $name {
                fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    let bytes = self.encode();
                    serializer.serialize_bytes($expose(&bytes))
                }
            }

            /// Deserializes the value from bytes in its own encoding.
            impl<'de> Deserialize<'de> for $name {
                fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    let bytes = bytes(deserializer)?;
                    Self::decode(bytes.expose()).map_err(D::Error::custom)
                }
            }
        )*};
    }

    as_bytes! {
        Command SecretBytes::expose;
        Cluster SecretBytes::expose;
        Outcome Vec::as_slice;
    }
}
