//! A task's files as one set, which changes with one rename.
//!
//! ```text
//! ..data        → ..data.7, replaced by one rename
//! ..data.7/     the files, and `..data.grants`, which lists them
//! tls           → ..data/tls, and likewise for every top-level name
//! ```
//!
//! The plain layout stores the files and `..data.grants` directly in the task's directory. The new files are completed
//! in `..data.next` before any is renamed into place, and `..data.old` holds links to the previous files until all are.
//! Renaming `..data.old` to `..data.back` commits to a rollback. `..data.grants` is written last, which distinguishes a
//! complete set from the leftovers of a killed process.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{self, AtFlags, FileType, Mode};
use rustix::io::Errno;

use super::tree::{self, Item, Wiped};
use crate::error::{Error, Result};
use crate::grant::{Grant, Target};
use crate::secret::SecretBytes;
use crate::wire;

use plain::link_below;

mod plain;

const DATA: &str = "..data";
const NEXT: &str = "..data.next";
/// Links to the files being replaced, in the plain layout.
const OLD: &str = "..data.old";
/// The name of `OLD` while its links are being created.
const LINKS: &str = "..data.links";
/// The name of `OLD` once a rollback is committed.
const BACK: &str = "..data.back";
const GRANTS: &str = "..data.grants";
const FORMAT: u8 = 1;
/// Longest `..data.grants` that is read, in bytes.
const MAX_GRANTS: usize = 16 << 20;

/// The grace period for path lookups that are still traversing the previous set.
const PASSING: Duration = Duration::from_millis(1);

/// The directory of one task, by its handle.
pub(super) struct Set {
    root: OwnedFd,
    /// For errors.
    path: PathBuf,
    plain: bool,
}

impl Set {
    /// Opens the set in a directory. An existing layout takes precedence over `plain`.
    pub(super) fn new(root: OwnedFd, path: &Path, plain: bool) -> Self {
        let has = |name| fs::statat(&root, name, AtFlags::SYMLINK_NOFOLLOW).is_ok();
        let plain = !has(DATA) && (plain || has(GRANTS));
        Self { root, path: path.to_owned(), plain }
    }

    /// Like [`Set::new`], but also recognizes the first release's layout: plain files without a list.
    pub(super) fn reopen(root: OwnedFd, path: &Path, plain: bool) -> Result<Self> {
        let mut set = Self::new(root, path, plain);
        if !set.plain && set.data().map_err(|e| set.error("read", DATA, e))?.is_none() {
            let names = tree::names(&set.root).map_err(|e| set.error("list", "", e))?;
            let is_bare = |name: &CString| {
                !is_own(name) && fs::readlinkat(&set.root, name, Vec::new()).is_err()
            };
            set.plain = names.iter().any(is_bare);
        }
        Ok(set)
    }

    /// Returns `true` if no list says what the files are.
    pub(super) fn is_unlisted(&self) -> bool {
        self.plain && fs::statat(&self.root, GRANTS, AtFlags::empty()).err() == Some(Errno::NOENT)
    }

    pub(super) const fn root(&self) -> &OwnedFd {
        &self.root
    }

    /// Returns the grants that were last written, including any whose files were since withdrawn.
    pub(super) fn grants(&self) -> Result<Vec<Grant>> {
        let grants = match self.current() {
            Ok(Some(dir)) => read_grants(&dir),
            found => found.map(|_| None),
        };
        Ok(grants.map_err(|e| self.error("read", GRANTS, e))?.unwrap_or_default())
    }

    /// Overwrites and removes every file that is not in `wanted`. A file with a successor stays if `may_wait` allows
    /// it, but loses any permission that the successor lacks.
    pub(super) fn withdraw(
        &self,
        held: &[Grant],
        wanted: &[Grant],
        may_wait: fn(&Grant, &Grant) -> bool,
    ) -> Wiped {
        let mut wiped = Wiped::default();
        let wanted: BTreeMap<&Target, &Grant> = wanted.iter().map(|g| (&g.target, g)).collect();
        let mut stay: Vec<(&Grant, &Grant)> = Vec::new();
        for have in held {
            stay.extend(
                wanted
                    .get(&have.target)
                    .filter(|want| may_wait(have, want))
                    .map(|want| (have, *want)),
            );
        }
        self.clear(&tops(stay.iter().map(|(have, _)| *have)), &mut wiped);
        let dir = match self.current() {
            Ok(Some(dir)) => dir,
            Ok(None) => return wiped,
            Err(error) => {
                wiped.failed.push((DATA.to_owned(), error));
                return wiped;
            }
        };
        let keep = stay.iter().map(|(have, _)| have.target.as_str()).chain([GRANTS]).collect();
        tree::wipe(&dir, &keep, &mut wiped);
        for (_, want) in stay.iter().filter(|(have, want)| have.mode != want.mode) {
            match tree::narrow(&dir, &want.target, want.mode.bits()) {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(error) => wiped.failed.push((want.target.to_string(), error)),
            }
        }
        wiped
    }

    /// Marks the items whose files are up to date. Uses `held` for items without content.
    pub(super) fn compare(&self, items: &mut [Item<'_>], held: &BTreeSet<&Grant>) -> Result<()> {
        let Some(dir) = self.current().map_err(|e| self.error("open", DATA, e))? else {
            return Ok(());
        };
        for item in items.iter_mut().filter(|i| i.content.is_some() || held.contains(i.grant)) {
            item.is_there = tree::is_there(&dir, item)
                .map_err(|e| self.error("read", item.grant.target.as_str(), e))?;
        }
        Ok(())
    }

    /// Replaces the set with `items`, reusing up-to-date files. Nothing changes until the new set is complete.
    pub(super) fn put(&self, items: &[Item<'_>]) -> Result<()> {
        let len = list(items).len();
        if len > MAX_GRANTS {
            return Err(Error::too_large("the list of a task's files", len, MAX_GRANTS));
        }
        if self.plain {
            self.fill(NEXT, items)?;
            self.finish_pending()
        } else {
            self.put_linked(items)
        }
    }

    /// Returns the space that the grant list occupies, in bytes.
    pub(super) fn own_bytes(items: &[Item<'_>]) -> usize {
        list(items).len().next_multiple_of(rustix::param::page_size())
    }

    /// Finishes what a killed process or an error left half-way, and removes what cannot be finished.
    pub(super) fn finish_pending(&self) -> Result<()> {
        if self.plain {
            // Retry once, then roll back: a failed file may block others.
            return self.place(false).or_else(|_| self.place(true));
        }
        let grants = self.grants()?;
        let tops = tops(&grants);
        let mut wiped = Wiped::default();
        self.clear(&tops, &mut wiped);
        self.link(&tops)?;
        self.check(wiped)
    }

    /// Overwrites and removes everything.
    pub(super) fn wipe(&self) -> Result<()> {
        let mut wiped = Wiped::default();
        tree::wipe(&self.root, &BTreeSet::new(), &mut wiped);
        self.check(wiped)
    }

    fn put_linked(&self, items: &[Item<'_>]) -> Result<()> {
        let before = self.data().map_err(|e| self.error("read", DATA, e))?;
        let names = tree::names(&self.root).map_err(|e| self.error("list", "", e))?;
        let last = names.iter().filter_map(|name| number(name.to_str().ok()?)).max();
        let name = format!("{DATA}.{}", last.unwrap_or(0).saturating_add(1));
        self.fill(&name, items)?;
        self.point(DATA, &name)?;
        self.link(&tops(items.iter().map(|item| item.grant)))?;
        let mut wiped = Wiped::default();
        if let Some(before) = before {
            // Path lookups in progress may still traverse the old set.
            std::thread::sleep(PASSING);
            // Do not overwrite: readers may still have its files open.
            tree::remove(&self.root, &c_name(&before), true, &mut wiped);
        }
        self.check(wiped)
    }

    /// Creates the directory `name` with a complete set, or leaves nothing behind.
    fn fill(&self, name: &str, items: &[Item<'_>]) -> Result<()> {
        let new = tree::make_dir(&self.root, name, Mode::RWXU);
        let new = new.map_err(|e| self.error("create", name, e))?;
        let filled = self.write(&new, items);
        if filled.is_err() {
            // Return the original error. The next call removes any leftovers.
            tree::remove(&self.root, &c_name(name), false, &mut Wiped::default());
        }
        filled
    }

    fn write(&self, new: &OwnedFd, items: &[Item<'_>]) -> Result<()> {
        let old = self.current().map_err(|e| self.error("open", DATA, e))?;
        for item in items.iter().filter(|item| !(self.plain && item.is_there)) {
            let target = &item.grant.target;
            let (name, dir) = tree::parent_of(new, target, true)
                .map_err(|e| self.error("create", target.as_str(), e))?;
            let linked = item.is_there
                && old.as_ref().is_some_and(|old| {
                    let from = tree::parent_of(old, target, false);
                    from.is_ok_and(|(_, from)| {
                        fs::linkat(&from, name, &dir, name, AtFlags::empty()).is_ok()
                    })
                });
            if !linked {
                tree::write_item(&dir, name, item).map_err(|(op, e)| self.refused(op, item, e))?;
            }
        }
        tree::write(new, GRANTS, list(items).expose())
            .map_err(|(op, e)| self.error(op, GRANTS, e))?;
        fs::fchmod(new, Mode::from_raw_mode(0o755)).map_err(|e| self.error("chmod", "", e))
    }

    /// Creates `..data.old` with links to the current files.
    fn link_old(&self, grants: &[Grant]) -> Result<OwnedFd, Errno> {
        tree::remove(&self.root, &c_name(LINKS), true, &mut Wiped::default());
        let links = tree::make_dir(&self.root, LINKS, Mode::RWXU)?;
        for Grant { target, .. } in grants {
            match link_below(&self.root, &links, target) {
                // There is none, or a directory, which no file replaces.
                Ok(()) | Err(Errno::NOENT | Errno::NOTDIR | Errno::PERM) => {}
                // Without the link there would be no way back: nothing is renamed.
                Err(error) => return Err(error),
            }
        }
        fs::renameat(&self.root, LINKS, &self.root, OLD)?;
        Ok(links)
    }

    /// Removes bookkeeping entries. Readers of a replaced file can keep reading.
    fn forget(&self, names: &[&str]) -> Result<()> {
        let mut wiped = Wiped::default();
        for name in names {
            tree::remove(&self.root, &c_name(name), *name != NEXT, &mut wiped);
        }
        self.check(wiped)
    }

    /// Links each top-level name to the current set, if the set contains it.
    fn link(&self, tops: &BTreeSet<&str>) -> Result<()> {
        let Some(dir) = self.current().map_err(|e| self.error("open", DATA, e))? else {
            return Ok(());
        };
        for top in tops {
            match fs::statat(&dir, *top, AtFlags::SYMLINK_NOFOLLOW) {
                Ok(_) => {}
                Err(Errno::NOENT) => continue,
                Err(error) => return Err(self.error("stat", top, error)),
            }
            let to = format!("{DATA}/{top}");
            let found = fs::readlinkat(&self.root, *top, Vec::new());
            if !found.is_ok_and(|found| found.to_bytes() == to.as_bytes()) {
                self.point(top, &to)?;
            }
        }
        Ok(())
    }

    /// Replaces `name` with a symbolic link to `to`.
    fn point(&self, name: &str, to: &str) -> Result<()> {
        let done = match fs::symlinkat(to, &self.root, NEXT) {
            Err(Errno::EXIST) => fs::unlinkat(&self.root, NEXT, AtFlags::empty())
                .and_then(|()| fs::symlinkat(to, &self.root, NEXT)),
            made => made,
        };
        done.and_then(|()| fs::renameat(&self.root, NEXT, &self.root, name))
            .map_err(|e| self.error("link", name, e))
    }

    /// Removes everything outside the current set: sets left by a killed process, and top-level names not in `tops`.
    fn clear(&self, tops: &BTreeSet<&str>, wiped: &mut Wiped) {
        let mut cleared = Wiped::default();
        if self.plain {
            for name in [NEXT, OLD, LINKS, BACK] {
                tree::remove(&self.root, &c_name(name), false, &mut cleared);
            }
        } else {
            match (tree::names(&self.root), self.data()) {
                (Ok(names), Ok(data)) => {
                    for name in names {
                        let text = name.to_str().unwrap_or_default();
                        let stays = text == DATA
                            || data.as_deref() == Some(text)
                            || tops.contains(text) && may_be_link(&self.root, text);
                        if !stays {
                            tree::remove(&self.root, &name, false, &mut cleared);
                        }
                    }
                }
                (Err(error), _) | (_, Err(error)) => {
                    cleared.failed.push((DATA.to_owned(), error));
                }
            }
        }
        wiped.failed.append(&mut cleared.failed);
    }

    /// Opens the directory of the current set.
    fn current(&self) -> Result<Option<OwnedFd>, Errno> {
        if self.plain {
            return tree::open_dir(&self.root, ".").map(Some);
        }
        let Some(name) = self.data()? else { return Ok(None) };
        match tree::enter(&self.root, name) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            opened => opened.map(Some),
        }
    }

    /// Returns the target of `..data`, if it is the name of a set.
    fn data(&self) -> Result<Option<String>, Errno> {
        match fs::readlinkat(&self.root, DATA, Vec::new()) {
            // EINVAL means that it is not a link.
            Err(Errno::NOENT | Errno::INVAL) => Ok(None),
            found => Ok(found?.into_string().ok().filter(|name| number(name).is_some())),
        }
    }

    fn check(&self, wiped: Wiped) -> Result<()> {
        let first = wiped.failed.into_iter().next();
        first.map_or(Ok(()), |(path, error)| Err(self.error("wipe", &path, error)))
    }

    /// Returns an I/O error for the entry `name`.
    pub(super) fn error(&self, op: &'static str, name: &str, error: Errno) -> Error {
        Error::io(op, &self.path.join(name), io::Error::from(error))
    }

    fn refused(&self, op: &'static str, item: &Item<'_>, error: Errno) -> Error {
        let (target, (uid, gid)) = (&item.grant.target, item.owner);
        if op == "chown" && error == Errno::INVAL {
            let found = format!("uid {uid}, gid {gid}");
            return Error::unsupported("owner in this user namespace", found);
        }
        self.error(op, target.as_str(), error)
    }
}

/// Returns `true` for the names that a set keeps for itself.
pub(super) fn is_own(name: &CStr) -> bool {
    name.to_bytes().starts_with(DATA.as_bytes())
}

fn tops<'a>(grants: impl IntoIterator<Item = &'a Grant>) -> BTreeSet<&'a str> {
    grants.into_iter().filter_map(|grant| grant.target.components().next()).collect()
}

/// Parses a set's number from its name.
fn number(name: &str) -> Option<u64> {
    name.strip_prefix("..data.")?.parse().ok()
}

/// Encodes the contents of `..data.grants`.
fn list(items: &[Item<'_>]) -> SecretBytes {
    let grants: Vec<Grant> = items.iter().map(|item| item.grant.clone()).collect();
    wire::encode(FORMAT, &grants, 256 * grants.len())
}

fn read_grants(dir: &OwnedFd) -> Result<Option<Vec<Grant>>, Errno> {
    let bytes = tree::read(dir, GRANTS, MAX_GRANTS)?;
    Ok(bytes.and_then(|bytes| wire::decode("a set's grants", FORMAT, &bytes).ok()))
}

fn c_name(name: &str) -> CString {
    CString::new(name).unwrap_or_default()
}

/// Returns `true` unless `name` is known to be something else: an error must not cost a task a granted file.
fn may_be_link(dir: &OwnedFd, name: &str) -> bool {
    let stat = fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW);
    stat.ok().is_none_or(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Symlink)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::SecretId;

    /// The certificate has no predecessor, so its new file is removed whichever attempt the key fails on.
    #[test]
    fn a_plain_set_that_cannot_be_placed_leaves_nothing_of_it() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("key/in the way")).unwrap();
        let root = tree::open_dir(fs::CWD, dir.path()).unwrap();
        let set = Set::new(root, dir.path(), true);
        let owner = (rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw());
        let grant = |target: &str| {
            let secret = SecretId::new(target).unwrap();
            Grant::new(secret, 1, Target::new(target).unwrap())
        };
        let grants = ["cert", "key"].map(grant);
        let item = |grant| Item { grant, owner, content: Some(b"new"), is_there: false };
        set.put(&grants.each_ref().map(item)).unwrap_err();
        assert!(!dir.path().join("cert").exists());
        assert!(set.finish_pending().is_err());
        assert!(!dir.path().join("cert").exists());
    }

    #[test]
    fn a_list_of_grants_that_is_too_long_to_read_back_is_not_written() {
        let dir = tempfile::tempdir().unwrap();
        let set = Set::new(tree::open_dir(fs::CWD, dir.path()).unwrap(), dir.path(), false);
        let target = Target::new(&"t".repeat(255)).unwrap();
        let grant = Grant::new(SecretId::new("s").unwrap(), 1, target);
        let item = |_| Item { grant: &grant, owner: (0, 0), content: Some(b""), is_there: false };
        let refused = set.put(&(0..MAX_GRANTS / 255).map(item).collect::<Vec<_>>());
        assert!(matches!(refused, Err(Error::Misuse(crate::Misuse::TooLarge { .. }))));
        assert!(tree::names(set.root()).unwrap().is_empty());
    }

    #[test]
    fn a_wipe_that_leaves_something_behind_fails() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("d/".repeat(65))).unwrap();
        let set = Set::new(tree::open_dir(fs::CWD, dir.path()).unwrap(), dir.path(), false);
        assert!(matches!(set.wipe(), Err(Error::Io { op: "wipe", .. })));
    }
}
