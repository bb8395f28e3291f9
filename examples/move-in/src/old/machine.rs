//! openraft's state machine. At a start, openraft fills it from the snapshot and the log.

use std::io;

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, RaftSnapshotBuilder, StoredMembership};

use super::disk::Disk;
use super::{Command, Map, Rows, Types};

pub struct Machine {
    pub disk: Disk<Types>,
    pub rows: Rows,
    pub applied: SnapshotMetaOf<Types>,
}

pub struct Builder(Disk<Types>, SnapshotMetaOf<Types>, Map);

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Builder;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied.last_log_id = Some(entry.log_id);
            let reply = match entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Normal(Command::Put(put)) => self.rows.put(put),
                EntryPayload::Membership(members) => {
                    self.applied.last_membership =
                        StoredMembership::new(Some(entry.log_id), members);
                    None
                }
            };
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder(self.disk.clone(), self.applied.clone(), self.rows.lock().clone())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        rows: Vec<u8>,
    ) -> io::Result<()> {
        *self.rows.lock() = serde_json::from_slice(&rows)?;
        self.applied = meta.clone();
        self.disk.save_snapshot(meta, &rows)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Vec<u8>>>> {
        Ok(self.disk.snapshot()?.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Vec<u8>>> {
        let Self(disk, meta, rows) = self;
        let snapshot = serde_json::to_vec(rows)?;
        disk.save_snapshot(meta, &snapshot)?;
        Ok(Snapshot { meta: meta.clone(), snapshot })
    }
}
