//! The network for openraft 0.10.

use nodeseal_openraft10::{self as adapter, Transfer, WithKeys};
use openraft as raft;
use raft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use raft::network::{RPCOption, RaftNetworkV2};
use raft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use raft::type_config::alias::{SnapshotOf, VoteOf};

use super::*;

raft::declare_raft_types!(
    pub Types: D = Command, R = Reply<String>, AsyncRuntime = openraft_rt_tokio::TokioRuntime
);

type Manager = adapter::Manager<Types, Network, WithKeys<Types, Rows>>;

engine!();
restarts!();
node_dir! {
    /// Returns a group whose learner has started from a copy of its directory that lacks 20 rows.
    async fn put_back() -> Group {
        let mut group = Group::made(2);
        let ((leader, _), (learner, _)) = (group.found().await, group.connect(2).await);
        leader.raft().add_learner(2, raft::BasicNode::default(), true).await.unwrap();
        let copy = group.disks[1].after_kill();
        write_kib(&[leader], 20, 1).await;
        learner.sync().await.unwrap();
        // The leader has then heard that the rows have arrived.
        learner.sync().await.unwrap();
        drop(learner);
        group.stop(2).await;
        group.dirs[1] = describe(2, &copy, &group.sender);
        group.connect(2).await;
        group
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_migrating_follower_is_ready_only_once_it_has_caught_up() {
        let mut group = Group::made(2);
        (1..=2).for_each(|id| migrate(&mut group, id, true));
        let (leader, written) = group.connect(1).await;
        initialize_quietly(&leader, 1..=1).await;
        group.network.2.slow_down(2, 4);
        for _ in 0..2 {
            write_kib(std::slice::from_ref(&leader), 512, 8).await;
            let (_, rows) = group.connect(2).await;
            leader.raft().add_learner(2, raft::BasicNode::default(), false).await.unwrap();
            until(async || group.dirs[1].health().is_ready()).await;
            assert_eq!((rows.all().len(), leader.view().applied()), (written.all().len(), 0));
            group.stop(2).await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_follower_that_was_put_back_soon_alerts_and_the_leader_does_not_spin() {
        let group = put_back().await;
        // The other alerts that name the leader take three minutes.
        let alert = maintenance_alert(&group, 100).to_string();
        assert!(alert.contains(" 1 "), "{alert}");
        assert_eq!(with(&group.dirs[1], "no_leader").await, (false, false));
        let appends = group.network.2.appends.load(SeqCst);
        assert!(appends < 5000, "{appends}");
    }
}

fn down(error: impl std::error::Error + 'static) -> Unreachable<Types> {
    Unreachable::new(&error)
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Transfer;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let (peer, slow) = (self.0.peer(self.1).map_err(down)?, self.0.2.append(self.1, &request));
        let served = async {
            adapter::check_leader(peer.raft(), &request).await.map_err(down)?;
            peer.raft().append_entries(request).await.map_err(down)
        };
        // This version of openraft leaves the timeout to the transport.
        let sent = across(slow, (option.soft_ttl(), Duration::from_millis(500)), served);
        Ok(sent.await.map_err(down)??)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.0.peer(request.vote.leader_id.node_id).map_err(down)?;
        Ok(self.0.peer(self.1).map_err(down)?.raft().vote(request).await.map_err(down)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        mut snapshot: SnapshotOf<Types, Transfer>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let (peer, mut bytes) = (self.0.peer(self.1).map_err(down)?, Vec::new());
        let read =
            snapshot.snapshot.load(|from| io::copy(from, &mut bytes).map(move |len| (bytes, len)));
        let (bytes, len) = read.await.map_err(down)?;
        let (slow, limits) = (self.0.2.time(self.1, || len), (option.soft_ttl(), Duration::MAX));
        let begun = across(slow, limits, peer.snapshots().begin()).await;
        snapshot.snapshot = begun.map_err(down)?.map_err(down)?;
        snapshot.snapshot.receive(0, &bytes).await.map_err(down)?;
        snapshot.snapshot.finish(len).await.map_err(down)?;
        Ok(peer.raft().install_full_snapshot(vote, snapshot).await.map_err(down)?)
    }
}
