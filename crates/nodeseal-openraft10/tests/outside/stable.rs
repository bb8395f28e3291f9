//! A program that depends on `openraft = "0.10"`. `.ci/openraft10` builds it.

use std::sync::Arc;

use nodeseal::Store;
use nodeseal::cluster::{Cluster, KeyIntent};
use nodeseal_openraft10::{
    ClusterCommand, ClusterOutcome, Forward, Manager, Rejoin, Transfer, restore,
};
use openraft::RaftNetworkFactory;
use openraft::errors::Fatal;
use openraft::network::NetSnapshot;
use openraft::raft::{AppendEntriesRequest, AppendResult};

openraft::declare_raft_types!(pub Config: D = ClusterCommand, R = ClusterOutcome, Node = ());

/// The future can be spawned.
pub fn restore_and_change_keys<F>(
    network: F,
    store: Store,
    state: Cluster,
    intent: KeyIntent,
) -> impl Future<Output = Result<(), Box<dyn std::error::Error + Send + Sync>>> + Send
where
    F: RaftNetworkFactory<Config, Network: NetSnapshot<Config, SnapshotData = Transfer>>,
    F: Forward<Config> + Clone,
{
    async move {
        restore::<Config>(&store, 1, (), &state)?;
        let manager =
            Manager::<Config, F>::start(1, Arc::default(), network, store, "audit.log").await?;
        manager.maintain().await?;
        manager.change_keys("alice", &intent).await?;
        manager.backup("backup").await?;
        Ok(manager.stop().await?)
    }
}

pub async fn serve(
    rejoin: &Rejoin<Config>,
    request: AppendEntriesRequest<Config>,
) -> Result<AppendResult<Config>, Fatal<Config>> {
    rejoin.append_entries(request).await
}
