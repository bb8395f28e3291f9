//! Tests of the file helpers.

use super::*;
use crate::error::{Error, Result};
use crate::fs::testing::forward;

mod agreement;
mod recovery;

#[test]
fn a_file_is_read_up_to_the_limit() {
    let disk = SimFs::new();
    let path = Path::new("keys");
    assert!(matches!(read(&disk, path, 10), Err(Error::Missing(p)) if p == path));
    disk.write_file(path, b"0123456789").unwrap();
    assert_eq!(read(&disk, path, 10).unwrap(), b"0123456789");
    match read(&disk, path, 9) {
        Err(Error::Corrupted { location, .. }) => assert_eq!(location.file.as_deref(), Some(path)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn what_is_allocated_is_the_files_length_and_not_the_limit() {
    let disk = SimFs::new();
    disk.write_file(Path::new("keys"), &[7; 100]).unwrap();
    let bytes = read(&disk, Path::new("keys"), usize::MAX).unwrap();
    assert_eq!((bytes.len(), bytes.capacity()), (100, 100));
    // A length that cannot be held is refused before anything is allocated for it.
    let huge = disk.open_write(Path::new("keys")).unwrap();
    huge.set_len(1 << 62).unwrap();
    assert!(matches!(read(&disk, Path::new("keys"), 100), Err(Error::Corrupted { .. })));
}

#[test]
fn an_interrupted_read_continues_and_a_failed_one_does_not() {
    let disk = SimFs::new();
    disk.write_file(Path::new("keys"), b"whole").unwrap();
    disk.fail_at(2, io::ErrorKind::Interrupted);
    assert_eq!(read(&disk, Path::new("keys"), 10).unwrap(), b"whole");
    disk.fail_at(2, io::ErrorKind::Other);
    assert!(matches!(read(&disk, Path::new("keys"), 10), Err(Error::Io { op: "read", .. })));
}

/// Reads in pieces of at most 3 bytes, and says that it is longer than it is.
#[derive(Debug)]
struct Reluctant(Box<dyn File>);

impl File for Reluctant {
    fn drop_cache(&self) -> io::Result<()> {
        self.0.drop_cache()
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len().map(|len| len + 5)
    }
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let n = buf.len().min(3);
        self.0.read_at(&mut buf[..n], offset)
    }
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(buf, offset)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }
}

#[derive(Debug)]
struct ReluctantFs(SimFs);

impl Fs for ReluctantFs {
    forward!(0: create_new, open_write, rename, remove, sync_dir, create_dir, list, available, try_lock);

    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(Reluctant(self.0.open_read(path)?)))
    }
}

#[test]
fn short_reads_and_a_shrunken_file_give_what_is_there() {
    let disk = SimFs::new();
    disk.write_file(Path::new("keys"), b"0123456789").unwrap();
    assert_eq!(read(&ReluctantFs(disk), Path::new("keys"), 15).unwrap(), b"0123456789");
}

/// Root changes a file of somebody else, who could not read it afterwards.
#[cfg(unix)]
#[test]
#[ignore = "needs root"]
fn what_is_replaced_keeps_its_owner_and_mode() {
    use super::whole_file::create_in_dir;

    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(dir.path().metadata().unwrap().uid(), 0, "this test needs root");
    let path = dir.path().join("file");
    chown(dir.path(), Some(1234), Some(1235)).unwrap();
    let owner = |path: &Path| {
        let found = path.metadata().unwrap();
        (found.uid(), found.gid(), found.permissions().mode() & 0o777)
    };
    replace(&RealFs, &path, b"new").unwrap();
    assert_eq!(owner(&path), (1234, 1235, 0o600), "like the directory, and private");
    chown(&path, Some(77), Some(78)).unwrap();
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o644)).unwrap();
    replace(&RealFs, &path, b"newer").unwrap();
    assert_eq!(owner(&path), (77, 78, 0o644));
    drop(create_in_dir(&RealFs, &dir.path().join("other")).unwrap());
    assert_eq!(owner(&dir.path().join("other")), (1234, 1235, 0o600));
}

#[test]
fn a_pipe_keeps_nobody_waiting() {
    let dir = tempfile::tempdir().unwrap();
    let pipe = dir.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let opened = RealFs::default().open_read(&pipe);
    assert_eq!(opened.err().unwrap().kind(), io::ErrorKind::InvalidInput);
}

/// Like the squashfs root of an immutable host, procfs cannot sync a directory.
#[cfg(target_os = "linux")]
#[test]
fn a_directory_is_found_below_one_that_cannot_be_synced() {
    RealFs::default().create_dir_all(Path::new("/proc/sys")).unwrap();
}

#[test]
fn no_error_number_means_both_a_bad_disk_and_a_lack_of_means() {
    let errors = || (0..2000).map(io::Error::from_raw_os_error);
    assert!(errors().any(|error| is_bad_medium(&error)));
    for error in errors().filter(lacks_means) {
        assert!(!is_bad_medium(&error), "{error}");
    }
}
