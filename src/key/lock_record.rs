//! Serializes a [`LockRecord`] as its own bytes, for a state that is replicated as a whole.
//!
//! The record holds secrets of the managers, so it is serialized only where a field asks for it. The field may also be
//! an `Arc`.
//!
//! # Examples
//!
//! ```
//! use std::sync::Arc;
//!
//! use nodeseal::LockRecord;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct State {
//!     #[serde(with = "nodeseal::key::lock_record")]
//!     lock: Arc<LockRecord>,
//! }
//!
//! let state = State { lock: LockRecord::off(7).into() };
//! let again: State = serde_json::from_str(&serde_json::to_string(&state)?)?;
//! assert_eq!(again.lock.version(), 7);
//! # Ok::<(), serde_json::Error>(())
//! ```

use core::borrow::Borrow;

use serde::de::Error as _;
use serde::{Deserializer, Serializer};

use super::LockRecord;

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
    let bytes = crate::secret::exposed::bytes(deserializer)?;
    LockRecord::decode(bytes.expose()).map(T::from).map_err(D::Error::custom)
}
