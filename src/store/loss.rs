//! The time of a store's last loss. A backup from before it may hold what the store lacks, however far that has come
//! since. Sequence numbers and indices cannot show this, because they are used again.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::Ordering;

use super::accept::{Accept, Accepted};
use super::{Change, Inner, Store, names};
use crate::crypto::sha256;
use crate::error::{Error, Misuse, Result};
use crate::fs::{self, Fs};
use crate::time::Time;

/// The names in the store's metadata.
pub(super) const LOST_AT: &str = "last-loss-time";
const PLACES: &str = "last-loss-places";

/// The time of the last loss, in nanoseconds.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LastLoss(Option<u64>);

impl LastLoss {
    /// Returns `true` if a backup of this time may be from before the loss.
    pub(crate) fn follows(self, backup: Time) -> bool {
        // A backup from the future shows that the clock was set back.
        self.0.is_some_and(|lost| backup.nanos() <= lost || backup > Time::now())
    }
}

impl Change {
    /// Notes that the store may lack something that it had until now.
    pub(crate) fn stamp_loss(&mut self) -> &mut Self {
        self.put_meta(LOST_AT, &Time::now().nanos().to_le_bytes())
    }
}

impl Store {
    pub(crate) fn last_loss(&self) -> LastLoss {
        let stamp = self.meta(LOST_AT).and_then(|it| it.expose().try_into().ok());
        let is_unstamped = self.inner.is_unstamped.load(Ordering::Acquire)
            || stamp.is_none() && !self.accepted().is_empty();
        let unstamped = is_unstamped.then(|| self.inner.opened_at.nanos());
        LastLoss(unstamped.max(stamp.map(u64::from_le_bytes)))
    }
}

/// Leaves an empty file that makes the next opening stamp a loss. Unless it `is_required`, a disk without room even for
/// that is no error.
pub(super) fn mark(fs: &dyn Fs, dir: &Path, is_required: bool) -> Result<()> {
    match names::create(fs, &dir.join(names::LOSS)) {
        Err(Error::Io { source, .. }) if source.kind() == ErrorKind::AlreadyExists => {}
        Err(Error::Io { source, .. }) if fs::is_full(&source) && !is_required => return Ok(()),
        created => drop(created?),
    }
    fs.at(dir).sync_dir()
}

impl Inner {
    /// Stamps the loss that an opening has accepted, or one that has no stamp yet. If it is `unsaved`, a state is
    /// written even without room for the stamp.
    pub(super) fn record_loss(&self, needed: Accepted, unsaved: bool) -> Result<()> {
        let marker = self.dir.join(names::LOSS);
        let is_marked = match self.fs.open_read(&marker) {
            Err(e) if e.kind() == ErrorKind::NotFound => false,
            opened => opened.map(|_| true).map_err(|e| Error::io("open", &marker, e))?,
        };
        if self.next.is_none() {
            self.is_unstamped.store(is_marked || !needed.is_empty(), Ordering::Release);
            return Ok(());
        }
        let seen = self.view.seen().clone();
        let has_stamp = seen.meta.contains_key(LOST_AT);
        let is_due = is_marked || !seen.accepted.is_empty() && !has_stamp;
        // Corruption and a lost snapshot are found again at every opening, and are a new loss only in another place.
        let snapshot = seen.state.snapshot.filter(|_| needed.has(Accept::Snapshot));
        let places = self.corruptions.iter().map(|it| it.location.to_string());
        let places: String = places.chain(snapshot.map(|id| id.to_string())).collect();
        let places = sha256::digest(&[places.as_bytes()]);
        let is_known = seen.meta.get(PLACES).is_some_and(|it| it.expose() == places);
        let is_new = needed
            .iter()
            .any(|one| !is_known || !matches!(one, Accept::Corruption | Accept::Snapshot));
        // The snapshot may have been put back and backed up in between, so it is stamped again if there is room.
        if !(unsaved || is_new || is_due || snapshot.is_some()) {
            return Ok(());
        }
        let lacks_room = |error: &Error| match error {
            Error::Io { source, .. } => fs::is_full(source),
            other => matches!(other, Error::Misuse(Misuse::TooLarge { .. })),
        };
        let mut change = Change::new();
        change.stamp_loss().put_meta(PLACES, &places).urgent();
        match self.write(change, None) {
            Err(error) if lacks_room(&error) => {
                // An earlier stamp would pass for this loss's. Without one, the recorded overrides show that it is due.
                mark(&*self.fs, &self.dir, is_new && has_stamp && !is_marked)?;
                self.unstamped_places.get_or_init(|| places);
                self.is_unstamped.store(true, Ordering::Release);
                if unsaved {
                    self.sync_keeping(self.write(Change::new(), None)?)?;
                }
                Ok(())
            }
            written => self.commit_stamp(written?),
        }
    }

    /// Tries again to stamp a loss for which there was no room. The next change may remove all other traces of it.
    pub(super) fn stamp_if_due(&self) {
        if self.is_unstamped.load(Ordering::Acquire) {
            let mut change = Change::new();
            change.stamp_loss();
            if let Some(places) = self.unstamped_places.get() {
                change.put_meta(PLACES, places);
            }
            // A failure must not hold up that change, which may make room or revoke a key.
            let _ = self.write_alone(change, None).and_then(|it| self.commit_stamp(it));
        }
    }

    /// Makes the stamp that was written at `sequence` durable, and removes what stood in for it.
    fn commit_stamp(&self, sequence: u64) -> Result<()> {
        self.sync_keeping(sequence)?;
        self.is_unstamped.store(false, Ordering::Release);
        // A marker that stays only keeps one more backup.
        let _ = self.fs.remove(&self.dir.join(names::LOSS));
        Ok(())
    }
}
