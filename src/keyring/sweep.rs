//! Sweeps, which drop the DEKs that are no longer referenced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::KeyspaceId;
use super::shared::{Shared, idle_retiring};
use super::transition::Edits;
use crate::error::{Error, Misuse, Result};
use crate::key::{DekId, KeyEvent};

/// A [sweep](crate::glossary#sweep): a pass over all sealed data that finds the DEKs that are no longer referenced.
///
/// Show it every stored record, cell and stream in sealed form, and mark each keyspace as complete with
/// [`Sweep::shown`]. [`Sweep::finish`] then drops the retiring DEKs that were not seen. The data need not be opened:
/// its first nine bytes suffice. During a sweep, do not copy data that is sealed under a retiring DEK from a location
/// that has not been shown to one that has.
///
/// # Examples
///
/// ```
/// # use nodeseal::{Identity, Keyring, Protector, Reason, UnlockKey};
/// # let dir = tempfile::tempdir()?;
/// # let me = Identity::new("prod", "m1")?;
/// # let protector = Protector::unlock_key(&UnlockKey::generate()?);
/// # let keyring = Keyring::create(dir.path(), &me, protector, &[])?;
/// # let stored: Vec<Vec<u8>> = Vec::new();
/// keyring.rotate_dek(Reason::Requested)?;
/// // … re-seal what is stored, or replace it …
/// # drop(keyring.keyspace("raft")?);
/// let mut sweep = keyring.sweep()?;
/// for sealed in &stored {
///     sweep.see(sealed)?;
/// }
/// sweep.shown("raft");
/// let left = sweep.finish()?; // DEKs that are still referenced, with counts
/// assert!(left.is_empty());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "a sweep does nothing until it is finished"]
pub struct Sweep {
    shared: Arc<Shared>,
    /// The number of references to each DEK that was retiring when the sweep began.
    named: BTreeMap<DekId, u64>,
    /// The keyspaces that were registered when it began, and have not been shown.
    hidden: BTreeMap<String, KeyspaceId>,
}

impl Sweep {
    pub(super) fn begin(shared: Arc<Shared>) -> Result<Self> {
        shared.intact()?;
        let (retiring, hidden) = {
            let writer = shared.writer();
            let keyspaces = writer.set.keyspaces.iter();
            (
                idle_retiring(&writer)?,
                keyspaces.map(|(name, found)| (name.clone(), found.id)).collect(),
            )
        };
        Ok(Self { shared, named: retiring.into_iter().map(|id| (id, 0)).collect(), hidden })
    }

    /// Records the DEK that `sealed` references.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] if it is shorter than nine bytes or not of a sealed format.
    pub fn see(&mut self, sealed: &[u8]) -> Result<()> {
        match sealed.first_chunk::<9>() {
            Some([0x01..=0x03, id @ ..]) => {
                self.named.entry(DekId::from_bytes(*id)).and_modify(|count| *count += 1);
                Ok(())
            }
            _ => Err(Error::corrupted("not a sealed record, stream or cell")),
        }
    }

    /// Records that all stored data of the keyspace `name` was shown. [`Store::show`](crate::Store::show) does so for a
    /// store's keyspace.
    pub fn shown(&mut self, name: &str) {
        self.hidden.remove(name);
    }

    /// Like [`Sweep::shown`]; a keyspace of another keyring changes nothing.
    pub(crate) fn shown_keyspace(&mut self, keyspace: KeyspaceId) {
        self.hidden.retain(|_, id| *id != keyspace);
    }

    /// Drops the DEKs that were retiring when the sweep began and that nothing references, in one write of the key
    /// file. Returns those that are still referenced, with their reference counts.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::NotShown`], with nothing dropped, if a keyspace that was registered when the sweep began
    /// was neither shown nor forgotten since, or with any error of [`Keyring::rotate_dek`](super::Keyring::rotate_dek).
    pub fn finish(self) -> Result<Vec<(DekId, u64)>> {
        let unnamed: Vec<DekId> =
            self.named.iter().filter(|(_, count)| **count == 0).map(|(id, _)| *id).collect();
        self.shared.drive(|set| {
            let registered: BTreeSet<_> = set.keyspaces.values().map(|found| found.id).collect();
            let hidden = self.hidden.iter().filter(|(_, id)| registered.contains(*id));
            let hidden: Vec<String> = hidden.map(|(name, _)| name.clone()).collect();
            if !hidden.is_empty() {
                return Err(Misuse::NotShown(hidden).into());
            }
            Ok((KeyEvent::Unreferenced(&unnamed), Edits::default()))
        })?;
        Ok(self.named.into_iter().filter(|(_, count)| *count != 0).collect())
    }
}

impl core::fmt::Debug for Sweep {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Sweep")
            .field("named", &self.named)
            .field("hidden", &self.hidden)
            .finish_non_exhaustive()
    }
}
