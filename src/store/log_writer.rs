//! The state of the log's single writer.

use super::chain::Heads;
use super::format::{Extra, FileHash, Meta, SnapshotHeader};
use crate::seal::{InFlight, LogState, StreamId};
use crate::wal::Appender;

/// The writer's state.
pub(super) struct LogWriter {
    pub(super) out: Appender,
    /// The last segment: its number in the index, and in its name.
    pub(super) segment: u32,
    pub(super) named: u64,
    pub(super) state: LogState,
    pub(super) extra: Extra,
    /// The chain of the last segment.
    pub(super) heads: Heads,
    pub(super) meta: Meta,
    pub(super) snapshot: Option<SnapshotHeader>,
    /// The hash of its file, if it is known.
    pub(super) snapshot_file: Option<FileHash>,
    /// Holds the DEKs of what is written and not yet durable.
    pub(super) in_flight: Vec<InFlight>,
    /// Snapshots whose files are removed once their replacement is durable.
    pub(super) replaced: Vec<StreamId>,
    /// The overrides accepted at open are not yet recorded in the log.
    pub(super) unsaved: bool,
}
