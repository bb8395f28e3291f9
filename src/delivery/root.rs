//! The delivery directory, which has a subdirectory for each task.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{self, AtFlags, Mode, OFlags, StatVfsMountFlags};
use rustix::io::Errno;

use super::mount::Room;
use super::mountinfo::{self, Mount, Mounts};
use super::report::{DeliveryReport, Missing, spread};
use super::set::Set;
use super::tree::{self, Item};
use super::{DeliveryError, DeliveryOptions, mount};
use crate::error::{Error, ErrorCause, Misuse, Result};
use crate::fs::{Fs, Lock, RealFs, is_litter};
use crate::grant::Grant;
use crate::key::{Identity, valid_name};
use crate::length::wide;
use crate::process::Process;

mod claim;

/// The lock file. It also identifies the owner: `cluster/node` and a newline.
const LOCK: &str = "nodeseal.lock";
/// Contains a marker directory for each task, which distinguishes task directories from unrelated ones.
const TASKS: &str = "nodeseal.tasks";
/// The mode of a marker whose tmpfs was read-only before it was attached. Others have 0700.
const READ_ONLY: u32 = 0o500;
/// No task's name begins like this.
const RESERVED: &str = "nodeseal.";
/// Room for the largest payload, in bytes.
const ROOM: u64 = 512 << 10;
const TMPFS_MAGIC: u64 = 0x0102_1994;
const RAMFS_MAGIC: u64 = 0x8584_58f6;
const SEEN: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

pub(super) struct Root {
    base: OwnedFd,
    path: PathBuf,
    options: DeliveryOptions,
    /// The process that may write.
    process: Process,
    /// Unmarked directories that the first release may have delivered.
    doubtful: BTreeSet<String>,
    _lock: Box<dyn Lock>,
}

/// The location of one task's files.
pub(super) struct TaskDir {
    pub(super) name: String,
    pub(super) path: PathBuf,
    /// Its files, writable.
    pub(super) set: Set,
    /// `true` if the files have their own mount.
    mounted: bool,
    pub(super) report: DeliveryReport,
}

impl TaskDir {
    /// Closes the writable copies that other namespaces may have, until [`Root::make_room`].
    pub(super) fn protect(&self) {
        if self.report.missing.contains(&Missing::ReadOnlyElsewhere) {
            // The report already says that this can fail.
            let _ = mount::freeze(self.set.root());
        }
    }
}

impl Root {
    pub(super) fn open(
        path: PathBuf,
        me: &Identity,
        options: DeliveryOptions,
    ) -> Result<Self, DeliveryError> {
        RealFs.create_dir_all(&path).map_err(|e| Error::io("create", &path, e))?;
        let base = fs::open(&path, SEEN, Mode::empty()).map_err(failed("open", &path))?;
        let names = tree::names(&base).map_err(failed("list", &path))?;
        let stat = fs::fstat(&base).map_err(failed("stat", &path))?;
        // Like /dev/shm, which may be empty.
        let is_shared = stat.st_mode & 0o1002 == 0o1002;
        if is_shared
            || !names.iter().all(|name| name.to_str().is_ok_and(is_litter))
                && !names.iter().any(|name| name.to_bytes() == LOCK.as_bytes())
        {
            return Err(Misuse::State(
                "the delivery directory is shared, or contains unrelated files: use a new one, for example inside it",
            )
            .into());
        }
        // After that check, because this advice would lock others out of a shared directory.
        if stat.st_mode & 0o077 != 0 || stat.st_uid != rustix::process::geteuid().as_raw() {
            return Err(Misuse::State(
                "the delivery directory is not private: make this user its owner and set mode 0700",
            )
            .into());
        }
        if options.in_place && !options.disk && !in_memory(&base).map_err(failed("stat", &path))? {
            return Err(DeliveryError::NotInMemory(path));
        }
        let lock = path.join(LOCK);
        let held = match RealFs.try_lock(&lock) {
            // Withdrawal must work here too: each task's own mount is still writable.
            Err(e) if e.kind() == io::ErrorKind::ReadOnlyFilesystem => {
                RealFs.try_lock_shared(&lock)
            }
            held => held,
        };
        let held = held.map_err(|e| Error::io("lock", &lock, e))?;
        let held = held.ok_or_else(|| Error::Busy(lock.clone()))?;
        let (process, doubtful) = (Process::current(), BTreeSet::new());
        let mut root = Self { base, path, options, process, doubtful, _lock: held };
        root.claim(me)?;
        Ok(root)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Fails in a forked process.
    pub(super) fn own(&self) -> Result<()> {
        self.process.check()
    }

    /// Creates a task's directory with its files. On error, nothing is left behind.
    pub(super) fn create(&self, name: &str, items: &[Item<'_>]) -> Result<TaskDir> {
        valid_name("task", name)?;
        if name.starts_with(RESERVED) {
            return Err(Misuse::Name("task").into());
        }
        if self.options.in_place { self.in_place(name, items) } else { self.mounted(name, items) }
    }

    /// Refuses to write payloads to a file system that `swaps`, if the options forbid that.
    pub(super) fn check_swap(&self, swaps: bool) -> Result<()> {
        if swaps && self.options.no_swap {
            return Err(Error::unsupported("tmpfs", "noswap is required but not in effect")
                .because(ErrorCause::Swap));
        }
        Ok(())
    }

    /// Refuses a tmpfs that `is_confined` to this side of a slave mount, unless the runtime is here too.
    pub(super) fn check_propagation(&self, is_confined: bool) -> Result<()> {
        if is_confined && !self.options.same_namespace {
            return Err(Error::unsupported(
                "mount propagation",
                "the directory is on a slave mount, so the host would see no files",
            )
            .because(ErrorCause::Propagation));
        }
        Ok(())
    }

    /// Returns the user and group that own a grant's file on this node.
    pub(super) fn owner(&self, Grant { uid, gid, .. }: &Grant) -> Result<(u32, u32)> {
        // To `chown`, the largest id means no change.
        let add = |id: &u32, offset| id.checked_add(offset).filter(|sum| *sum < u32::MAX);
        let owner = add(uid, self.options.offset.0).zip(add(gid, self.options.offset.1));
        owner.ok_or_else(|| {
            Error::unsupported("owner with this offset", format!("uid {uid}, gid {gid}"))
                .because(ErrorCause::OwnerOffset)
        })
    }

    fn in_place(&self, name: &str, items: &[Item<'_>]) -> Result<TaskDir> {
        self.check_swap(self.mount()?.swaps())?;
        let path = self.path.join(name);
        let set = Set::new(self.make(name, &path, 0o755)?, &path, self.options.plain);
        let report = set
            .put(items)
            .and_then(|()| self.report(name, None, vec![Missing::OwnMount], self.mount()?.swaps()));
        match report {
            Ok(report) => Ok(TaskDir { name: name.to_owned(), path, set, mounted: false, report }),
            Err(error) => {
                // Return the original error. `recover` finds anything that cannot be removed now.
                let _ = set.wipe();
                let _ = self.take_away(name);
                Err(error)
            }
        }
    }

    fn mounted(&self, name: &str, items: &[Item<'_>]) -> Result<TaskDir> {
        let path = self.path.join(name);
        let parent = self.mount()?;
        self.check_propagation(parent.slave)?;
        let context = self.options.context.as_deref();
        let tmpfs = match (mount::tmpfs(self.room(items), context), context) {
            (Err(Errno::INVAL), Some(context)) => {
                return Err(Error::unsupported("SELinux context", context)
                    .because(ErrorCause::SelinuxContext));
            }
            (made, _) => made.map_err(failed("mount", &path))?,
        };
        self.check_swap(tmpfs.swaps.is_some())?;
        // Until it is attached, the tmpfs disappears with its handles on any failure.
        let root = tree::open_dir(&tmpfs.mount, ".").map_err(failed("open", &path))?;
        let mut set = Set::new(root, &path, self.options.plain);
        if let Err(error) = set.put(items).and_then(|()| self.make(name, &path, 0o700)) {
            let _ = set.wipe();
            return Err(error);
        }
        let attached = mount::attach(&tmpfs.mount, &self.base, name)
            .map_err(failed("attach the tmpfs to", &path))
            .and_then(|(writable, read_only)| {
                let root = tree::open_dir(&writable, ".").map_err(failed("open", &path))?;
                // The attached mount can no longer wipe the files.
                set = Set::new(root, &path, self.options.plain);
                if read_only {
                    let (mark, mode) = (format!("{TASKS}/{name}"), Mode::from_raw_mode(READ_ONLY));
                    fs::chmodat(&self.base, mark, mode, AtFlags::empty())
                        .map_err(failed("chmod", &self.path.join(TASKS)))?;
                }
                // A mount is shared if its parent mount is.
                let missing = spread(parent.shared, parent.slave, read_only);
                self.report(name, Some(set.root()), missing, tmpfs.swaps.is_some())
            });
        match attached {
            Ok(report) => {
                let place = TaskDir { name: name.to_owned(), path, set, mounted: true, report };
                place.protect();
                Ok(place)
            }
            Err(error) => {
                let _ = set.wipe();
                let _ = self.take_away(name);
                Err(error)
            }
        }
    }

    /// Grows a task's tmpfs to fit `items` alongside its current files.
    pub(super) fn make_room(&self, place: &TaskDir, items: &[Item<'_>]) -> Result<()> {
        if place.mounted {
            mount::make_room(place.set.root(), self.room(items))
                .map_err(failed("enlarge the tmpfs of", &place.path))?;
        }
        Ok(())
    }

    /// Returns space for two copies of every file, because old and new versions briefly coexist.
    fn room(&self, items: &[Item<'_>]) -> Room {
        let count = |n: usize| wide(n);
        let files = count(items.len()).max(1);
        let size = self.options.size.unwrap_or_else(|| files.saturating_mul(2 * ROOM));
        // The grant lists do not count toward it. With large pages, two payloads leave no room for them.
        let bytes = size.saturating_add(count(Set::own_bytes(items)).saturating_mul(2));
        // Count directories, files, a link per top-level name, and bookkeeping entries. The plain layout briefly has
        // three of each: current, new, and links to the old files.
        let names: usize = items.iter().map(|item| item.grant.target.components().count()).sum();
        let inodes = count(names).saturating_add(files).saturating_mul(3).saturating_add(16);
        Room { bytes, inodes }
    }

    /// Returns the names of the tasks that have a directory.
    pub(super) fn names(&self) -> Result<Vec<String>> {
        let marks = match tree::open_dir(&self.base, TASKS).and_then(|marks| tree::names(&marks)) {
            Err(Errno::NOENT) => Vec::new(),
            marks => marks.map_err(failed("list", &self.path.join(TASKS)))?,
        };
        let mut marks: BTreeSet<CString> = marks.into_iter().collect();
        let may_be_dir = |name: &CStr| match fs::statat(&self.base, name, AtFlags::SYMLINK_NOFOLLOW)
        {
            Ok(stat) => fs::FileType::from_raw_mode(stat.st_mode).is_dir(),
            // A directory that is skipped loses its marker, and its files are never wiped.
            Err(error) => error != Errno::NOENT,
        };
        let is_mount = |name: &CStr| {
            let seen = fs::openat(&self.base, name, SEEN, Mode::empty());
            seen.is_ok_and(|seen| self.is_mount(&seen).unwrap_or(true))
        };
        let mut found = Vec::new();
        for name in tree::names(&self.base).map_err(failed("list", &self.path))? {
            // Do not skip an unmarked directory that may hold secrets.
            let is_foreign = name.to_str().is_ok_and(is_litter);
            let is_doubtful = name.to_str().is_ok_and(|name| self.doubtful.contains(name));
            let may_hold = || is_doubtful || !is_foreign && is_mount(&name);
            if may_be_dir(&name) && (marks.remove(&name) || may_hold()) {
                found.extend(name.into_string());
            }
        }
        // A process was killed before it made the directory, or after it removed it.
        for name in marks.iter().filter_map(|name| name.to_str().ok()) {
            let _ = self.unmark(name);
        }
        self.tidy();
        found.sort();
        Ok(found)
    }

    /// Reopens a task's directory. Also returns whether it is mounted or in place as the options require.
    pub(super) fn reopen(&self, name: &str, mounts: &Mounts) -> Result<(TaskDir, bool)> {
        let path = self.path.join(name);
        let seen = fs::openat(&self.base, name, SEEN, Mode::empty());
        let seen = seen.map_err(failed("open", &path))?;
        let mounted = self.is_mount(&seen).map_err(|e| Error::io("stat", &path, e))?;
        let mount = mounts.of(&seen).map_err(|e| Error::io("stat", &path, e))?;
        let mark = self.mark_of(name).map_err(failed("stat", &self.path.join(TASKS)))?;
        let (root, missing) = if mounted {
            // Another store's may have been bound there.
            if mark.is_none() || !mount.is_whole("tmpfs", mount::SOURCE) {
                return Err(Misuse::ForeignMount.into());
            }
            let root = mount::reopen(&seen).and_then(|writable| tree::open_dir(&writable, "."));
            // A mount that is a slave itself came from the master.
            let is_confined = !mount.slave && mounts.of(&self.base).is_ok_and(|it| it.slave);
            let missing = spread(mount.shared, is_confined, mark == Some(READ_ONLY));
            (root.map_err(failed("open", &path))?, missing)
        } else if mark.is_some() {
            (seen, vec![Missing::OwnMount])
        } else {
            return Err(Misuse::State(claim::DOUBTFUL).into());
        };
        let report = self.report(name, mounted.then_some(&root), missing, mount.swaps())?;
        let set = Set::reopen(root, &path, self.options.plain)?;
        let place = TaskDir { name: name.to_owned(), path, set, mounted, report };
        Ok((place, mounted != self.options.in_place))
    }

    /// Wipes a task's files and removes its directory. After an error in wiping, the directory stays for another
    /// attempt: a container keeps its view of a tmpfs that is unmounted here.
    pub(super) fn remove(&self, place: TaskDir) -> Result<()> {
        // The file system may be read-only. If that cannot be undone, wiping fails.
        let _ = self.make_room(&place, &[]);
        let wiped = place.set.wipe();
        let TaskDir { name, set, .. } = place;
        drop(set);
        wiped.and_then(|()| self.take_away(&name))
    }

    fn make(&self, name: &str, path: &Path, mode: u32) -> Result<OwnedFd> {
        // Check first: the marker would claim an unrelated directory as a delivery.
        let stat = || fs::statat(&self.base, name, AtFlags::SYMLINK_NOFOLLOW).map(drop);
        match stat() {
            Ok(()) => return Err(Error::Exists(path.to_owned())),
            Err(Errno::NOENT) => {}
            Err(error) => return Err(failed("stat", path)(error)),
        }
        self.mark(name).map_err(failed("create", &self.path.join(TASKS)))?;
        let made = tree::make_dir(&self.base, name, Mode::from_raw_mode(mode));
        // Another thread may have made the directory, and without the marker nothing would wipe it.
        if made.is_err() && stat() == Err(Errno::NOENT) {
            // Return the original error.
            let _ = self.unmark(name);
        }
        self.tidy();
        made.map_err(failed("create", path))
    }

    fn mark(&self, name: &str) -> Result<(), Errno> {
        let make = |path: &str| match fs::mkdirat(&self.base, path, Mode::RWXU) {
            Err(Errno::EXIST) => Ok(()),
            made => made,
        };
        loop {
            make(TASKS)?;
            match make(&format!("{TASKS}/{name}")) {
                // Another thread has removed the last mark meanwhile.
                Err(Errno::NOENT) => {}
                made => return made,
            }
        }
    }

    /// Returns the mode of a task's marker, if it has one.
    fn mark_of(&self, name: &str) -> Result<Option<u32>, Errno> {
        match fs::statat(&self.base, format!("{TASKS}/{name}"), AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(None),
            stat => Ok(Some(stat?.st_mode & 0o777)),
        }
    }

    fn unmark(&self, name: &str) -> Result<(), Errno> {
        let unmarked = fs::unlinkat(&self.base, format!("{TASKS}/{name}"), AtFlags::REMOVEDIR);
        self.tidy();
        unmarked
    }

    /// Removes the marker directory if it is empty.
    fn tidy(&self) {
        let _ = fs::unlinkat(&self.base, TASKS, AtFlags::REMOVEDIR);
    }

    /// Unmounts and removes the directory `name`.
    fn take_away(&self, name: &str) -> Result<()> {
        let path = self.path.join(name);
        let seen = fs::openat(&self.base, name, SEEN, Mode::empty());
        let seen = seen.map_err(failed("open", &path))?;
        let mounted = self.is_mount(&seen).map_err(|e| Error::io("stat", &path, e))?;
        drop(seen);
        if mounted {
            mount::detach(&self.base, name).map_err(failed("unmount", &path))?;
        }
        fs::unlinkat(&self.base, name, AtFlags::REMOVEDIR).map_err(failed("remove", &path))?;
        // A mark that stays is removed by `names`.
        let _ = self.unmark(name);
        Ok(())
    }

    /// Returns the mount that the directory itself is on.
    fn mount(&self) -> Result<Mount> {
        Mount::of(&self.base).map_err(|e| Error::io("find the mount of", &self.path, e))
    }

    fn is_mount(&self, seen: &OwnedFd) -> io::Result<bool> {
        Ok(mountinfo::id(seen)? != mountinfo::id(&self.base)?)
    }

    /// Adds the protections that the files under `name` lack, as seen through that path, to `missing`. If `own` is
    /// given, the path must lead to its file system.
    fn report(
        &self,
        name: &str,
        own: Option<&OwnedFd>,
        mut missing: Vec<Missing>,
        swaps: bool,
    ) -> Result<DeliveryReport> {
        let path = self.path.join(name);
        let stat = |e| failed("stat", &path)(e);
        let seen = fs::openat(&self.base, name, SEEN, Mode::empty()).map_err(stat)?;
        if let Some(own) = own {
            let device = |dir: &OwnedFd| fs::fstat(dir).map(|stat| stat.st_dev);
            if device(own).map_err(stat)? != device(&seen).map_err(stat)? {
                return Err(Misuse::ForeignMount.into());
            }
        }
        if !in_memory(&seen).map_err(stat)? {
            missing.push(Missing::Memory);
        } else if swaps {
            missing.push(Missing::NoSwap { swap_in_use: mountinfo::swap_in_use() });
        }
        let set = fs::fstatvfs(&seen).map_err(stat)?.f_flag;
        for (flag, name) in [
            (StatVfsMountFlags::RDONLY, "ro"),
            (StatVfsMountFlags::NODEV, "nodev"),
            (StatVfsMountFlags::NOSUID, "nosuid"),
            (StatVfsMountFlags::NOEXEC, "noexec"),
        ] {
            if !set.contains(flag) {
                missing.push(Missing::Flag(name));
            }
        }
        Ok(DeliveryReport { missing })
    }
}

/// Returns `true` if the directory is on a memory-backed file system.
fn in_memory(dir: &OwnedFd) -> Result<bool, Errno> {
    let kind = u64::try_from(fs::fstatfs(dir)?.f_type).unwrap_or(0);
    Ok(matches!(kind & 0xffff_ffff, TMPFS_MAGIC | RAMFS_MAGIC))
}

fn failed(op: &'static str, path: &Path) -> impl FnOnce(Errno) -> Error {
    move |error| Error::io(op, path, io::Error::from(error))
}
