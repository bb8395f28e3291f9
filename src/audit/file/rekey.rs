//! Another key for an audit file.

use super::{End, FileSink};
use crate::audit::{AuditKey, Event};
use crate::error::Result;

impl FileSink {
    /// Replaces the file's key. Call it when the key was exposed, for example because a leak was declared
    /// for the key file that it is kept in.
    ///
    /// `event` becomes the first line under a new random key. The line also has the SHA-256 of everything
    /// before it in the file, so that the earlier lines are checked without the exposed key. `keep` must
    /// store the new key durably, in the place of the old one. It may not call this sink, which waits for it.
    ///
    /// # Durability
    ///
    /// Until `keep` has stored the new key the file opens with the old one, and then with the new one:
    /// one of the two opens it after a crash at any moment, with all that was recorded.
    ///
    /// # Errors
    ///
    /// Like [`FileSink::record_all`], and the error of `keep`. Which of the two keys is stored may then be
    /// unknown, so the sink is [`Poisoned`](crate::Error::Poisoned) until the file is opened again, with
    /// the key that is.
    ///
    /// # Security
    ///
    /// An attacker with the old key can no longer change the file unnoticed, neither the earlier lines nor
    /// the later ones. What they changed before the file was opened is not noticed, except in lines up to
    /// the anchor that [`FileSink::open`] was given.
    ///
    /// ```
    /// use nodeseal::audit::{Action, AuditKey, Event, FileSink};
    /// use nodeseal::grant::Time;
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
    /// keyring.rotate_dek(Reason::Leaked)?; // exposes every attachment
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
        // Under the old key this line is one that did not finish.
        inner.append(&text, &self.path)?;
        inner.end.share(&*self.fs, &inner.tail.at, &end, &tail.at)?;
        keep(&key)?;
        inner.end = End::create(&*self.fs, &self.path, end, &tail.at)?;
        (inner.key, inner.tail, inner.poisoned) = (lines, tail, false);
        Ok(())
    }
}
