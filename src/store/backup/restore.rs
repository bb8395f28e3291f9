//! Creating a store from a backup.

use core::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::file::named;
use crate::error::{Error, Misuse, Result};
use crate::fs::{self, Fs, Positioned};
use crate::keyring::{Keyring, Location};
use crate::seal::StreamReader;
use crate::store::open::lock;
use crate::store::{Options, Store};

/// A store's backup that was unlocked, and of which every byte is authentic.
///
/// # Examples
///
/// The [`StoreBackup` example](super::StoreBackup#examples) restores one.
pub struct VerifiedBackup {
    path: PathBuf,
    keyring: Keyring,
    stream: StreamReader<Positioned>,
}

impl VerifiedBackup {
    pub(super) fn of(
        path: PathBuf,
        (keyring, mut stream): (Keyring, StreamReader<Positioned>),
    ) -> Result<Self> {
        stream.verify().map_err(|error| named("read", &path, error))?;
        Ok(Self { path, keyring, stream })
    }

    /// Returns the backup's own read-only keys, which have the attachments and the [lock record](Keyring::lock_record).
    #[must_use]
    pub const fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Creates a store with the backup's contents in a new or empty directory, under the DEK of `keyring`.
    ///
    /// Create the keyring for it, with any identity and protector. It gets the backup's attachments, except where it has
    /// one of that name, and those that were exposed stay so. No DEK or slot comes back: enroll passphrases and providers
    /// again.
    ///
    /// The store lacks whatever came after the backup, so [`Store::accepted`] lists
    /// [`Accept::HighWater`](crate::store::Accept::HighWater), and a raft member must not vote from it.
    ///
    /// It is built as `<directory>.restoring` and then renamed, so the directory cannot be a mount point. After a crash
    /// it is whole or missing, and the call can be repeated.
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
        // Without a trailing slash.
        let dir: PathBuf = dir.components().collect();
        match fs.list(&dir) {
            Ok(names) if !names.is_empty() => return Err(Error::Exists(dir)),
            Err(e) if e.kind() != ErrorKind::NotFound => return Err(Error::io("list", &dir, e)),
            _ => {}
        }
        let temp = fs::with_suffix(&dir, ".restoring");
        discard(&fs, &temp, keyring, &options.name)?;
        let building = Options::new(&options.name).segment_size(options.segment_size);
        let at = Location::on(Arc::clone(&fs), &temp);
        let store = Store::create(at, keyring, building.prepare_ahead(false))?;
        store.fill(&mut self.stream).map_err(|error| named("read", &self.path, error))?;
        drop(store);
        keyring.restore_attachments(&self.keyring)?;
        fs.at(&temp).rename(&dir)?;
        fs.at(fs::parent_dir(&dir)).sync_dir()?;
        Store::open(Location::on(fs, dir), keyring, options)
    }
}

/// Removes what an interrupted restore left in `temp`. Nothing has used it.
fn discard(fs: &Arc<dyn Fs>, temp: &Path, keyring: &Keyring, name: &str) -> Result<()> {
    let names = match fs.at(temp).list() {
        Err(Error::Missing(_)) => return Ok(()),
        names => names?,
    };
    // Unless this is the store of that name, the name belongs to another, whose data must stay readable.
    let at = Location::on(Arc::clone(fs), temp);
    let is_registered = match Store::open(at, keyring, Options::new(name).read_only()) {
        Err(error @ Error::Io { .. }) => return Err(error),
        opened => opened.is_ok(),
    };
    let _lock = lock(&**fs, temp)?;
    if is_registered {
        keyring.forget(name)?;
    }
    let mut left = names.iter().filter(|name| *name != "store.lock");
    left.try_for_each(|name| fs::remove_if_there(&**fs, &temp.join(name)))?;
    fs.at(temp).sync_dir()
}

impl fmt::Debug for VerifiedBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VerifiedBackup").field("path", &self.path).finish_non_exhaustive()
    }
}
