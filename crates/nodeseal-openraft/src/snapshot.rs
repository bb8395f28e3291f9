//! Snapshot storage for an openraft state machine.

use std::io::{self, Write};

use openraft::storage::Snapshot;
use openraft::{RaftTypeConfig, SnapshotMeta, StorageError, StorageIOError};

mod data;

pub use data::SnapshotData;

use crate::convert;

/// Storage for a state machine's snapshot in the log's store. Created by
/// [`LogStore::snapshots`](crate::LogStore::snapshots).
///
/// A snapshot is replaced only by one that covers at least as much, regardless of which finishes
/// first: openraft can build one while it installs another.
///
/// # Examples
///
/// ```
/// # use nodeseal_openraft::{LogStore, SnapshotData};
/// # async fn build<C>(log: LogStore<C>, meta: openraft::SnapshotMeta<C::NodeId, C::Node>)
/// # -> Result<(), Box<dyn std::error::Error>> where C: openraft::RaftTypeConfig<SnapshotData = SnapshotData> {
/// let snapshots = log.snapshots();
/// // In `build_snapshot`:
/// let built = snapshots.build::<C>(meta, |out| out.write_all(b"the state")).await?;
/// // In `get_current_snapshot`:
/// let current = snapshots.current::<C>().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Snapshots {
    stored: nodeseal_raft::Snapshots,
}

impl Snapshots {
    pub(crate) const fn new(stored: nodeseal_raft::Snapshots) -> Self {
        Self { stored }
    }

    /// Starts receiving a snapshot, for `begin_receiving_snapshot`.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails.
    pub async fn begin<C: RaftTypeConfig>(&self) -> Result<SnapshotData, StorageError<C::NodeId>> {
        let begun = self.stored.begin().await;
        Ok(SnapshotData::new(begun.map_err(|e| StorageIOError::write_snapshot(None, &e))?))
    }

    /// Builds a snapshot from what `write` writes and installs it; `write` runs on a thread where it
    /// may block. Returns the snapshot that the store then holds, for `build_snapshot`: a newer one if
    /// one was installed meanwhile.
    ///
    /// # Errors
    ///
    /// Returns an error if the store or `write` fails.
    pub async fn build<C: RaftTypeConfig<SnapshotData = SnapshotData>>(
        &self,
        meta: SnapshotMeta<C::NodeId, C::Node>,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Result<Snapshot<C>, StorageError<C::NodeId>> {
        let meta = convert::meta(&meta);
        let built = self.stored.build(&meta, write).await.and_then(snapshot::<C>);
        Ok(built.map_err(|e| StorageIOError::write_snapshot(None, &e))?)
    }

    /// Installs a received snapshot and returns once that is durable. Returns the snapshot that the
    /// store then holds, for `install_snapshot` to load: a newer one if there was one already.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails, or if the snapshot was not received completely.
    pub async fn install<C: RaftTypeConfig<SnapshotData = SnapshotData>>(
        &self,
        meta: &SnapshotMeta<C::NodeId, C::Node>,
        data: SnapshotData,
    ) -> Result<Snapshot<C>, StorageError<C::NodeId>> {
        let meta = convert::meta(meta);
        let installed = self.stored.install(&meta, data.into_transfer()).await;
        let installed = installed.and_then(snapshot::<C>);
        Ok(installed.map_err(|e| StorageIOError::write_snapshot(None, &e))?)
    }

    /// Returns the installed snapshot, for `get_current_snapshot`.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails.
    pub async fn current<C: RaftTypeConfig<SnapshotData = SnapshotData>>(
        &self,
    ) -> Result<Option<Snapshot<C>>, StorageError<C::NodeId>> {
        let current = self.stored.current().await;
        let current = current.and_then(|found| found.map(snapshot::<C>).transpose());
        Ok(current.map_err(|e| StorageIOError::read_snapshot(None, &e))?)
    }
}

pub(crate) fn snapshot<C: RaftTypeConfig<SnapshotData = SnapshotData>>(
    found: nodeseal_raft::Snapshot<C::NodeId, C::Node>,
) -> io::Result<Snapshot<C>> {
    let snapshot = Box::new(SnapshotData::new(found.data));
    Ok(Snapshot { meta: convert::to_meta(found.meta)?, snapshot })
}
