//! The plain bytes with which stored keys and sealed data begin.
//!
//! ```text
//! all          marker 6 · version 1 · kind 1
//! sealed data  … · DEK id 8
//! keys         … · set id 16 · generation 8 · change id 8                 the stamp
//! a tenant     … · set id 16 · generation 8 · change id 8 · DEK id 8
//! ```

use super::encoded;
use crate::error::{DataKeysError, Error, ErrorCause, Result};
use crate::key::DekId;
use crate::secret::SecretBytes;
use crate::wire::{Reader, Wire};

/// Neither its first nor its last byte occurs in UTF-8, so text differs from it in two places.
const MARKER: [u8; 6] = *b"\xc1nsea\xff";
/// Stands for the layouts and the ciphers.
const VERSION: u8 = 1;
/// Set in the kind of what a tenant sealed, which its parent's census and resealer pass over.
const OF_TENANT: u8 = 0x80;
const START_LEN: usize = 8;

/// The length of the head of a sealed value, in bytes. It is not secret, and names the DEK.
pub const HEAD_LEN: usize = START_LEN + 8;

/// The length of a stamp, in bytes. Stored keys begin with theirs.
pub const STAMP_LEN: usize = START_LEN + 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Keys = 1,
    Tenant,
    Value,
    Entry,
    Stream,
}

/// Returns `true` if `bytes` have the marker, even with one wrong byte or behind a short prefix. Such bytes must never
/// pass for plaintext.
pub(super) fn is_marked(bytes: &[u8]) -> bool {
    let right = bytes.iter().zip(MARKER).filter(|(byte, wanted)| **byte == *wanted).count();
    right >= MARKER.len() - 1 || bytes.windows(MARKER.len()).take(4).any(|at| at == MARKER)
}

/// Returns `true` if a migration may take `bytes` for a row from before encryption.
pub(super) fn is_unsealed(bytes: &[u8]) -> bool {
    let is_cut_marker = bytes.len() > 2 && MARKER.starts_with(bytes);
    !is_marked(bytes) && !is_cut_marker && encoded::cause(bytes).is_none()
}

fn start(kind: u8) -> [u8; START_LEN] {
    let [a, b, c, d, e, f] = MARKER;
    [a, b, c, d, e, f, VERSION, kind]
}

/// Returns the kind of `bytes`, and whether a tenant sealed them.
pub(super) fn kind(bytes: &[u8]) -> Result<(Kind, bool)> {
    let Some(&[version, kind]) = bytes.strip_prefix(&MARKER).and_then(<[u8]>::first_chunk) else {
        if is_marked(bytes) {
            return Err(damaged());
        }
        let encoded = |what| Error::corrupted(what).because(ErrorCause::EncodedValue);
        return Err(encoded::cause(bytes).map_or(DataKeysError::Unsealed.into(), encoded));
    };
    if version != VERSION {
        return Err(Error::unsupported("version of sealed data", version));
    }
    let of_tenant = kind & OF_TENANT != 0;
    match (kind & !OF_TENANT, of_tenant) {
        (1, false) => Ok((Kind::Keys, false)),
        (2, false) => Ok((Kind::Tenant, false)),
        (3, _) => Ok((Kind::Value, of_tenant)),
        (4, _) => Ok((Kind::Entry, of_tenant)),
        (5, _) => Ok((Kind::Stream, of_tenant)),
        _ => Err(Error::unsupported("kind of sealed data", kind)),
    }
}

pub(super) fn damaged() -> Error {
    Error::corrupted("the sealed bytes are truncated, or do not begin with their marker")
}

/// The plain fields of sealed data.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) kind: Kind,
    pub(super) of_tenant: bool,
    pub(super) dek: DekId,
}

impl Head {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self> {
        let (kind, of_tenant) = kind(bytes)?;
        let id = bytes.get(..Self::len(kind)).and_then(<[u8]>::last_chunk).ok_or_else(damaged)?;
        Ok(Self { kind, of_tenant, dek: DekId::from_bytes(*id) })
    }

    /// Returns the length of the head of this kind, which ends with the DEK's id.
    pub(super) const fn len(kind: Kind) -> usize {
        if matches!(kind, Kind::Tenant) { STAMP_LEN + 8 } else { HEAD_LEN }
    }

    /// Not for a tenant's keys, which begin with their stamp.
    pub(super) fn to_bytes(self) -> [u8; HEAD_LEN] {
        let mut bytes = [0; HEAD_LEN];
        let owner = if self.of_tenant { OF_TENANT } else { 0 };
        bytes[..START_LEN].copy_from_slice(&start(self.kind as u8 | owner));
        bytes[START_LEN..].copy_from_slice(&self.dek.to_bytes());
        bytes
    }
}

/// Names one version of one set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    /// [`Kind::Keys`] or [`Kind::Tenant`].
    pub(super) kind: Kind,
    pub(super) set: [u8; 16],
    /// 1, and one more with each change.
    pub(super) generation: u64,
    /// Random: tells two changes of the same version apart.
    pub(super) change: [u8; 8],
}

impl Stamp {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self> {
        let not_keys = || Error::corrupted("the bytes are not stored keys");
        let kind = match kind(bytes) {
            Ok((kind @ (Kind::Keys | Kind::Tenant), _)) => kind,
            Err(later @ Error::Unsupported { .. }) => return Err(later),
            _ => return Err(not_keys()),
        };
        let fields = || {
            let (set, rest) = bytes.get(START_LEN..)?.split_first_chunk()?;
            let (generation, rest) = rest.split_first_chunk()?;
            let generation = u64::from_le_bytes(*generation);
            Some(Self { kind, set: *set, generation, change: *rest.first_chunk()? })
        };
        fields().ok_or_else(not_keys)
    }

    pub(super) fn to_bytes(self) -> [u8; STAMP_LEN] {
        let mut bytes = [0; STAMP_LEN];
        bytes[..8].copy_from_slice(&start(self.kind as u8));
        bytes[8..24].copy_from_slice(&self.set);
        bytes[24..32].copy_from_slice(&self.generation.to_le_bytes());
        bytes[32..].copy_from_slice(&self.change);
        bytes
    }

    /// Returns the node that the slots are bound to: the set's id, in hexadecimal.
    pub(super) fn node(&self) -> String {
        format!("{:032x}", u128::from_be_bytes(self.set))
    }
}

impl Wire for Stamp {
    fn put(&self, out: &mut SecretBytes) {
        self.to_bytes().put(out);
    }

    fn get(input: &mut Reader<'_>) -> Result<Self> {
        Self::parse(input.take(STAMP_LEN)?)
    }
}
