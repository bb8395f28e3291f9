//! Encoding and decoding errors.

use core::fmt;
use std::io;

pub(super) const ENTRY: &str = "an entry";
/// The beginning of serde's message for a missing field, and of ours.
pub(super) const MISSING: &str = "missing field `";
const ADVICE: &str = "Leave the command's stored variants as they were. postcard cannot hold a \
                      self-describing type or new fields: use `Encoding::Json` or a `Json` (feature \
                      `json`). JSON cannot hold a NaN, or a map with compound keys";

/// An error from encoding or decoding a stored value. It contains no part of the value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum FormatError {
    /// The value has an unsupported format version.
    Version {
        /// The kind of the value.
        what: &'static str,
        /// The version that it states.
        found: u8,
    },
    /// The bytes do not decode: they are corrupted, or the application's types have changed.
    Corrupted {
        /// The kind of the value.
        what: &'static str,
        /// The decoder's reason.
        why: String,
    },
    /// The value cannot be encoded.
    NotEncoded {
        /// The kind of the value.
        what: &'static str,
        /// The encoder's reason.
        why: String,
    },
    /// The value is too long.
    TooLarge {
        /// The kind of the value.
        what: &'static str,
        /// Its length in bytes.
        len: usize,
        /// The maximum length in bytes.
        max: usize,
    },
}

impl FormatError {
    pub(super) fn corrupted(what: &'static str, why: impl ToString) -> Self {
        Self::Corrupted { what, why: why.to_string() }
    }

    pub(crate) fn not_encoded(what: &'static str, why: impl ToString) -> Self {
        Self::NotEncoded { what, why: why.to_string() }
    }

    /// Turns the failure to decode what was just encoded into a failure to encode it.
    pub(crate) fn one_way(self) -> Self {
        let Self::Corrupted { what, why } = self else { return self };
        Self::not_encoded(what, format_args!("it does not read back ({why})"))
    }
}

impl fmt::Display for FormatError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            #[cfg(not(feature = "json"))]
            Self::Version { what, found: 2 } => {
                write!(f, "{what} has format 2, which needs the feature `json` or a later version")
            }
            Self::Version { what, found } => {
                write!(f, "{what} has format {found}, which this version cannot read")
            }
            Self::Corrupted { what: ENTRY, why } if !why.starts_with(MISSING) => write!(
                f,
                "{ENTRY} is corrupted or does not match the application's types: {why}. {ADVICE}"
            ),
            Self::NotEncoded { what: ENTRY, why } => {
                write!(f, "{ENTRY} cannot be encoded: {why}. {ADVICE}")
            }
            Self::Corrupted { what, why } => {
                write!(f, "{what} is corrupted or does not match the application's types: {why}")
            }
            Self::NotEncoded { what, why } => write!(f, "{what} cannot be encoded: {why}"),
            Self::TooLarge { what, len, max } => {
                write!(f, "{what} is {len} bytes long, but at most {max} are allowed")
            }
        }
    }
}

impl std::error::Error for FormatError {}

impl From<FormatError> for io::Error {
    fn from(error: FormatError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

impl From<FormatError> for nodeseal::Error {
    fn from(error: FormatError) -> Self {
        Self::Stream(error.into())
    }
}
