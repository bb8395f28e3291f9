//! The state machine of the plaintext peers. They keep their leader, so they never truncate or receive a snapshot.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, ErrorKind::Unsupported};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::{Stream, TryStreamExt};
use nodeseal_openraft10::Reply;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::{EntryResponder, RaftLogStorage, RaftStateMachine, Snapshot};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{Config, EntryPayload, Raft, RaftSnapshotBuilder, SnapshotPolicy};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::Result;
use crate::links::Direct;
use crate::node::{Cluster, Types, config, write_state};

#[derive(Clone)]
pub struct PlainMachine {
    applied: Arc<AtomicUsize>,
    covers: SnapshotMetaOf<Types>,
    /// The counts of commands at which a snapshot is still due.
    due: VecDeque<usize>,
    ask_for_snapshot: UnboundedSender<()>,
    dir: PathBuf,
    state: u64,
}

/// Starts a node that takes a snapshot wherever the sealed node `id` has taken one.
pub async fn start(
    cluster: &Cluster,
    id: u64,
    dir: PathBuf,
    log: impl RaftLogStorage<Types>,
    applied: Arc<AtomicUsize>,
) -> Result<Raft<Types, PlainMachine>> {
    let config = Config {
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..config()
    };
    let (due, (ask_for_snapshot, mut asked)) = (cluster.snapshots(id).into(), unbounded_channel());
    let (covers, state) = (Default::default(), cluster.state);
    let machine = PlainMachine { applied, covers, due, ask_for_snapshot, dir, state };
    let raft = Raft::new(id, config.into(), Direct::new(cluster.clone()), log, machine).await?;
    let own = raft.clone();
    tokio::spawn(async move {
        while asked.recv().await.is_some() {
            // A purge right after its snapshot would overtake the slower follower.
            let earlier = own.metrics().borrow_watched().snapshot;
            own.trigger().snapshot().await?;
            if let Some(earlier) = earlier {
                own.trigger().purge_log(earlier.index).await?;
            }
        }
        Result::<()>::Ok(())
    });
    Ok(raft)
}

impl RaftStateMachine<Types> for PlainMachine {
    type SnapshotData = ();
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.covers.last_log_id, self.covers.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let last = Some(entry.log_id);
            self.covers.last_log_id = last;
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(_) => _ = self.applied.fetch_add(1, Ordering::Relaxed),
                EntryPayload::Membership(new) => {
                    self.covers.last_membership = StoredMembershipOf::<Types>::new(last, new)
                }
            }
            responder.into_iter().for_each(|responder| responder.send(Reply::Own(())));
        }
        if self.due.front().is_some_and(|due| *due <= self.applied.load(Ordering::Relaxed)) {
            self.due.pop_front();
            self.ask_for_snapshot.send(()).map_err(io::Error::other)?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<Types>, (): ()) -> io::Result<()> {
        Err(Unsupported.into())
    }

    /// openraft asks after a start, which follows no snapshot here, and for a follower that lags, which fails the run.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, ()>>> {
        let snapshot = Snapshot { meta: self.covers.clone(), snapshot: () };
        Ok(self.dir.join("snapshot").exists().then_some(snapshot))
    }
}

impl RaftSnapshotBuilder<Types> for PlainMachine {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, ()>> {
        let (dir, state) = (self.dir.clone(), self.state);
        let replace = move || {
            let mut file = File::create(dir.join("snapshot.new"))?;
            write_state(state, &mut file)?;
            file.sync_all()?;
            fs::rename(dir.join("snapshot.new"), dir.join("snapshot"))?;
            File::open(dir)?.sync_all()
        };
        tokio::task::spawn_blocking(replace).await??;
        Ok(Snapshot { meta: self.covers.clone(), snapshot: () })
    }
}
