//! The metadata that can be read from a key file without a key.

use core::fmt;

use crate::swarm::record::Algorithm;

/// The form of the TLS key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum KeyForm {
    /// Unencrypted PKCS#8, which Docker writes to a file that is not locked.
    Pkcs8,
    /// PKCS#8 encrypted with PBES2, which Docker writes to a locked file.
    EncryptedPkcs8,
    /// Unencrypted SEC 1, written by old Docker versions.
    Sec1,
    /// SEC 1 encrypted as in RFC 1423, written by old Docker versions.
    EncryptedSec1,
}

impl KeyForm {
    /// Returns `true` if the TLS key is encrypted.
    #[must_use]
    pub const fn is_encrypted(self) -> bool {
        matches!(self, Self::EncryptedPkcs8 | Self::EncryptedSec1)
    }

    /// Returns the PEM label that Docker writes for it.
    pub(super) const fn label(self) -> &'static [u8] {
        match self {
            Self::Pkcs8 => b"PRIVATE KEY",
            Self::EncryptedPkcs8 => b"ENCRYPTED PRIVATE KEY",
            Self::Sec1 | Self::EncryptedSec1 => b"EC PRIVATE KEY",
        }
    }
}

/// One of the two DEKs in a key file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DekSlot {
    /// The DEK in use, header `raft-dek`.
    Current,
    /// The target DEK of a rotation, header `raft-dek-pending`.
    Pending,
}

/// The state of a DEK header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DekHeader {
    /// The header is absent.
    Absent,
    /// The value is not base64.
    NotBase64,
    /// The value is base64 but does not decode to a record.
    NotARecord,
    /// The value is a record that uses this algorithm.
    Record(Algorithm),
}

impl DekHeader {
    /// Returns `true` if the header holds a sealed record, even one with an unknown algorithm.
    #[must_use]
    pub const fn is_sealed(self) -> bool {
        matches!(self, Self::Record(_)) && !self.is_clear()
    }

    /// Returns `true` if the header holds an unencrypted record.
    #[must_use]
    pub const fn is_clear(self) -> bool {
        matches!(self, Self::Record(Algorithm::None))
    }
}

/// An anomaly in a key file: something that Docker would not write, or that indicates a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum KeyFileFinding {
    /// `kek-version` is missing. Docker continues with the version that it has in memory.
    NoKekVersion,
    /// `kek-version` is not a decimal number below 2^64. Docker ignores it.
    KekVersionUnreadable,
    /// The file has no DEK, which is normal for a worker. On a manager, Docker generates a new DEK at startup,
    /// overwrites the file and can no longer read its log.
    NoDek,
    /// A pending DEK without a current one.
    PendingWithoutCurrent,
    /// The DEK header's value is not base64.
    NotBase64(DekSlot),
    /// The DEK header's value is not a record.
    NotARecord(DekSlot),
    /// A DEK is unencrypted although the file is locked.
    ClearDekInLockedFile(DekSlot),
    /// A DEK is sealed although the TLS key is unencrypted.
    SealedDekBesideClearKey(DekSlot),
    /// The PEM label does not match the key's form. Docker also relies on the content.
    OtherLabel,
    /// A header appears more than once. The last one is used.
    RepeatedHeader,
    /// The file has an unknown header.
    UnknownHeader,
    /// The file contains more than just one PEM block.
    TextAroundBlock,
}

impl fmt::Display for DekSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Current => "current",
            Self::Pending => "pending",
        })
    }
}

impl fmt::Display for KeyFileFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoKekVersion => "no kek-version",
            Self::KekVersionUnreadable => "kek-version is not a number",
            Self::NoDek => "no DEK: a worker's file, or a manager's that lost it",
            Self::PendingWithoutCurrent => "a pending DEK without a current one",
            Self::NotBase64(slot) => return write!(f, "the {slot} DEK is not base64"),
            Self::NotARecord(slot) => return write!(f, "the {slot} DEK is not a record"),
            Self::ClearDekInLockedFile(slot) => {
                return write!(f, "the {slot} DEK is unencrypted in a locked file");
            }
            Self::SealedDekBesideClearKey(slot) => {
                return write!(f, "the {slot} DEK is sealed, but the TLS key is unencrypted");
            }
            Self::OtherLabel => "the PEM label does not match the key's form",
            Self::RepeatedHeader => "a header appears more than once",
            Self::UnknownHeader => "the file has an unknown header",
            Self::TextAroundBlock => "there is text outside the PEM block",
        })
    }
}
