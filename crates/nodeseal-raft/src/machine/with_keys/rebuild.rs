//! Rebuilding an application's rows after a leak, through a snapshot that the node installs on itself.
//!
//! The application gets the cluster's entry as a `load`, in place of an empty `apply`. The snapshot is durable by then,
//! and ahead of any `last` that the application has had. So a start repeats a `load` that was interrupted or not
//! synced, and never needs a leaked key.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use nodeseal::Store;
use nodeseal::cluster::{Engine, Replica};
use nodeseal::keyring::{HeldRowKeys, RowKeys};

use super::{WithKeys, invalid};
use crate::format::{Entry, parts};
use crate::machine::{Application, Reply, SnapshotBuilder, last_index};
use crate::threads::{Space, is_full};
use crate::{Data, NodeId, Snapshot, Transfer, io_error};

impl<N: NodeId, M: Data + Clone, A: Application> WithKeys<N, M, A> {
    /// Applies entries of which the last is the cluster's, and rebuilds the rows if that is due.
    pub(super) async fn apply_and_rebuild(
        &mut self,
        entries: Vec<Entry<N, M, A::Command>>,
    ) -> io::Result<Vec<Reply<A::Reply>>> {
        // If the key file could not be written after the last rebuild, only that is repeated.
        if let Some(held) = self.row_keys.take() {
            let (held, is_refused) = self.refuse(held).await?;
            self.row_keys = (!is_refused).then_some(held);
        }
        let (replies, is_due) = self.apply_together(entries, self.row_keys.is_none()).await?;
        if !is_due {
            return Ok(replies);
        }
        let (replica, last) = (self.replica().clone(), last_index(self.covers()).unwrap_or(0));
        let (held, _work) = (replica.store().keyring().hold_row_keys(), replica.space().work());
        // The builder first, because it needs the application.
        let builder = self.snapshot_builder().await;
        let mut application = self.take()?;
        let Some(snapshot) = build_with_room(builder).await? else {
            let apply = move |_: &_| application.apply(Vec::new(), last).map(|_| application);
            self.application = Some(Mutex::new(replica.threads.run(apply).await??));
            return Ok(replies);
        };
        if last_index(&snapshot.meta) != Some(last) {
            return Err(invalid("the store's snapshot is ahead of its state machine"));
        }
        application = self.load_own(application, snapshot.data, last).await?;
        let (held, _) = self.refuse(held).await?;
        (self.row_keys, self.application) = (Some(held), Some(Mutex::new(application)));
        Ok(replies)
    }

    /// Refuses the keys that had leaked when they were held, and returns `true` if that has succeeded.
    async fn refuse(&self, held: HeldRowKeys) -> io::Result<(HeldRowKeys, bool)> {
        let refused = self.replica().threads.run(move |store| {
            let is_refused = store.keyring().refuse_leaked_row_keys(&held).is_ok();
            (held, is_refused)
        });
        refused.await
    }

    /// Gives the application its part of a snapshot that ends at `last`.
    pub(super) async fn load_own(
        &self,
        mut application: A,
        snapshot: Transfer,
        last: u64,
    ) -> io::Result<A> {
        let space = Arc::clone(self.replica().space());
        let prepare =
            move |replica: &_, store: &_| Ok(prepare_row_key((replica, store, &space), true));
        self.replica().on_store(prepare).await??;
        let loaded = snapshot.load(move |from| {
            application.load(&mut parts::split(from)?.1, last).map(|()| application)
        });
        loaded.await
    }
}

/// Makes the key for the next rows. If it `is_needed` now, this waits out a shortage, because an error stops the node.
pub(super) fn prepare_row_key(
    (replica, store, space): (&Replica<Engine>, &Store, &Space),
    is_needed: bool,
) -> io::Result<()> {
    if is_needed {
        return space.patience(store).blocking(|| replica.prepare_row_key()).map_err(io_error);
    }
    drop(replica.prepare_row_key());
    Ok(())
}

/// Returns `true` if the rows are exposed, unless the space that the last attempt has lacked is still missing.
pub(super) fn is_due(store: &Store) -> bool {
    let has_room = |lacks| store.disk_usage().is_ok_and(|it| it.free.is_none_or(|it| it >= lacks));
    store.keyring().has_exposed_rows() && store.keyring().rows_lack().is_none_or(has_room)
}

/// Builds the snapshot, unless the disk lacks the room for it and for the `load` that follows.
async fn build_with_room<N: NodeId, M: Data>(
    builder: SnapshotBuilder<N, M>,
) -> io::Result<Option<Snapshot<N, M>>> {
    let SnapshotBuilder { replica, snapshots, covers, write } = builder;
    let write = write.into_inner().unwrap_or_else(PoisonError::into_inner);
    let (store, measured) = (replica.store(), Arc::new(OnceLock::new()));
    // The free space may not show why the last attempt has failed, as under a quota.
    if store.keyring().rows_lack().is_some() && replica.puts_off_snapshots() {
        return Ok(None);
    }
    let built = async {
        replica.note_audit().await?;
        let disk = replica.threads.run(Store::disk_usage).await?.map_err(io_error)?;
        let (free, measured) = (disk.free.unwrap_or(u64::MAX), Arc::clone(&measured));
        let metered = move |to: &mut dyn Write| {
            let mut to = Metered { to, len: 0, limit: free.saturating_sub(disk.segment) / 4 };
            let (rows, written) = RowKeys::measure(|| write(&mut to));
            // The snapshot and its spare, the new rows in pages that may be half empty, and the log meanwhile.
            let needs = 2 * to.len + 2 * rows.max(to.len) + disk.segment;
            let (_, fits) = *measured.get_or_init(|| (needs, needs <= free));
            written.and(if fits { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) })
        };
        snapshots.build(&covers, metered).await
    };
    let built = built.await;
    let (needs, fits) = measured.get().copied().unwrap_or((1, true));
    let is_full = built.as_ref().is_err_and(is_full);
    store.keyring().set_rows_lack(is_full.then_some(needs));
    if is_full && fits {
        replica.put_off_snapshots(true);
    }
    match built {
        Err(error) if store.is_shortage(&error) => Ok(None),
        built => built.map(Some),
    }
}

/// A writer that only counts what is beyond its limit, so that a snapshot which does not fit never fills the disk.
struct Metered<'a> {
    to: &'a mut dyn Write,
    len: u64,
    limit: u64,
}

impl Write for Metered<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.len += bytes.len() as u64;
        if self.len <= self.limit {
            self.to.write_all(bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
