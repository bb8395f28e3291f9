//! File operations that meet links, pipes and other things in the place of a file.

use std::os::unix::fs::{MetadataExt, symlink};
use std::os::unix::net::UnixListener;

use rustix::io::{FdFlags, fcntl_getfd};
use rustix::process::{getgid, getuid};
use tempfile::TempDir;

use super::*;
use crate::id::SecretId;

const CONTENT: &[u8] = b"secret";

/// Returns a directory with `file` (0600), a `link` to it, a `pipe` and a `dir` (0755).
fn directory() -> (TempDir, OwnedFd) {
    let temp = tempfile::tempdir().unwrap();
    let root = open_dir(fs::CWD, temp.path()).unwrap();
    write(&root, "file", CONTENT).unwrap();
    symlink("file", temp.path().join("link")).unwrap();
    fs::mknodat(&root, "pipe", FileType::Fifo, Mode::from_raw_mode(0o600), 0).unwrap();
    make_dir(&root, "dir", Mode::from_raw_mode(0o755)).unwrap();
    (temp, root)
}

#[expect(clippy::unwrap_in_result, reason = "a test says that it failed by panicking")]
fn has(root: &OwnedFd, target: &str, mode: u32, content: Option<&[u8]>) -> Result<bool, Errno> {
    let grant = Grant::new(SecretId::new("s").unwrap(), 1, Target::new(target).unwrap())
        .with_mode(crate::grant::Mode::new(mode).unwrap());
    let owner = (getuid().as_raw(), getgid().as_raw());
    is_there(root, &Item { grant: &grant, owner, content, is_there: false })
}

#[test]
fn only_a_regular_file_with_the_granted_mode_and_content_is_up_to_date() {
    let (temp, root) = directory();
    assert_eq!(has(&root, "file", 0o600, Some(CONTENT)), Ok(true));
    assert_eq!(has(&root, "file", 0o600, Some(b"Secret")), Ok(false));
    assert_eq!(has(&root, "file", 0o400, Some(CONTENT)), Ok(false));
    for target in ["link", "pipe", "dir", "missing", "missing/file", "file/file"] {
        assert_eq!(has(&root, target, 0o600, None), Ok(false), "{target}");
    }
    assert!(!temp.path().join("missing").exists());
}

#[test]
fn a_file_that_cannot_be_examined_is_not_taken_for_missing() {
    let (temp, root) = directory();
    let _socket = UnixListener::bind(temp.path().join("socket")).unwrap();
    assert_eq!(has(&root, "socket", 0o600, None), Err(Errno::NXIO));
    // It is on another mount. qemu would redirect a plain `/` to its libraries.
    let top = open_dir(fs::CWD, "/proc/..").unwrap();
    assert_eq!(has(&top, "proc/version", 0o600, None), Err(Errno::BUSY));
}

#[test]
fn only_a_regular_file_within_the_limit_is_read() {
    let (_temp, root) = directory();
    assert_eq!(read(&root, "file", CONTENT.len()), Ok(Some(CONTENT.to_vec())));
    assert_eq!(read(&root, "file", CONTENT.len() - 1), Ok(None));
    for name in ["link", "pipe", "dir", "missing"] {
        assert_eq!(read(&root, name, 1 << 20), Ok(None), "{name}");
    }
}

#[test]
fn a_file_is_created_only_under_a_free_name() {
    let (_temp, root) = directory();
    for name in ["file", "link"] {
        assert_eq!(write(&root, name, b"other").err(), Some(("create", Errno::EXIST)), "{name}");
    }
    let file = write(&root, "new", CONTENT).unwrap();
    assert_eq!(fcntl_getfd(&file), Ok(FdFlags::CLOEXEC));
}

#[test]
fn only_a_directory_is_opened_as_one_and_no_child_inherits_it() {
    let (temp, root) = directory();
    symlink("dir", temp.path().join("to-dir")).unwrap();
    for name in ["file", "to-dir"] {
        assert!(matches!(open_dir(&root, name), Err(Errno::NOTDIR | Errno::LOOP)), "{name}");
    }
    assert_eq!(fcntl_getfd(open_dir(&root, "dir").unwrap()), Ok(FdFlags::CLOEXEC));
}

#[test]
fn narrowing_only_clears_bits_and_only_of_a_regular_file() {
    let (temp, root) = directory();
    for (target, allowed, seen, left) in [
        ("link", 0o400, "file", 0o600),
        ("dir", 0o400, "dir", 0o755),
        ("file", 0o644, "file", 0o600),
        ("file", 0o444, "file", 0o400),
        ("file", 0o044, "file", 0),
    ] {
        narrow(&root, &Target::new(target).unwrap(), allowed).unwrap();
        let mode = temp.path().join(seen).metadata().unwrap().mode() & 0o7777;
        assert_eq!(mode, left, "{target} {allowed:o}");
    }
}

#[test]
fn overwriting_zeros_a_file_and_keeps_its_length() {
    let (temp, root) = directory();
    let len = 2 * ZEROS.len() + 1;
    write(&root, "long", &vec![7; len]).unwrap();
    overwrite(&root, c"long").unwrap();
    // Only root can read a file that is being wiped.
    fs::chmod(temp.path().join("long"), Mode::RUSR).unwrap();
    assert!(std::fs::read(temp.path().join("long")).unwrap() == vec![0; len]);
}

/// The name may have been swapped or linked since it was examined.
#[test]
fn overwriting_follows_no_link_waits_for_no_pipe_and_spares_a_shared_file() {
    let (temp, root) = directory();
    assert_eq!(overwrite(&root, c"link"), Err(Errno::LOOP));
    assert_eq!(overwrite(&root, c"pipe"), Err(Errno::NXIO));
    fs::linkat(&root, "file", &root, "second", AtFlags::empty()).unwrap();
    overwrite(&root, c"second").unwrap();
    assert_eq!(std::fs::read(temp.path().join("file")).unwrap(), CONTENT);
}

#[test]
fn wiping_descends_64_directories_and_reports_a_deeper_one() {
    for (depth, failed) in [(64, vec![]), (65, vec![Errno::NAMETOOLONG])] {
        let (temp, root) = directory();
        std::fs::create_dir_all(temp.path().join("d/".repeat(depth))).unwrap();
        let mut wiped = Wiped::default();
        wipe(&root, &BTreeSet::new(), &mut wiped);
        assert_eq!(wiped.failed.iter().map(|(_, error)| *error).collect::<Vec<_>>(), failed);
        assert_eq!(names(&root).unwrap().len(), failed.len());
    }
}

#[test]
fn a_file_that_was_overwritten_but_not_removed_is_not_up_to_date() {
    let (_temp, root) = directory();
    overwrite(&root, c"file").unwrap();
    for mode in [0, 0o200, 0o600] {
        assert_eq!(has(&root, "file", mode, None), Ok(false));
    }
}
