//! Creating a store from a backup.

use core::fmt;
use std::io::{Read, Seek};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::contents::{Head, Input};
use super::file::named;
use crate::error::{Error, Misuse, Result};
use crate::fs::{self, Fs, Positioned};
use crate::keyring::{Keyring, Location};
use crate::seal::{LogId, StreamReader};
use crate::secret::SecretBytes;
use crate::store::high_water::HighWater;
use crate::store::open::lock;
use crate::store::{Options, Store, earlier, names};

/// A store's backup that was unlocked, and of which every byte is authentic.
///
/// # Examples
///
/// The [`StoreBackup` example](super::StoreBackup#examples) restores one.
pub struct VerifiedBackup {
    path: PathBuf,
    keyring: Keyring,
    stream: StreamReader<Positioned>,
    ignores_changed_types: bool,
}

impl VerifiedBackup {
    pub(super) fn of(
        path: PathBuf,
        (keyring, mut stream): (Keyring, StreamReader<Positioned>),
    ) -> Result<Self> {
        stream.verify().map_err(|error| named("read", &path, error))?;
        Ok(Self { path, keyring, stream, ignores_changed_types: false })
    }

    /// Returns the backup's own read-only keys, which have the attachments and the [lock record](Keyring::lock_record).
    #[must_use]
    pub const fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Like [`Options::ignore_changed_types`], for a raft adapter's `restore_with`. The restored node does not need that
    /// option, because it starts from a new snapshot.
    ///
    /// # Examples
    ///
    /// ```
    /// # fn read(key: &nodeseal::UnlockKey) -> nodeseal::Result<()> {
    /// let backup = nodeseal::store::StoreBackup::open("m1.backup")?.unlock(key)?.ignore_changed_types();
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub const fn ignore_changed_types(mut self) -> Self {
        self.ignores_changed_types = true;
        self
    }

    /// Returns `true` after [`VerifiedBackup::ignore_changed_types`], for `nodeseal-raft`.
    #[doc(hidden)]
    #[must_use]
    pub const fn ignores_changed_types(&self) -> bool {
        self.ignores_changed_types
    }

    /// Reads the contents from their beginning.
    pub(crate) fn contents(&mut self) -> Result<(Head, Input<impl Read>)> {
        self.stream.rewind().map_err(Error::Stream)?;
        Input::begin(&mut self.stream)
    }

    /// Returns a value of the store's metadata, for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn meta(&mut self, name: &str) -> Result<Option<Arc<SecretBytes>>> {
        Ok(self.contents()?.0.meta.remove(name))
    }

    /// Returns the snapshot's last entry, metadata and bytes, for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn snapshot(&mut self) -> Result<Option<(LogId, Vec<u8>, impl Read)>> {
        let (_, mut input) = self.contents()?;
        while input.entry()?.is_some() {}
        Ok(input.snapshot()?.map(|(at, meta, len)| (at, meta, input.from.take(len))))
    }

    /// Passes `each` the entries after the snapshot at `after`, for `nodeseal-raft`. Fails if some are missing.
    #[doc(hidden)]
    pub fn entries(
        &mut self,
        after: Option<u64>,
        mut each: impl FnMut(LogId, &[u8]) -> Result<()>,
    ) -> Result<()> {
        let (head, mut input) = self.contents()?;
        if head.accepted != 0 || head.purged.index > after.unwrap_or(0) {
            let why = "the backup lacks entries, because its store had accepted a loss or kept its \
                       snapshots elsewhere: use another backup";
            return Err(Misuse::State(why).into());
        }
        while let Some((id, entry)) = input.entry()? {
            if Some(id.index) > after {
                each(id, entry)?;
            }
        }
        Ok(())
    }

    /// Creates a store with the backup's contents in a new or empty directory, under the DEK of `keyring`.
    ///
    /// Create the keyring for it, with any identity. It gets the backup's attachments, except where it has one of that
    /// name, so give each node its own TLS key there. Those that were exposed stay so. No DEK or slot comes back: enroll
    /// passphrases and providers again. If the node has an [anchor](crate::NodeDir::anchor), create a new one.
    ///
    /// **If the store holds a replicated lock record, the key file follows that one, whatever key you create it with.**
    /// Use [`Protector::lock_record`](crate::Protector::lock_record) with the record of [`VerifiedBackup::keyring`],
    /// and then declare later leaks again. For a wrapped state machine, call the raft adapter's `restore_with` instead.
    ///
    /// On a single node, use [`Protector::unlock_key`](crate::Protector::unlock_key) with your current key. If you
    /// replicate the lock record yourself, restore the cluster like this:
    ///
    /// 1. Stop all nodes. The backup has the old membership, so restore the same file on every voter, under its old raft id.
    /// 2. Create each keyring with `Protector::lock_record(&verified.keyring().lock_record())`.
    /// 3. Accept the loss with `Change::clear_accepted`, or the adapter's `accept_loss`, and start the nodes.
    /// 4. If a key has leaked since the backup, declare the leak again before you store anything new.
    ///
    /// The store lacks whatever came after the backup, so [`Store::accepted`] lists
    /// [`Accept::HighWater`](crate::store::Accept::HighWater), and a raft member must not vote from it. The list
    /// also has the original's losses, with an older key file as [`Accept::Fence`](crate::store::Accept::Fence).
    ///
    /// Root gives the files to the directory's owner. After a crash the store is whole or
    /// [missing](Error::Missing), and the call can be repeated.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Exists`] if the directory is not empty, and like [`Store::create`], [`Store::apply`] and
    /// [`Keyring::attach`].
    pub fn restore(
        mut self,
        location: impl Into<Location>,
        keyring: &Keyring,
        options: Options<'_>,
    ) -> Result<Store> {
        options.check()?;
        if options.read_only {
            return Err(Misuse::State("cannot restore a store with `Options::read_only`").into());
        }
        let (fs, dir) = location.into().into_parts();
        let building = Options::new(&options.name).segment_size(options.segment_size);
        let building = building.prepare_ahead(false).snapshot_spare(options.snapshot_spare);
        let at = Location::on(Arc::clone(&fs), &dir);
        let store = Store::create_unfinished(at, keyring, building)?;
        self.stream.rewind().map_err(Error::Stream)?;
        store.fill(&mut self.stream).map_err(|error| named("read", &self.path, error))?;
        keyring.restore_attachments(&self.keyring)?;
        store.mark_finished()?;
        Store::open(Location::on(fs, dir), keyring, options)
    }
}

impl Store {
    /// Returns `true` if `location` has a store that is not [unfinished](Store::create_unfinished), for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn is_at(location: &Location) -> Result<bool> {
        let (fs, dir) = location.clone().into_parts();
        match names::segments(&*fs, &dir) {
            Err(Error::Missing(_)) => Ok(false),
            segments => Ok(!segments?.is_empty()),
        }
    }

    /// Creates a store that counts as missing until [`Store::mark_finished`], in an empty directory or in place of
    /// another such store. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn create_unfinished(
        location: Location,
        keyring: &Keyring,
        options: Options<'_>,
    ) -> Result<Self> {
        let (fs, dir) = location.clone().into_parts();
        clear(&*fs, &dir, keyring, &options.name)?;
        Self::create_marked(location, keyring, options, true)
    }

    /// Closes a store from [`Store::create_unfinished`], which opens from then on.
    #[doc(hidden)]
    pub fn mark_finished(self) -> Result<()> {
        let (fs, marker) = (&*self.inner.fs, self.inner.dir.join(names::RESTORING));
        // Under the store's lock, or another restore could clear the directory first.
        fs::remove_if_there(fs, &marker)?;
        // After a failed sync, a power cut may bring the marker back at any time, so nothing may use the store.
        fs.at(&self.inner.dir).sync_dir().inspect_err(|_| drop(names::create(fs, &marker)))
    }

    /// Forgets `name` if its store is in `dir`. Otherwise the name belongs to another, whose data must stay readable.
    pub(crate) fn forget_if_at(
        fs: &dyn Fs,
        dir: &Path,
        keyring: &Keyring,
        name: &str,
    ) -> Result<()> {
        match keyring.keyspace_to_read(name).and_then(|it| HighWater::read(fs, dir, &it.cells())) {
            Ok(_) => keyring.forget(name).map(drop),
            Err(error @ Error::Io { .. }) => Err(error),
            Err(_) => Ok(()),
        }
    }
}

/// Creates `dir`, or removes what an interrupted restore left in it. Nothing has used that.
fn clear(fs: &dyn Fs, dir: &Path, keyring: &Keyring, name: &str) -> Result<()> {
    earlier::refuse(fs, dir)?;
    fs.at(dir).create_dir_all()?;
    // First without the lock, so that nothing is created in a directory that is in use.
    left_in(fs, dir)?;
    // Locking would create it for root. It may exist already.
    let _ = names::create(fs, &dir.join(names::LOCK));
    let _lock = lock(fs, dir)?;
    let left = left_in(fs, dir)?;
    Store::forget_if_at(fs, dir, keyring, name)?;
    left.iter().try_for_each(|path| fs::remove_if_there(fs, path))?;
    fs.at(dir).sync_dir()?;
    fs::remove_if_there(fs, &dir.join(names::RESTORING))
}

/// Returns the files of an interrupted restore, without its marker. Fails if the directory has any others.
fn left_in(fs: &dyn Fs, dir: &Path) -> Result<Vec<PathBuf>> {
    let (mut all, mut left) = (fs.at(dir).list()?, Vec::new());
    let is_unfinished = all.iter().any(|name| name == names::RESTORING);
    all.retain(|name| name != names::LOCK && name != names::RESTORING && !fs::is_litter(name));
    for name in all {
        let path = dir.join(&name);
        let is_own = name.to_string_lossy().starts_with("store.")
            || names::is_snapshot(&path)
            || path.extension().is_some_and(|it| it == "wal");
        if !is_unfinished || !is_own {
            return Err(Error::Exists(dir.to_owned()));
        }
        left.push(path);
    }
    Ok(left)
}

impl fmt::Debug for VerifiedBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VerifiedBackup").field("path", &self.path).finish_non_exhaustive()
    }
}
