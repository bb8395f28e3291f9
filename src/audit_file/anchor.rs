//! The anchor of an audit file, and its encoding.

use crate::error::{Error, Result};

/// An audit file's [anchor](crate::glossary#anchor): the position of its end at some point, kept to detect a rollback.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditAnchor {
    /// The number of the file that it is in.
    pub(super) file: u64,
    /// The number of its last line.
    pub(super) lines: u64,
    /// The last line's chain.
    pub(super) chain: [u8; 32],
}

impl AuditAnchor {
    pub(super) const START: Self = Self { file: 1, lines: 0, chain: [0; 32] };

    /// Returns the number of the last line. Line numbers continue across files.
    #[must_use]
    pub const fn lines(&self) -> u64 {
        self.lines
    }

    /// Returns the position as a pair that sorts in write order.
    pub(super) const fn place(&self) -> (u64, u64) {
        (self.file, self.lines)
    }

    /// Encodes the anchor in 48 bytes: file 8, lines 8 (both little-endian), chain 32.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; 48] {
        let mut bytes = [0; 48];
        bytes[..8].copy_from_slice(&self.file.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.lines.to_le_bytes());
        bytes[16..].copy_from_slice(&self.chain);
        bytes
    }

    /// Decodes the output of [`AuditAnchor::to_bytes`].
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] if the input is not 48 bytes long.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self> {
        let damaged = || Error::corrupted("the audit anchor is not 48 bytes long");
        let (numbers, chain) = bytes.split_first_chunk::<16>().ok_or_else(damaged)?;
        let [file, lines] =
            [0, 8].map(|at| u64::from_le_bytes(core::array::from_fn(|n| numbers[at + n])));
        Ok(Self { file, lines, chain: chain.try_into().map_err(|_| damaged())? })
    }
}
