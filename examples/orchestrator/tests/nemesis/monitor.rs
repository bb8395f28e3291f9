//! Checks what must hold at every moment, while the faults last: the cluster heals most violations before the end.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nodeseal_example_orchestrator::Result;
use nodeseal_example_orchestrator::api::{Call, Reply, call};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::world::{MANAGERS, World};

/// One look at a manager.
struct Sample {
    manager: PathBuf,
    term: u64,
    /// The index of the last command that it applied, and the hash of its state.
    state: (String, String),
}

/// Watches all managers until `until`, and returns the number of states that were compared with another manager's.
///
/// Fails if a manager's term goes back, so that it could vote twice, or if two states differ at one index.
pub(crate) async fn run(world: Arc<World>, until: Instant) -> Result<u64> {
    let all: JoinSet<_> =
        (0..MANAGERS).map(|slot| watch(Arc::clone(&world), slot, until)).collect();
    let (mut terms, mut states, mut compared) = (BTreeMap::new(), BTreeMap::new(), 0);
    for Sample { manager, term, state: (index, hash) } in all.join_all().await.into_iter().flatten()
    {
        let name = manager.file_name().unwrap().display().to_string();
        if let Some(before) = terms.insert(name.clone(), term).filter(|before| *before > term) {
            return Err(format!("{name} went back from term {before} to term {term}").into());
        }
        let (other, known) = states.entry(index.clone()).or_insert((name.clone(), hash.clone()));
        if *known != hash {
            return Err(format!("{name} and {other} had different states at index {index}").into());
        }
        compared += u64::from(*other != name);
    }
    Ok(compared)
}

async fn watch(world: Arc<World>, slot: usize, until: Instant) -> Vec<Sample> {
    let mut samples = Vec::new();
    while Instant::now() < until {
        let sample = timeout(Duration::from_secs(1), look(world.dirs().swap_remove(slot)));
        samples.extend(sample.await.ok().flatten());
        sleep(Duration::from_millis(30)).await;
    }
    samples
}

/// Returns `None` if the manager is down or locked.
async fn look(manager: PathBuf) -> Option<Sample> {
    let text = async |what| match call(&manager, &what).await {
        Ok(Reply::Text(text)) => Some(text),
        _ => None,
    };
    let (metrics, state) = (text(Call::Metrics).await?, text(Call::State).await?);
    let term = metrics.lines().find_map(|line| line.strip_prefix("nodeseal_raft_term "));
    let (term, (index, hash)) = (term.unwrap().parse().unwrap(), state.split_once(' ').unwrap());
    Some(Sample { manager, term, state: (index.to_owned(), hash.to_owned()) })
}
