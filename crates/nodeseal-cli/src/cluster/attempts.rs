//! Failed unlock attempts. The audit key is unavailable while the key file is locked, so attempts are kept in a
//! separate file until the next command that changes the store moves them to the audit file.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nodeseal::audit::{Action, Event, Sink};
use nodeseal::fs::{Fs, RealFs};
use nodeseal::time::Time;
use rustix::fs::OFlags;

use super::session::current_user;
use crate::fail::{Failure, Result};

/// The size limit in bytes (a few hundred attempts), so that a caller without a key cannot fill the disk.
const MAX: u64 = 64 << 10;

/// The file: for each attempt, `length 2 (little-endian) · encoded event`. Nothing protects it but
/// its mode, so nothing but failed unlocks is taken from it.
pub(super) struct Attempts(PathBuf);

impl Attempts {
    pub(super) fn of(data_dir: &Path) -> Self {
        Self(data_dir.join("unlock-failures"))
    }

    /// Records a failed attempt durably.
    fn note(&self, event: &Event) -> Result<()> {
        let mut event = event.clone();
        event.by = current_user();
        let event = event.encode();
        let dir = self.0.parent().unwrap_or(&self.0);
        let noted = self.lock(true).and_then(|mut file| {
            let found = file.metadata()?;
            if found.len() == 0 && found.nlink() == 1 {
                // Root may be reading the store of a user, who must be able to use the file.
                let _ = dir.metadata().and_then(|dir| fchown(&file, Some(dir.uid()), None));
            }
            if found.len() >= MAX {
                return Ok(());
            }
            let len = u16::try_from(event.len()).map_err(std::io::Error::other)?;
            file.write_all(&[&len.to_le_bytes(), &*event].concat())?;
            file.sync_all()?;
            RealFs::default().sync_dir(dir)
        });
        noted.map_err(Failure::io(&self.0))
    }

    /// Returns the recorded attempts as audit events.
    pub(super) fn read(&self) -> Result<Vec<Event>> {
        let mut bytes = Vec::new();
        let file = unfollowed().read(true).open(&self.0);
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

    /// Returns the number of recorded attempts.
    pub(super) fn count(&self) -> Result<usize> {
        self.read().map(|events| events.len())
    }

    /// Passes the attempts to `record`, and then forgets them.
    pub(super) fn take(&self, record: impl FnOnce(&[Event]) -> nodeseal::Result<()>) -> Result<()> {
        // This must not hold up a change. A busy file is left to the next one.
        let _lock = match self.lock(false) {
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

    /// Opens and locks the file. A command that only reads the store records its attempt without the store's lock.
    fn lock(&self, create: bool) -> std::io::Result<File> {
        for _ in 0..100 {
            let file = unfollowed().append(true).create(create).mode(0o600).open(&self.0)?;
            match file.try_lock() {
                Ok(()) if self.names(&file)? => return Ok(file),
                Err(TryLockError::Error(error)) => return Err(error),
                _ => std::thread::sleep(Duration::from_millis(10)),
            }
        }
        Err(ErrorKind::WouldBlock.into())
    }

    /// Returns `true` if the path still leads to `file`, which the previous holder may have removed.
    fn names(&self, file: &File) -> std::io::Result<bool> {
        let (open, Ok(named)) = (file.metadata()?, self.0.symlink_metadata()) else {
            return Ok(false);
        };
        // Root must not write to a file that the directory's owner has linked here. The links are counted through
        // the path, because the owner could remove this one just after the opening.
        if named.nlink() > 1 {
            return Err(ErrorKind::TooManyLinks.into());
        }
        Ok((named.dev(), named.ino()) == (open.dev(), open.ino()))
    }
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
fn unfollowed() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.custom_flags((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed());
    options
}

fn next(rest: &mut &[u8]) -> Option<Event> {
    let (len, behind) = rest.split_first_chunk()?;
    let (bytes, behind) = behind.split_at_checked(u16::from_le_bytes(*len).into())?;
    *rest = behind;
    let noted = Event::decode(bytes).ok().filter(|event| event.action == Action::UnlockFailed)?;
    let mut event = Event::new(Action::UnlockFailed, noted.time);
    event.by = noted.by;
    event.node = noted.node;
    event.detail = noted.detail.map(|detail| format!("{detail} (noted while locked)"));
    Some(event)
}
