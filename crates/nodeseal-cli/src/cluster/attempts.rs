//! Failed unlock attempts. The audit key is unavailable while the key file is locked, so attempts are kept in a
//! separate file until the next command that changes the store moves them to the audit file. So are uses of the
//! recovery key by commands that do not open the audit file, and removals of unlock methods while it fails.

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nodeseal::audit::{Action, Event, Sink};
use nodeseal::time::Time;
use rustix::fs::{AtFlags, Mode, OFlags, fstat, openat, statat};

use super::user::current_user;
use crate::fail::{Failure, Result};

const FILE: &str = "unlock-failures";
/// The detail of an `unlock` event with the recovery key.
pub(super) const RECOVERY_KEY: &str = "recovery key";
/// The size limit in bytes (a few hundred attempts), so that a caller without a key cannot fill the disk.
const MAX: u64 = 64 << 10;

/// The file: for each attempt, `length 2 (little-endian) · encoded event`. Nothing protects it but
/// its mode, so nothing but these three kinds of event is taken from it.
pub(super) struct Attempts(PathBuf);

impl Attempts {
    pub(super) fn of(data_dir: &Path) -> Self {
        Self(data_dir.join(FILE))
    }

    /// Records an attempt durably.
    pub(super) fn note(&self, event: &Event) -> Result<()> {
        let mut event = event.clone();
        event.by = current_user();
        let event = event.encode();
        let noted = self.dir().and_then(|dir| {
            let mut file = lock(&dir, open_for_owner)?;
            if file.metadata()?.len() >= MAX {
                return Ok(());
            }
            let len = u16::try_from(event.len()).map_err(io::Error::other)?;
            file.write_all(&[&len.to_le_bytes(), &*event].concat())?;
            file.sync_all()?;
            dir.sync_all()
        });
        noted.map_err(Failure::io(&self.0))
    }

    /// Opens the directory once, because its owner can put another in its place.
    fn dir(&self) -> io::Result<File> {
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(rustix::fs::open(self.0.with_file_name("."), flags, Mode::empty())?.into())
    }

    /// Returns the recorded attempts as audit events.
    pub(super) fn read(&self) -> Result<Vec<Event>> {
        let mut bytes = Vec::new();
        let file = self.dir().and_then(|dir| open(&dir, OFlags::RDONLY));
        // The last one may have begun just below the limit.
        let is_unreadable = match file.and_then(|file| file.take(2 * MAX).read_to_end(&mut bytes)) {
            Err(e) if e.kind() == ErrorKind::NotFound => false,
            Err(_) if self.0.is_symlink() => true,
            read => read.map(|_| false).map_err(Failure::io(&self.0))?,
        };
        let mut events = Vec::new();
        let mut rest = bytes.as_slice();
        let damaged = loop {
            if rest.is_empty() {
                break is_unreadable;
            }
            let Some(event) = next(&mut rest) else { break true };
            events.push(event);
        };
        let full = u64::try_from(bytes.len()).is_ok_and(|len| len >= MAX);
        for (is, what) in [
            (damaged, "what was noted of further ones is corrupted"),
            (full, "more were not noted"),
        ] {
            if is {
                let mut event = Event::new(Action::UnlockFailed, Time::now());
                event.detail = Some(what.to_owned());
                events.push(event);
            }
        }
        Ok(events)
    }

    /// Returns the number of recorded attempts that failed.
    pub(super) fn count(&self) -> Result<usize> {
        self.read()
            .map(|events| events.iter().filter(|it| it.action == Action::UnlockFailed).count())
    }

    /// Passes the attempts to `record`, and then forgets them.
    pub(super) fn take(&self, record: impl FnOnce(&[Event]) -> nodeseal::Result<()>) -> Result<()> {
        // This must not hold up a change. A busy file is left to the next one.
        let _lock = match self.dir().and_then(|dir| lock(&dir, |dir| open(dir, OFlags::WRONLY))) {
            Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::WouldBlock) => {
                return Ok(());
            }
            Err(e) if e.kind() == ErrorKind::IsADirectory => {
                tell!("failed unlocks are not recorded: remove the directory {}", self.0.display());
                return Ok(());
            }
            file => file.ok(),
        };
        record(&self.read()?)?;
        std::fs::remove_file(&self.0).map_err(Failure::io(&self.0))
    }
}

/// Opens and locks the file. A command that only reads the store records its attempt without the store's lock.
fn lock(dir: &File, open: fn(&File) -> io::Result<File>) -> io::Result<File> {
    for _ in 0..100 {
        let file = open(dir)?;
        match file.try_lock() {
            Ok(()) if is_named(dir, &file)? => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(error),
            _ => std::thread::sleep(Duration::from_millis(10)),
        }
    }
    Err(ErrorKind::WouldBlock.into())
}

/// Opens or creates the file. Root may be reading the store of a user, who must be able to use a new file, and who can
/// put a hard link to another user's file here.
fn open_for_owner(dir: &File) -> io::Result<File> {
    let (owner, user) = (dir.metadata()?.uid(), rustix::process::geteuid());
    let create = || {
        let created = open(dir, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL);
        // A hardened systemd unit dies of the attempt.
        if let Ok(file) = &created
            && user.is_root()
            && owner != 0
        {
            let _ = fchown(file, Some(owner), None);
        }
        created
    };
    match create() {
        Err(e) if e.kind() == ErrorKind::AlreadyExists => {}
        created => return created,
    }
    let file = match open(dir, OFlags::WRONLY) {
        // A change has just taken it.
        Err(e) if e.kind() == ErrorKind::NotFound => return create(),
        opened => opened?,
    };
    match file.metadata()?.uid() {
        uid if uid == owner
            || (uid == user.as_raw() && nodeseal::fs::hand_over::other_user(dir)?.is_none()) =>
        {
            Ok(file)
        }
        _ => Err(io::Error::other("it does not belong to the directory's owner")),
    }
}

/// Returns `true` if the name still leads to `file`, which the previous holder may have removed.
fn is_named(dir: &File, file: &File) -> io::Result<bool> {
    let (open, Ok(named)) = (fstat(file)?, statat(dir, FILE, AtFlags::SYMLINK_NOFOLLOW)) else {
        return Ok(false);
    };
    // The links are counted through the name, because this one could be removed just after the opening.
    if named.st_nlink > 1 {
        return Err(ErrorKind::TooManyLinks.into());
    }
    Ok((named.st_dev, named.st_ino) == (open.st_dev, open.st_ino))
}

/// Successful attempts are not recorded, because the operation that follows has its own event.
impl Sink for Attempts {
    fn record(&self, event: &Event) -> nodeseal::Result<()> {
        let failed = event.action == Action::UnlockFailed;
        if let Some(Err(failure)) = failed.then(|| self.note(event)) {
            tell!("could not record the failed unlock: {failure}");
        }
        Ok(())
    }
}

/// The owner of the directory can put a link or a pipe in place of the file.
fn open(dir: &File, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::APPEND | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(openat(dir, FILE, flags, Mode::RUSR | Mode::WUSR)?.into())
}

fn next(rest: &mut &[u8]) -> Option<Event> {
    let (len, behind) = rest.split_first_chunk()?;
    let (bytes, behind) = behind.split_at_checked(u16::from_le_bytes(*len).into())?;
    *rest = behind;
    let is_known = |event: &Event| match event.action {
        Action::Unlocked => event.detail.as_deref() == Some(RECOVERY_KEY),
        Action::UnlockMethodChanged => {
            event.detail.as_ref().is_some_and(|it| it.starts_with("remove "))
        }
        other => other == Action::UnlockFailed,
    };
    let noted = Event::decode(bytes).ok().filter(is_known)?;
    let mut event = Event::new(noted.action, noted.time);
    event.by = noted.by;
    event.node = noted.node;
    event.detail = noted.detail.map(|detail| format!("{detail} (noted while locked)"));
    Some(event)
}
