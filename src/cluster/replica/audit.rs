//! The audit file of a replica, whose key is an attachment of the key file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::audit::{Action, Event};
use crate::audit_file::{AuditAnchor, AuditKey, FileSink};
use crate::error::{Error, ErrorCause, Misuse, Result};
use crate::fs::{self, Fs};
use crate::key::Protection;
use crate::keyring::Keyring;
use crate::time::Time;

/// The attachment that holds the key.
pub(super) const KEY: &str = "audit-key";

/// Opens the audit file, or creates it and its key if the keyring has none. Replaces an exposed key.
pub(super) fn open(
    fs: Arc<dyn Fs>,
    keyring: &Keyring,
    path: PathBuf,
    anchor: Option<&AuditAnchor>,
) -> Result<FileSink> {
    if keyring.attachment(KEY).is_none() {
        forget_unused(&*fs, &path)?;
        let key = AuditKey::generate()?;
        let sink = FileSink::create_on(fs, path, &key)?;
        keyring.attach(KEY, key.expose())?;
        return Ok(sink);
    }
    keyring.shared().with_room(|| {
        // An attempt may have replaced the key. If that write's outcome is unknown, the end mark must keep both.
        keyring.shared().intact()?;
        let sink = FileSink::open_on(Arc::clone(&fs), path.clone(), &key(keyring)?, anchor)?;
        renew_exposed(keyring, &sink).map(|()| sink)
    })
}

pub(super) fn key(keyring: &Keyring) -> Result<AuditKey> {
    let key = keyring.attachment(KEY).ok_or(Misuse::State("the key file has no audit key"))?;
    key.check()?;
    AuditKey::from_bytes(key.expose())
}

/// Starts a new audit file under a new key.
pub(super) fn restart(
    fs: Arc<dyn Fs>,
    keyring: &Keyring,
    path: PathBuf,
    by: &str,
) -> Result<(FileSink, Option<PathBuf>)> {
    let mut event = event(keyring, Action::AuditRestarted);
    by.clone_into(&mut event.by);
    FileSink::restart_on(fs, path, &event, |key| keyring.attach(KEY, key.expose()))
}

/// Removes an empty audit file left by a process that ended before it stored the key.
fn forget_unused(fs: &dyn Fs, path: &Path) -> Result<()> {
    match fs.open_read(path).and_then(|file| file.len()) {
        Ok(0) => {
            fs::remove_if_there(fs, &FileSink::end_path(path))?;
            fs::remove_if_there(fs, path)
        }
        Ok(_) => Err(Error::Exists(path.to_owned())),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(Error::io("open", path, e)),
    }
}

/// Replaces the key if it is exposed. Does nothing until the key file is locked: a new key would be exposed too.
pub(super) fn renew_exposed(keyring: &Keyring, sink: &FileSink) -> Result<()> {
    let status = keyring.status();
    let exposed = status.attachments.iter().any(|(name, exposed)| name == KEY && *exposed);
    if exposed && status.protection != Protection::Clear {
        let event = event(keyring, Action::AuditKeyRotated);
        sink.rekey(&event, |key| keyring.attach(KEY, key.expose()))?;
    }
    Ok(())
}

pub(super) fn event(keyring: &Keyring, action: Action) -> Event {
    let mut event = Event::new(action, Time::now());
    event.node = Some(keyring.identity().node_id().clone());
    event
}

/// Fails if the audit file's last index is beyond `found`, the log's. Events are recorded only after their entry is
/// durable, so a crash cannot cause that, unless an engine truncates entries whose commit a power cut had lost.
pub(super) fn check_log(recorded: Option<u64>, found: u64) -> Result<()> {
    match recorded.filter(|index| *index > found) {
        Some(expected) => {
            Err(Error::rolled_back("log", found, expected).because(ErrorCause::LogBehindAudit))
        }
        None => Ok(()),
    }
}
