//! The snapshot of a state machine, in the store of its log.

use core::fmt;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError};

use nodeseal::seal::LogId as SealedId;
use nodeseal::store::{Change, SnapshotWriter};
use nodeseal::{Error, Store};

mod incoming;
mod reader;
mod slot;
mod transfer;

pub use reader::SnapshotReader;
pub(crate) use reader::{current, header, state_len};
pub use transfer::Transfer;

use crate::format::{Encoding, HardState, LogId, SnapshotMeta, TypeCheck};
use crate::threads::{Shortages, Threads};
use crate::{Data, NodeId, io_error, state, stream};
use incoming::Incoming;
use reader::Found;

/// The most that ending a snapshot writes, besides its metadata.
const LAST_CHUNK: u64 = 128 << 10;

/// Fails if the state machine cannot load a snapshot.
pub(crate) type Check = fn(&mut SnapshotReader) -> Result<(), Error>;

/// Storage for a state machine's snapshot in the log's store. Created by
/// [`Log::snapshots`](crate::Log::snapshots).
///
/// A snapshot is replaced only by one that covers at least as much, regardless of which finishes
/// first: an engine may build one while it installs another.
///
/// # Examples
///
/// ```
/// # use nodeseal::{Identity, Keyring, Protector, Store, store::Options};
/// # use nodeseal_raft::Log;
/// # use nodeseal_raft::format::{LeaderId, LogId, Membership, SnapshotMeta};
/// # fn log(dir: &std::path::Path) -> Result<Log<u64>, Box<dyn std::error::Error>> {
/// #     let me = Identity::new("prod", "m1")?;
/// #     std::fs::create_dir(dir)?;
/// #     let keyring = Keyring::create(dir.join("keys"), &me, Protector::none(), &[])?;
/// #     Ok(Log::new(Store::create(dir.join("raft"), &keyring, Options::new("raft"))?)?)
/// # }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// # let (leader, follower) = (log(&dir.path().join("1"))?, log(&dir.path().join("2"))?);
/// let last = LogId { leader: LeaderId { term: 1, node: Some(7_u64) }, index: 9 };
/// # let membership = Membership::<u64, ()> { configs: Vec::new(), nodes: Default::default() };
/// let meta = SnapshotMeta { last: Some(last), membership_at: None, membership, id: String::new() };
/// let mut built = leader.snapshots().build(&meta, |out| out.write_all(b"the state")).await?;
///
/// // The leader sends the metadata, and the state in pieces.
/// let mut receiving = follower.snapshots().begin().await?;
/// let (mut at, mut piece) = (0, [0; 4]);
/// loop {
///     let len = built.data.read(&mut piece).await?;
///     if len == 0 {
///         break;
///     }
///     receiving.receive(at, &piece[..len]).await?;
///     at += len as u64;
/// }
/// receiving.finish(at).await?;
/// let installed = follower.snapshots().install(&meta, receiving).await?;
/// let state = installed.data.load(|reader| std::io::read_to_string(reader)).await?;
/// assert_eq!(state, "the state");
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Snapshots {
    threads: Threads,
}

/// A snapshot that can be read.
#[derive(Debug)]
pub struct Snapshot<N, M> {
    /// Its metadata.
    pub meta: SnapshotMeta<N, M>,
    /// Content that the state machine wrote.
    pub data: Transfer,
}

impl Snapshots {
    pub(crate) fn new(threads: Threads) -> Self {
        threads.use_for_snapshots();
        Self { threads }
    }

    /// Starts receiving a snapshot.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails.
    pub async fn begin(&self) -> io::Result<Transfer> {
        let coming = self.threads.coming();
        let incoming = match self.threads.run(Incoming::new).await?.map_err(io_error) {
            // This error would stop openraft 0.9. The first piece creates the file instead, or is refused.
            Err(error) if self.threads.store().is_shortage(&error) => Incoming::default(),
            created => created?,
        };
        Ok(Transfer::receiving(incoming, coming, self.threads.clone()))
    }

    /// Returns a transfer without content, which needs no disk space.
    pub(crate) fn empty(&self) -> Transfer {
        Transfer::receiving(Incoming::default(), self.threads.coming(), self.threads.clone())
    }

    /// Builds a snapshot from what `write` writes and installs it; `write` runs on a thread where it
    /// may block. Returns the snapshot that the store then holds: a newer one if one was installed
    /// meanwhile.
    ///
    /// # Errors
    ///
    /// Returns an error if the store or `write` fails, and `InvalidData` for metadata over
    /// [`MAX_SNAPSHOT_META`](crate::format::MAX_SNAPSHOT_META).
    pub async fn build<N: NodeId, M: Data>(
        &self,
        meta: &SnapshotMeta<N, M>,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Snapshot<N, M>> {
        self.build_with_change(meta, |to| write(to).map(|()| Change::new())).await
    }

    /// Like [`Snapshots::build`]. The change that `write` returns is installed together with the snapshot.
    pub(crate) async fn build_with_change<N: NodeId, M: Data>(
        &self,
        meta: &SnapshotMeta<N, M>,
        write: impl FnOnce(&mut dyn Write) -> io::Result<Change> + Send + 'static,
    ) -> io::Result<Snapshot<N, M>> {
        let (at, meta) = place(meta, Encoding::of(self.threads.store())?)?;
        let (coming, shortages) = (self.threads.coming(), Arc::clone(self.threads.shortages()));
        let built = self.threads.run(move |store| {
            let _coming = coming;
            let mut out = Counted { to: store.write_snapshot()?, len: 0 };
            let change = write(&mut out).map_err(Error::Stream)?;
            install((store, &shortages), at, &meta, (out.to, out.len), change, None)
        });
        self.snapshot(built.await?.map_err(io_error)?)
    }

    /// Installs a received snapshot and returns once that is durable. Returns the snapshot that the
    /// store then holds, which the state machine must load: a newer one if there was one already.
    ///
    /// # Errors
    ///
    /// Returns an error if a piece was not written, or if [`Transfer::finish`] failed. Without that
    /// call, a snapshot that ends early is installed. Otherwise fails like
    /// [`Snapshots::build`].
    pub async fn install<N: NodeId, M: Data>(
        &self,
        meta: &SnapshotMeta<N, M>,
        data: Transfer,
    ) -> io::Result<Snapshot<N, M>> {
        self.install_checked(meta, data, None).await
    }

    /// Like [`Snapshots::install`], but keeps the previous snapshot and the log if `check` fails.
    pub(crate) async fn install_checked<N: NodeId, M: Data>(
        &self,
        meta: &SnapshotMeta<N, M>,
        data: Transfer,
        check: Option<Check>,
    ) -> io::Result<Snapshot<N, M>> {
        let (coming, shortages) = (self.threads.coming(), Arc::clone(self.threads.shortages()));
        let (at, meta) = place(meta, Encoding::of(self.threads.store())?)?;
        let source = data.into_source().await?;
        let installed = self.threads.run(move |store| {
            // A failure would use the snapshot up, and stop the engine. Without a manager, nothing waits.
            let _ = shortages
                .patience(store)
                .blocking(|| check_room(store, LAST_CHUNK + meta.len() as u64));
            let written = source.into_writer(store);
            let installed = written.and_then(|written| {
                install((store, &shortages), at, &meta, written, Change::new(), check)
            });
            coming.installed(&installed);
            installed
        });
        self.snapshot(installed.await?.map_err(io_error)?)
    }

    /// Installs a received snapshot together with `change`, which replaces the log. Calls `then` once
    /// both are durable, even if the caller has given up. Fails if `done` is set, and sets it.
    pub(crate) async fn replace_log<N: NodeId, M: Data>(
        &self,
        meta: &SnapshotMeta<N, M>,
        data: Transfer,
        change: Change,
        done: Arc<Mutex<bool>>,
        then: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        let (at, meta) = place(meta, Encoding::of(self.threads.store())?)?;
        let source = data.into_source().await?;
        let replaced = self.threads.run(move |store| {
            let snapshot = finish(at, &meta, source.into_writer(store)?)?;
            let mut done = done.lock().unwrap_or_else(PoisonError::into_inner);
            if *done {
                // The engine runs by now, and its vote must not be overwritten.
                return Err(stream("the log was already replaced"));
            }
            store.install(snapshot, change)?;
            *done = true;
            then();
            Ok(())
        });
        replaced.await?.map_err(io_error)
    }

    /// Returns the installed snapshot.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails, and `InvalidData` for metadata of another format.
    pub async fn current<N: NodeId, M: Data>(&self) -> io::Result<Option<Snapshot<N, M>>> {
        let found = self.threads.read(current).await?;
        found.map(|found| self.snapshot(found)).transpose()
    }

    fn snapshot<N: NodeId, M: Data>(&self, (meta, reader): Found) -> io::Result<Snapshot<N, M>> {
        let meta = SnapshotMeta::read(&meta, TypeCheck::of(self.threads.store()))?;
        Ok(Snapshot { meta, data: Transfer::reading(reader, self.threads.clone()) })
    }
}

/// Returns where a snapshot's log ends, and its metadata, encoded.
pub(crate) fn place<N: NodeId, M: Data>(
    meta: &SnapshotMeta<N, M>,
    encoding: Encoding,
) -> io::Result<(SealedId, Vec<u8>)> {
    let at = meta.last.as_ref().map_or(Ok(SealedId::START), LogId::sealed)?;
    Ok((at, meta.encode_as(encoding)?))
}

/// Ends a snapshot whose state machine wrote `len` bytes.
pub(crate) fn finish(
    at: SealedId,
    meta: &[u8],
    (mut writer, len): (SnapshotWriter, u64),
) -> Result<nodeseal::store::Snapshot, Error> {
    writer.write_all(meta).map_err(Error::Stream)?;
    writer.finish(at, &header(len))
}

fn check_room(store: &Store, bytes: u64) -> Result<(), Error> {
    match store.disk_usage()?.free {
        Some(free) if free < bytes => Err(Error::Stream(io::ErrorKind::StorageFull.into())),
        _ => Ok(()),
    }
}

/// Ends a snapshot and installs it, unless the store has one that covers more.
fn install(
    (store, shortages): (&Store, &Shortages),
    at: SealedId,
    meta: &[u8],
    written: (SnapshotWriter, u64),
    change: Change,
    check: Option<Check>,
) -> Result<Found, Error> {
    let newer = || store.snapshot_at().is_some_and(|current| current.index > at.index);
    if !newer() {
        let snapshot = finish(at, meta, written)?;
        if at == SealedId::START {
            // It covers nothing, not even entry 0: it can be read, and is not kept.
            return reader::open(snapshot.reader()?);
        }
        if let Some(check) = check {
            check(&mut reader::open(shortages.patience(store).blocking(|| snapshot.reader())?)?.1)?;
        }
        match store.install(snapshot, change) {
            // Another snapshot was installed in the meantime.
            Err(Error::Misuse(_)) if newer() => {}
            installed => installed?,
        }
    }
    let installed = shortages.patience(store).blocking(|| current(store))?;
    installed.ok_or_else(|| stream("the snapshot that was installed is gone"))
}

/// Purges a log that does not lead up to the store's snapshot. openraft does so at its start only if
/// the log's last entry is of an earlier term, and otherwise fails at the next append.
pub(crate) fn finish_purge<N: NodeId>(store: &Store) -> Result<(), Error> {
    let purged = store.state().purged;
    let apart = |at: &SealedId| at.index > purged.index && store.id_at(at.index) != Some(*at);
    let Some(at) = store.snapshot_at().filter(apart) else { return Ok(()) };
    let Some((meta, _)) = current(store)? else { return Ok(()) };
    let state = HardState::<N> { purged: LogId::of_snapshot(&meta)?, ..state::of(store)? };
    let mut change = Change::new();
    change.purge(at).vote(&state.encode()?);
    store.apply(change)
}

pub(crate) struct Counted<W> {
    pub(crate) to: W,
    pub(crate) len: u64,
}

impl<W: Write> Write for Counted<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.to.write(bytes)?;
        self.len += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

impl fmt::Debug for Snapshots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshots").field("store", self.threads.store()).finish()
    }
}
