//! The faults, and the operator's changes meanwhile. Faults overlap.

use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nodeseal::UnlockKey;
use nodeseal::cluster::Backup;
use nodeseal_example_orchestrator::api::{Call, Reply, call};
use nodeseal_example_orchestrator::{Result, Role};
use nodeseal_testkit::Random;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{sleep, timeout};

use super::client;
use super::network::{Weather, address};
use super::node::Node;
use super::world::{MANAGERS, World};

/// Services whose secrets change.
pub(crate) const SERVICES: [&str; 2] = ["web", "api"];
/// Services that lose a secret once, and never change otherwise: no later update makes up for a missed withdrawal.
pub(crate) const QUIET_SERVICES: [&str; 3] = ["quiet1", "quiet2", "quiet3"];
pub(crate) const QUIET_SECRETS: [&str; 2] = ["kept", "revoked"];
/// The time that a fault lasts at most.
pub(crate) const LONGEST: Duration = Duration::from_secs(3);
const GONE: Weather = Weather { lost: 100, repeated: 0, delay: Duration::ZERO };

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    PowerCut,
    Pause,
    Isolate,
    Deaf,
    Halves,
    Storm,
    Full,
    BadDisk,
    Clock,
    Worker,
    NoFiles,
}

const FAULTS: [Fault; 12] = [
    Fault::Kill,
    Fault::PowerCut,
    Fault::Pause,
    Fault::Isolate,
    Fault::Deaf,
    Fault::Halves,
    Fault::Storm,
    Fault::Full,
    Fault::BadDisk,
    Fault::Clock,
    Fault::Worker,
    Fault::NoFiles,
];

/// Restarts processes that have exited, and unlocks them.
pub(crate) async fn watch(world: Arc<World>) {
    loop {
        for node in &world.nodes {
            // The mutex of a node that is broken on purpose is held.
            if let Ok(mut node) = node.try_lock() {
                let kept = timeout(Duration::from_secs(15), node.keep_up(&world.told)).await;
                if kept == Ok(true) {
                    world.count("unlocked by an operator");
                }
            }
        }
        for worker in &world.workers {
            worker.lock().await.keep_up().await;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Breaks machines and the network until `until`.
pub(crate) async fn machines(world: Arc<World>, until: Instant) {
    let mut random = Random::new(world.seed);
    let mut running = JoinSet::new();
    while Instant::now() < until {
        let (fault, slot) = (*random.choose(&FAULTS), random.below(MANAGERS as u64));
        let (length, seed) = (Duration::from_millis(random.below(2700)), random.next());
        let world = Arc::clone(&world);
        running.spawn(async move {
            let slot = usize::try_from(slot).unwrap();
            happen(&world, fault, slot, LONGEST - length, seed).await;
        });
        sleep(Duration::from_millis(300 + random.below(1500))).await;
    }
    while let Some(done) = running.join_next().await {
        done.unwrap();
    }
    world.network.heal();
}

async fn happen(world: &World, fault: Fault, slot: usize, length: Duration, seed: u64) {
    let others = (0..MANAGERS).filter(|other| *other != slot);
    let weather = |all: &[(usize, usize)], weather| {
        all.iter().for_each(|(a, b)| world.network.set(*a, *b, weather))
    };
    // A crash during or just after a snapshot, from which the manager then starts.
    if matches!(fault, Fault::Kill | Fault::PowerCut) && !seed.is_multiple_of(3) {
        let _ = timeout(length, call(&world.dirs()[slot], &Call::Snapshot)).await;
        sleep(Duration::from_millis(seed % 200)).await;
    }
    match fault {
        Fault::Kill => {
            let mut node = world.nodes[slot].lock().await;
            // Sometimes it would leave a core dump.
            if seed.is_multiple_of(2) {
                node.signal("ABRT");
                sleep(Duration::from_millis(100)).await;
            }
            node.daemon.kill();
            sleep(length).await;
            world.count("killed");
        }
        Fault::PowerCut => {
            let mut node = world.nodes[slot].lock().await;
            let Node { daemon, disk, .. } = &mut *node;
            let stop = daemon.pid().map(|pid| pid.to_string());
            block_in_place(|| {
                if let Some(pid) = &stop {
                    let _ = Command::new("kill").args(["-STOP", pid]).status();
                }
                disk.cut_power(|| daemon.kill());
            });
            sleep(length).await;
            world.count("power cut");
        }
        Fault::Pause => {
            let node = world.nodes[slot].lock().await;
            node.signal("STOP");
            sleep(length).await;
            node.signal("CONT");
            world.count("paused");
        }
        Fault::Isolate | Fault::Deaf | Fault::Halves | Fault::Storm => {
            let to: Vec<_> = others.clone().map(|other| (other, slot)).collect();
            let both: Vec<_> = to.iter().flat_map(|(a, b)| [(*a, *b), (*b, *a)]).collect();
            let half = |node: usize| node % 2;
            let pairs = (0..MANAGERS).flat_map(|a| (0..MANAGERS).map(move |b| (a, b)));
            let mut random = Random::new(seed);
            let storm = Weather {
                lost: random.below(25),
                repeated: random.below(20),
                delay: Duration::from_millis(random.below(60)),
            };
            let (ways, what, name): (Vec<_>, _, _) = match fault {
                Fault::Isolate => (both, GONE, "isolated"),
                // It can still send: a partition in one direction.
                Fault::Deaf => (to, GONE, "deaf"),
                Fault::Halves => {
                    (pairs.filter(|(a, b)| half(*a) != half(*b)).collect(), GONE, "halves")
                }
                _ => (pairs.collect(), storm, "storm"),
            };
            weather(&ways, what);
            sleep(length).await;
            weather(&ways, Weather::default());
            world.count(name);
        }
        Fault::Full => {
            let disk = world.nodes[slot].lock().await;
            block_in_place(|| disk.disk.fill());
            drop(disk);
            sleep(length).await;
            let disk = world.nodes[slot].lock().await;
            disk.disk.clear();
            world.count("disk full");
        }
        Fault::BadDisk => {
            world.nodes[slot].lock().await.break_disk();
            sleep(length).await;
            world.nodes[slot].lock().await.mend_disk();
            world.count("failed sync");
        }
        Fault::Worker => {
            let number = slot % world.workers.len();
            let all: Vec<_> = (0..MANAGERS).map(|manager| (manager, MANAGERS + number)).collect();
            if seed.is_multiple_of(2) {
                weather(&all, GONE);
                revoke_during(world, length).await;
                weather(&all, Weather::default());
                world.count("worker cut off");
            } else {
                world.workers[number].lock().await.kill();
                world.count("worker killed");
            }
        }
        Fault::NoFiles => {
            // A manager, or a worker, which then cannot give its tasks anything new.
            let pid = match seed.is_multiple_of(4) {
                true => world.nodes[slot].lock().await.daemon.pid(),
                false => world.workers[slot % world.workers.len()].lock().await.pid(),
            };
            let limit = |files: &str| {
                let pid = pid.unwrap_or_default().to_string();
                let _ = Command::new("prlimit")
                    .args(["--pid", &pid, &format!("--nofile={files}")])
                    .status();
            };
            limit("3:");
            revoke_during(world, length).await;
            limit("1024:");
            world.count("no open files");
        }
        Fault::Clock => {
            let ahead = i64::try_from(seed % 7200).unwrap() - 3600;
            world.nodes[slot].lock().await.set_clock(ahead);
            sleep(length).await;
            world.nodes[slot].lock().await.set_clock(0);
            world.count("clock jump");
        }
    }
}

/// Waits for `length`, and meanwhile revokes the secret of a quiet service.
async fn revoke_during(world: &World, length: Duration) {
    let done = world.counts().get("revocation").copied().unwrap_or(0);
    world.count("revocation");
    let name = QUIET_SERVICES[usize::try_from(done).unwrap() % QUIET_SERVICES.len()];
    let remove = vec![QUIET_SECRETS[1]];
    let revoked = world.ask(Call::UpdateService { name, add: vec![], remove, replicas: None });
    let _ = tokio::join!(timeout(length, revoked), sleep(length));
}

/// The number of different changes that an operator makes to keys and members.
pub(crate) const CHANGES: u64 = 10;

/// Those after which the cluster is once not locked, and once locked.
pub(crate) const AT_REST: [u64; 2] = [6, 9];

/// Changes keys, members and grants until `until`. A change that fails is not repeated: a later one is another attempt.
pub(crate) async fn operator(world: Arc<World>, until: Instant) {
    let mut random = Random::new(!world.seed);
    while Instant::now() < until {
        let choice = random.below(CHANGES + 4);
        let done = timeout(Duration::from_secs(15), operate(&world, choice, &mut random)).await;
        if let Ok(Ok(what)) = done {
            world.count(what);
        }
        sleep(Duration::from_millis(random.below(500))).await;
    }
}

pub(crate) async fn operate(
    world: &World,
    choice: u64,
    random: &mut Random,
) -> Result<&'static str> {
    let ask = async |what: Call<'_>| world.ask(what).await;
    match choice {
        0 => {
            let dir = random.choose(&world.dirs()).clone();
            call(&dir, &Call::NewDek).await?;
            Ok("new DEK")
        }
        1 => {
            let dir = random.choose(&world.dirs()).clone();
            call(&dir, &Call::Snapshot).await?;
            Ok("snapshot")
        }
        2 => {
            let to = world.base.path().join(format!("backup-{}", world.next()));
            ask(Call::Backup { to: to.to_str().unwrap() }).await?;
            for key in world.told.keys().iter().rev() {
                let opened = match Backup::open(&to) {
                    Ok(backup) if !backup.keys().is_locked() => backup.read_unlocked(),
                    Ok(backup) => backup.unlock(&UnlockKey::from_text(key)?),
                    Err(error) => Err(error),
                };
                if opened.is_ok() {
                    return Ok("backup");
                }
            }
            panic!("a backup opens with no key that the operator has");
        }
        3 => {
            ask(Call::NewPayloadKey).await?;
            Ok("new payload key")
        }
        4 | 5 => {
            let key = world.told.new_key();
            ask(Call::NewUnlockKey { unlock_key: &key, leaked: choice == 5 }).await?;
            if choice == 5 {
                return Ok("leak declared");
            }
            ask(Call::ConfirmUnlockKey { unlock_key: &key }).await?;
            Ok("new unlock key")
        }
        6 => {
            ask(Call::Autolock { unlock_key: None }).await?;
            Ok("autolock off")
        }
        7 => {
            let key = world.told.new_key();
            ask(Call::Autolock { unlock_key: Some(&key) }).await?;
            Ok("locked")
        }
        8 => {
            ask(Call::Authority { rotate: true }).await?;
            Ok("new authority")
        }
        9 => {
            let slot = usize::try_from(random.below(MANAGERS as u64))?;
            replace(world, &mut *world.nodes[slot].lock().await).await?;
            Ok("manager replaced")
        }
        _ => {
            let (name, secret) =
                (*random.choose(&SERVICES), client::name(random.below(client::SECRETS)));
            let (add, remove) = match random.percent(50) {
                true => (vec![&*secret], vec![]),
                false => (vec![], vec![&*secret]),
            };
            ask(Call::UpdateService { name, add, remove, replicas: None }).await?;
            Ok("grant")
        }
    }
}

/// Removes a manager for good, and puts another one on its machine.
pub(crate) async fn replace(world: &World, node: &mut Node) -> Result<()> {
    node.daemon.kill();
    remove(world, &node.daemon.name).await?;
    let name = format!("n{}", world.next());
    block_in_place(|| node.replace(&name));
    world.moved(node.slot, node.daemon.dir.clone());
    join(world, node).await
}

/// Removes a node, with a new unlock key if the cluster is locked.
pub(crate) async fn remove(world: &World, node: &str) -> Result<()> {
    if world.ask(Call::RemoveNode { node, unlock_key: None }).await.is_err() {
        let key = world.told.new_key();
        let removed = world.ask(Call::RemoveNode { node, unlock_key: Some(&key) }).await;
        if let Err(error) = removed
            && !error.to_string().contains("no such node")
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Lets the new manager of a machine join.
pub(crate) async fn join(world: &World, node: &mut Node) -> Result<()> {
    if !node.daemon.runs() {
        node.daemon.kill();
        node.daemon.start().await?;
    }
    let Reply::Text(token) = world.ask(Call::Token(Role::Manager)).await? else {
        return Err("no token".into());
    };
    let mut joined = Err("no manager".into());
    for slot in (0..MANAGERS).filter(|slot| *slot != node.slot) {
        let (name, manager) = (node.daemon.name.clone(), format!("{}:7000", address(slot)));
        joined = node
            .daemon
            .ask(Call::Join { node: &name, token: &token, manager: &manager })
            .await
            .map(drop);
        if joined.is_ok() {
            break;
        }
    }
    joined
}
