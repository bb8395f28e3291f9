//! The measurements.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, fs};

use futures_util::future::try_join_all;
use nodeseal::UnlockKey;
use nodeseal::cluster::KeyIntent;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::node::{Cluster, Command, Engine, Node};
use crate::{Result, syncs};

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Load {
    is_modeled: bool,
    nodes: u64,
    clients: u64,
    bytes: usize,
    kind: Kind,
}

/// The type that holds a command's bytes.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Kind {
    Text,
    Vector,
    Bytes,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Run {
    /// Gives writes per second, the p99 in ms, fsyncs per write on each node, the peak memory in MB, and the
    /// processor time per write in µs.
    Writes(Load),
    /// Gives seconds and fsyncs.
    Restart,
    /// Gives the seconds of the leak, and of the longest write during it.
    Leak,
}

impl Load {
    pub fn all() -> impl Iterator<Item = Self> {
        (0..48).map(|n| Self {
            is_modeled: n >= 24,
            nodes: [1, 3][n / 12 % 2],
            clients: [1, 64][n / 6 % 2],
            bytes: [256, 4096][n / 3 % 2],
            kind: [Kind::Text, Kind::Vector, Kind::Bytes][n % 3],
        })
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
        write!(f, "{disk} | {} | {} | {} B {kind}", self.nodes, self.clients, self.bytes)
    }
}

impl Run {
    pub fn on(self, engine: Engine) -> Result<Vec<f64>> {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        let nodes = if let Self::Writes(load) = self { load.nodes } else { 1 };
        // The peers block a worker while they sync, which must not hold up another node.
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(2 * usize::try_from(nodes)?).enable_all().build()?;
        runtime.block_on(async {
            let cluster = Cluster::new(engine)?;
            let leader = cluster.found(dir.path(), nodes).await?;
            match self {
                Self::Writes(load) => writes(&leader, load).await,
                Self::Restart => restart(&cluster, leader, dir.path()).await,
                Self::Leak => leak(&leader).await,
            }
        })
    }
}

/// Lets each client write one command after another during `work`, and returns their sorted times.
async fn during(
    leader: &Node,
    clients: u64,
    command: &Command,
    work: impl Future<Output = Result>,
) -> Result<Vec<Duration>> {
    let is_over = Arc::new(AtomicBool::new(false));
    let clients = Vec::from_iter((0..clients).map(|_| {
        let (leader, command, is_over) = (leader.clone(), command.clone(), Arc::clone(&is_over));
        tokio::spawn(async move {
            let mut times = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                let begun = Instant::now();
                leader.write(command.clone()).await?;
                times.push(begun.elapsed());
            }
            Ok(times)
        })
    }));
    work.await?;
    is_over.store(true, Ordering::Relaxed);
    let mut times = try_join_all(clients).await?.into_iter().collect::<Result<Vec<_>>>()?.concat();
    times.sort();
    Ok(times)
}

async fn writes(leader: &Node, load: Load) -> Result<Vec<f64>> {
    let text = "x".repeat(load.bytes);
    let command = match load.kind {
        Kind::Text => Command::Text(text),
        Kind::Vector => Command::Vector(text.into()),
        Kind::Bytes => Command::Bytes(text.into()),
    };
    let millis = async |millis| {
        sleep(Duration::from_millis(millis)).await;
        Ok(())
    };
    syncs::model(load.is_modeled);
    during(leader, load.clients, &command, millis(100)).await?;
    let (begun, before, used) = (Instant::now(), syncs::count(), processor_time()?);
    let times = during(leader, load.clients, &command, millis(500)).await?;
    let (seconds, synced, count) =
        (begun.elapsed().as_secs_f64(), syncs::count() - before, times.len() as f64);
    let processor = (processor_time()? - used) * 1e6 / count;
    if synced == 0 {
        return Err("no sync was counted".into());
    }
    let p99 = times.get(times.len() * 99 / 100).ok_or("nothing was written")?.as_secs_f64() * 1e3;
    let status = fs::read_to_string("/proc/self/status")?;
    let peak = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    let peak = peak.ok_or("no VmHWM")?.parse::<f64>()? * 1024.0 / 1e6;
    Ok(vec![count / seconds, p99, synced as f64 / count / load.nodes as f64, peak, processor])
}

/// Returns the process's time in user and kernel mode, in seconds.
fn processor_time() -> Result<f64> {
    Ok(Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))?.as_secs_f64())
}

async fn restart(cluster: &Cluster, leader: Node, dir: &Path) -> Result<Vec<f64>> {
    for _ in 0..100 {
        try_join_all((0..1000).map(|_| leader.write(Command::Text("x".repeat(256))))).await?;
    }
    cluster.stop(leader).await?;
    // Until its files are closed.
    sleep(Duration::from_millis(500)).await;
    let (begun, before) = (Instant::now(), syncs::count());
    let node = cluster.start(dir, 1).await?;
    let figures = vec![begun.elapsed().as_secs_f64(), (syncs::count() - before) as f64];
    if node.applied.load(Ordering::Relaxed) != 100_000 {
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
    Ok(vec![
        begun.elapsed().as_secs_f64(),
        times.last().ok_or("nothing was written")?.as_secs_f64(),
    ])
}
