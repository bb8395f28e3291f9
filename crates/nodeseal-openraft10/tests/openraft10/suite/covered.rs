//! A log as openraft's suite wants it: it purges more than there ever was, without a snapshot, and
//! appends after that. A raft node never does, and the adapter refuses it as any hole. Here a
//! snapshot comes first.

use std::io;

use nodeseal_openraft10::{LogReader, LogStore};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf};

use crate::support::machine::App;

pub struct Covered<C: App>(pub LogStore<C>);

impl<C: App> RaftLogStorage<C> for Covered<C> {
    type LogReader = LogReader<C>;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        self.0.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogReader<C> {
        self.0.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &C::Vote) -> io::Result<()> {
        self.0.save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> io::Result<()> {
        self.0.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<C>>> {
        self.0.read_committed().await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.0.append(entries, callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<C>>) -> io::Result<()> {
        self.0.truncate_after(last).await
    }

    async fn purge(&mut self, to: LogIdOf<C>) -> io::Result<()> {
        let last = self.0.get_log_state().await?.last_log_id;
        if last.is_none_or(|last| last.index < to.index) {
            let meta = SnapshotMetaOf::<C> {
                last_log_id: Some(to.clone()),
                ..SnapshotMetaOf::<C>::default()
            };
            // No values.
            self.0.snapshots().build(&meta, |out| out.write_all(&[0])).await?;
        }
        self.0.purge(to).await
    }
}
