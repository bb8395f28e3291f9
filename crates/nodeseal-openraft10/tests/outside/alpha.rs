//! A program for openraft 0.10.0-alpha.37 and the adapter's release 964e6d2f. `.ci/openraft10` builds it.
//!
//! It relies on `Types`, `EntryData` and `Rejoin::append_entries` as that release spelled them.

use nodeseal_openraft10::{EntryData, LeaderParts, LogStore, Rejoin, Types};
use nodeseal_raft::{Data, NodeId};
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::storage::RaftLogStorage;
use openraft::vote::RaftCommittedLeaderId;
use openraft::{AppData, Entry, EntryPayload, RaftTypeConfig};

openraft::declare_raft_types!(pub Config: Node = ());

pub fn open(store: nodeseal::Store) -> std::io::Result<impl RaftLogStorage<Config>> {
    with_the_released_bounds::<Config>(store)
}

fn with_the_released_bounds<C>(store: nodeseal::Store) -> std::io::Result<LogStore<C>>
where
    C: RaftTypeConfig<
            NodeId: NodeId,
            Node: Data,
            D: Data,
            Term: TryFrom<u64>,
            LeaderId: LeaderParts,
            Entry: EntryData,
        >,
{
    LogStore::new(store)
}

pub fn implied<C: Types>(entry: C::Entry, id: C::NodeId) -> (Option<impl Data>, impl NodeId) {
    (entry.into_data(), id)
}

pub fn data<L, D, N, M>(entry: Entry<L, EntryPayload<D, N, M>>) -> Option<D>
where
    L: RaftCommittedLeaderId,
    D: AppData,
    N: openraft::NodeId,
    M: openraft::Node,
{
    entry.into_data()
}

pub async fn serve<C: Types>(
    rejoin: &Rejoin<C>,
    request: AppendEntriesRequest<C>,
) -> Result<AppendEntriesResponse<C>, Fatal<C>> {
    rejoin.append_entries(request).await
}
