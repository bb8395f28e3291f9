//! A per-task tmpfs, created with Linux's mount API (5.2 and newer).
//!
//! It is filled while detached, so a killed process leaves nothing behind. The attached mount is read-only. The process
//! keeps a second, detached and writable mount for updates and wiping.
//!
//! Another namespace gets a copy of the mount, with the flags that it has at that moment. So from Linux 5.12 on, an
//! attached mount is never writable, not even briefly.

use std::os::fd::{AsRawFd, OwnedFd};

use rustix::fs::{StatVfsMountFlags, fstatvfs};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, FsPickFlags, MountAttrFlags, MountFlags, MoveMountFlags,
    OpenTreeFlags, UnmountFlags, fsconfig_create, fsconfig_reconfigure, fsconfig_set_flag,
    fsconfig_set_string, fsmount, fsopen, fspick, mount_remount, move_mount, open_tree, unmount,
};

use attributes::set_read_only;

mod attributes;

/// The source name of these mounts in `/proc/thread-self/mountinfo`.
pub(super) const SOURCE: &str = "nodeseal";
/// Maximum number of stacked mounts to unmount from one path.
const MAX_STACKED: usize = 8;

/// A tmpfs that is not attached yet.
pub(super) struct Detached {
    pub(super) mount: OwnedFd,
    /// The kernel's error for `noswap`, or `None` if it was accepted.
    pub(super) swaps: Option<Errno>,
}

/// The capacity of a tmpfs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    pub(super) bytes: u64,
    /// Files, directories and links.
    pub(super) inodes: u64,
}

impl Room {
    fn set(self, context: &OwnedFd) -> Result<(), Errno> {
        fsconfig_set_string(context, "size", self.bytes.to_string())?;
        fsconfig_set_string(context, "nr_inodes", self.inodes.to_string())
    }
}

/// Creates a tmpfs, with an SELinux context if one is given.
pub(super) fn tmpfs(room: Room, selinux: Option<&str>) -> Result<Detached, Errno> {
    let context = fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_set_string(&context, "source", SOURCE)?;
    if let Some(label) = selinux {
        fsconfig_set_string(&context, "context", label)?;
    }
    room.set(&context)?;
    // The task's users need access. The parent directory keeps others out.
    fsconfig_set_string(&context, "mode", "755")?;
    // Needs Linux 6.4 and root in the initial user namespace.
    let swaps = fsconfig_set_flag(&context, "noswap").err();
    fsconfig_create(&context)?;
    let kept = MountAttrFlags::MOUNT_ATTR_NODEV
        | MountAttrFlags::MOUNT_ATTR_NOSUID
        | MountAttrFlags::MOUNT_ATTR_NOEXEC;
    let mount = fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, kept)?;
    Ok(Detached { mount, swaps })
}

/// Grows a tmpfs to at least `room`, and makes the file system writable again if it was made read-only. `root` is a
/// directory on a writable mount of it.
pub(super) fn make_room(root: &OwnedFd, room: Room) -> Result<(), Errno> {
    let now = fstatvfs(root)?;
    let bytes = now.f_blocks.saturating_mul(now.f_frsize);
    let fits = bytes >= room.bytes && now.f_files >= room.inodes;
    if fits && !now.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Ok(());
    }
    let room = Room { bytes: bytes.max(room.bytes), inodes: now.f_files.max(room.inodes) };
    reconfigure(root, Some(room), "rw")
}

/// Makes the file system read-only through all of its mounts, until [`make_room`]. Fails while a file is open for
/// writing, or is open and removed.
pub(super) fn freeze(root: &OwnedFd) -> Result<(), Errno> {
    reconfigure(root, None, "ro")
}

fn reconfigure(root: &OwnedFd, room: Option<Room>, access: &str) -> Result<(), Errno> {
    let attempt = |noswap: bool| {
        let flags = FsPickFlags::FSPICK_EMPTY_PATH | FsPickFlags::FSPICK_CLOEXEC;
        let context = fspick(root, "", flags)?;
        room.map_or(Ok(()), |room| room.set(&context))?;
        fsconfig_set_flag(&context, access)?;
        if noswap {
            fsconfig_set_flag(&context, "noswap")?;
        }
        fsconfig_reconfigure(&context)
    };
    // `noswap` must be repeated if it was set, and omitted if it was not.
    attempt(true).or_else(|_| attempt(false))
}

/// Attaches a mount read-only at the directory `name`. Returns a writable clone, and `true` if the mount was read-only
/// before it propagated. On error, the mount is left writable, so that it can be wiped.
pub(super) fn attach(
    mount: &OwnedFd,
    base: &OwnedFd,
    name: &str,
) -> Result<(OwnedFd, bool), Errno> {
    let everywhere = set_read_only(mount, true)?;
    let writable = move_mount(mount, "", base, name, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
        .and_then(|()| reopen(mount));
    if writable.is_err() {
        // Return the original error.
        let _ = set_read_only(mount, false);
    }
    Ok((writable?, everywhere))
}

/// Returns a writable clone of an attached mount, and leaves that mount read-only.
pub(super) fn reopen(mount: &OwnedFd) -> Result<OwnedFd, Errno> {
    let clone = duplicate(mount)?;
    let writable = if set_read_only(&clone, false)? {
        Ok(clone)
    } else {
        remount(mount, false).and_then(|()| duplicate(mount))
    };
    remount(mount, true)?;
    writable
}

/// Lazily unmounts everything at the directory `name`. Existing users keep their access.
pub(super) fn detach(base: &OwnedFd, name: &str) -> Result<(), Errno> {
    let path = format!("/proc/thread-self/fd/{}/{name}", base.as_raw_fd());
    for _ in 0..MAX_STACKED {
        match unmount(path.as_str(), UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
            Err(Errno::INVAL) => return Ok(()), // nothing is mounted there
            unmounted => unmounted?,
        }
    }
    Err(Errno::BUSY)
}

fn duplicate(mount: &OwnedFd) -> Result<OwnedFd, Errno> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH;
    open_tree(mount, "", flags)
}

/// Remounts with all flags, because a remount clears those that it omits.
fn remount(mount: &OwnedFd, read_only: bool) -> Result<(), Errno> {
    let kept = MountFlags::BIND | MountFlags::NODEV | MountFlags::NOSUID | MountFlags::NOEXEC;
    let flags = if read_only { kept | MountFlags::RDONLY } else { kept };
    mount_remount(format!("/proc/thread-self/fd/{}", mount.as_raw_fd()), flags, "")
}
