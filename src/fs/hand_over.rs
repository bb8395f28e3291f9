//! Hands what root has made to the owner of its directory. It is public for the CLI and the adapters.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use rustix::fs::{Dir, Mode, OFlags};

/// Gives the entries of `dir` that `is_made` selects to its owner, durably. Returns that user, or `None` unless root
/// runs the command in another user's directory.
///
/// # Errors
///
/// Fails for an entry that is a link or a third user's, or with the error of a system call.
pub fn hand_over(dir: &Path, is_made: &dyn Fn(&str) -> bool) -> io::Result<Option<u32>> {
    let dir = File::open(dir)?;
    let Some(owner) = other_user(&dir)? else { return Ok(None) };
    give_entries(&dir, is_made, owner)?;
    Ok(Some(owner.0))
}

/// Like [`hand_over`], but a root that lacks the privilege keeps its files, as in a container without capabilities.
///
/// # Errors
///
/// Fails like that call.
pub fn hand_over_if_allowed(dir: &Path, is_made: &dyn Fn(&str) -> bool) -> io::Result<()> {
    if rustix::process::geteuid().is_root() {
        let dir = File::open(dir)?;
        let owner = other_user(&dir)?.filter(|owner| super::owner::may_chown(0, *owner));
        owner.map_or(Ok(()), |owner| give_entries(&dir, is_made, owner))?;
    }
    Ok(())
}

/// Returns the user and the group of `dir`, if root runs the command in another user's directory.
///
/// # Errors
///
/// Fails if the directory's owner cannot be read.
pub fn other_user(dir: &File) -> io::Result<Option<(u32, u32)>> {
    let found = dir.metadata()?;
    let is_other =
        found.uid() != 0 && rustix::process::geteuid().is_root() && !is_unmapped(dir, found.uid());
    Ok(is_other.then_some((found.uid(), found.gid())))
}

/// Returns `true` if the owner does not exist in this user namespace. Linux shows such a user as `nobody`, and refuses
/// even root the flag that only an owner may use.
#[cfg(target_os = "linux")]
fn is_unmapped(dir: &File, user: u32) -> bool {
    let open = || rustix::fs::openat(dir, ".", OFlags::NOATIME | OFlags::CLOEXEC, Mode::empty());
    let maps_all = || {
        std::fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| map.contains("4294967295"))
    };
    user == 65534 && !maps_all() && open().err() == Some(rustix::io::Errno::PERM)
}

#[cfg(not(target_os = "linux"))]
const fn is_unmapped(_: &File, _: u32) -> bool {
    false
}

fn give_entries(dir: &File, is_made: &dyn Fn(&str) -> bool, owner: (u32, u32)) -> io::Result<()> {
    for entry in Dir::read_from(dir)? {
        if let Ok(name) = entry?.file_name().to_str()
            && is_made(name)
        {
            give(dir, name, owner)?;
        }
    }
    Ok(())
}

/// The owner of `dir` can replace its entries at any time, so no link is followed and no name is looked up twice.
fn give(dir: &File, name: &str, (user, group): (u32, u32)) -> io::Result<()> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let entry = File::from(rustix::fs::openat(dir, name, flags, Mode::empty())?);
    let found = entry.metadata()?;
    if found.uid() == user {
        return Ok(());
    }
    if found.uid() != 0 || !(found.is_dir() || found.is_file() && found.nlink() == 1) {
        return Err(io::Error::other("a file was replaced while the store was made"));
    }
    if found.is_dir() {
        // First, while the directory is still closed to that user.
        give_entries(&entry, &|name| name != "." && name != "..", (user, group))?;
    }
    match fchown(&entry, Some(user), Some(group)) {
        // The group does not exist in this user namespace.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            fchown(&entry, Some(user), None)?
        }
        given => given?,
    }
    entry.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn no_link_and_no_file_of_a_third_user_is_given_away() {
        nodeseal_testkit::needs::root();
        let dir = tempfile::tempdir().unwrap();
        let at = |name| dir.path().join(name);
        for name in ["one", "two", "third"] {
            File::create(at(name)).unwrap();
        }
        symlink(at("one"), at("soft")).unwrap();
        std::fs::hard_link(at("two"), at("hard")).unwrap();
        chown(at("third"), Some(4321), None).unwrap();
        for name in ["soft", "hard", "third"] {
            give(&File::open(&dir).unwrap(), name, (1234, 1234)).unwrap_err();
            assert_ne!(at(name).metadata().unwrap().uid(), 1234);
        }
    }
}
