//! Reads the first release's lock record: `0x01 · kind 1 · version 8 · recipient 32 · auth 32 · unlock key 32`.

use super::key_file::{auth, secret_key};
use crate::error::{Error, Result};
use crate::key::{LockRecord, UnlockKey};
use crate::secret::KEY_LEN;

/// Converts a lock record that the first release encoded. The version stays, so the result agrees with a converted key
/// file that followed the old record.
///
/// `key` is the record's unlock key. A record that is retrievable or not locked needs none.
///
/// # Errors
///
/// Fails with [`Error::KeyRequired`], [`Error::WrongKey`], or [`Error::Corrupted`] for other bytes.
///
/// # Examples
///
/// ```
/// let stored = [1, 0, 7, 0, 0, 0, 0, 0, 0, 0];
/// let record = nodeseal::upgrade::lock_record(&stored, None)?;
/// assert_eq!((record.version(), record.is_locked()), (7, false));
/// # Ok::<(), nodeseal::Error>(())
/// ```
pub fn lock_record(bytes: &[u8], key: Option<&UnlockKey>) -> Result<LockRecord> {
    let malformed = || Error::corrupted("not a lock record of the earlier release");
    let (&[format, kind, ref version @ ..], rest) =
        bytes.split_first_chunk::<10>().ok_or_else(malformed)?;
    let version = u64::from_le_bytes(*version);
    let fits = |key: &UnlockKey, stored| auth("unlock", key.secret()).ct_eq(&secret_key(stored));
    match (format, kind, rest.as_chunks::<KEY_LEN>()) {
        (1, 0, ([], [])) => Ok(LockRecord::off(version)),
        (1, 1, ([_, stored], [])) => {
            let key = key.ok_or(Error::KeyRequired)?;
            key.secret().check()?;
            fits(key, stored).then(|| LockRecord::locked(version, key)).ok_or(Error::WrongKey)
        }
        (1, 2, ([_, stored, key], [])) => {
            let key = UnlockKey::from_key(secret_key(key));
            fits(&key, stored).then(|| LockRecord::retrievable(version, &key)).ok_or_else(malformed)
        }
        _ => Err(malformed()),
    }
}
