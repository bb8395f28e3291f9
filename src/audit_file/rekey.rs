//! Key replacement for an audit file.

use super::{End, FileSink};
use crate::audit::Event;
use crate::audit_file::AuditKey;
use crate::error::Result;

impl FileSink {
    /// Replaces the file's key. Call it when the key was exposed, for example because a leak was declared
    /// for the key file that it is kept in.
    ///
    /// `event` becomes the first line under a new random key. The line includes the SHA-256 of everything before it in
    /// the file, so earlier lines can be verified without the exposed key. `keep` must durably replace the old key with
    /// the new one. It must not call this sink, which would deadlock.
    ///
    /// # Durability
    ///
    /// The file opens with the old key until `keep` has stored the new one, and with the new key afterwards. After a
    /// crash at any point, one of the two opens it with all recorded events.
    ///
    /// # Errors
    ///
    /// Fails like [`FileSink::record_all`], or with the error of `keep`. It may then be unknown which key is stored, so
    /// the sink is [`Poisoned`](crate::Error::Poisoned) until the file is reopened with the stored key.
    ///
    /// # Security
    ///
    /// An attacker with the old key can no longer change earlier or later lines undetected. Changes made before the
    /// file was opened are detected only in lines up to the anchor passed to [`FileSink::open`].
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::audit::{Action, Event};
    /// use nodeseal::audit_file::{AuditKey, FileSink};
    /// use nodeseal::time::Time;
    /// # use nodeseal::{Identity, Keyring, Protector, Reason, UnlockKey};
    ///
    /// # let dir = tempfile::tempdir()?;
    /// # let me = Identity::new("prod", "m1")?;
    /// # let protector = Protector::unlock_key(&UnlockKey::generate()?);
    /// # let keyring = Keyring::create(dir.path(), &me, protector, &[])?;
    /// let path = dir.path().join("audit.log");
    /// let key = AuditKey::generate()?;
    /// keyring.attach("audit-key", key.expose())?;
    /// let sink = FileSink::create(&path, &key)?;
    ///
    /// let _ = keyring.rotate_dek(Reason::Leaked)?; // never queued; exposes every attachment
    /// let event = Event::new(Action::AuditKeyRotated, Time::now());
    /// sink.rekey(&event, |key| keyring.attach("audit-key", key.expose()))?;
    ///
    /// assert_eq!(keyring.status().attachments, [("audit-key".to_owned(), false)]);
    /// assert!(FileSink::verify(&path, &key, None).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn rekey(&self, event: &Event, keep: impl FnOnce(&AuditKey) -> Result<()>) -> Result<()> {
        let mut inner = self.writer()?;
        let key = AuditKey::generate()?;
        let (lines, end) = (key.for_lines()?, key.for_end()?);
        let (mut tail, mut text) = (inner.tail.clone(), Vec::new());
        tail.write(event, true, &lines, &mut text);
        inner.poisoned = true;
        // Under the old key, this line looks like an unfinished write.
        inner.append(&text, &self.path)?;
        inner.end.share(&*self.fs, &inner.tail.at, &end, &tail.at)?;
        keep(&key)?;
        inner.end = End::create(&*self.fs, &self.path, end, &tail.at)?;
        (inner.key, inner.tail, inner.poisoned) = (lines, tail, false);
        Ok(())
    }
}
