//! Converts a store in its directory.

use core::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::OldStore;
use super::new_store::NewStore;
use crate::error::{Error, ErrorCause, Misuse, Result};
use crate::fs::Fs;
use crate::keyring::{Keyring, Location};
use crate::seal::Era;
use crate::store::{Options, Store};
use crate::upgrade::records::EarlierKeys;
use crate::upgrade::switch::{Part, Stage, Switch, UpgradeProgress, UpgradeStep};

const PARTS: &[Part] = &[Part::store("")];
/// The longest id of a leader that is looked for at the start of an entry, in bytes.
const LEADER: usize = 128;

/// The conversion of a [`Store`] that the first release wrote. Convert the key file first.
///
/// It writes the new store beside the old files, reads it back, and then puts it in their place. It needs space for
/// both. After a crash or an error, one of the two is whole: run it again. Until it has finished, the store's calls fail
/// with [`Error::EarlierRelease`]. Other files in the directory are left alone, and old anchors stay valid.
///
/// # Examples
///
/// ```no_run
/// use nodeseal::store::Options;
/// use nodeseal::upgrade::{KeyFileUpgrade, StoreUpgrade};
/// use nodeseal::{Identity, Store};
///
/// let keyring = KeyFileUpgrade::new().run("data/keys", &Identity::new("prod", "m1")?)?;
/// let done = StoreUpgrade::new("data/raft", &keyring, Options::new("raft")).run()?;
/// let store = Store::open("data/raft", &keyring, Options::new("raft"))?;
/// if let Some(old) = done.old_copy {
///     println!("once all is well, remove {}", old.display());
/// }
/// # Ok::<(), nodeseal::Error>(())
/// ```
pub struct StoreUpgrade<'a> {
    location: Location,
    keyring: &'a Keyring,
    options: Options<'a>,
    is_dry_run: bool,
    progress: Box<dyn FnMut(UpgradeProgress) + 'a>,
}

/// The result of a [`StoreUpgrade`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreUpgraded {
    /// `false` if the store had today's format already.
    pub was_needed: bool,
    /// The number of entries that this call wrote, or would write.
    pub entries: u64,
    /// The directory that holds the old files. Nothing uses, rotates or removes it.
    pub old_copy: Option<PathBuf>,
}

impl<'a> StoreUpgrade<'a> {
    /// Prepares the conversion of the store at `location`. `keyring` is the converted key file, which must still hold
    /// the earlier DEKs. Of `options`, the name, the segment size, the spare and the anchor count.
    pub fn new(location: impl Into<Location>, keyring: &'a Keyring, options: Options<'a>) -> Self {
        let (location, progress) = (location.into(), Box::new(drop::<UpgradeProgress>));
        Self { location, keyring, options, is_dry_run: false, progress }
    }

    /// Reads and checks all of the old store, and writes nothing.
    #[must_use]
    pub const fn dry_run(mut self) -> Self {
        self.is_dry_run = true;
        self
    }

    /// Calls `progress` periodically.
    #[must_use]
    pub fn progress(mut self, progress: impl FnMut(UpgradeProgress) + 'a) -> Self {
        self.progress = Box::new(progress);
        self
    }

    /// Converts the entries with their eras, the vote, the commit mark, the metadata and the snapshot, as they are.
    ///
    /// # Errors
    ///
    /// Fails like [`StoreUpgrade::run_with`], and with [`Misuse::State`] for contents that would mean something else
    /// today: those of the openraft adapter, which has its own conversion, and the commands or state of a cluster. If
    /// yours only resemble them, use [`NewStore::copy`].
    pub fn run(self) -> Result<StoreUpgraded> {
        self.run_with(|old, new| {
            // A compacted log has no entry to judge by. The adapter's `meta` began with an optional id.
            if let Some(reader) = old.snapshot()? {
                let info = reader.info();
                refuse_leader(info.at.era, info.meta.get(1..).unwrap_or_default())?;
            }
            #[cfg(feature = "cluster")]
            if old.has_cluster_state()? {
                let why = "the snapshot is the state of a cluster: replay it with `OldCluster`";
                return Err(Misuse::State(why).into());
            }
            new.copy_checked(old, |id, entry| {
                if id == old.state().last {
                    refuse_leader(id.era, entry)?;
                }
                #[cfg(feature = "cluster")]
                refuse_command(entry)?;
                Ok(())
            })
        })
    }

    /// Converts the store into whatever `fill` makes of it. `fill` is not called if the new store is already complete.
    ///
    /// # Errors
    ///
    /// - [`Error::Busy`] while a program of any release has the old store open.
    /// - [`Misuse::KeyspaceRegistered`] if the name belongs to another keyspace. If that is an interrupted
    ///   attempt's, whose `upgrade.new` was removed, call [`Keyring::forget`].
    /// - [`Misuse::State`] if root runs it on another user's directory, the name `before-upgrade` is taken, or the new
    ///   files of an interrupted switch were removed.
    /// - [`Error::RolledBack`] if the log or the old key file is older than the anchor.
    /// - Any error of `fill`, [`EarlierKeys::of`], [`OldStore::open`], [`Store::create`] or [`Store::apply`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use nodeseal::{store::Options, upgrade::StoreUpgrade};
    /// # fn convert(keyring: &nodeseal::Keyring) -> nodeseal::Result<()> {
    /// // A log without a snapshot, whose entries get a version byte.
    /// StoreUpgrade::new("data/raft", keyring, Options::new("raft")).run_with(|old, new| {
    ///     new.start_after(old.state().purged)?;
    ///     old.read(|id, entry| new.push(id, &[&[2], entry].concat()))?;
    ///     new.vote(&old.state().vote);
    ///     new.committed(old.state().committed)
    /// })?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn run_with(
        mut self,
        fill: impl FnOnce(&OldStore<'_>, &mut NewStore<'_>) -> Result<()>,
    ) -> Result<StoreUpgraded> {
        self.options.expectation()?;
        let (fs, dir) = self.location.clone().into_parts();
        let switch = Switch::begin(Arc::clone(&fs), &dir, PARTS, self.is_dry_run)?;
        let stage = switch.stage();
        let entries = if stage == Stage::Old { self.build(&fs, &switch, fill)? } else { 0 };
        if stage != Stage::Current && !self.is_dry_run {
            (self.progress)(UpgradeProgress { step: UpgradeStep::Switch, done: 0, of: 1 });
            if stage == Stage::Old { switch.commit() } else { switch.finish() }?;
        }
        Ok(StoreUpgraded {
            was_needed: stage != Stage::Current,
            entries,
            old_copy: switch.old_copy()?,
        })
    }

    /// Writes and verifies the new store, and returns the number of its entries.
    fn build(
        &mut self,
        fs: &Arc<dyn Fs>,
        switch: &Switch,
        fill: impl FnOnce(&OldStore<'_>, &mut NewStore<'_>) -> Result<()>,
    ) -> Result<u64> {
        let (keyring, (name, anchor)) = (self.keyring, self.options.expectation()?);
        let keys = EarlierKeys::of(keyring)?;
        let old = OldStore::open(self.location.clone(), &keys, name)?;
        let sequence = old.state().sequence;
        if sequence < anchor.sequence {
            return Err(
                Error::rolled_back("log", sequence, anchor.sequence).because(ErrorCause::OlderLog)
            );
        }
        // The converted key file's own epoch has been raised since.
        if keys.0.epoch < anchor.epoch {
            return Err(Error::rolled_back("old key file", keys.0.epoch, anchor.epoch));
        }
        let write = |store, progress: &mut dyn FnMut(UpgradeProgress)| {
            let mut new = NewStore::new(store, &old, progress);
            fill(&old, &mut new).and_then(|()| new.close())
        };
        if self.is_dry_run {
            return write(None, &mut *self.progress).map(|contents| contents.count);
        }
        // The name of an attempt that is about to be removed would stay registered for good.
        let forget = |dir: &Path| Store::forget_if_at(&**fs, dir, keyring, name);
        forget(&switch.staging())?;
        let dir = switch.prepare()?;
        let at = || Location::on(Arc::clone(fs), &dir);
        let built =
            Store::create(at(), keyring, self.options.continuing(sequence)).and_then(|store| {
                let contents = write(Some(store), &mut *self.progress)?;
                let (store, count) =
                    (Store::open(at(), keyring, Options::new(name).read_only())?, contents.count);
                contents.verify(&store, &old, &mut *self.progress).map(|()| count)
            });
        if built.is_err() && forget(&dir).is_ok() {
            switch.discard();
        }
        built
    }
}

/// The adapter began each id, and so each entry, with its leader's id.
fn refuse_leader(era: Era, bytes: &[u8]) -> Result<()> {
    if (1..=LEADER).any(|len| bytes.get(..len).map(EarlierKeys::era_of_leader) == Some(era)) {
        let why = "the store's eras come from `Era::of_leader`: convert it with its raft adapter";
        return Err(Misuse::State(why).into());
    }
    Ok(())
}

#[cfg(feature = "cluster")]
fn refuse_command(entry: &[u8]) -> Result<()> {
    let mut decoded = super::unwrapped(entry).map(crate::cluster::Command::decode);
    if decoded.any(|it| matches!(it, Ok(_) | Err(Error::EarlierRelease { .. }))) {
        let why = "the store holds commands of a cluster: replay them with `OldCluster`";
        return Err(Misuse::State(why).into());
    }
    Ok(())
}

impl fmt::Debug for StoreUpgrade<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreUpgrade")
            .field("location", &self.location)
            .field("is_dry_run", &self.is_dry_run)
            .finish_non_exhaustive()
    }
}
