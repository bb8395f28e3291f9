//! `Serialize` and `Deserialize` for replicated types, as the bytes of their own encoding.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Cluster, Command, Outcome};
use crate::secret::SecretBytes;
use crate::secret::exposed::bytes;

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
