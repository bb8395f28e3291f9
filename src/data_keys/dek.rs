//! A DEK of a set, and the keys that are derived from it.

use core::sync::atomic::AtomicU64;
use std::sync::OnceLock;

use crate::crypto::hkdf;
use crate::error::Result;
use crate::key::DekId;
use crate::secret::{KEY_LEN, SecretKey};
use crate::wire::record;

pub(super) struct Dek {
    /// Its number in the set (big-endian), then four random bytes. The number tells a DEK that is not yet loaded from
    /// one that is gone, so destroyed DEKs leave nothing behind.
    id: [u8; 8],
    key: SecretKey,
    /// Seconds since 1970.
    pub(super) made_at: u64,
    /// Attempts to use it while it is retired or disabled.
    pub(super) attempts: AtomicU64,
    value_key: OnceLock<SecretKey>,
    entry_key: OnceLock<SecretKey>,
}

record!(Dek { id, key, made_at; attempts, value_key, entry_key });

/// Returns the number in a DEK's id.
pub(super) const fn number(id: DekId) -> u32 {
    let [a, b, c, d, ..] = id.to_bytes();
    u32::from_be_bytes([a, b, c, d])
}

impl Dek {
    pub(super) fn new(number: u32, random: [u8; 4], key: SecretKey, made_at: u64) -> Self {
        let id = (u64::from(number) << 32 | u64::from(u32::from_be_bytes(random))).to_be_bytes();
        let (attempts, value_key, entry_key) = Default::default();
        Self { id, key, made_at, attempts, value_key, entry_key }
    }

    pub(super) const fn id(&self) -> DekId {
        DekId::from_bytes(self.id)
    }

    /// Fails in a forked process.
    pub(super) fn check(&self) -> Result<()> {
        self.key.check()
    }

    /// Returns the key of values, tenants and the headers of streams.
    pub(super) fn value_key(&self, set: &[u8; 16]) -> Result<&[u8; KEY_LEN]> {
        const LABEL: &str = "nodeseal/v1/data-value";
        self.derived(&self.value_key, LABEL, set)
    }

    /// Returns the key from which each log's is derived.
    pub(super) fn entry_key(&self, set: &[u8; 16]) -> Result<&[u8; KEY_LEN]> {
        const LABEL: &str = "nodeseal/v1/data-entry";
        self.derived(&self.entry_key, LABEL, set)
    }

    fn derived<'a>(
        &self,
        cached: &'a OnceLock<SecretKey>,
        label: &str,
        set: &[u8; 16],
    ) -> Result<&'a [u8; KEY_LEN]> {
        self.check()?;
        let key = cached.get_or_init(|| hkdf::derive(self.key.expose(), label, &[set]));
        key.check()?;
        Ok(key.expose())
    }
}
