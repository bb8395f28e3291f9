//! The place in which a command builds its new directory.
//!
//! The library renames a finished directory into place. That cannot replace a mount point or a directory with a
//! `lost+found`, and would take another user's directory from them. Those get the new directory inside, and its
//! entries then move up.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nodeseal::Error;
use nodeseal::fs::hand_over::hand_over;
use nodeseal::fs::is_litter;
use rustix::fs::{Access, AtFlags, Mode, OFlags};

use crate::fail::{Failure, Result};

const INNER: &str = "nodeseal-new";
/// The library's name for `INNER` while it is built. The library removes what an earlier attempt left there.
const UNFINISHED: &str = ".nodeseal-new.nodeseal-tmp";
/// Nothing starts from a manager's or a native directory without these, so they move last.
const KEYS: [&str; 2] = ["certificates", "node.keys"];

pub(super) struct Destination {
    to: PathBuf,
    inner: Option<PathBuf>,
}

impl Destination {
    /// Changes nothing. The library refuses a destination that is in use.
    pub(super) fn of(to: &Path) -> Result<Self> {
        let inner = to.join(INNER);
        if inner.is_dir() {
            return Err(Failure::Refused(format!(
                "an earlier run was interrupted after it had built {}: move what is left in it up \
                 into {} and remove it, or empty that directory and run the command again",
                inner.display(),
                to.display()
            )));
        }
        let is_free =
            names(to).is_ok_and(|all| all.iter().all(|it| is_litter(it) || it == UNFINISHED));
        Ok(Self { to: to.to_owned(), inner: (is_free && must_stay(to)).then_some(inner) })
    }

    /// Returns the directory for the library to create.
    pub(super) fn path(&self) -> &Path {
        self.inner.as_ref().unwrap_or(&self.to)
    }

    /// Puts the finished directory's entries in place, durably.
    pub(super) fn finish(&self) -> Result<()> {
        let (to, Some(inner)) = (&self.to, &self.inner) else { return Ok(()) };
        if !names(to).map_err(Failure::io(to))?.iter().all(|it| is_litter(it) || it == INNER) {
            return Err(Error::Exists(to.clone()).into());
        }
        let mut entries = names(inner).map_err(Failure::io(inner))?;
        entries.sort_by_key(|name| KEYS.iter().any(|key| name == key));
        let owner = hand_over(to, &|name| name == INNER).map_err(Failure::io(inner))?;
        move_up(to, &entries).map_err(Failure::io(inner))?;
        if let Some(user) = owner {
            tell!("the new files belong to user {user}, like their directory");
        }
        Ok(())
    }
}

fn names(dir: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect()
}

/// Returns `true` for a directory that a rename cannot or must not replace.
fn must_stay(dir: &Path) -> bool {
    let above = dir.join("..");
    let (Ok(found), Ok(parent)) = (fs::symlink_metadata(dir), fs::metadata(&above)) else {
        return false;
    };
    found.is_dir()
        && (found.dev() != parent.dev()
            || is_bound(dir)
            || found.uid() != rustix::process::geteuid().as_raw()
            || rustix::fs::access(&above, Access::WRITE_OK).is_err()
            || names(dir).is_ok_and(|all| !all.is_empty()))
}

/// Returns `true` for a mount point, even one of its parent's file system.
#[cfg(target_os = "linux")]
fn is_bound(dir: &Path) -> bool {
    use rustix::fs::{CWD, StatxAttributes, StatxFlags, statx};
    statx(CWD, dir, AtFlags::empty(), StatxFlags::empty())
        .is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

#[cfg(not(target_os = "linux"))]
const fn is_bound(_: &Path) -> bool {
    false
}

/// The owner of `to` can replace its entries at any time, so no link is followed.
fn move_up(to: &Path, entries: &[OsString]) -> io::Result<()> {
    let to = File::open(to)?;
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let inner = rustix::fs::openat(&to, INNER, flags, Mode::empty())?;
    for name in entries {
        rustix::fs::renameat(&inner, name, &to, name)?;
        to.sync_all()?;
    }
    rustix::fs::unlinkat(&to, INNER, AtFlags::REMOVEDIR)?;
    to.sync_all()
}
