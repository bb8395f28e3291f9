//! Converts a store in its directory.

use core::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::OldStore;
use super::new_store::NewStore;
use crate::error::{Error, Misuse, Result};
use crate::fs::Fs;
use crate::keyring::{Keyring, Location};
use crate::seal::LogId;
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
    /// the earlier DEKs. Of `options`, the name, the segment size, the spare and the anchor's sequence count.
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
    /// Fails like [`StoreUpgrade::run_with`], and with [`Misuse::State`] for entries that would mean something else
    /// today: those of the openraft adapter, which has its own conversion, and commands of a cluster.
    pub fn run(self) -> Result<StoreUpgraded> {
        self.run_with(|old, new| {
            new.copy_checked(old, |id, entry| keeps_its_meaning(id, entry, id == old.state().last))
        })
    }

    /// Converts the store into whatever `fill` makes of it. `fill` is not called if the new store is already complete.
    ///
    /// # Errors
    ///
    /// - [`Error::Busy`] while a program of any release has the old store open.
    /// - [`Misuse::KeyspaceRegistered`] if the name belongs to another keyspace.
    /// - [`Misuse::State`] if root runs it on another user's directory.
    /// - [`Error::RolledBack`] if the log is older than the anchor.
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
        let (keyring, (name, anchored)) = (self.keyring, self.options.expectation()?);
        let keys = EarlierKeys::of(keyring)?;
        let old = OldStore::open(self.location.clone(), &keys, name)?;
        let sequence = old.state().sequence;
        if sequence < anchored {
            return Err(Error::RolledBack { what: "log", found: sequence, expected: anchored });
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

fn keeps_its_meaning(id: LogId, entry: &[u8], is_last: bool) -> Result<()> {
    // The adapter began each entry with its leader's id.
    let is_leader = |len| entry.get(..len).map(EarlierKeys::era_of_leader) == Some(id.era);
    if is_last && (1..=LEADER).any(is_leader) {
        let what = "the store's eras come from `Era::of_leader`: convert it with its raft adapter";
        return Err(Misuse::State(what).into());
    }
    #[cfg(feature = "cluster")]
    if crate::cluster::Command::decode(entry).is_ok() {
        let what = "the store holds commands of a cluster: replay them with `OldCluster`";
        return Err(Misuse::State(what).into());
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
