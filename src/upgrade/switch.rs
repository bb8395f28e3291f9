//! Puts converted files in the place of old ones, within their directory, which may be a mount point.
//!
//! 1. The caller builds and verifies the new files in `upgrade.new`. The old ones are untouched, and the old release may
//!    still use them between two attempts, so every attempt starts over.
//! 2. The old files get a second name in `before-upgrade`.
//! 3. The guard, with a digest of the names in each of those two, is written into the store's directory. From here on no
//!    release opens or creates the store, and every attempt continues with the next step.
//! 4. Each new file is renamed over the old one, so that a key file is never absent. The other old files are removed.
//! 5. The guard records that, `upgrade.new` is removed, and then the guard.

use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::crypto::sha256;
use crate::error::{Error, Misuse, Result};
use crate::fs::{self, Fs, Lock, not_plain};
pub(super) use crate::store::earlier::Stage;
use crate::store::earlier::{self, GUARD, WITNESS};
use crate::wal::{self, Frames, RecordType, SegmentName};

const STAGING: &str = "upgrade.new";
const OLD_COPY: &str = "before-upgrade";
/// The name of a new file until it is renamed over the old one.
const INCOMING: &str = "upgrade.tmp";
/// The guard's opening record before and after step 4.
const COMMITTED: &[u8] = b"nodeseal upgrade 1 committed\n";
const PLACED: &[u8] = b"nodeseal upgrade 1 placed\n";

/// The step that a conversion has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum UpgradeStep {
    /// Reading the old files.
    Read,
    /// Writing the new files beside them.
    Write,
    /// Reading the new files back.
    Verify,
    /// Putting the new files in place.
    Switch,
}

/// The progress of a conversion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct UpgradeProgress {
    /// The current step.
    pub step: UpgradeStep,
    /// The number of its entries or other units that are done.
    pub done: u64,
    /// Their total.
    pub of: u64,
}

/// A directory whose files are replaced.
pub(super) struct Part {
    /// Its name in the root, or empty for the root itself.
    pub(super) dir: &'static str,
    /// The lock file that the old release took in it.
    pub(super) lock: &'static str,
    /// Returns `true` for the name of a file that the old release wrote.
    pub(super) owns: fn(&str) -> bool,
}

impl Part {
    pub(super) const fn store(dir: &'static str) -> Self {
        fn owns(name: &str) -> bool {
            let is_hex = |it: &str| it.len() == 32 && it.bytes().all(|b| b.is_ascii_hexdigit());
            let is_temp = |it: &str| {
                matches!(it, "first" | "next" | "settle" | WITNESS) || it.parse::<u64>().is_ok()
            };
            name == WITNESS
                || (name != GUARD && SegmentName::parse(name).is_some())
                || name.strip_suffix(".snap").is_some_and(is_hex)
                || name.strip_suffix(".tmp").is_some_and(is_temp)
        }
        Self { dir, lock: "store.lock", owns }
    }

    fn has(&self, name: &OsStr) -> bool {
        name != self.lock && name.to_str().is_some_and(self.owns)
    }

    fn below(&self, root: &Path) -> PathBuf {
        if self.dir.is_empty() { root.to_owned() } else { root.join(self.dir) }
    }
}

/// A conversion that holds the old release's locks.
pub(super) struct Switch {
    fs: Arc<dyn Fs>,
    root: PathBuf,
    parts: &'static [Part],
    guard: PathBuf,
    stage: Stage,
    _locks: Vec<Box<dyn Lock>>,
}

impl Switch {
    /// The first part is the store, and the parts are switched in their order. A dry run creates nothing.
    pub(super) fn begin(
        fs: Arc<dyn Fs>,
        root: &Path,
        parts: &'static [Part],
        is_dry_run: bool,
    ) -> Result<Self> {
        let store = parts.first().map_or_else(|| root.to_owned(), |part| part.below(root));
        if wal::list(&*fs, &store)?.0.is_empty() {
            return Err(Error::Missing(store));
        }
        let (mut stage, mut locks) = (earlier::stage(&*fs, &store)?, Vec::new());
        if stage != Stage::Current {
            if !is_dry_run {
                parts.iter().try_for_each(|part| refuse_foreign(&*fs, &part.below(root)))?;
            }
            for part in parts {
                locks.extend(lock(&*fs, &part.below(root).join(part.lock), is_dry_run)?);
            }
            stage = earlier::stage(&*fs, &store)?;
        }
        let (root, guard) = (root.to_owned(), store.join(GUARD));
        let switch = Self { fs, root, parts, guard, stage, _locks: locks };
        if stage == Stage::Old && !switch.may_replace_old_copy()? {
            let why = "the conversion needs the name `before-upgrade` for the old files: move that directory away";
            return Err(Misuse::State(why).into());
        }
        Ok(switch)
    }

    /// An earlier attempt leaves only old files there, and only beside its new ones. Anything else is the operator's.
    fn may_replace_old_copy(&self) -> Result<bool> {
        let (fs, copy) = (&*self.fs, self.root.join(OLD_COPY));
        if files(fs, &copy)?.is_none() {
            return Ok(true);
        }
        let mut is_ours = files(fs, &self.staging())?.is_some();
        for part in self.parts {
            is_ours &= files(fs, &part.below(&copy))?.iter().flatten().all(|name| part.has(name));
        }
        Ok(is_ours)
    }

    pub(super) const fn stage(&self) -> Stage {
        self.stage
    }

    pub(super) fn staging(&self) -> PathBuf {
        self.root.join(STAGING)
    }

    /// Returns the directory with the old files, once the switch no longer needs it.
    pub(super) fn old_copy(&self) -> Result<Option<PathBuf>> {
        let path = self.root.join(OLD_COPY);
        if earlier::stage(&*self.fs, fs::parent_dir(&self.guard))? != Stage::Current {
            return Ok(None);
        }
        Ok(files(&*self.fs, &path)?.map(|_| path))
    }

    /// Returns an empty directory for the new files, with the subdirectories of the parts.
    pub(super) fn prepare(&self) -> Result<PathBuf> {
        self.clear(&self.root.join(OLD_COPY))?;
        self.renew(&self.staging()).map(|()| self.staging())
    }

    /// Frees the space of new files that were not committed. The next attempt removes what this cannot.
    pub(super) fn discard(&self) {
        if earlier::stage(&*self.fs, fs::parent_dir(&self.guard)).is_ok_and(|it| it == Stage::Old) {
            let _ = self.clear(&self.staging());
        }
    }

    /// Switches to the new files, which the caller has verified and closed.
    pub(super) fn commit(&self) -> Result<()> {
        let (fs, copy) = (&*self.fs, self.root.join(OLD_COPY));
        self.renew(&copy)?;
        for part in self.parts {
            let [live, new, kept] = [&self.root, &self.staging(), &copy].map(|it| part.below(it));
            let old = self.owned(part, &live)?;
            for name in &old {
                duplicate(fs, &live.join(name), &kept.join(name))?;
            }
            fs.at(&kept).sync_dir()?;
            // A mount point may be root's, and the files in it another user's.
            let owner = old.first().map_or_else(|| live.clone(), |name| live.join(name));
            for name in self.staged(part)? {
                adopt(fs, &new.join(name), &owner)?;
            }
            fs.at(&new).sync_dir()?;
        }
        self.switch(&guard(&[COMMITTED, &self.digest(STAGING)?, &self.digest(OLD_COPY)?])?)
    }

    /// Completes a switch that was interrupted after its commit.
    pub(super) fn finish(&self) -> Result<()> {
        self.switch(&fs::read(&*self.fs, &self.guard, 512)?)
    }

    /// Repeats every write that it relies on, because what an earlier attempt left need not be durable.
    fn switch(&self, guarded: &[u8]) -> Result<()> {
        let (fs, placed) = (&*self.fs, guard(&[PLACED])?);
        if guarded != placed {
            // An operator may have made room on a full disk.
            let is_whole = |dir: &str| {
                self.digest(dir).map(|digest| guarded.windows(digest.len()).any(|it| it == digest))
            };
            if !is_whole(STAGING)? {
                let why = "`upgrade.new` was changed, so the conversion cannot finish: move `before-upgrade`, \
                           which has the old files, elsewhere and convert it there";
                return Err(Misuse::State(why).into());
            }
            // The old copy still lists a file whose removal is not durable, and no file that has arrived since.
            let old =
                if is_whole(OLD_COPY)? { self.root.join(OLD_COPY) } else { self.root.clone() };
            fs::replace(fs, &self.guard, guarded)?;
            self.parts.iter().try_for_each(|part| self.place(part, &old))?;
        }
        fs::replace(fs, &self.guard, &placed)?;
        self.clear(&self.staging())?;
        fs::remove_if_there(fs, &self.guard)?;
        fs.at(fs::parent_dir(&self.guard)).sync_dir()
    }

    /// Returns a digest of the names in `STAGING` or `OLD_COPY`.
    fn digest(&self, dir: &str) -> Result<[u8; 32]> {
        let (root, mut names) = (self.root.join(dir), Vec::new());
        for part in self.parts {
            for name in files(&*self.fs, &part.below(&root))?.unwrap_or_default() {
                names.extend([part.dir.as_bytes(), b"/", name.as_encoded_bytes(), b"\0"].concat());
            }
        }
        Ok(sha256::digest(&[dir.as_bytes(), &names]))
    }

    /// Puts the new files in place, and removes the other files that `old` has.
    fn place(&self, part: &Part, old: &Path) -> Result<()> {
        let (fs, live, new) = (&*self.fs, part.below(&self.root), self.staged(part)?);
        let incoming = live.join(INCOMING);
        // If an earlier attempt placed a file and its sync failed, only another change of that name becomes durable. A
        // rename between two names of one file is none, and leaves both.
        let is_guarded = live == fs::parent_dir(&self.guard);
        for name in &new {
            let (staged, target) = (part.below(&self.staging()).join(name), live.join(name));
            fs::remove_if_there(fs, &incoming)?;
            duplicate(fs, &staged, &incoming)?;
            if is_guarded {
                fs::remove_if_there(fs, &target)?;
            }
            fs.at(&incoming).rename(&target)?;
            // A key file must never be absent, so it is copied.
            if !is_guarded && fs.at(&live).list()?.iter().any(|name| name == INCOMING) {
                fs::remove_if_there(fs, &incoming)?;
                fs::copy(fs, &staged, &incoming).and_then(|()| adopt(fs, &incoming, &staged))?;
                fs.at(&incoming).rename(&target)?;
            }
        }
        let old = self.owned(part, &part.below(old))?;
        for path in old.iter().filter(|name| !new.contains(name)).map(|name| live.join(name)) {
            // After a failed sync, only another removal becomes durable.
            let _ = fs.create_new(&path);
            fs::remove_if_there(fs, &path)?;
        }
        fs.at(&live).sync_dir()
    }

    fn staged(&self, part: &Part) -> Result<Vec<OsString>> {
        let mut names = self.fs.at(&part.below(&self.staging())).list()?;
        names.retain(|name| name != part.lock);
        Ok(names)
    }

    fn owned(&self, part: &Part, dir: &Path) -> Result<Vec<OsString>> {
        let mut names = self.fs.at(dir).list()?;
        names.retain(|name| part.has(name));
        Ok(names)
    }

    fn renew(&self, root: &Path) -> Result<()> {
        self.clear(root)?;
        self.fs.at(root).create_dir_all()?;
        self.parts.iter().try_for_each(|part| self.fs.at(&part.below(root)).create_dir_all())
    }

    /// Durably removes the files of the parts in `root`, and then the directories if they are empty.
    fn clear(&self, root: &Path) -> Result<()> {
        let fs = &*self.fs;
        // First, so that no link in its place is followed.
        if files(fs, root)?.is_none() {
            return Ok(());
        }
        let below = self.parts.iter().filter(|part| !part.dir.is_empty());
        for dir in below.map(|part| part.below(root)).chain([root.to_owned()]) {
            let Some(names) = files(fs, &dir)? else { continue };
            names.iter().try_for_each(|name| fs::remove_if_there(fs, &dir.join(name)))?;
            fs.at(&dir).sync_dir()?;
            let _ = fs.remove_dir(&dir);
        }
        fs.at(&self.root).sync_dir()
    }
}

/// Lists one of the conversion's own directories. Returns `None` if it is missing.
fn files(fs: &dyn Fs, dir: &Path) -> Result<Option<Vec<OsString>>> {
    if matches!(fs.is_symlink(dir), Ok(true)) {
        return Err(Error::io("list", dir, not_plain()));
    }
    match fs.at(dir).list() {
        Err(Error::Missing(_)) => Ok(None),
        names => names.map(Some),
    }
}

/// The directory's owner could replace its entries by links while root writes through them.
fn refuse_foreign(fs: &dyn Fs, dir: &Path) -> Result<()> {
    let failed = |error| Error::io("stat", dir, error);
    let owner = fs.owner_of(&dir.join(".")).map_err(failed)?;
    let is_other = owner.is_some_and(|(user, _)| user != 0 && !fs::is_unmapped(dir, user));
    if is_other && fs::own_user().map_err(failed)? == 0 {
        let why = "the directory belongs to another user: convert it as that user";
        return Err(Misuse::State(why).into());
    }
    Ok(())
}

fn lock(fs: &dyn Fs, path: &Path, is_shared: bool) -> Result<Option<Box<dyn Lock>>> {
    if !is_shared {
        // Locking would create a missing file for root.
        let _ = fs::create_in_dir(fs, path);
        return fs.at(path).lock().map(Some);
    }
    match fs.try_lock_shared(path) {
        Ok(lock) => lock.map(Some).ok_or_else(|| Error::Busy(path.to_owned())),
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::Unsupported) => Ok(None),
        Err(e) => Err(Error::io("lock", path, e)),
    }
}

/// Gives a file a second name, or copies it where that is not possible.
fn duplicate(fs: &dyn Fs, from: &Path, to: &Path) -> Result<()> {
    fs.hard_link(from, to).or_else(|_| fs::copy(fs, from, to).and_then(|()| adopt(fs, to, from)))
}

/// Durably gives a file the owner and the mode of another.
fn adopt(fs: &dyn Fs, path: &Path, like: &Path) -> Result<()> {
    let file = fs.at(path).open_write()?;
    file.copy_owner_from(like).map_err(|e| Error::io("chown", path, e))?;
    file.at(path).sync()
}

/// Returns a segment that is whole, or the old release would take it for a torn write and open the store.
fn guard(record: &[&[u8]]) -> Result<Vec<u8>> {
    let mut frames = Frames::new(0);
    frames.put_crc()?;
    frames.put(RecordType::Metadata, record)?;
    Ok(frames.into_bytes())
}
