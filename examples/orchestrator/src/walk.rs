//! A cluster's life: three managers and two workers on this machine. Each fact is checked from outside the process that
//! it is about.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use nodeseal::audit::{Event, Sink};
use nodeseal::cluster::Backup;
use nodeseal::grant::{AssignmentChange, NodeProgress};
use nodeseal::secret::SecretBytes;
use nodeseal::time::Time;
use nodeseal::{Keyring, LockPolicy, Opened, UnlockKey};
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use crate::api::Call;
use crate::authority::{Authority, Role, generate_key, hex, read_token};
use crate::local::{Daemon, Local, free_address, read_in_task, task_root, this_program, until};
use crate::messages::{Answer, Ask, Joined};
use crate::tls::{Connection, Papers, Tls};
use crate::{Result, wire};

/// Seconds for which certificates are valid here: long enough for the walk, and renewed during it.
const LIFETIME: u64 = 600;
const FIRST: &[u8] = b"correct horse";
const SECOND: &[u8] = b"battery staple";
const FOREVER: [&str; 3] = ["sh", "-c", "while :; do sleep 1; done"];

pub(crate) async fn run() -> Result<()> {
    let base = tempfile::tempdir()?;
    let addresses = [free_address()?, free_address()?, free_address()?];
    let [first, second, third] = &addresses;
    let key = UnlockKey::generate()?.to_text();
    let begun = Instant::now();
    let mut cluster =
        Local::start(base.path(), &[first, second, third], Some(&key), LIFETIME).await?;
    fact("three managers vote, with their keys locked", begun.elapsed());
    let certificate = shown_by(&cluster, 0).await?;

    secrets(&mut cluster).await?;
    strangers(&cluster).await?;
    remove_worker(&mut cluster).await?;
    restart(&mut cluster, &key).await?;
    let key = change_unlock_key(&mut cluster, &key).await?;

    let took =
        until("another certificate", async || Ok(shown_by(&cluster, 0).await? != certificate));
    fact("a manager presents a different certificate than at the start", took.await?);

    let key = evict(&mut cluster, &key).await?;
    drill(cluster, &key).await
}

/// Prints a fact that was checked, and the time that it took.
fn fact(what: &str, took: Duration) {
    println!("✓ {what} ({} ms)", took.as_millis());
}

fn holds(what: &str, it: bool) -> Result<()> {
    if !it {
        return Err(format!("this does not hold: {what}").into());
    }
    fact(what, Duration::ZERO);
    Ok(())
}

/// Secrets reach the tasks that they are granted to, and no others.
async fn secrets(cluster: &mut Local) -> Result<()> {
    for worker in ["w1", "w2"] {
        cluster.add_worker(worker).await?;
    }
    let [first, second, third] = &cluster.managers[..] else { return Err("three managers".into()) };
    second.ask(Call::CreateSecret { name: "db_password", payload: FIRST }).await?;
    let create = |name, secrets, replicas| Call::CreateService {
        name,
        secrets,
        replicas,
        command: FOREVER.to_vec(),
    };
    third.ask(create("web", vec!["db_password"], 2)).await?;
    third.ask(create("other", vec![], 1)).await?;
    let took = until("all tasks run", async || {
        let tasks = first.table(Call::Tasks).await?;
        let running = tasks.iter().filter(|task| task[3] == "running");
        Ok(running.filter(|task| task_root(&task[0]).is_ok_and(|root| root.is_some())).count() == 3)
    });
    fact("two workers run the tasks of two services", took.await?);
    let tasks = first.table(Call::Tasks).await?;
    let (web, other): (Vec<_>, Vec<_>) = tasks.into_iter().partition(|task| task[1] == "web");
    let has = |task: &[String], payload: Option<&[u8]>| -> Result<bool> {
        let read = read_in_task(&task[0], "db_password")?;
        Ok(read.as_ref().map(SecretBytes::expose) == payload)
    };
    let all = |payload| {
        web.iter().map(|task| has(task, payload)).try_fold(true, |all, one| Ok(all & one?))
    };
    holds("both tasks of the service read the secret in /run/secrets", all(Some(FIRST))?)?;
    holds("a task of another service does not", has(&other[0], None)?)?;
    let root = task_root(&other[0][0])?.ok_or("the task has ended")?;
    let hidden = |worker: &Daemon| {
        let dir = root.join(worker.dir.strip_prefix("/").unwrap_or(&worker.dir)).join("secrets");
        fs::read_dir(dir).is_ok_and(|mut files| files.next().is_none())
    };
    holds("nor does it see what its worker has for others", cluster.workers.iter().any(hidden))?;

    first.ask(Call::RotateSecret { name: "db_password", payload: SECOND }).await?;
    fact(
        "the tasks read a new payload, and were not restarted",
        until("new payload", async || all(Some(SECOND))).await?,
    );
    let update = |add, remove| Call::UpdateService { name: "web", add, remove, replicas: None };
    second.ask(update(vec![], vec!["db_password"])).await?;
    fact(
        "a secret that is taken away is gone from the tasks",
        until("gone", async || all(None)).await?,
    );
    second.ask(update(vec!["db_password"], vec![])).await?;
    fact(
        "and comes back when it is granted again",
        until("back", async || all(Some(SECOND))).await?,
    );

    for manager in &cluster.managers {
        let audit = fs::read_to_string(manager.dir.join("audit.log"))?;
        let created =
            audit.lines().any(|line| line.contains("secret.create") && line.contains("uid "));
        if !created || on_disk(manager, FIRST)? || on_disk(manager, SECOND)? {
            return Err(format!("the files of {} are not as they should be", manager.name).into());
        }
    }
    holds(
        "every manager's audit file says who created the secret, and no file of theirs has its payload",
        true,
    )
}

/// Reports whether a file of a node contains these bytes.
fn on_disk(node: &Daemon, bytes: &[u8]) -> Result<bool> {
    let mut left = vec![node.dir.clone()];
    while let Some(path) = left.pop() {
        if path.is_dir() {
            left.extend(
                fs::read_dir(&path)?
                    .map(|entry| Ok(entry?.path()))
                    .collect::<io::Result<Vec<_>>>()?,
            );
        } else if path.is_file()
            && fs::read(&path)?.windows(bytes.len()).any(|found| found == bytes)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A caller that is not a manager is not answered like one.
async fn strangers(cluster: &Local) -> Result<()> {
    let manager = &cluster.managers[0];
    let token = manager.text(Call::Token(Role::Worker)).await?;
    let root = read_token(Role::Worker, &token)?;
    let (key, public_key) = generate_key()?;
    let join = async |token| {
        let ask = Ask::Join { token, node: "w9", public_key: &public_key, manager: None };
        let answer =
            Connection::join(&manager.address, root.clone()).await?.ask_secret(&ask).await?;
        let joined: Answer<Joined<'_>> = wire::decode(answer.expose())?;
        Ok::<_, crate::Error>(joined.map(|joined| joined.papers))
    };
    holds("nobody joins with another token", join("worker-0-0").await?.is_err())?;
    let papers = join(&token).await??;

    let other = Authority::create("prod", LIFETIME, 1)?;
    let (chain, roots) = (other.certify("m2", Role::Manager, &public_key)?, papers.roots.clone());
    let forged = Papers { chain, roots, fresh: papers.fresh.clone() };
    let write = Ask::Raft(&[]);
    let refused = is_refused(&Tls::with(&key, forged)?, manager, &write).await;
    holds("a manager's certificate of another authority is refused", refused)?;
    let worker = Tls::with(&key, papers)?;
    let refused = is_refused(&worker, manager, &write).await;
    holds("a worker's certificate does not allow writes", refused)?;
    manager.ask(Call::RemoveNode { node: "w9", unlock_key: None }).await?;
    holds(
        "nor is it renewed once its node is removed",
        is_refused(&worker, manager, &Ask::Renew).await,
    )
}

/// A worker is taken out of the cluster.
async fn remove_worker(cluster: &mut Local) -> Result<()> {
    let mut worker = cluster.workers.pop().ok_or("no worker")?;
    let manager = &cluster.managers[1];
    let tasks = manager.table(Call::Tasks).await?;
    let had: Vec<_> = tasks.iter().filter(|task| task[2] == worker.name).collect();
    manager.ask(Call::RemoveNode { node: &worker.name, unlock_key: None }).await?;
    let took = until("a worker that was removed ends, with its tasks", async || {
        let ended = had.iter().map(|task| Ok(task_root(&task[0])?.is_none()));
        Ok(!worker.runs() && ended.collect::<Result<Vec<_>>>()?.iter().all(|ended| *ended))
    });
    fact("a worker that was removed ends, with its tasks", took.await?);
    let took = until("the other worker runs them", async || {
        let tasks = manager.table(Call::Tasks).await?;
        Ok(tasks.iter().filter(|task| task[3] == "running" && task[2] == "w1").count() == 3)
    });
    fact("the other worker runs new ones instead", took.await?);
    Ok(())
}

async fn is_refused(tls: &Tls, manager: &Daemon, ask: &Ask<'_>) -> bool {
    let asked = async { tls.connect(&manager.address, None).await?.ask_secret(ask).await };
    // A connection that is closed, not one that is slow.
    matches!(timeout(Duration::from_secs(5), asked).await, Ok(Err(_)))
}

/// Returns the certificate that a manager shows.
async fn shown_by(cluster: &Local, manager: usize) -> Result<Vec<u8>> {
    let token = cluster.managers[0].text(Call::Token(Role::Worker)).await?;
    let root = read_token(Role::Worker, &token)?;
    Ok(Connection::join(&cluster.managers[manager].address, root).await?.certificate())
}

/// Managers restart: one of them, and all at the same time.
async fn restart(cluster: &mut Local, key: &str) -> Result<()> {
    let manager = &mut cluster.managers[1];
    let before = manager.pid();
    manager.kill();
    let begun = Instant::now();
    manager.start().await?;
    runs(manager).await?;
    fact("the others open the keys of a manager that was killed", begun.elapsed());
    holds("it is another process", manager.pid() != before)?;

    cluster.managers.iter_mut().for_each(Daemon::kill);
    for manager in &mut cluster.managers {
        manager.start().await?;
    }
    let [first, second, third] = &cluster.managers[..] else { return Err("three managers".into()) };
    for manager in [first, second, third] {
        let refused = manager.ask(Call::Secrets).await.err().map(|error| error.to_string());
        if !refused.is_some_and(|refused| refused.contains("locked")) {
            return Err(format!("{} opened its keys by itself", manager.name).into());
        }
    }
    holds("once all managers were down, they need an operator", true)?;
    let wrong = UnlockKey::generate()?.to_text();
    let refused = first.ask(Call::Unlock { unlock_key: &wrong }).await.is_err();
    holds("another unlock key does not open them", refused)?;
    let begun = Instant::now();
    first.ask(Call::Unlock { unlock_key: key }).await?;
    // Without a majority it does not know who was removed.
    first.ask(Call::Approve { node: &second.name }).await?;
    for manager in [first, second, third] {
        runs(manager).await?;
    }
    fact("with the key typed once and one approval, all are back", begun.elapsed());
    Ok(())
}

/// Waits until a manager answers with the newest state.
async fn runs(manager: &Daemon) -> Result<()> {
    until("the manager answers", async || manager.ask(Call::Secrets).await.map(|_| true)).await?;
    Ok(())
}

/// Unlocks a manager, unless the others were faster.
async fn unlock(manager: &Daemon, unlock_key: &str) -> Result<()> {
    let _ = manager.ask(Call::Unlock { unlock_key }).await;
    runs(manager).await
}

/// The unlock key changes while a manager is down.
async fn change_unlock_key(cluster: &mut Local, old: &str) -> Result<String> {
    cluster.managers[2].kill();
    let new = UnlockKey::generate()?.to_text().to_string();
    let first = &cluster.managers[0];
    first.ask(Call::NewUnlockKey { unlock_key: &new, leaked: false }).await?;
    first.ask(Call::ConfirmUnlockKey { unlock_key: &new }).await?;
    let third = &mut cluster.managers[2];
    third.start().await?;
    // Its shares ended with the old key.
    unlock(third, old).await?;
    let first = &cluster.managers[0];
    let took = until("all managers follow", async || {
        let keys = first.table(Call::Keys).await?;
        Ok(keys.iter().all(|row| row[1] == row[2] && row[3] == "locked" && row[6].is_empty()))
    });
    fact("a manager that was down follows a change of the unlock key", took.await?);
    let third = &mut cluster.managers[2];
    third.kill();
    let (keys, old, key) =
        (third.dir.join("keys"), UnlockKey::from_text(old)?, UnlockKey::from_text(&new)?);
    let me = Keyring::inspect(&keys)?.identity;
    let opens = |key| Keyring::unlock(&keys, &me, key).is_ok();
    holds("the new unlock key opens its keys, the old one does not", opens(&key) && !opens(&old))?;
    third.start().await?;
    unlock(third, &new).await?;
    Ok(new)
}

/// A manager's machine is stolen.
async fn evict(cluster: &mut Local, old: &str) -> Result<String> {
    impostor(cluster, old).await?;
    let mut stolen = cluster.managers.pop().ok_or("no manager")?;
    stolen.kill();
    let token = cluster.managers[0].text(Call::Token(Role::Manager)).await?;
    let new = UnlockKey::generate()?.to_text().to_string();
    let begun = Instant::now();
    let remove = Call::RemoveNode { node: &stolen.name, unlock_key: Some(&new) };
    cluster.managers[0].ask(remove).await?;
    let others = cluster.managers.iter();
    until("nothing of the stolen keys is in use", async || {
        for manager in others.clone() {
            let keys = manager.table(Call::Keys).await?;
            let metrics = manager.text(Call::Metrics).await?;
            let done = ["nodeseal_exposed 0", "nodeseal_payloads_to_reseal 0"];
            let done = done.iter().all(|line| metrics.lines().any(|found| found == *line));
            if !done || keys.len() != 2 || keys.iter().any(|row| row[3] != "locked") {
                return Ok(false);
            }
        }
        Ok(true)
    })
    .await?;
    fact("a stolen manager is removed, and all keys that it knew are replaced", begun.elapsed());

    stolen.start().await?;
    let took = until("it is not opened by the others", async || {
        let said = fs::read_to_string(stolen.said())?;
        Ok(["not a manager", "no share"].iter().any(|refusal| said.contains(refusal)))
    });
    fact("the others do not open it when the thief starts it", took.await?);
    stolen.kill();
    // The thief has the unlock key, too.
    let me = Keyring::inspect(stolen.dir.join("keys"))?.identity;
    let keyring = match Keyring::open(stolen.dir.join("keys"), &me, LockPolicy::Any)? {
        Opened::Locked(locked) => locked.unlock(&UnlockKey::from_text(old)?)?,
        Opened::Unlocked(_) => return Err("the stolen keys are not locked".into()),
    };
    let tls = Tls::load(&keyring)?;
    let ask = Ask::Raft(&[]);
    holds("its certificate is refused", is_refused(&tls, &cluster.managers[0], &ask).await)?;
    let mut fourth = Daemon::manager(&[&this_program()?], &cluster.base, "m4", &free_address()?);
    fourth.start().await?;
    let join = Call::Join { node: "m4", token: &token, manager: &cluster.managers[0].address };
    holds("so is the join token that it knew", fourth.ask(join).await.is_err())?;
    let begun = Instant::now();
    cluster.join(&fourth).await?;
    cluster.managers.push(fourth);
    cluster.until_all_vote().await?;
    fact("another manager takes its place", begun.elapsed());
    Ok(new)
}

/// A thief keeps no audit file.
struct Unaudited;

impl Sink for Unaudited {
    fn record(&self, _: &Event) -> nodeseal::Result<()> {
        Ok(())
    }
}

/// Someone who has the authority's key certifies a key of their own under a manager's name.
async fn impostor(cluster: &Local, key: &str) -> Result<()> {
    let path = cluster.base.join("stolen-backup");
    let manager = &cluster.managers[0];
    manager.text(Call::Backup { to: path.to_str().ok_or("no UTF-8")? }).await?;
    let state = Backup::open(&path)?.unlock(&UnlockKey::from_text(key)?)?;
    let dispatch = state.dispatch(&manager.name.parse()?, &NodeProgress::default())?;
    let changes = dispatch.open(Time::now(), "", &Unaudited).0.changes;
    let payload = changes.into_iter().find_map(|change| match change {
        AssignmentChange::Secret { payload, .. } => Some(payload),
        _ => None,
    });
    let authority = Authority::from_payload(payload.ok_or("the backup has no authority")?);
    let (key, public_key) = generate_key()?;
    let chain = authority.certify(&manager.name, Role::Manager, &public_key)?;
    let papers = Papers { chain, roots: authority.roots()?, fresh: authority.fresh()? };
    let tls = Tls::with(&key, papers)?;
    let took = until("the leader alone refuses an impostor", async || {
        let mut refusals = 0;
        for manager in &cluster.managers {
            refusals += u8::from(is_refused(&tls, manager, &Ask::Keys).await);
        }
        Ok(refusals == 1)
    });
    fact("the leader trusts a manager's key, not the authority's word for it", took.await?);
    Ok(())
}

/// All nodes are lost, and only a backup that was taken under load is left.
async fn drill(mut cluster: Local, key: &str) -> Result<()> {
    let first = &cluster.managers[0];
    let backup = cluster.base.join("backup");
    let mut written = Vec::new();
    for number in 0..40_u8 {
        let (name, payload) = (format!("secret-{number}"), [number; 100]);
        first.ask(Call::CreateSecret { name: &name, payload: &payload }).await?;
        written.push((name, hex(&Sha256::digest(payload))));
    }
    let load = async {
        for number in 0..40_u8 {
            let name = format!("late-{number}");
            cluster.managers[1].ask(Call::CreateSecret { name: &name, payload: &[number] }).await?;
        }
        Ok::<_, crate::Error>(())
    };
    let taken = first.text(Call::Backup { to: backup.to_str().ok_or("no UTF-8")? });
    let (taken, loaded) = tokio::join!(taken, load);
    let taken = taken?;
    let entries = taken.lines().next().unwrap_or_default();
    loaded?;
    let at = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    for node in cluster.managers.drain(..).chain(cluster.workers.drain(..)) {
        let dir = node.dir.clone();
        drop(node);
        fs::remove_dir_all(dir)?;
    }

    let begun = Instant::now();
    let mut restored = Daemon::manager(&[&this_program()?], &cluster.base, "r1", &free_address()?);
    restored.start().await?;
    let backup = backup.to_str().ok_or("no UTF-8")?;
    restored.ask(Call::Restore { node: "r1", backup, unlock_key: Some(key) }).await?;
    cluster.managers.push(restored);
    let mut second = Daemon::manager(&[&this_program()?], &cluster.base, "r2", &free_address()?);
    second.start().await?;
    until("the first manager has the authority", async || {
        Ok(cluster.managers[0].text(Call::Token(Role::Manager)).await.is_ok())
    })
    .await?;
    cluster.join(&second).await?;
    cluster.managers.push(second);
    cluster.until_all_vote().await?;
    cluster.add_worker("x1").await?;
    let names: Vec<_> = written.iter().map(|(name, _)| &**name).collect();
    let all =
        Call::CreateService { name: "all", secrets: names, replicas: 1, command: FOREVER.to_vec() };
    cluster.managers[1].ask(all).await?;
    let found = until("all secrets are back", async || {
        let tasks = cluster.managers[0].table(Call::Tasks).await?;
        let task = tasks.iter().find(|task| task[1] == "all" && task[3] == "running");
        let Some(task) = task else { return Ok(false) };
        for (name, hash) in &written {
            let read = read_in_task(&task[0], name)?.ok_or("a secret is missing")?;
            if hex(&Sha256::digest(read.expose())) != *hash {
                return Err("a secret has another payload".into());
            }
        }
        Ok(true)
    });
    found.await?;
    let seconds = begun.elapsed().as_secs_f64();
    fact("new nodes, restored from a backup, have every secret", begun.elapsed());
    println!(
        "{{\"entries\": {entries}, \"backed_up_at\": {at}, \"secrets\": {}, \"seconds\": {seconds:.1}}}",
        written.len()
    );
    Ok(())
}
