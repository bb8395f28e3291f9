//! Measures the delays that operators notice, on this machine.

use std::time::{Duration, Instant};

use nodeseal::secret::SecretBytes;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Result;
use crate::api::{Call, call};
use crate::local::{Local, free_address, read_in_task, until};

/// The number of times that something is measured.
const TIMES: usize = 200;
/// Secrets of 1 KiB whose payload key is changed.
const SECRETS: u32 = 20_000;
/// The number of times that it is changed.
const KEYS: usize = 9;
/// The number of secrets that are created at once.
const AT_ONCE: u32 = 200;
/// The time that a restarted manager gets to give the others new shares. After three starts without new shares, they
/// would wait for an operator.
const NEW_SHARES: Duration = Duration::from_millis(500);

pub(crate) async fn run() -> Result<()> {
    let base = tempfile::tempdir()?;
    let addresses = [free_address()?, free_address()?, free_address()?];
    let [first, second, third] = &addresses;
    let key = nodeseal::UnlockKey::generate()?.to_text();
    let mut cluster = Local::start(base.path(), &[first, second, third], Some(&key), 3600).await?;
    cluster.add_worker("w1").await?;
    rotations(&cluster).await?;
    restarts(&mut cluster).await?;
    payload_key(&cluster).await?;
    drop(cluster);
    // In a real cluster, the leader has its machine to itself.
    let base = tempfile::tempdir()?;
    payload_key(&Local::start(base.path(), &[&free_address()?], Some(&key), 3600).await?).await
}

fn show(what: &str, mut took: Vec<Duration>) {
    took.sort_unstable();
    let at = |percent: usize| {
        took[(took.len() * percent / 100).min(took.len() - 1)].as_secs_f64() * 1000.0
    };
    println!("{what}: p50 {:.1} ms, p99 {:.1} ms, {} times", at(50), at(99), took.len());
}

/// Measures the time from the call at the leader until a task on another node reads the new payload.
async fn rotations(cluster: &Local) -> Result<()> {
    let leader = cluster.leader().await?;
    leader.ask(Call::CreateSecret { name: "password", payload: b"0" }).await?;
    let command = vec!["sh", "-c", "while :; do sleep 1; done"];
    let service =
        Call::CreateService { name: "web", secrets: vec!["password"], replicas: 1, command };
    leader.ask(service).await?;
    let mut task = String::new();
    until("the task runs", async || {
        let tasks = leader.table(Call::Tasks).await?;
        task = tasks.first().filter(|task| task[3] == "running").ok_or("no task")?[0].clone();
        Ok(read_in_task(&task, "password")?.is_some())
    })
    .await?;
    let mut took = Vec::new();
    for number in 1..=TIMES {
        let payload = number.to_string();
        let begun = Instant::now();
        leader.ask(Call::RotateSecret { name: "password", payload: payload.as_bytes() }).await?;
        until("it is read", async || {
            let read = read_in_task(&task, "password")?;
            Ok(read.as_ref().map(SecretBytes::expose) == Some(payload.as_bytes()))
        })
        .await?;
        took.push(begun.elapsed());
    }
    show("secret rotated at the leader, read in a task", took);
    Ok(())
}

/// Measures the time from the start of the process, whose keys the other managers open, until it answers with the
/// newest state.
async fn restarts(cluster: &mut Local) -> Result<()> {
    let leader = cluster.leader().await?.name.clone();
    let others = cluster.managers.iter_mut().filter(|manager| manager.name != leader);
    let mut took = Vec::new();
    for manager in others.take(1) {
        for _ in 0..TIMES {
            sleep(NEW_SHARES).await;
            manager.kill();
            let begun = Instant::now();
            manager.start().await?;
            until("it answers", async || manager.ask(Call::Secrets).await.map(|_| true)).await?;
            took.push(begun.elapsed());
        }
    }
    show("a manager killed, and back without an operator", took);
    Ok(())
}

/// Measures the time from a change of the payload key until no payload is under the previous one.
async fn payload_key(cluster: &Local) -> Result<()> {
    let leader = cluster.leader().await?;
    for first in (0..SECRETS).step_by(AT_ONCE as usize) {
        let mut creating = JoinSet::new();
        for number in first..first + AT_ONCE {
            let dir = leader.dir.clone();
            creating.spawn(async move {
                let name = format!("secret-{number}");
                call(&dir, &Call::CreateSecret { name: &name, payload: &[7; 1024] }).await
            });
        }
        while let Some(created) = creating.join_next().await {
            created??;
        }
    }
    let mut rates = Vec::new();
    for _ in 0..KEYS {
        // The certificate authority is replaced after each payload key.
        sleep(Duration::from_secs(1)).await;
        let begun = Instant::now();
        leader.ask(Call::NewPayloadKey).await?;
        until("all payloads are sealed again", async || {
            sleep(Duration::from_millis(8)).await;
            let metrics = leader.text(Call::Metrics).await?;
            Ok(metrics.lines().any(|line| line == "nodeseal_payloads_to_reseal 0"))
        })
        .await?;
        rates.push(f64::from(SECRETS) / begun.elapsed().as_secs_f64());
    }
    let managers = cluster.managers.len();
    rates.sort_unstable_by(f64::total_cmp);
    let [least, median, most] = [0, KEYS / 2, KEYS - 1].map(|at| rates[at]);
    println!(
        "payload key changed, {managers} managers: p50 {median:.0} secrets of 1 KiB a second, {least:.0} to {most:.0}, {KEYS} times"
    );
    Ok(())
}
