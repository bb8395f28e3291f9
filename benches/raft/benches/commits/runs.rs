//! The measurements.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, fmt, fs};

use futures_util::future::try_join_all;
use nodeseal::UnlockKey;
use nodeseal::cluster::KeyIntent;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::links::HAS_LOST_A_FOLLOWER;
use crate::node::{Cluster, Command, Engine, Node, Snapshots};
use crate::{Result, syncs};

/// The size of the large state, in bytes.
const LARGE: u64 = 100_000_000;
/// The bytes that a string of 256 B takes in the log: its frame, its record, and its entry's head and padding.
const IN_LOG: u64 = 360;
/// The commands before a restart. They stay below the 16 MiB after which a snapshot would cover them.
pub const REPLAYED: usize = 40_000;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Load {
    is_modeled: bool,
    nodes: u64,
    clients: u64,
    bytes: usize,
    kind: Kind,
    /// The sealed nodes use `Network`. The peers still call each other directly.
    is_on_network: bool,
    /// The size of a snapshot, in bytes.
    state: u64,
}

/// What a sealed turn has done, for the peers to repeat.
#[derive(Clone, Serialize, Deserialize)]
pub struct Trace {
    commands: usize,
    snapshots: Snapshots,
}

/// The type that holds a command's bytes.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Kind {
    Text,
    Vector,
    Bytes,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Run {
    /// Gives writes per second, the p99 in ms, fsyncs per write on each node, the peak memory in MB, the
    /// processor time per write in µs, the leader's snapshots, and the bytes that each node writes for a command.
    Writes(Load),
    /// Gives seconds and fsyncs.
    Restart,
    /// Gives the seconds of the leak, and of the longest write during it.
    Leak,
}

impl Load {
    pub fn grid() -> impl Iterator<Item = Self> {
        (0..48).map(|n| Self {
            is_modeled: n >= 24,
            nodes: [1, 3][n / 12 % 2],
            clients: [1, 64][n / 6 % 2],
            bytes: [256, 4096][n / 3 % 2],
            kind: [Kind::Text, Kind::Vector, Kind::Bytes][n % 3],
            is_on_network: false,
            state: 0,
        })
    }

    pub const fn has_state(&self) -> bool {
        self.state > 0
    }

    pub fn all() -> impl Iterator<Item = Self> {
        let is_plain = |it: &Self| !it.is_modeled && it.bytes == 256 && it.kind == Kind::Text;
        let more = Self::grid().filter(is_plain).filter_map(|it| match (it.nodes, it.clients) {
            (3, _) => Some(Self { is_on_network: true, ..it }),
            (1, 64) => Some(Self { state: LARGE, ..it }),
            _ => None,
        });
        Self::grid().chain(more)
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let disk = if self.is_modeled { "2 ms" } else { "real" };
        let kind = match self.kind {
            Kind::Text => "string",
            Kind::Vector => "vector",
            Kind::Bytes => "serde_bytes",
        };
        write!(f, "{disk} | {} | {} | {} B {kind}", self.nodes, self.clients, self.bytes)?;
        match (self.is_on_network, self.state) {
            (true, _) => f.write_str(", on `Network`"),
            (_, 0) => Ok(()),
            (_, state) => write!(f, ", state of {} MB", state / 1_000_000),
        }
    }
}

impl Run {
    /// A peer gets the trace of the `sealed` turn before it.
    pub fn on(self, engine: Engine, sealed: Option<Trace>) -> Result<(Vec<f64>, Trace)> {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        let (nodes, is_on_network, state) = match self {
            Self::Writes(load) => (load.nodes, load.is_on_network, load.state),
            Self::Restart => (1, false, 0),
            Self::Leak => (1, false, 128 << 20),
        };
        let (limit, due) = sealed.map(|it| (it.commands, it.snapshots)).unzip();
        // The peers block a worker while they sync, which must not hold up another node.
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(2 * usize::try_from(nodes)?).enable_all().build()?;
        runtime.block_on(async {
            let cluster = Cluster::new(engine, is_on_network, state, due.unwrap_or_default())?;
            let leader = cluster.found(dir.path(), nodes).await?;
            let figures = match self {
                Self::Writes(load) => writes(&cluster, load, limit).await?,
                Self::Restart => restart(&cluster, leader, dir.path()).await?,
                Self::Leak => leak(&leader).await?,
            };
            let snapshots = (1..=nodes).map(|id| (id, cluster.snapshots(id))).collect();
            Ok((figures, Trace { commands: cluster.node(1).applied(), snapshots }))
        })
    }
}

/// Lets each client write one command after another during `work`, and returns their sorted times in seconds.
async fn during(
    leader: &Node,
    clients: u64,
    command: &Command,
    work: impl Future<Output = Result>,
) -> Result<Vec<f32>> {
    let is_over = Arc::new(AtomicBool::new(false));
    let clients = Vec::from_iter((0..clients).map(|_| {
        let (leader, command, is_over) = (leader.clone(), command.clone(), Arc::clone(&is_over));
        tokio::spawn(async move {
            let mut times = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                let begun = Instant::now();
                leader.write(command.clone()).await?;
                times.push(begun.elapsed().as_secs_f32());
            }
            Ok(times)
        })
    }));
    work.await?;
    is_over.store(true, Ordering::Relaxed);
    let mut times = try_join_all(clients).await?.into_iter().collect::<Result<Vec<_>>>()?.concat();
    times.sort_unstable_by(f32::total_cmp);
    Ok(times)
}

/// A peer's turn also ends at `limit` commands, beyond which nobody knows where the snapshots belong.
async fn writes(cluster: &Cluster, load: Load, limit: Option<usize>) -> Result<Vec<f64>> {
    let (leader, text) = (&cluster.node(1), "x".repeat(load.bytes));
    let command = match load.kind {
        Kind::Text => Command::Text(text),
        Kind::Vector => Command::Vector(text.into()),
        Kind::Bytes => Command::Bytes(text.into()),
    };
    let (time, limit) = match load.state {
        0 => (turn()?, limit.unwrap_or(usize::MAX)),
        state => (Duration::MAX, usize::try_from(3 * state)? / load.bytes),
    };
    let pass = async |time| {
        let begun = Instant::now();
        loop {
            sleep(Duration::from_millis(20)).await;
            if begun.elapsed() >= time || leader.applied() >= limit {
                return Ok(());
            }
        }
    };
    syncs::model(load.is_modeled);
    during(leader, load.clients, &command, pass(Duration::from_millis(100))).await?;
    let (before, used, written) = (syncs::count(), processor_time()?, own("io", "wchar:")?);
    let begun = Instant::now();
    let times = during(leader, load.clients, &command, pass(time)).await?;
    let (seconds, synced, count) =
        (begun.elapsed().as_secs_f64(), syncs::count() - before, times.len() as f64);
    let processor = (processor_time()? - used) * 1e6 / count;
    let on_each_node = |sum: f64| sum / count / load.nodes as f64;
    let written = on_each_node(own("io", "wchar:")? - written);
    if synced == 0 {
        return Err("no sync was counted".into());
    }
    if HAS_LOST_A_FOLLOWER.load(Ordering::Relaxed) {
        return Err("a follower has fallen behind the purges".into());
    }
    let mut snapshots = cluster.snapshots(1);
    snapshots.retain(|at| *at <= leader.applied());
    if load.state > 0 {
        check_growth(&snapshots, load.state)?;
    }
    let p99 = f64::from(*times.get(times.len() * 99 / 100).ok_or("nothing was written")?) * 1e3;
    let (peak, synced) = (own("status", "VmHWM:")? * 1024.0 / 1e6, on_each_node(synced as f64));
    Ok(vec![count / seconds, p99, synced, peak, processor, snapshots.len() as f64, written])
}

fn turn() -> Result<Duration> {
    let millis = env::var("TURN_MS").map_or(Ok(3000), |text| text.parse());
    Ok(Duration::from_millis(millis.map_err(|_| "TURN_MS must be a number")?))
}

/// Fails unless the log has grown by at least the `state` between each two snapshots.
fn check_growth(snapshots: &[usize], state: u64) -> Result {
    match snapshots.windows(2).map(|pair| (pair[1] - pair[0]) as u64 * IN_LOG).min() {
        None => Err("fewer than two snapshots were taken".into()),
        Some(least) if least < state => {
            Err(format!("a snapshot of {state} bytes came after only {least} bytes of log").into())
        }
        Some(_) => Ok(()),
    }
}

/// Returns the number after `name` in one of this process's files in `/proc`.
fn own(file: &str, name: &str) -> Result<f64> {
    let text = fs::read_to_string(Path::new("/proc/self").join(file))?;
    let number = text.split_whitespace().skip_while(|word| *word != name).nth(1);
    Ok(number.ok_or_else(|| format!("/proc/self/{file} has no {name}"))?.parse()?)
}

/// Returns the process's time in user and kernel mode, in seconds.
fn processor_time() -> Result<f64> {
    Ok(Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))?.as_secs_f64())
}

async fn restart(cluster: &Cluster, leader: Node, dir: &Path) -> Result<Vec<f64>> {
    for _ in 0..REPLAYED / 1000 {
        try_join_all((0..1000).map(|_| leader.write(Command::Text("x".repeat(256))))).await?;
    }
    cluster.stop(leader).await?;
    // Until its files are closed.
    sleep(Duration::from_millis(500)).await;
    let (begun, before) = (Instant::now(), syncs::count());
    let node = cluster.start(dir, 1).await?;
    let figures = vec![begun.elapsed().as_secs_f64(), (syncs::count() - before) as f64];
    if node.applied() != REPLAYED {
        return Err("the restart has not applied every command".into());
    }
    Ok(figures)
}

async fn leak(leader: &Node) -> Result<Vec<f64>> {
    let (manager, key) =
        (leader.manager().ok_or("the node is not sealed")?, UnlockKey::generate()?);
    manager.raft().trigger().snapshot().await?;
    manager.raft().wait(None).metrics(|now| now.snapshot.is_some(), "it has a snapshot").await?;
    let leak = async { Ok(manager.change_keys("", &KeyIntent::leak(&key)).await.map(drop)?) };
    let begun = Instant::now();
    let times = during(leader, 1, &Command::Text("x".repeat(256)), leak).await?;
    if manager.run(|replica| replica.keyring().status().deks.len()).await? != 1 {
        return Err("the leaked DEK is still in the key file".into());
    }
    Ok(vec![begun.elapsed().as_secs_f64(), f64::from(*times.last().ok_or("nothing was written")?)])
}
