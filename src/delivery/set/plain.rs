//! Moves plain files into place, and restores the previous ones on failure.

use std::os::fd::OwnedFd;

use rustix::fs::{self, AtFlags};
use rustix::io::Errno;

use super::{BACK, GRANTS, LINKS, NEXT, OLD, Set, c_name, read_grants};
use crate::delivery::tree::{self, Wiped};
use crate::error::Result;
use crate::grant::{Grant, Target};

impl Set {
    /// Renames the files of a complete `..data.next` into place. If one fails on the `last` attempt, restores all old
    /// files, so that no certificate is left with the wrong key.
    pub(super) fn place(&self, last: bool) -> Result<()> {
        let next = match tree::open_dir(&self.root, NEXT) {
            Err(Errno::NOENT) => return self.forget(&[OLD, LINKS, BACK]),
            opened => opened.map_err(|e| self.error("open", NEXT, e))?,
        };
        let grants = read_grants(&next).map_err(|e| self.error("read", NEXT, e))?;
        let Some(grants) = grants else { return self.forget(&[NEXT, OLD, LINKS, BACK]) };
        if let Ok(back) = tree::open_dir(&self.root, BACK) {
            return self.go_back(&next, &back, &grants);
        }
        // Create every directory before moving the first file.
        for Grant { target, .. } in &grants {
            tree::parent_of(&self.root, target, true)
                .map_err(|e| self.error("create", target.as_str(), e))?;
        }
        // Reuse the links of an interrupted attempt: they were complete before any file was renamed.
        let old = match tree::open_dir(&self.root, OLD) {
            Err(Errno::NOENT) => self.link_old(&grants),
            opened => opened,
        };
        let old = old.map_err(|e| self.error("create", OLD, e))?;
        let mut first = Ok(());
        for Grant { target, .. } in &grants {
            let moved = rename_below(&next, &self.root, target);
            first = first.and(moved.map_err(|e| self.error("rename", target.as_str(), e)));
        }
        if first.is_err() && last {
            // Return the original error.
            let _ = fs::renameat(&self.root, OLD, &self.root, BACK)
                .map_err(|e| self.error("rename", OLD, e))
                .and_then(|()| self.go_back(&next, &old, &grants));
        }
        first?;
        fs::renameat(&next, GRANTS, &self.root, GRANTS)
            .map_err(|e| self.error("rename", GRANTS, e))?;
        self.forget(&[NEXT, OLD])
    }

    /// Restores the files in `..data.back` and removes those without a predecessor. The links stay until all are
    /// restored, so this can start over after a kill.
    fn go_back(&self, next: &OwnedFd, back: &OwnedFd, grants: &[Grant]) -> Result<()> {
        let mut first = Ok(());
        for Grant { target, .. } in grants {
            let done = match self.put_back(back, target) {
                Err(Errno::NOENT) => rename_below(&self.root, next, target),
                done => done,
            };
            first = first.and(done.map_err(|e| self.error("restore", target.as_str(), e)));
        }
        first?;
        self.forget(&[NEXT, BACK])
    }

    fn put_back(&self, back: &OwnedFd, target: &Target) -> Result<(), Errno> {
        let (name, from) = tree::parent_of(back, target, false)?;
        fs::statat(&from, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let (_, to) = tree::parent_of(&self.root, target, true)?;
        tree::remove(&self.root, &c_name(LINKS), true, &mut Wiped::default());
        fs::linkat(&from, name, &self.root, LINKS, AtFlags::empty())?;
        let placed = fs::renameat(&self.root, LINKS, &to, name);
        // A rename leaves the source behind if both names link to the same file.
        let _ = fs::unlinkat(&self.root, LINKS, AtFlags::empty());
        placed
    }
}

fn rename_below(from: &OwnedFd, to: &OwnedFd, target: &Target) -> Result<(), Errno> {
    let moved = tree::parent_of(from, target, false).and_then(|(name, from)| {
        let (_, to) = tree::parent_of(to, target, false)?;
        fs::renameat(from, name, to, name)
    });
    // It is in its place already.
    if moved == Err(Errno::NOENT) { Ok(()) } else { moved }
}

pub(super) fn link_below(from: &OwnedFd, to: &OwnedFd, target: &Target) -> Result<(), Errno> {
    let (name, from) = tree::parent_of(from, target, false)?;
    let (_, to) = tree::parent_of(to, target, true)?;
    fs::linkat(&from, name, &to, name, AtFlags::empty())
}
