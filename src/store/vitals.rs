//! The state of a store for a node's health.

use std::sync::TryLockError::WouldBlock;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::Store;
use crate::error::ErrorKind;

/// A store's counters and troubles at one moment.
pub(crate) struct Vitals {
    pub(crate) syncs: u64,
    pub(crate) sync_time: Duration,
    pub(crate) queued_changes: u64,
    pub(crate) bytes_to_reseal: u64,
    pub(crate) io_errors: u64,
    pub(crate) corruptions: u64,
    /// A write or a sync is under way.
    pub(crate) is_busy: bool,
    /// A call has found the disk full, and no change was written since.
    pub(crate) is_full: bool,
    pub(crate) is_poisoned: bool,
}

impl Store {
    /// Returns the error that has poisoned the store or its keyring. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    #[must_use]
    pub fn first_failure(&self) -> Option<&str> {
        let own = self.inner.failure.get().map(String::as_str);
        own.or_else(|| self.keyring().shared().first_failure())
    }

    /// Returns the vitals without waiting for the disk.
    pub(crate) fn vitals(&self) -> Vitals {
        let (inner, stats) = (&self.inner, self.stats());
        let failures = |kind| stats.failures.get(&kind).copied().unwrap_or(0);
        let is_syncing = matches!(inner.synced.try_lock(), Err(WouldBlock));
        Vitals {
            syncs: stats.fsyncs,
            sync_time: Duration::from_nanos(inner.stats.sync_nanos.load(Relaxed)),
            queued_changes: stats.queued_changes,
            bytes_to_reseal: stats.bytes_to_reseal,
            io_errors: failures(ErrorKind::Io),
            corruptions: failures(ErrorKind::Corrupted),
            is_busy: is_syncing || matches!(inner.writer.try_lock(), Err(WouldBlock)),
            is_full: inner.stats.full_until.load(Relaxed) > stats.changes,
            is_poisoned: inner.intact().is_err(),
        }
    }
}
