//! Keys that live in the caller's database. `examples/own-database` tests them on real ones.

mod census;
mod columns;
mod loading;
mod migration;
mod model;
mod sealing;
mod shared;
mod slots;
mod tenants;
mod vectors;

use nodeseal::data_keys::{Census, DekState, KeyChange};
use nodeseal::secret::SecretKey;
use nodeseal::{DataKeys, DekId, Error, Result, UnlockKey};

/// Asserts that a call fails with an error of this pattern, in which the variants of the error types need no path.
macro_rules! refused {
    ($call:expr, $error:pat $(if $guard:expr)?) => {{
        let result = $call.map(drop);
        {
            #[allow(unused_imports)]
            use nodeseal::{Error::*, Misuse::*, data_keys::DataKeysError::*};
            assert!(matches!(&result, Err($error) $(if $guard)?), "{result:?}");
        }
    }};
}
use refused;

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|key| key.fill(byte)))
}

fn unlock(stored: &[u8]) -> DataKeys {
    DataKeys::unlock(stored, "prod", &key(1)).unwrap()
}

/// A database's stored keys, and a node that has loaded them.
struct Node {
    stored: Vec<u8>,
    keys: DataKeys,
    unlock_key: UnlockKey,
}

impl Node {
    fn new(names: &[&str]) -> Self {
        let stored = DataKeys::create("prod", names, &key(1)).unwrap();
        Self { keys: unlock(&stored), stored, unlock_key: key(1) }
    }

    fn try_change(&mut self, change: KeyChange<'_>) -> Result<()> {
        self.stored = self.keys.change(&self.stored, change)?;
        assert!(self.keys.reload(&self.stored, &self.unlock_key).unwrap());
        Ok(())
    }

    #[track_caller]
    fn change(&mut self, change: KeyChange<'_>) {
        self.try_change(change).unwrap();
    }

    /// Rotates, and disables all older DEKs.
    fn disable_all(&mut self) -> Vec<DekId> {
        self.change(KeyChange::Rotate);
        let old = self.keys.deks(DekState::Retired);
        self.change(KeyChange::Disable(&old));
        old
    }

    fn census(&self, tables: &[(&str, &[&[u8]])]) -> Census {
        let mut census = self.keys.census(&self.stored).unwrap();
        tables.iter().for_each(|(name, rows)| scan(&mut census, name, rows));
        census
    }
}

fn scan(census: &mut Census, name: &str, rows: &[&[u8]]) {
    let show = |tally: &mut nodeseal::data_keys::Tally| {
        rows.iter().for_each(|row| tally.see(row));
        Ok::<_, Error>(())
    };
    census.scan_copy(name, show, || Ok(())).unwrap();
}

/// Returns the DEK that a value names, by the documented layout.
fn dek_of(sealed: &[u8]) -> DekId {
    DekId::from_bytes(sealed[8..16].try_into().unwrap())
}

fn flipped(bytes: &[u8], at: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[at] ^= 1;
    bytes
}
