//! The state that callers can read without waiting for the disk. Unlike the writer's lock, its lock
//! is never held while a segment is rolled.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::accept::Accepted;
use super::format::{Meta, SnapshotHeader};
use super::log_writer::LogWriter;
use crate::seal::{LogId, LogState};

pub(super) struct View {
    seen: Mutex<Seen>,
    /// The sequence up to which changes are durable: the keyring reads it too.
    durable: Arc<AtomicU64>,
}

#[derive(Clone, Default)]
pub(super) struct Seen {
    pub(super) state: LogState,
    pub(super) snapshot_at: LogId,
    pub(super) accepted: Accepted,
    pub(super) meta: Arc<Meta>,
    /// The header of the snapshot's stream.
    pub(super) header: Option<Arc<SnapshotHeader>>,
}

impl View {
    pub(super) fn of(writer: &LogWriter) -> Self {
        let durable = Arc::new(AtomicU64::new(writer.state.sequence));
        let view = Self { seen: Mutex::default(), durable };
        view.show(writer, true, true);
        view
    }

    /// Never hold it over a call that may wait.
    pub(super) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn durable(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }

    pub(super) fn set_durable(&self, sequence: u64) {
        self.durable.store(sequence, Ordering::Release);
    }

    pub(super) fn durable_elsewhere(&self) -> Weak<AtomicU64> {
        Arc::downgrade(&self.durable)
    }

    /// Publishes the writer's state, including the metadata and snapshot header only if they
    /// changed.
    pub(super) fn show(&self, writer: &LogWriter, meta: bool, header: bool) {
        let mut seen = self.seen();
        seen.state.clone_from(&writer.state);
        seen.snapshot_at = writer.extra.snapshot_at;
        seen.accepted = writer.extra.accepted;
        if meta {
            seen.meta = Arc::new(writer.meta.clone());
        }
        if header {
            seen.header = writer.snapshot.clone().map(Arc::new);
        }
    }
}
