//! The values that are stored on their own.

use std::io::{self, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::error::ENTRY;
use super::{Entry, FormatError, HardState, LeaderId, LogId, Payload, SnapshotMeta};

/// First byte of every value that is stored on its own.
const VERSION: u8 = 1;
/// The maximum size of a snapshot's metadata, in bytes. This allows 80 KiB per node for 200 nodes.
pub const MAX_SNAPSHOT_META: usize = 16 << 20;

const STATE: &str = "the vote";
const META: &str = "a snapshot's metadata";

impl<N, M, D> Entry<N, M, D> {
    /// Encodes the entry without its index.
    ///
    /// # Errors
    ///
    /// Returns [`FormatError::NotEncoded`] if the value cannot be encoded.
    pub fn encode(&self, out: &mut impl Write) -> Result<(), FormatError>
    where
        N: Serialize,
        M: Serialize,
        D: Serialize,
    {
        encode(ENTRY, &(&self.id.leader, &self.payload), out)
    }

    /// Decodes the entry at `index`.
    ///
    /// # Errors
    ///
    /// Returns [`FormatError::Version`] for another format, and [`FormatError::Corrupted`] for
    /// invalid bytes.
    pub fn decode(index: u64, bytes: &[u8]) -> Result<Self, FormatError>
    where
        N: Ord + DeserializeOwned,
        M: DeserializeOwned,
        D: DeserializeOwned,
    {
        let (leader, payload): (_, Payload<N, M, D>) = decode(ENTRY, bytes)?;
        Ok(Self { id: LogId { leader, index }, payload })
    }
}

impl<N: DeserializeOwned> LogId<N> {
    /// Decodes only the id of the entry at `index`.
    ///
    /// # Errors
    ///
    /// Fails like [`Entry::decode`].
    pub fn of_entry(index: u64, bytes: &[u8]) -> Result<Self, FormatError> {
        let (leader, _): (LeaderId<N>, _) = begin(ENTRY, bytes)?;
        Ok(Self { leader, index })
    }

    /// Returns the last entry that a snapshot covers, without decoding the rest of its metadata.
    pub(crate) fn of_snapshot(meta: &[u8]) -> Result<Option<Self>, FormatError> {
        begin(META, meta).map(|(last, _)| last)
    }
}

impl<N: Serialize + DeserializeOwned> HardState<N> {
    /// Returns the bytes that are stored.
    ///
    /// # Errors
    ///
    /// Returns [`FormatError::NotEncoded`] if the value cannot be encoded.
    pub fn encode(&self) -> Result<Vec<u8>, FormatError> {
        let mut bytes = Vec::new();
        encode(STATE, self, &mut bytes)?;
        Ok(bytes)
    }

    /// Decodes the stored bytes. Empty input, as in a new store, yields the default.
    ///
    /// # Errors
    ///
    /// Returns [`FormatError::Version`] for another format, and [`FormatError::Corrupted`] for
    /// invalid bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        if bytes.is_empty() { Ok(Self::default()) } else { decode(STATE, bytes) }
    }
}

impl<N, M> SnapshotMeta<N, M>
where
    N: Ord + Serialize + DeserializeOwned,
    M: Serialize + DeserializeOwned,
{
    /// Returns the bytes that are stored.
    ///
    /// # Errors
    ///
    /// Returns [`FormatError::NotEncoded`] if the value cannot be encoded and decoded again, and
    /// [`FormatError::TooLarge`] if it takes more than [`MAX_SNAPSHOT_META`].
    pub fn encode(&self) -> Result<Vec<u8>, FormatError> {
        let mut bytes = Vec::new();
        encode(META, self, &mut bytes)?;
        match bytes.len() {
            ..=MAX_SNAPSHOT_META => {
                Self::decode(&bytes).map(|_| bytes).map_err(FormatError::one_way)
            }
            len => Err(FormatError::TooLarge { what: META, len, max: MAX_SNAPSHOT_META }),
        }
    }

    /// Reads the stored bytes.
    ///
    /// # Errors
    ///
    /// Returns [`FormatError::Version`] for another format, and [`FormatError::Corrupted`] for
    /// invalid bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(META, bytes)
    }
}

fn encode(
    what: &'static str,
    value: &impl Serialize,
    out: &mut impl Write,
) -> Result<(), FormatError> {
    out.write_all(&[VERSION]).map_err(|e: io::Error| FormatError::not_encoded(what, e))?;
    postcard::to_io(value, out).map(drop).map_err(|e| FormatError::not_encoded(what, e))
}

fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, FormatError> {
    match begin(what, bytes)? {
        (value, []) => Ok(value),
        (_, rest) => {
            let why = format!("{} bytes follow its end", rest.len());
            Err(FormatError::corrupted(what, why))
        }
    }
}

/// Reads the first value after the version; returns it with what follows.
fn begin<'a, T: Deserialize<'a>>(
    what: &'static str,
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), FormatError> {
    match bytes.split_first() {
        Some((&VERSION, value)) => {
            postcard::take_from_bytes(value).map_err(|e| FormatError::corrupted(what, e))
        }
        Some((&found, _)) => Err(FormatError::Version { what, found }),
        None => Err(FormatError::corrupted(what, "it is empty")),
    }
}
