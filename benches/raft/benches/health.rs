//! What `NodeDir::health` and its timers cost a manager with 10,000 secrets.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use nodeseal::cluster::{Labels, NewSecret, Request};
use nodeseal::id::{NodeId, SecretId};
use nodeseal::{Identity, NodeDir, Protector, UnlockKey};
use nodeseal_openraft10::{ClusterCommand, ClusterOutcome, Forward, Transfer, config};
use openraft::BasicNode;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use rustix::time::{ClockId, clock_gettime};

type Result<T = (), E = Box<dyn std::error::Error>> = core::result::Result<T, E>;
type Manager = nodeseal_openraft10::Manager<Types, Alone>;

openraft::declare_raft_types!(
    Types: D = ClusterCommand, R = ClusterOutcome, AsyncRuntime = openraft_rt_tokio::TokioRuntime
);

const SECRETS: usize = 10_000;
const CLIENTS: usize = 16;
const IDLE: Duration = Duration::from_secs(60);
const TURN: Duration = Duration::from_secs(2);
const TURNS: usize = 9;

/// The network of a single voter, which never uses it.
#[derive(Clone)]
struct Alone;

impl RaftNetworkFactory<Types> for Alone {
    type Network = Self;

    async fn new_client(&mut self, _: u64, _: &BasicNode) -> Self {
        Self
    }
}

impl Forward<Types> for Alone {
    async fn forward(
        &self,
        _: u64,
        _: BasicNode,
        _: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        Ok(None)
    }
}

impl RaftNetworkV2<Types> for Alone {
    type SnapshotData = Transfer;

    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        unreachable!("there is no other node")
    }

    async fn vote(
        &mut self,
        _: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        unreachable!("there is no other node")
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, Transfer>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        unreachable!("there is no other node")
    }
}

async fn start(dir: &NodeDir) -> Result<Manager> {
    let protector = Protector::unlock_key(&UnlockKey::generate()?);
    let keyring = dir.create(protector, &[])?.keyring().clone();
    let manager = Manager::open(1, config().into(), Alone, dir, keyring).await?;
    manager.raft().initialize(BTreeMap::from([(1, BasicNode::default())])).await?;
    manager.maintain().await?;
    let key = manager.view().payload_key().ok_or("there is no payload key")?;
    let create = async |n: usize| -> Result {
        let secret = NewSecret::new(SecretId::random()?, &format!("s{n}"));
        manager.propose("bench", key.create_secret(secret, &[7; 100])?).await?;
        Ok(())
    };
    for first in (0..SECRETS).step_by(100) {
        try_join_all((first..first + 100).map(&create)).await?;
    }
    manager.maintain().await?;
    Ok(manager)
}

/// Returns the committed writes in a second.
async fn rate(manager: &Manager) -> Result<f64> {
    let begun = Instant::now();
    let client = async |_| -> Result<u32> {
        let mut writes = 0;
        while begun.elapsed() < TURN {
            let request = Request::put_node(NodeId::new("w1")?, Labels::new(), None);
            manager.propose("bench", request).await?;
            writes += 1;
        }
        Ok(writes)
    };
    let writes: u32 = try_join_all((0..CLIENTS).map(&client)).await?.iter().sum();
    Ok(f64::from(writes) / begun.elapsed().as_secs_f64())
}

async fn probe(dir: NodeDir) {
    loop {
        std::hint::black_box(dir.health().metrics());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn spread(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    format!("{:.2} ({:.2} to {:.2})", values[TURNS / 2], values[0], values[TURNS - 1])
}

#[tokio::main]
async fn main() -> Result {
    let path = tempfile::tempdir()?;
    let dir = NodeDir::new(&path, Identity::new("prod", "m1")?, |alert| eprintln!("{alert}"));
    let manager = start(&dir).await?;
    // A snapshot may still be under way.
    tokio::time::sleep(TURN).await;
    let used = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    let before = used()?;
    tokio::time::sleep(IDLE).await;
    println!("idle: {:.3}% of a core", 100.0 * (used()? - before).div_duration_f64(IDLE));

    let (mut quiet, mut probed, mut noise) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..TURNS {
        let (first, without) = (rate(&manager).await?, rate(&manager).await?);
        let prober = tokio::spawn(probe(dir.clone()));
        probed.push(rate(&manager).await? / without);
        prober.abort();
        noise.push(first / without);
        quiet.push(without);
    }
    println!("writes per second: {}", spread(quiet));
    println!("with ten probes a second, as a ratio: {}", spread(probed));
    println!("without probes again, as a ratio: {}", spread(noise));
    Ok(manager.stop().await?)
}
