//! The plaintext peers. They take no snapshots and keep their leader, so they never purge or truncate.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind::Unsupported};
use std::ops::RangeBounds;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use futures_util::{Stream, TryStreamExt};
use nodeseal_openraft10::{Reply, Transfer};
use openraft::storage::{EntryResponder, IOFlushed, LogState, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::{EntryPayload, RaftLogReader, RaftSnapshotBuilder};
use redb::Database;
use redb::backends::FileBackend;

use crate::disk::Disk;
use crate::node::{Engine, Types};
use crate::syncs::{Counted, sync};
use crate::{Result, encode};

/// The length of the plain file, which is overwritten in a circle.
const RING: u32 = 8 << 20;

/// The example's log. As the limit of what a log can do, the entries go to a plain file instead, and are read from
/// memory.
#[derive(Clone)]
pub struct PlainLog {
    disk: Disk<Types>,
    saves_committed: bool,
    file: Option<(Arc<File>, u64, Sender<IOFlushed<Types>>)>,
    entries: Arc<Mutex<BTreeMap<u64, EntryOf<Types>>>>,
}

impl PlainLog {
    pub fn open(engine: Engine, path: &Path) -> Result<Self> {
        let open =
            |path| File::options().read(true).write(true).create(true).truncate(false).open(path);
        let backend = Counted(FileBackend::new(open(path.to_owned())?)?);
        let disk = Disk::on(Database::builder().create_with_backend(backend)?)?;
        let mut file = None;
        if engine == Engine::File {
            let zeros = Arc::new(open(path.with_extension("plain"))?);
            zeros.write_all_at(&vec![0; RING as usize], 0)?;
            zeros.sync_all()?;
            file = Some((Arc::clone(&zeros), 0, syncer(zeros)));
        }
        Ok(Self { disk, saves_committed: engine == Engine::Redb, file, entries: Arc::default() })
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<u64, EntryOf<Types>>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts a thread that syncs once for all appends that wait, while the leader replicates them.
fn syncer(file: Arc<File>) -> Sender<IOFlushed<Types>> {
    let (sender, waiting) = channel::<IOFlushed<Types>>();
    thread::spawn(move || {
        while let Ok(first) = waiting.recv() {
            let appends = Vec::from_iter([first].into_iter().chain(waiting.try_iter()));
            let synced = sync(|| file.sync_data()).map_err(|error| error.kind());
            appends.into_iter().for_each(|append| append.io_completed(synced.map_err(Into::into)));
        }
    });
    sender
}

impl RaftLogReader<Types> for PlainLog {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + std::fmt::Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        match self.file {
            Some(_) => Ok(self.entries().range(range).map(|(_, entry)| entry.clone()).collect()),
            None => self.disk.try_get_log_entries(range).await,
        }
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        self.disk.read_vote().await
    }
}

impl RaftLogStorage<Types> for PlainLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        self.disk.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.disk.save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<Types>>) -> io::Result<()> {
        if self.saves_committed { self.disk.save_committed(committed).await } else { Ok(()) }
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<Types>>> {
        self.disk.read_committed().await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>, IntoIter: Send> + Send,
    {
        let Some((file, at, syncer)) = &mut self.file else {
            return self.disk.append(entries, callback).await;
        };
        let entries = Vec::from_iter(entries);
        let bytes = encode(&entries).map_err(io::Error::other)?;
        file.write_all_at(&bytes, *at)?;
        *at = (*at + bytes.len() as u64) % u64::from(RING);
        syncer.send(callback).map_err(|_| io::Error::other("the thread that syncs has ended"))?;
        self.entries().extend(entries.into_iter().map(|entry| (entry.log_id.index, entry)));
        Ok(())
    }

    async fn truncate_after(&mut self, _: Option<LogIdOf<Types>>) -> io::Result<()> {
        Err(Unsupported.into())
    }

    async fn purge(&mut self, _: LogIdOf<Types>) -> io::Result<()> {
        Err(Unsupported.into())
    }
}

#[derive(Clone, Default)]
pub struct PlainMachine {
    pub applied: Arc<AtomicUsize>,
    pub last: Option<LogIdOf<Types>>,
    pub members: StoredMembershipOf<Types>,
}

impl RaftStateMachine<Types> for PlainMachine {
    type SnapshotData = Transfer;
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.last, self.members.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.last = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(_) => _ = self.applied.fetch_add(1, Ordering::Relaxed),
                EntryPayload::Membership(new) => {
                    self.members = StoredMembershipOf::<Types>::new(self.last, new)
                }
            }
            responder.into_iter().for_each(|responder| responder.send(Reply::Own(())));
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<Types>, _: Transfer) -> io::Result<()> {
        Err(Unsupported.into())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Transfer>>> {
        Ok(None)
    }
}

impl RaftSnapshotBuilder<Types> for PlainMachine {
    type SnapshotData = Transfer;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Transfer>> {
        Err(Unsupported.into())
    }
}
