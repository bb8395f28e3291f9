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

pub(crate) fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SecretBytes, D::Error> {
    deserializer.deserialize_bytes(Bytes)
}
