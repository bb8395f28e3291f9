//! The operating system's file system.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use super::{ChangeTime, Dir, File, FileId, Fs, Lock, not_plain, parent_dir};

/// The operating system's file system.
///
/// Locks use `flock(2)`, except for [`Fs::try_lock_open`], which requires Linux and the `swarm`
/// feature. A lock is released when the process that took it drops it. If that process dies
/// instead, a forked child keeps the lock until it exits or calls exec.
///
/// On systems other than Unix, it refuses to open, list or change anything, with [`io::ErrorKind::Unsupported`].
///
/// # Examples
///
/// ```
/// use nodeseal::fs::{Fs, RealFs};
///
/// let dir = tempfile::tempdir()?;
/// let fs = RealFs::default();
/// let file = fs.create_new(&dir.path().join("greeting"))?;
/// file.write_all_at(b"hello", 0)?;
/// file.sync()?; // makes the contents durable
/// fs.sync_dir(dir.path())?; // makes the name durable
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Default, Clone, Copy)]
#[non_exhaustive]
pub struct RealFs;

/// Returns the sorted names of the entries whose type is `wanted`.
fn names(dir: &Path, wanted: fn(fs::FileType) -> bool) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if wanted(entry.file_type()?) {
            names.push(entry.file_name());
        }
    }
    names.sort();
    Ok(names)
}

impl Fs for RealFs {
    #[cfg(all(target_os = "linux", feature = "cluster"))]
    fn available(&self, dir: &Path) -> io::Result<Option<u64>> {
        let it = rustix::fs::statvfs(dir)?;
        // A file system without a size, such as ramfs, reports zeros.
        Ok((it.f_blocks > 0).then(|| it.f_bavail.saturating_mul(it.f_frsize)))
    }

    #[cfg(not(all(target_os = "linux", feature = "cluster")))]
    fn available(&self, _: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(RealFile(create_new(path)?)))
    }

    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>> {
        is_plain(&fs::metadata(path)?)?;
        Ok(Box::new(RealFile(fs::File::open(path)?)))
    }

    fn open_write(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(RealFile(open_unfollowed(path, OpenOptions::new().read(true).write(true))?)))
    }

    #[expect(clippy::disallowed_methods, reason = "this is the seam")]
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if parent_dir(from) != parent_dir(to) {
            return Err(io::ErrorKind::CrossesDevices.into());
        }
        fs::rename(from, to)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        open_dir(dir)?.sync_all()
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(dir)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        names(dir, |kind| kind.is_file())
    }

    fn list_special(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        names(dir, |kind| !kind.is_file() && !kind.is_dir())
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let file = match create_new(path) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {
                open_unfollowed(path, OpenOptions::new().read(true).write(true))?
            }
            created => created.inspect(|file| super::owner::leave_to_dir(file, path))?,
        };
        try_lock_named(file, path)
    }

    fn try_lock_shared(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let file = open_unfollowed(path, OpenOptions::new().read(true))?;
        match file.try_lock_shared() {
            Ok(()) => Ok(Some(Box::new(RealLock::new(file, fs::File::unlock)))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(e)) => Err(e),
        }
    }

    fn id_of(&self, path: &Path) -> io::Result<Option<FileId>> {
        Ok(Some(id(&fs::symlink_metadata(path)?)))
    }

    fn owner_of(&self, path: &Path) -> io::Result<Option<(u32, u32)>> {
        let found = fs::symlink_metadata(path)?;
        Ok(Some((found.uid(), found.gid())))
    }

    fn is_symlink(&self, path: &Path) -> io::Result<bool> {
        Ok(fs::symlink_metadata(path)?.is_symlink())
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Option<Box<dyn Dir>>> {
        Ok(Some(Box::new(RealDir(open_dir(dir)?))))
    }

    #[cfg(all(feature = "swarm", target_os = "linux"))]
    fn try_lock_open(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        try_lock_open(path)
    }
}

/// Locks a file that was opened at `path`, unless its last holder has removed it since: another process could then
/// create and lock a new one.
fn try_lock_named(file: fs::File, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
    let opened = id(&file.metadata()?);
    let lock = match file.try_lock() {
        Ok(()) => RealLock::new(file, fs::File::unlock),
        Err(TryLockError::WouldBlock) => return Ok(None),
        Err(TryLockError::Error(e)) => return Err(e),
    };
    match fs::symlink_metadata(path) {
        Ok(named) if id(&named) == opened => Ok(Some(Box::new(lock))),
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(None),
    }
}

#[cfg(all(feature = "swarm", target_os = "linux"))]
fn try_lock_open(path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
    use nix::errno::Errno;
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    match ofd_lock(&file, true) {
        Ok(()) => Ok(Some(Box::new(RealLock::new(file, |file| Ok(ofd_lock(file, false)?))))),
        Err(Errno::EAGAIN | Errno::EACCES) => Ok(None),
        Err(e) => Err(e.into()),
    }
}

/// Sets or releases the lock of an open file over its whole length.
#[cfg(all(feature = "swarm", target_os = "linux"))]
fn ofd_lock(file: &fs::File, held: bool) -> nix::Result<()> {
    use nix::fcntl::{FcntlArg, fcntl};
    use nix::libc::{F_UNLCK, F_WRLCK, SEEK_SET, flock};

    #[expect(clippy::cast_possible_truncation, reason = "the system's own constants")]
    let whole = flock {
        l_type: if held { F_WRLCK } else { F_UNLCK } as _,
        l_whence: SEEK_SET as _,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    fcntl(file, FcntlArg::F_OFD_SETLK(&whole)).map(drop)
}

/// Returns the user that owns what this process creates. The standard library has no `geteuid`, but
/// a new pipe belongs to that user.
#[cfg(any(feature = "swarm", feature = "upgrade"))]
pub(crate) fn own_user() -> io::Result<u32> {
    let (reader, _) = io::pipe()?;
    Ok(fs::File::from(std::os::fd::OwnedFd::from(reader)).metadata()?.uid())
}

/// Returns `true` if `user`, the owner of `dir`, does not exist in this user namespace. Linux shows such a user as
/// `nobody`, and refuses even root the flag that only an owner may use.
#[cfg(all(feature = "upgrade", target_os = "linux"))]
pub(crate) fn is_unmapped(dir: &Path, user: u32) -> bool {
    let open = || OpenOptions::new().read(true).custom_flags(libc::O_NOATIME).open(dir);
    user == 65534
        && !fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| map.contains("4294967295"))
        && open().is_err_and(|error| error.raw_os_error() == Some(libc::EPERM))
}

#[cfg(all(feature = "upgrade", not(target_os = "linux")))]
pub(crate) const fn is_unmapped(_: &Path, _: u32) -> bool {
    false
}

/// `O_EXCL`, which never follows a symbolic link.
fn create_new(path: &Path) -> io::Result<fs::File> {
    OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)
}

/// A directory would open for reading and fail only later, and a pipe would block until it has a writer.
fn is_plain(named: &fs::Metadata) -> io::Result<()> {
    if named.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    if named.is_file() { Ok(()) } else { Err(not_plain()) }
}

fn open_dir(dir: &Path) -> io::Result<fs::File> {
    let dir = fs::File::open(dir)?;
    if !dir.metadata()?.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    Ok(dir)
}

/// Opens a file that exists, and is not a symbolic link: root may be working in another user's directory.
fn open_unfollowed(path: &Path, options: &OpenOptions) -> io::Result<fs::File> {
    is_plain(&fs::symlink_metadata(path)?)?;
    let file = options.open(path)?;
    // The name may have become a link in between. On overlayfs, opening can also change the id.
    let named = fs::symlink_metadata(path)?;
    if id(&file.metadata()?) == id(&named) { Ok(file) } else { Err(not_plain()) }
}

fn id(metadata: &fs::Metadata) -> FileId {
    FileId::new(metadata.dev(), metadata.ino())
}

#[derive(Debug)]
struct RealDir(fs::File);

impl Dir for RealDir {
    fn changed(&self) -> io::Result<Option<ChangeTime>> {
        let found = self.0.metadata()?;
        Ok(Some(ChangeTime::new(found.ctime(), found.ctime_nsec())))
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_all()
    }
}

#[derive(Debug)]
struct RealFile(fs::File);

impl File for RealFile {
    fn id(&self) -> io::Result<Option<FileId>> {
        Ok(Some(id(&self.0.metadata()?)))
    }

    fn link_count(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.nlink())
    }

    fn len(&self) -> io::Result<u64> {
        self.0.metadata().map(|metadata| metadata.len())
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buf, offset)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(buf, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn copy_owner_from(&self, other: &Path) -> io::Result<()> {
        super::owner::copy(&self.0, &fs::metadata(other)?)
    }

    /// Writes zeros. Merely extending the file would leave block allocation to later writes, at one
    /// journal update each.
    fn allocate(&self, len: u64) -> io::Result<()> {
        static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
        let mut at = self.len()?;
        while at < len {
            let rest = usize::try_from(len - at).unwrap_or(usize::MAX);
            let zeros = ZEROS.get(..rest).unwrap_or(&ZEROS);
            self.0.write_all_at(zeros, at)?;
            at += u64::try_from(zeros.len()).map_err(io::Error::other)?;
        }
        Ok(())
    }

    #[cfg(target_os = "linux")]
    fn drop_cache(&self) -> io::Result<()> {
        super::cache::drop_pages(&self.0)
    }

    #[cfg(not(target_os = "linux"))]
    fn drop_cache(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_all()
    }
}

/// A lock that only its owner's drop releases.
///
/// Closing the file is not enough: while any thread spawns a program, the child shares every open
/// file, and so its lock.
#[derive(Debug)]
struct RealLock {
    file: fs::File,
    unlock: fn(&fs::File) -> io::Result<()>,
    owner: u32,
}

impl RealLock {
    fn new(file: fs::File, unlock: fn(&fs::File) -> io::Result<()>) -> Self {
        Self { file, unlock, owner: std::process::id() }
    }
}

impl Lock for RealLock {}

impl Drop for RealLock {
    fn drop(&mut self) {
        // A forked child that runs its destructors must not release its parent's lock.
        if std::process::id() == self.owner {
            // If this fails, closing the file releases the lock.
            let _ = (self.unlock)(&self.file);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::symlink_metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn only_the_owner_may_read() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        RealFs.create_new(&at("file")).unwrap();
        RealFs.try_lock(&at("lock")).unwrap().unwrap();
        RealFs.create_dir_all(&at("a/b")).unwrap();
        assert_eq!(mode(&at("file")), 0o600);
        assert_eq!(mode(&at("lock")), 0o600);
        assert_eq!(mode(&at("a")), 0o700);
        assert_eq!(mode(&at("a/b")), 0o700);
    }

    #[cfg(all(feature = "swarm", target_os = "linux"))]
    #[test]
    fn an_open_files_lock_is_held_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let missing = RealFs.try_lock_open(&path).unwrap_err();
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
        RealFs.create_new(&path).unwrap();
        let held = RealFs.try_lock_open(&path).unwrap();
        assert!(held.is_some() && RealFs.try_lock_open(&path).unwrap().is_none());
        // As etcd's readers do.
        RealFs.open_read(&path).unwrap();
        drop(held);
        assert!(RealFs.try_lock_open(&path).unwrap().is_some());
    }

    #[test]
    fn a_lock_file_that_was_removed_after_it_was_opened_is_not_held() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let holder = RealFs.try_lock(&path).unwrap().unwrap();
        let [early, late] = [(); 2].map(|()| fs::File::open(&path).unwrap());
        RealFs.remove(&path).unwrap();
        drop(holder);
        assert!(try_lock_named(early, &path).unwrap().is_none());
        let _next = RealFs.try_lock(&path).unwrap().unwrap();
        assert!(try_lock_named(late, &path).unwrap().is_none());
    }

    #[test]
    fn nothing_is_created_through_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        symlink(at("target"), at("link")).unwrap();
        let taken = io::ErrorKind::AlreadyExists;
        assert_eq!(RealFs.create_new(&at("link")).unwrap_err().kind(), taken);
        assert_eq!(RealFs.create_dir(&at("link")).unwrap_err().kind(), taken);
        let refused = io::ErrorKind::InvalidInput;
        assert_eq!(RealFs.try_lock(&at("link")).unwrap_err().kind(), refused);
        assert!(!at("target").exists());

        RealFs.create_new(&at("target")).unwrap();
        assert_eq!(RealFs.try_lock(&at("link")).unwrap_err().kind(), refused);
        assert_eq!(RealFs.list(dir.path()).unwrap(), ["target"]);
    }

    #[test]
    fn a_link_is_neither_written_through_nor_copied_nor_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        super::super::replace(&RealFs, &at("target"), b"theirs").unwrap();
        symlink(at("target"), at("link")).unwrap();
        assert_eq!(RealFs.open_write(&at("link")).unwrap_err().kind(), io::ErrorKind::InvalidInput);
        assert!(super::super::copy(&RealFs, &at("link"), &at("copy")).is_err());
        assert!(super::super::replace(&RealFs, &at("link"), b"ours").is_err());
        assert_eq!(RealFs.list(dir.path()).unwrap(), ["target"]);
        assert_eq!(fs::read(at("link")).unwrap(), b"theirs");
    }

    #[test]
    fn a_replaced_link_does_not_touch_its_target() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        super::super::replace(&RealFs, &at("target"), b"theirs").unwrap();
        symlink(at("target"), at("keys.tmp")).unwrap();
        super::super::replace(&RealFs, &at("keys"), b"ours").unwrap();
        assert_eq!(fs::read(at("target")).unwrap(), b"theirs");
        assert_eq!(fs::read(at("keys")).unwrap(), b"ours");
        assert!(fs::symlink_metadata(at("keys")).unwrap().is_file());
    }
}
