//! A store's activity counters.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::error::{Error, ErrorKind};
use crate::fs::is_full;
use crate::key::DekId;
use crate::length::wide;
use crate::seal::Log;

/// A store's activity counters since it was opened.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct StoreStats {
    /// The counters for each DEK.
    pub deks: BTreeMap<DekId, DekStats>,
    /// The number of times the log was synced.
    pub fsyncs: u64,
    /// The number of changes written.
    pub changes: u64,
    /// The number of segments that rotations rewrote.
    pub segments_resealed: u64,
    /// Bytes of records that a rotation re-sealed.
    pub bytes_resealed: u64,
    /// Snapshots that a rotation copied under a new content key, because the old one was exposed.
    pub snapshots_rewritten: u64,
    /// The number of entries in segments that a rotation still has to rewrite, as of its last step.
    pub entries_to_reseal: u64,
    /// The disk usage of those entries, in bytes.
    pub bytes_to_reseal: u64,
    /// Failed calls by kind.
    pub failures: BTreeMap<ErrorKind, u64>,
    /// The depth of the [queue](super::Store::queue): the number of changes that are waiting for their write or sync.
    pub queued_changes: u64,
    /// The size of those changes in bytes, except for those from [`Store::queue_with`](super::Store::queue_with).
    pub queued_bytes: u64,
}

/// The counters for one DEK, including the work of rotations. Sizes are those of the sealed
/// records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct DekStats {
    /// Records sealed.
    pub records_sealed: u64,
    /// Bytes sealed.
    pub bytes_sealed: u64,
    /// Records opened.
    pub records_opened: u64,
    /// Bytes opened.
    pub bytes_opened: u64,
}

/// The counters for [`StoreStats`], locked once per batch.
#[derive(Debug, Default)]
pub(super) struct Counters {
    stats: Mutex<StoreStats>,
    pub(super) sync_nanos: AtomicU64,
    /// The disk counts as full until this many changes are written.
    pub(super) full_until: AtomicU64,
}

impl Counters {
    pub(super) fn add(&self) -> MutexGuard<'_, StoreStats> {
        self.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a failure.
    pub(super) fn failed(&self, error: &Error) {
        let mut stats = self.add();
        *stats.failures.entry(error.kind()).or_default() += 1;
        if matches!(error, Error::Io { source, .. } if is_full(source)) {
            self.full_until.store(stats.changes + 1, Relaxed);
        }
    }

    /// Counts a sync of the log.
    pub(super) fn synced(&self, took: Duration) {
        self.sync_nanos.fetch_add(took.as_nanos().try_into().unwrap_or(0), Relaxed);
        self.add().fsyncs += 1;
    }

    /// Counts records that were opened.
    pub(super) fn opened<'a>(&self, records: impl Iterator<Item = &'a [u8]>) {
        let mut stats = self.add();
        for record in records {
            let Ok(dek) = Log::dek_of(record) else { continue };
            let stats = stats.deks.entry(dek).or_default();
            stats.records_opened += 1;
            stats.bytes_opened += wide(record.len());
        }
    }
}

impl StoreStats {
    pub(super) fn sealed(&mut self, dek: DekId, records: u64, bytes: u64) {
        let stats = self.deks.entry(dek).or_default();
        stats.records_sealed += records;
        stats.bytes_sealed += bytes;
    }
}
