//! The state machine of the plaintext peers. They take no snapshots and keep their leader, so they never purge or truncate.

use std::io::{self, ErrorKind::Unsupported};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::{Stream, TryStreamExt};
use nodeseal_openraft10::{Reply, Transfer};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, RaftSnapshotBuilder};

use crate::node::Types;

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
