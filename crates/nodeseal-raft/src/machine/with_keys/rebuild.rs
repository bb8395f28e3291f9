//! Rebuilding an application's rows after a leak, through a snapshot that the node installs on itself.
//!
//! The application gets the cluster's entry as a `load`, in place of an empty `apply`. The snapshot is durable by then,
//! and ahead of any `last` that the application has had. So a start repeats a `load` that was interrupted or not
//! synced, and never needs a leaked key.

use std::io::{self, ErrorKind::StorageFull, Write};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use nodeseal::Store;
use nodeseal::cluster::{Engine, Replica};
use nodeseal::fs::is_full;
use nodeseal::keyring::{HeldRowKeys, RowKeys};
use nodeseal::store::RebuildRoom;

use super::{WithKeys, invalid};
use crate::format::{Entry, parts};
use crate::machine::{Application, Reply, SavedRows, SnapshotBuilder, last_index};
use crate::threads::Shortages;
use crate::{Data, NodeId, Snapshot, Transfer, io_error};

/// The reason why a rebuild waits.
#[derive(Clone, Copy)]
pub(super) enum PutOff {
    Room(Needs),
    /// `save` has opened no row, so `load` would leave all of them under the leaked keys.
    Unopened,
}

/// The sizes that an attempt has measured, in bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Needs {
    snapshot: u64,
    /// The new rows, in pages that may be half empty.
    rows: u64,
}

impl Needs {
    /// Returns the bytes for the log's disk: the snapshot and its spare, the log meanwhile, and any rows on that disk.
    fn beside_log(self, room: &RebuildRoom) -> u64 {
        2 * self.snapshot + room.segment + if room.is_shared { self.rows } else { 0 }
    }

    /// Returns what to ask of the operator for the log's disk. An ordinary snapshot that was put off goes first.
    fn ask_beside_log(self, room: &RebuildRoom) -> (u64, PathBuf) {
        (self.beside_log(room) + self.snapshot, room.log.dir.clone())
    }

    /// Returns what to ask of the operator, for each disk that lacks room.
    fn lacks(self, room: &RebuildRoom) -> Vec<(u64, PathBuf)> {
        let log = (room.log.free < self.beside_log(room)).then(|| self.ask_beside_log(room));
        let database = room.database.iter().filter(|it| it.free < self.rows);
        // With the rows that are written meanwhile.
        log.into_iter()
            .chain(database.map(|it| (self.rows + room.segment, it.dir.clone())))
            .collect()
    }
}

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
        if is_due {
            self.replica().is_rebuilding.store(true, Ordering::Relaxed);
            let rebuilt = self.rebuild().await;
            self.replica().is_rebuilding.store(false, Ordering::Relaxed);
            rebuilt?;
        }
        Ok(replies)
    }

    async fn rebuild(&mut self) -> io::Result<()> {
        let (replica, last) = (self.replica().clone(), last_index(self.covers()).unwrap_or(0));
        let (held, _work) = (replica.store().keyring().hold_row_keys(), replica.budget().work());
        // The builder first, because it needs the application.
        let builder = self.snapshot_builder().await;
        let mut application = self.take()?;
        let built = build_with_room(builder, self.put_off).await?;
        let built = built.and_then(|snapshot| match SavedRows::of(replica.store()) {
            SavedRows::Unopened => Err(PutOff::Unopened),
            _ => Ok(snapshot),
        });
        self.put_off = built.as_ref().err().copied();
        let Ok(snapshot) = built else {
            let apply = move |_: &_| application.apply(Vec::new(), last).map(|_| application);
            self.application = Some(Mutex::new(replica.threads.run(apply).await??));
            return Ok(());
        };
        if last_index(&snapshot.meta) != Some(last) {
            return Err(invalid("the store's snapshot is ahead of its state machine"));
        }
        application = self.load_own(application, snapshot.data, last).await?;
        let (held, _) = self.refuse(held).await?;
        (self.row_keys, self.application) = (Some(held), Some(Mutex::new(application)));
        Ok(())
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
        let shortages = Arc::clone(self.replica().shortages());
        let prepare =
            move |replica: &_, store: &_| Ok(prepare_row_key((replica, store, &shortages), true));
        self.replica().on_store(prepare).await??;
        let loaded = snapshot.load(move |from| {
            application.load(&mut parts::split(from)?.1, last).map(|()| application)
        });
        loaded.await
    }
}

/// Makes the key for the next rows. If it `is_needed` now, this waits out a shortage, because an error stops the node.
pub(super) fn prepare_row_key(
    (replica, store, shortages): (&Replica<Engine>, &Store, &Shortages),
    is_needed: bool,
) -> io::Result<()> {
    if is_needed {
        return shortages.patience(store).blocking(|| replica.prepare_row_key()).map_err(io_error);
    }
    drop(replica.prepare_row_key());
    Ok(())
}

/// Returns `true` if the rows are exposed, unless the reason for which the last attempt was put off remains.
pub(super) fn is_due(store: &Store, shortages: &Shortages, put_off: Option<PutOff>) -> bool {
    store.keyring().has_exposed_rows()
        && match put_off {
            None => true,
            Some(PutOff::Unopened) => SavedRows::of(store) != SavedRows::Unopened,
            Some(PutOff::Room(needs)) => store.rebuild_room().is_ok_and(|room| {
                let lacks = needs.lacks(&room);
                let has_room = lacks.is_empty();
                if !has_room {
                    *shortages.rebuild_needs() = lacks;
                }
                has_room
            }),
        }
}

/// Builds the snapshot, unless a disk lacks the room for it or for the `load` that follows.
async fn build_with_room<N: NodeId, M: Data>(
    builder: SnapshotBuilder<N, M>,
    earlier: Option<PutOff>,
) -> io::Result<Result<Snapshot<N, M>, PutOff>> {
    let SnapshotBuilder { replica, snapshots, covers, write } = builder;
    let write = write.into_inner().unwrap_or_else(PoisonError::into_inner);
    let (store, measured) = (replica.store(), Arc::new(OnceLock::new()));
    // The free space may not show why the last attempt has failed, as under a quota.
    if let Some(earlier @ PutOff::Room(_)) =
        earlier.filter(|_| replica.shortages().puts_off_snapshots())
    {
        return Ok(Err(earlier));
    }
    let room = match replica.threads.run(Store::rebuild_room).await?.map_err(io_error) {
        Err(error) if store.is_shortage(&error) => return Ok(Err(PutOff::Room(Needs::default()))),
        room => Arc::new(room?),
    };
    let (seen, noted) = (Arc::clone(&room), Arc::clone(&measured));
    let metered = move |to: &mut dyn Write| {
        let copies = if seen.is_shared { 4 } else { 2 };
        let mut to =
            Metered { to, len: 0, limit: seen.log.free.saturating_sub(seen.segment) / copies };
        let (rows, written) = RowKeys::measure(|| write(&mut to));
        let needs = noted.get_or_init(|| Needs { snapshot: to.len, rows: 2 * rows.max(to.len) });
        let fits = needs.lacks(&seen).is_empty();
        written.and_then(|it| if fits { Ok(it) } else { Err(StorageFull.into()) })
    };
    let built = async {
        replica.note_audit().await?;
        snapshots.build_with_change(&covers, metered).await
    };
    let (built, needs) = (built.await, measured.get().copied().unwrap_or_default());
    let is_full = built.as_ref().is_err_and(is_full);
    let mut lacks = if is_full { needs.lacks(&room) } else { Vec::new() };
    if is_full && lacks.is_empty() {
        replica.shortages().put_off_snapshots();
        lacks.push(needs.ask_beside_log(&room));
    }
    *replica.shortages().rebuild_needs() = lacks;
    match built {
        Err(error) if store.is_shortage(&error) => Ok(Err(PutOff::Room(needs))),
        built => built.map(Ok),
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
