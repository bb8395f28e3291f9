//! Failed unlock attempts. The audit key is unavailable while the key file is locked, so attempts are kept in a
//! separate file until the next command that changes the store moves them to the audit file.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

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
        let mut options = OpenOptions::new();
        // Root may be reading the store of a user, who can put a link here and must be able to read the file.
        options.append(true).mode(0o600).custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
        let dir = self.0.parent().unwrap_or(&self.0);
        let file = match options.clone().create_new(true).open(&self.0) {
            Err(e) if e.kind() == ErrorKind::AlreadyExists => options.open(&self.0),
            made => made.inspect(|file| {
                let _ = dir.metadata().and_then(|dir| fchown(file, Some(dir.uid()), None));
            }),
        };
        let noted = file.and_then(|mut file| {
            if file.metadata()?.len() >= MAX {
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
        let file = match File::open(&self.0) {
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            file => file.map_err(Failure::io(&self.0))?,
        };
        let mut bytes = Vec::new();
        // The last one may have begun just below the limit.
        file.take(2 * MAX).read_to_end(&mut bytes).map_err(Failure::io(&self.0))?;
        let mut events = Vec::new();
        let mut rest = bytes.as_slice();
        let damaged = loop {
            if rest.is_empty() {
                break false;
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

    /// Deletes the attempts once they are in the audit file.
    pub(super) fn forget(&self) -> Result<()> {
        match std::fs::remove_file(&self.0) {
            Err(e) if e.kind() != ErrorKind::NotFound => Err(Failure::io(&self.0)(e)),
            _ => Ok(()),
        }
    }
}

/// Receives every attempt while this process holds the key file's lock. Successful attempts are not recorded, because
/// the operation that follows has its own event.
impl Sink for Attempts {
    fn record(&self, event: &Event) -> nodeseal::Result<()> {
        let failed = event.action == Action::UnlockFailed;
        if let Some(Err(failure)) = failed.then(|| self.note(event)) {
            tell!("could not record the failed unlock: {failure}");
        }
        Ok(())
    }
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
