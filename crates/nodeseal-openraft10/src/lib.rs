//! openraft 0.10's storage on nodeseal's [`Store`](nodeseal::Store).
//!
//! [`LogStore`] stores openraft's log and vote. Entries are readable when `append` returns, and are
//! acknowledged as durable after an fsync, which concurrent appends share. Votes go through the
//! same queue, in order. [`Snapshots`] stores the snapshot of the application's state machine, and
//! streams it in constant memory.
//!
//! A node whose store lost part of its log may have forgotten votes and entries. [`LogStore`] refuses
//! such a store until [`Rejoin`] has replaced the log with a snapshot from the leader.
//!
//! This package converts openraft's types; [`nodeseal_raft`] does the rest, on the store's threads:
//! nothing waits for the disk on a thread of the async runtime, and any runtime works. Stored data
//! is encoded by [`nodeseal_raft::format`], so that a directory that was written through openraft
//! 0.9 opens here, and the other way round.

mod convert;
mod entry;
mod leader;
mod log;
mod rejoin;
mod snapshot;
mod types;

pub use entry::EntryData;
pub use leader::LeaderParts;
pub use log::{LogReader, LogStore};
pub use nodeseal_raft::format::MAX_SNAPSHOT_META;
pub use nodeseal_raft::{Settings, SnapshotReader, Transfer, accept_loss};
pub use rejoin::Rejoin;
pub use snapshot::Snapshots;
pub use types::Types;

use std::io;

use nodeseal::seal::Era;
use openraft::type_config::alias::CommittedLeaderIdOf;

/// Returns the number that the seal binds a leader's entries to.
///
/// # Errors
///
/// Returns an error if the term does not fit a `u64`, or if the node's id cannot be encoded.
pub fn era<C: Types>(leader: &CommittedLeaderIdOf<C>) -> io::Result<Era> {
    Ok(convert::leader::<C>(leader)?.era()?)
}
