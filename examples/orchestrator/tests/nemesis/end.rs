//! Checks what must hold once everything is repaired.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use nodeseal::store::Options;
use nodeseal::{Keyring, LockPolicy, Opened, Store, UnlockKey};
use nodeseal_example_orchestrator::api::{Call, Reply, call};
use nodeseal_example_orchestrator::local::{read_in_task, task_root, until};
use nodeseal_example_orchestrator::{Result, Role};
use nodeseal_testkit::Random;
use tokio::time::sleep;

use super::client::{MARK, SECRETS, name};
use super::faults;
use super::leaks;
use super::linear::{self, Answer, Event, Operation, Secret};
use super::world::{MANAGERS, World};

/// Checks all of it, and returns what happened.
pub(crate) async fn check(world: &World) -> Result<String> {
    let begun = Instant::now();
    gather(world).await?;
    settle(world).await?;
    // Before the next changes can repair a delivery.
    workers(world).await?;
    grants(world, &BTreeMap::new()).await?;
    // Whatever went wrong before, every change works now.
    let mut random = Random::new(world.seed);
    for change in 0..faults::CHANGES {
        let works = async || faults::operate(world, change, &mut random).await.map(|_| true);
        until(&format!("change {change} is made"), works).await?;
        if faults::AT_REST.contains(&change) {
            at_rest(world).await?;
        }
    }
    world.until_all_vote().await?;
    let key = settle(world).await?;
    workers(world).await?;
    let secrets = secrets(world).await?;
    grants(world, &secrets).await?;
    let events = order(world, &secrets)?;
    same_state(world).await?;
    let took = begun.elapsed().as_secs();
    world.stop_watching();
    panicked(world)?;
    let attachments = opens(world, &key).await?;
    leaks::none(world, attachments)?;
    let counts = world.counts();
    let counts: Vec<_> = counts.iter().map(|(what, count)| format!("{what} {count}")).collect();
    Ok(format!("{events} answers in order; repaired in {took} s; {}", counts.join(", ")))
}

/// Waits until the managers have nothing left to do: none writes commands without end.
async fn at_rest(world: &World) -> Result<()> {
    let at_rest = until("the cluster is at rest", async || {
        let before = world.ask(Call::State).await?;
        sleep(Duration::from_secs(2)).await;
        Ok(world.ask(Call::State).await? == before)
    });
    at_rest.await.map(drop)
}

/// Brings all managers back.
async fn gather(world: &World) -> Result<()> {
    let all = until("all managers are back", async || {
        for node in &world.nodes {
            let mut node = node.lock().await;
            node.keep_up(&world.told).await;
            // The replacement of a manager may not have been finished.
            let state = node.daemon.ask(Call::Metrics).await;
            let is_new = state.is_err_and(|error| error.to_string().contains("in no cluster"));
            let there = world.table(Call::Nodes).await?;
            let row = there.iter().find(|row| row[0] == node.daemon.name);
            if is_new && row.is_none() {
                faults::join(world, &mut node).await?;
            } else if is_new || row.is_none_or(|row| row[2] == "leaves") {
                faults::replace(world, &mut node).await?;
            }
        }
        let mut names = Vec::new();
        for node in &world.nodes {
            names.push(node.lock().await.daemon.name.clone());
        }
        for row in world.table(Call::Nodes).await? {
            if row[1] == "manager" && !names.contains(&row[0]) {
                faults::remove(world, &row[0]).await?;
            }
        }
        Ok(true)
    });
    all.await?;
    world.until_all_vote().await
}

/// The error of a node that missed more changes of the authority than are remembered. The operator lets another one
/// take its place.
const SHUT_OUT: &str = "UnknownIssuer";

/// Locks the cluster with a key that the operator certainly has, and waits until every manager follows.
async fn settle(world: &World) -> Result<String> {
    loop {
        let key = lock(world).await?;
        let mut shut_out = None;
        until("all managers follow the lock record", async || {
            let keys = world.table(Call::Keys).await?;
            shut_out = keys.iter().find(|row| row[6].contains(SHUT_OUT)).map(|row| row[0].clone());
            let follows =
                |row: &&Vec<String>| row[1] == row[2] && row[3] == "locked" && row[6].is_empty();
            match keys.iter().find(|row| !follows(row)) {
                Some(row) if shut_out.is_none() => Err(row.join(" ").into()),
                _ => Ok(shut_out.is_some() || keys.len() == MANAGERS),
            }
        })
        .await?;
        let Some(name) = shut_out else { return Ok(key) };
        world.count("shut out");
        for node in &world.nodes {
            let mut node = node.lock().await;
            if node.daemon.name == name {
                faults::replace(world, &mut node).await?;
            }
        }
        world.until_all_vote().await?;
    }
}

async fn lock(world: &World) -> Result<String> {
    let mut key = String::new();
    until("the unlock key is changed", async || {
        key = world.told.new_key();
        if world.ask(Call::Autolock { unlock_key: Some(&key) }).await.is_ok() {
            return Ok(true);
        }
        world.ask(Call::NewUnlockKey { unlock_key: &key, leaked: false }).await?;
        world.ask(Call::ConfirmUnlockKey { unlock_key: &key }).await?;
        Ok(true)
    })
    .await?;
    Ok(key)
}

/// Waits until both workers are up.
pub(crate) async fn workers(world: &World) -> Result<()> {
    let all = until("both workers are up", async || {
        // One that was killed before it had joined needs a token that is still valid.
        let Reply::Text(token) = world.ask(Call::Token(Role::Worker)).await? else {
            return Err("no token".into());
        };
        let mut up = BTreeSet::new();
        for dir in world.dirs() {
            // Only the leader hears from them.
            let Reply::Table(nodes) = call(&dir, &Call::Nodes).await? else { continue };
            let found = nodes.into_iter().filter(|row| row[1] == "worker" && row[2] == "up");
            up.extend(found.map(|mut row| row.swap_remove(0)));
        }
        for worker in &world.workers {
            let mut worker = worker.lock().await;
            if up.contains(&worker.name) {
                continue;
            }
            fs::write(worker.dir.with_extension("token"), &token)?;
            // If it was killed before it had saved that it joined, its name is taken. If it was removed for that
            // reason, or had joined after all, it starts from scratch.
            let said = fs::read_to_string(worker.said()).unwrap_or_default();
            let last = said.lines().last().unwrap_or_default();
            if last.contains("there is a node of this name") {
                let node = &worker.name;
                let _ = world.ask(Call::RemoveNode { node, unlock_key: None }).await;
            } else if last.contains("was removed") && !worker.runs() {
                fs::remove_dir_all(worker.dir.join("keys"))?;
            } else if last.contains(SHUT_OUT) && worker.dir.join("keys").exists() {
                world.count("shut out");
                worker.kill();
                let node = &worker.name;
                let _ = world.ask(Call::RemoveNode { node, unlock_key: None }).await;
                fs::remove_dir_all(worker.dir.join("keys"))?;
                fs::remove_file(worker.said())?;
            }
        }
        Ok(up.len() == world.workers.len())
    });
    all.await.map(drop)
}

/// Reads every secret in a task that was granted all of them.
async fn secrets(world: &World) -> Result<BTreeMap<u64, Secret>> {
    let mut rows = world.table(Call::Secrets).await?;
    rows.retain(|row| !faults::QUIET_SECRETS.contains(&&*row[0]));
    let names: Vec<_> = rows.iter().map(|row| &*row[0]).collect();
    let command = vec!["sh", "-c", "while :; do sleep 1; done"];
    world.ask(Call::CreateService { name: "all", secrets: names, replicas: 1, command }).await?;
    let mut found = BTreeMap::new();
    until("a task has all secrets", async || {
        let tasks = world.table(Call::Tasks).await?;
        let task = tasks.iter().find(|task| task[1] == "all" && task[3] == "running");
        let task = task.ok_or("it is not running")?;
        found = (0..SECRETS).map(|secret| (secret, None)).collect();
        for row in &rows {
            let bytes = read_in_task(&task[0], &row[0])?.ok_or("a secret is missing")?;
            let text = std::str::from_utf8(bytes.expose())?;
            let value = text.strip_prefix(MARK).ok_or("another payload")?.parse()?;
            let secret =
                (0..SECRETS).find(|secret| name(*secret) == row[0]).ok_or("another secret")?;
            found.insert(secret, Some((row[2].parse()?, value)));
        }
        Ok(true)
    })
    .await?;
    Ok(found)
}

/// Compares what each task has with what its service was granted.
async fn grants(world: &World, secrets: &BTreeMap<u64, Secret>) -> Result<()> {
    let has = until("every task has exactly what it was granted", async || {
        let (tasks, services) =
            (world.table(Call::Tasks).await?, world.table(Call::Services).await?);
        for service in &services {
            let granted: Vec<_> = service[3].split(',').filter(|name| !name.is_empty()).collect();
            let running = tasks.iter().filter(|task| task[1] == service[0] && task[3] == "running");
            let running: Vec<_> = running.collect();
            let wanted = if service[0] == "all" { 1 } else { 2 };
            if running.len() != wanted {
                return Err(format!("{} runs {} times", service[0], running.len()).into());
            }
            for task in running {
                let root = task_root(&task[0])?.ok_or("a task does not run")?;
                let files = fs::read_dir(root.join("run/secrets"))?;
                let files = files.map(|file| Ok(file?.file_name().into_string().unwrap()));
                let mut files: Vec<String> = files.collect::<std::io::Result<_>>()?;
                files.retain(|file| !file.starts_with(".."));
                let mut granted = granted.clone();
                files.sort_unstable();
                granted.sort_unstable();
                if files != granted {
                    return Err(format!("{}: granted {granted:?}, found {files:?}", task[0]).into());
                }
                for (secret, wanted) in
                    secrets.iter().filter(|(secret, _)| granted.contains(&&*name(**secret)))
                {
                    let read =
                        read_in_task(&task[0], &name(*secret))?.ok_or("a secret is missing")?;
                    let value =
                        wanted.map(|(_, value)| super::client::payload(value)).unwrap_or_default();
                    if read.expose() != value.as_bytes() {
                        return Err(
                            format!("{} has another version of secret {secret}", task[0]).into()
                        );
                    }
                }
            }
        }
        Ok(true)
    });
    has.await.map(drop)
}

/// Checks each secret's history, including its final state. Returns the number of answers.
fn order(world: &World, secrets: &BTreeMap<u64, Secret>) -> Result<usize> {
    let mut count = 0;
    for (secret, mut events) in world.history() {
        count += events.iter().filter(|event| event.answer != Answer::None).count();
        let (now, operation) = (world.now(), Operation::ReadAll(secrets[&secret]));
        events.push(Event { begun: now, ended: now + 1, operation, answer: Answer::Done });
        linear::check(&events).map_err(|error| format!("secret {secret}: {error}"))?;
    }
    if count < 10 { Err(format!("only {count} answers").into()) } else { Ok(count) }
}

/// Compares the managers' states.
async fn same_state(world: &World) -> Result<()> {
    let same = until("all managers have the same state", async || {
        let mut states = Vec::new();
        for dir in world.dirs() {
            let Reply::Text(state) = call(&dir, &Call::State).await? else { return Ok(false) };
            states.push(state);
        }
        if states.iter().all(|state| *state == states[0]) {
            Ok(true)
        } else {
            Err(states.join(", ").into())
        }
    });
    same.await.map(drop)
}

/// Kills the managers, and opens every key file and log with the operator's key. Returns a part of each secret that is
/// attached to a key file.
async fn opens(world: &World, key: &str) -> Result<Vec<Vec<u8>>> {
    let mut attached = Vec::new();
    for node in &world.nodes {
        let mut node = node.lock().await;
        node.daemon.kill();
        let dir = &node.daemon.dir;
        let me = Keyring::inspect(dir.join("keys"))?.identity;
        let open = |key: &str| -> Result<Keyring> {
            match Keyring::open(dir.join("keys"), &me, LockPolicy::Locked)? {
                Opened::Locked(locked) => Ok(locked.unlock(&UnlockKey::from_text(key)?)?),
                Opened::Unlocked(_) => Err("it is not locked".into()),
            }
        };
        for old in world.told.keys().iter().filter(|old| *old != key) {
            if open(old).is_ok() {
                return Err(format!("{} opens with an old unlock key", me.node()).into());
            }
        }
        let keyring = open(key).map_err(|error| format!("the keys of {}: {error}", me.node()))?;
        Store::open(dir.join("log"), &keyring, Options::new("raft"))
            .map_err(|error| format!("the log of {}: {error}", me.node()))?;
        for name in ["audit-key", "tls-key"] {
            if keyring.status().attachments.contains(&(name.to_owned(), true)) {
                return Err(format!("the {name} of {} was stored unlocked", me.node()).into());
            }
            let secret = keyring.attachment(name).ok_or("an attachment is missing")?;
            // Private keys begin with what all of them have.
            attached.push(secret.expose()[secret.len() / 3..][..20].to_vec());
        }
    }
    Ok(attached)
}

/// Fails if a daemon panicked.
fn panicked(world: &World) -> Result<()> {
    let base = world.base.path();
    let dirs = (0..MANAGERS).map(|slot| base.join(format!("disk{slot}"))).chain([base.to_owned()]);
    for dir in dirs {
        for file in fs::read_dir(dir)? {
            let path = file?.path();
            if path.extension().is_some_and(|kind| kind == "said")
                && fs::read_to_string(&path)?.contains("panicked")
            {
                return Err(format!("{} reports a panic", path.display()).into());
            }
        }
    }
    Ok(())
}
