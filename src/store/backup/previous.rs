//! The fate of the file at a backup's path, and the other copies that lie beside it.

use core::time::Duration;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::thread;

use subtle::ConstantTimeEq;

use crate::crypto::random;
use crate::error::{BackupRefusal, Error, Result};
use crate::fs::{self, Fs, Lock, Positioned, with_suffix};
use crate::secret::SecretBytes;
use crate::time::Time;

/// The fate of the file that a new backup takes the place of.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Previous {
    Replaced,
    /// It may hold something that the new backup lacks, and gets another name.
    Kept,
    /// It is ahead of its own store. [`guard`] gives it a second name, and refuses the new backup.
    Newer,
}

/// Keeps other backups from coming between the last check of a path and its replacement.
pub(super) struct Turn<'a> {
    fs: &'a dyn Fs,
    file: PathBuf,
    _lock: Box<dyn Lock>,
}

impl<'a> Turn<'a> {
    const PAUSE: Duration = Duration::from_millis(20);
    const ATTEMPTS: u32 = 3000;
    /// Locking can fail just because the last holder removes the file at that moment.
    const RETRIES: u32 = 3;

    /// Waits for up to a minute. Returns `None` where no lock can be had, because a backup must work there too.
    pub(super) fn take(fs: &'a dyn Fs, path: &Path) -> Result<Option<Self>> {
        // The caller's own script may hold `NAME.lock`.
        let file = with_suffix(path, ".turn.lock");
        let mut failures = 0;
        for _ in 0..Self::ATTEMPTS {
            match fs.try_lock(&file) {
                Ok(Some(lock)) => return Ok(Some(Self { fs, file, _lock: lock })),
                Ok(None) => failures = 0,
                Err(_) if failures < Self::RETRIES => failures += 1,
                // Even after a media error: this may be the salvage of that very disk.
                Err(_) => return Ok(None),
            }
            thread::sleep(Self::PAUSE);
        }
        // The holder has checked the path already, and would replace this backup unseen.
        Err(Error::Busy(file))
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        // A file with contents is somebody else's.
        if matches!(self.fs.open_read(&self.file).and_then(|file| file.len()), Ok(0)) {
            let _ = self.fs.remove(&self.file);
        }
    }
}

/// Checks that a new backup loses nothing at `path`. `compare` opens the file, and compares it with the new backup. If it
/// does not open, one of `first_lines` shows it to be a damaged backup.
pub(crate) fn guard(
    (fs, path): (&dyn Fs, &Path),
    first_lines: &[String],
    compare: impl FnOnce() -> Result<Result<Previous, BackupRefusal>>,
) -> Result<Previous> {
    let len = fs.is_symlink(path).and_then(|is_link| match is_link {
        true => Err(ErrorKind::InvalidInput.into()),
        false => fs.open_read(path)?.len(),
    });
    let fate = match len {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(Previous::Replaced),
        Err(e) if matches!(e.kind(), ErrorKind::InvalidInput | ErrorKind::IsADirectory) => {
            Err(BackupRefusal::NotAFile)
        }
        Err(e) => return Err(Error::io("open", path, e)),
        // Scripts reserve a name this way. A lock file is empty too, and would no longer keep anyone out.
        Ok(0) if path.extension().is_none_or(|extension| extension != "lock") => {
            Ok(Previous::Replaced)
        }
        Ok(_) => match compare() {
            Ok(Ok(Previous::Newer)) => keep_newer(fs, path).map(|()| Err(BackupRefusal::Newer))?,
            Ok(fate) => fate,
            Err(error) if matches!(&error, Error::Io { source, .. } if !fs::is_bad_medium(source)) =>
            {
                return Err(error);
            }
            Err(_) => {
                let start = match start_of(fs, path) {
                    Err(Error::Io { source, .. }) if fs::is_bad_medium(&source) => Vec::new(),
                    start => start?,
                };
                let is_first = |line: &String| {
                    start.get(..line.len()).is_some_and(|it| is_within_a_bit(it, line))
                };
                first_lines
                    .iter()
                    .any(is_first)
                    .then_some(Previous::Kept)
                    .ok_or(BackupRefusal::NotABackup)
            }
        },
    };
    fate.map_err(|why| Error::BackupRefused { path: path.to_owned(), why })
}

/// Returns `true` if two texts differ in at most one bit. Nothing authenticates a backup's facts without its key, but
/// two random ids are never that close.
pub(crate) fn is_within_a_bit(one: impl AsRef<[u8]>, other: impl AsRef<[u8]>) -> bool {
    let (one, other) = (one.as_ref(), other.as_ref());
    one.len() == other.len()
        && one.iter().zip(other).map(|(a, b)| (a ^ b).count_ones()).sum::<u32>() <= 1
}

fn start_of(fs: &dyn Fs, path: &Path) -> Result<Vec<u8>> {
    let mut start = Vec::new();
    let read = Positioned::new(fs.at(path).open_read()?).take(32).read_to_end(&mut start);
    read.map(|_| start).map_err(|e| Error::io("read", path, e))
}

/// Returns a temporary name that concurrent backups do not share.
pub(super) fn temp_name(path: &Path) -> Result<PathBuf> {
    Ok(with_suffix(path, &format!(".{:08x}.tmp", u32::from_le_bytes(random::array()?))))
}

/// Gives the file at `path` a durable second name, unless it has one. `unlinked` does so where there are no links.
fn keep_with(fs: &dyn Fs, path: &Path, unlinked: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    if !beside(fs, path).0.iter().any(|kept| are_equal(fs, kept, path).unwrap_or_default()) {
        let (time, id) = (Time::now().seconds(), u32::from_le_bytes(random::array()?));
        let kept = with_suffix(path, &format!(".{time}-{id:08x}.kept"));
        // With a link, `path` names a backup at every moment.
        match fs.hard_link(path, &kept) {
            Err(e) if e.kind() == ErrorKind::AlreadyExists => return Err(Error::Exists(kept)),
            Err(_) => unlinked(&kept)?,
            Ok(()) => {}
        }
    }
    fs.at(fs::parent_dir(path)).sync_dir()
}

/// Keeps a file that is about to be replaced.
pub(super) fn keep(fs: &dyn Fs, path: &Path) -> Result<()> {
    keep_with(fs, path, |kept| fs.at(path).rename(kept))
}

/// Keeps a backup that is ahead of its own store, and leaves it at `path`. That store has lost changes, and would
/// replace their last copy as soon as it has made as many others.
fn keep_newer(fs: &dyn Fs, path: &Path) -> Result<()> {
    keep_with(fs, path, |kept| {
        let temp = temp_name(path)?;
        let copied = fs::copy(fs, path, &temp).and_then(|()| fs.at(&temp).rename(kept));
        copied.inspect_err(|_| drop(fs.remove(&temp)))
    })
}

fn are_equal(fs: &dyn Fs, one: &Path, other: &Path) -> io::Result<bool> {
    let (one, other) = (fs.open_read(one)?, fs.open_read(other)?);
    if one.id()?.is_some() && one.id()? == other.id()? {
        return Ok(true);
    }
    let mut left = one.len()?;
    let mut is_equal = left == other.len()?;
    // A backup that is not locked holds its key.
    let mut sides = [one, other].map(|file| (Positioned::new(file), SecretBytes::new()));
    while is_equal && left != 0 {
        let len = u16::try_from(left).unwrap_or(u16::MAX);
        for (file, block) in &mut sides {
            block.resize(len.into());
            file.read_exact(block.expose_mut())?;
        }
        is_equal = sides[0].1.ct_eq(&sides[1].1).into();
        left -= u64::from(len);
    }
    Ok(is_equal)
}

/// Returns the backups that were kept from `path`, and the temporary files of all backups in its directory.
pub(crate) fn beside(fs: &dyn Fs, path: &Path) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let names = fs.list(fs::parent_dir(path)).unwrap_or_default();
    let ending = |end: &'static str| {
        let files = names.iter().map(|name| path.with_file_name(name));
        files.filter(move |file| file.extension().is_some_and(|it| it == end))
    };
    let is_of_path = |file: &PathBuf| file.with_extension("").file_stem() == path.file_name();
    let is_backup = |file: &PathBuf| {
        let kinds = [&b"nodeseal-backup "[..], b"nodeseal-store-backup "];
        start_of(fs, file).is_ok_and(|start| kinds.iter().any(|kind| start.starts_with(kind)))
    };
    let is_temporary = |file: &PathBuf| {
        file.with_extension("").extension().is_some_and(|id| id.len() == 8)
            && file != path
            && (is_of_path(file) || is_backup(file))
    };
    (ending("kept").filter(is_of_path).collect(), ending("tmp").filter(is_temporary).collect())
}
