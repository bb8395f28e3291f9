//! Snapshot storage for an openraft state machine.

use core::fmt;
use core::marker::PhantomData;
use std::io::{self, Write};

use nodeseal_raft::Transfer;
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};

use crate::Types;
use crate::convert::{self, to_snapshot};

/// Storage for a state machine's snapshot in the log's store. Created by
/// [`LogStore::snapshots`](crate::LogStore::snapshots).
///
/// A snapshot is replaced only by one that covers at least as much, regardless of which finishes
/// first: openraft can build one while it installs another.
///
/// # Examples
///
/// ```
/// # use nodeseal_openraft10::{LogStore, Types};
/// # use openraft::type_config::alias::SnapshotMetaOf;
/// # async fn build<C: Types>(log: LogStore<C>, meta: SnapshotMetaOf<C>) -> std::io::Result<()> {
/// let snapshots = log.snapshots();
/// // In `build_snapshot`:
/// let built = snapshots.build(&meta, |out| out.write_all(b"the state")).await?;
/// // In `get_current_snapshot`:
/// let current = snapshots.current().await?;
/// # Ok(())
/// # }
/// ```
pub struct Snapshots<C> {
    stored: nodeseal_raft::Snapshots,
    types: PhantomData<fn() -> C>,
}

impl<C: Types> Snapshots<C> {
    pub(crate) const fn new(stored: nodeseal_raft::Snapshots) -> Self {
        Self { stored, types: PhantomData }
    }

    /// Starts receiving a snapshot: the node's server passes the pieces to [`Transfer::receive`],
    /// the sender's length to [`Transfer::finish`], and then the transfer to
    /// `Raft::install_full_snapshot`.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails.
    pub async fn begin(&self) -> io::Result<Transfer> {
        self.stored.begin().await
    }

    /// Builds a snapshot from what `write` writes and installs it; `write` runs on a thread where it
    /// may block. Returns the snapshot that the store then holds, for `build_snapshot`: a newer one if
    /// one was installed meanwhile.
    ///
    /// # Errors
    ///
    /// Returns an error if the store or `write` fails.
    pub async fn build(
        &self,
        meta: &SnapshotMetaOf<C>,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> io::Result<SnapshotOf<C, Transfer>> {
        to_snapshot::<C>(self.stored.build(&convert::meta::<C>(meta)?, write).await?)
    }

    /// Installs a received snapshot and returns once that is durable. Returns the snapshot that the
    /// store then holds, for `install_snapshot` to load: a newer one if there was one already.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails, if a piece was not written, or if [`Transfer::finish`]
    /// failed. Without that call, a snapshot that ends early is installed.
    pub async fn install(
        &self,
        meta: &SnapshotMetaOf<C>,
        data: Transfer,
    ) -> io::Result<SnapshotOf<C, Transfer>> {
        to_snapshot::<C>(self.stored.install(&convert::meta::<C>(meta)?, data).await?)
    }

    /// Returns the installed snapshot, for `get_current_snapshot`.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails.
    pub async fn current(&self) -> io::Result<Option<SnapshotOf<C, Transfer>>> {
        self.stored.current().await?.map(to_snapshot::<C>).transpose()
    }
}

impl<C> Clone for Snapshots<C> {
    fn clone(&self) -> Self {
        Self { stored: self.stored.clone(), types: PhantomData }
    }
}

impl<C> fmt::Debug for Snapshots<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshots").field("stored", &self.stored).finish()
    }
}
