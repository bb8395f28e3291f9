//! Changes after which others may know a DEK that was trusted until then.
//!
//! Anyone who has a DEK can write anything under it. So every store is paused while the key file is written, and the
//! file records what each of them held: the *fence*. After that each store continues in a new segment under the new
//! DEK, with a hash over every older file, and its fence is removed. A crash in between leaves the fence, by which the
//! next opening distinguishes the store from a forgery.

use super::Keyring;
use super::registry::{KeyspaceId, Owner};
use super::set::KeySet;
use super::shared::{KeyFileWriter, Shared};
use super::transition::Next;
use crate::error::{Error, Misuse, Result};
use crate::key::valid_name;

/// The most snapshots of one store that are hashed ahead. A leak must not wait for an engine that builds them without end.
const PASSES: usize = 8;

impl Keyring {
    /// Allows changes that expose a DEK even if the store `name` is not open, or is poisoned. This lasts as long as
    /// this keyring is open.
    ///
    /// When a leak is declared, or an unlocked key file is locked, each registered store must be open. A
    /// [fence](crate::glossary#fence) binds its contents at that moment by hashes, so that nothing can be added to it
    /// under the exposed DEK. A store that is left out opens later only with
    /// [`Accept::Fence`](crate::store::Accept::Fence).
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::Name`] for a name that no store can have.
    pub fn allow_unfenced(&self, name: &str) -> Result<()> {
        valid_name("keyspace", name)?;
        self.shared().writer().unfenced.insert(name.to_owned());
        Ok(())
    }
}

impl Shared {
    /// Makes a change that exposes a DEK. The caller holds off all other changes.
    pub(super) fn expose(&self, next: Next) -> Result<()> {
        let open = self.followers().open();
        // A snapshot that is installed meanwhile would be hashed with its log held, which stops a leader's heartbeats.
        let mut hashed = vec![None; open.len()];
        for _ in 0..PASSES {
            let mut took_long = false;
            for ((_, store), hashed) in open.iter().zip(&mut hashed) {
                took_long |= unless_poisoned(store.hash_ahead(hashed))? == Some(true);
            }
            if !took_long {
                break;
            }
        }
        let mut quiet = Vec::with_capacity(open.len());
        for (id, store) in &open {
            quiet.extend(unless_poisoned(store.quiesce())?.map(|quiet| (*id, quiet)));
        }
        {
            let mut writer = self.writer();
            let mut set = next.of(&writer.set);
            for found in set.keyspaces.values_mut() {
                let held = quiet.iter().find(|(id, _)| *id == found.id);
                found.fence = held.map(|(_, quiet)| quiet.fence());
            }
            refuse_unfenced(&writer, &set, |id| open.iter().any(|it| it.0 == id))?;
            self.write(&mut writer, set)?;
        }
        self.followers().changed();
        self.followers().exposed();
        // The change has taken effect. A store that fails is poisoned, and its fence stays until it is opened again.
        let mut resumed = Ok(());
        let mut passed = Vec::with_capacity(quiet.len());
        for (id, quiet) in quiet {
            match quiet.resume() {
                Ok(()) => passed.push(id),
                Err(error) => resumed = resumed.and(Err(error)),
            }
        }
        resumed.and(self.remove_fences(&passed))
    }

    /// Removes the fences of stores that no longer depend on them to detect forgery.
    fn remove_fences(&self, of: &[KeyspaceId]) -> Result<()> {
        let mut writer = self.writer();
        let mut fenced = 0;
        for found in writer.set.keyspaces.values_mut().filter(|found| of.contains(&found.id)) {
            fenced += usize::from(found.fence.take().is_some());
        }
        if fenced == 0 {
            return Ok(());
        }
        let set = writer.set.clone();
        match self.write(&mut writer, set) {
            // The disk is full, or descriptors ran out. The next write removes the fences.
            Err(Error::Io { .. }) if !self.is_poisoned() => Ok(()),
            written => {
                self.followers().changed();
                written
            }
        }
    }

    /// Records that a newly opened store no longer depends on its fence to detect forgery.
    pub(crate) fn pass_fence(&self, keyspace: KeyspaceId) -> Result<()> {
        self.check_process()?;
        let _changing = self.followers().changing();
        self.remove_fences(&[keyspace])?;
        self.followers().tell(self.epoch())
    }
}

/// Skips a poisoned store, whose contents are unknown.
fn unless_poisoned<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Poisoned) => Ok(None),
        result => result.map(Some),
    }
}

/// Refuses if a store would be left out that the caller did not name. One that `is_open` was left out for its poison.
fn refuse_unfenced(
    writer: &KeyFileWriter,
    set: &KeySet,
    is_open: impl Fn(KeyspaceId) -> bool,
) -> Result<()> {
    let left_out = set.keyspaces.iter().filter(|(name, found)| {
        found.owner != Owner::Caller && found.fence.is_none() && !writer.unfenced.contains(*name)
    });
    if left_out.clone().any(|(_, found)| is_open(found.id)) {
        return Err(Error::Poisoned);
    }
    let names: Vec<String> = left_out.map(|(name, _)| name.clone()).collect();
    if names.is_empty() { Ok(()) } else { Err(Misuse::Unfenced(names).into()) }
}
