//! Keeps down the number of epochs under an anchor, for which each may be a write to flash memory.
//!
//! The checkpoint of a start does two things. If the anchor wears out, it is put off until one of them is needed:
//!
//! - It outdates the copies of the disk from before the start. That is needed once they may differ from it: when a
//!   store opens that is ahead of its floor, and before a store changes. A caller's own database may always be ahead,
//!   so its key file is written at every start.
//! - It uses up the next epoch, which a write that missed the anchor may have too. That is needed before the next
//!   change, or that write's file would pass for the changed one.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{KeyFileWriter, Shared};
use crate::error::{Error, Result};
use crate::fs;
use crate::keyring::registry::Owner;
use crate::keyring::set::KeySet;
use crate::keyring::transition::RESERVE;

/// The time that a reservation should last. At this rate, 500,000 epochs take 14 years.
const PERIOD: Duration = Duration::from_secs(15 * 60);
/// Most uses that are reserved unasked. They count as consumed at the next start.
const MOST: u64 = 1 << 32;

#[derive(Default)]
pub(super) struct Wear {
    is_anchored: bool,
    /// The checkpoint of the start was put off.
    is_owed: bool,
    /// The current write gets no new epoch.
    pub(super) keeps_epoch: bool,
    /// The time and size of the last reservation.
    last: Option<(Instant, u64)>,
}

impl Wear {
    /// Returns the number of uses to reserve now.
    pub(super) fn reservation(&self) -> u64 {
        self.last.map_or(RESERVE, |(at, size)| next_size(size, at.elapsed()))
    }
}

/// Returns the size that lasts for [`PERIOD`] if `size` lasted for `time`, but at most twice `size`.
fn next_size(size: u64, time: Duration) -> u64 {
    (size * PERIOD.as_secs() / time.as_secs().max(1)).clamp(RESERVE, MOST.min(2 * size))
}

impl Shared {
    /// Makes the checkpoint of a start or puts it off, after an anchor was set that holds the epoch `anchored`.
    pub(in crate::keyring) fn begin_anchored(&self, anchored: u64, wears_out: bool) -> Result<()> {
        let mut writer = self.writer();
        let is_owed = self.may_put_off(&writer, anchored);
        self.begin_wear(&mut writer, is_owed);
        drop(writer);
        self.catch_up(anchored)?;
        match (is_owed, wears_out) {
            (false, _) => self.checkpoint().map(drop),
            (true, true) => self.intact(),
            (true, false) => self.checkpoint_unless_full(),
        }
    }

    /// Like [`Shared::begin_anchored`], but always puts the checkpoint off until `open` has opened a store.
    pub(in crate::keyring) fn open_anchored<T>(
        &self,
        anchored: u64,
        wears_out: bool,
        open: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let mut writer = self.writer();
        let can_wait = wears_out && self.may_put_off(&writer, anchored);
        self.begin_wear(&mut writer, true);
        drop(writer);
        self.catch_up(anchored)?;
        let opened = open()?;
        if can_wait { self.intact() } else { self.checkpoint_unless_full() }.map(|()| opened)
    }

    /// It comes before any write, or each start that cannot raise the anchor would leave it further behind.
    fn catch_up(&self, anchored: u64) -> Result<()> {
        let epoch = self.epoch();
        if anchored < epoch { self.followers.raise_anchor(epoch) } else { Ok(()) }
    }

    fn may_put_off(&self, writer: &KeyFileWriter, anchored: u64) -> bool {
        anchored == self.epoch()
            && writer.set.renewals == 0
            && self.followers.floors().is_empty()
            && writer.set.keyspaces.values().all(|found| found.owner != Owner::Caller)
    }

    fn begin_wear(&self, writer: &mut KeyFileWriter, is_owed: bool) {
        writer.wear = Wear { is_anchored: true, is_owed, ..Wear::default() };
        self.owes_anchor.store(is_owed, Ordering::Release);
    }

    /// A start needs no space. The first change tries again.
    fn checkpoint_unless_full(&self) -> Result<()> {
        match self.checkpoint_if_owed() {
            Err(Error::Io { source, .. }) if fs::is_full(&source) => self.intact(),
            done => done,
        }
    }

    /// Makes the checkpoint that was put off, before another write.
    pub(super) fn checkpoint_before_write(&self, writer: &mut KeyFileWriter) -> Result<()> {
        if writer.wear.is_owed && !writer.wear.keeps_epoch {
            self.write_owed(writer)?;
            // If this fails, so does the next call, whose error is reported.
            let _ = self.raise_owed();
        }
        Ok(())
    }

    /// Makes the checkpoint that was put off, or what is left of it after a failure.
    pub(crate) fn checkpoint_if_owed(&self) -> Result<()> {
        if !self.owes_anchor.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut writer = self.writer();
        if writer.wear.is_owed {
            self.write_owed(&mut writer)?;
        }
        drop(writer);
        self.raise_owed()
    }

    /// Makes the checkpoint that was put off, if an open store is ahead of its floor. The caller holds off changes.
    pub(super) fn checkpoint_if_ahead(&self) -> Result<()> {
        if !self.owes_anchor.load(Ordering::Acquire) {
            return Ok(());
        }
        let writer = self.writer();
        let is_ahead = |(id, sequence)| {
            writer.set.keyspaces.values().any(|found| found.id == id && found.floor < sequence)
        };
        if writer.wear.is_owed && !self.followers.floors().into_iter().any(is_ahead) {
            return Ok(());
        }
        drop(writer);
        match self.checkpoint_if_owed() {
            // Opening needs no space. The store's first change tries again.
            Err(Error::Io { source, .. }) if fs::is_full(&source) => return self.intact(),
            done => done?,
        }
        if self.followers.open().iter().any(|(_, store)| store.record().is_err()) {
            // The opening store tries again, and knows which failures it can bear.
            self.followers.changed();
            return Ok(());
        }
        // Recording the epoch has moved the stores ahead again, which the next start must not take for a change.
        let mut writer = self.writer();
        let set = writer.set.clone();
        self.write_in_epoch(&mut writer, set).or_else(|_| self.intact())
    }

    /// Writes `set`, which differs only in its reserved uses. Returns `true` if the anchor is to be raised.
    pub(super) fn write_reserved(&self, writer: &mut KeyFileWriter, set: KeySet) -> Result<bool> {
        // A store reserves while it opens, and then there is no floor to record.
        let is_free = writer.wear.is_owed && self.followers.floors().is_empty();
        if is_free { self.write_in_epoch(writer, set) } else { self.write(writer, set) }?;
        let wear = &mut writer.wear;
        wear.last = wear.is_anchored.then(|| (Instant::now(), wear.reservation()));
        Ok(!is_free)
    }

    fn write_owed(&self, writer: &mut KeyFileWriter) -> Result<()> {
        writer.wear.is_owed = false;
        let set = writer.set.clone();
        self.write(writer, set).inspect_err(|_| writer.wear.is_owed = true)
    }

    fn raise_owed(&self) -> Result<()> {
        self.followers.raise_anchor(self.epoch())?;
        self.owes_anchor.store(false, Ordering::Release);
        Ok(())
    }

    fn write_in_epoch(&self, writer: &mut KeyFileWriter, set: KeySet) -> Result<()> {
        writer.wear.keeps_epoch = true;
        let written = self.write(writer, set);
        writer.wear.keeps_epoch = false;
        written
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_follows_the_rate_within_its_bounds() {
        assert_eq!(next_size(8 << 20, Duration::ZERO), 16 << 20);
        assert_eq!(next_size(8 << 20, PERIOD), 8 << 20);
        assert_eq!(next_size(8 << 20, 4 * PERIOD), 2 << 20);
        assert_eq!(next_size(8 << 20, Duration::MAX), 1 << 20);
        assert_eq!(next_size(1 << 32, Duration::ZERO), 1 << 32);
    }
}
