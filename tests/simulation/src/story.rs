//! The course of every run: found a cluster, play a script, end all faults, and check the result.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use node::{Id, MemberChange, Task};
use nodeseal::fs::Loss;
use nodeseal::{Protector, UnlockKey};

use crate::cluster::{self, Role, Running};
use crate::database::Contents;
use crate::life::{self, End, Origin};
use crate::network::{LOCAL, NETWORK};
use crate::operator::members;
use crate::operator::safe::{self, SAFE};
use crate::oracle::bound::{self, Members};
use crate::oracle::{history, progress};
use crate::report::{self, Trace, measure};
use crate::runtime::{self, Global, millis, now, pause, poll, secs, spawn, until, within};
use crate::settings::{self, Break, Founding, Settings, is_broken, settings};
use crate::{backups, clients, operator, strangers};

/// The time in which a call, or the healing, must end.
pub const PATIENCE: Duration = secs(600);
const LONGEST_RUN: Duration = secs(3600);
const CPU_LIMIT: Duration = secs(120);

static IS_HEALED: Global<bool> = Global::new();

pub fn is_healed() -> bool {
    *IS_HEALED.lock()
}

/// Takes over the process, and ends it with the verdict.
pub fn run(seed: u64, trace: Trace, settings: Settings, script: Task<()>) -> ! {
    scheduler::start(seed, CPU_LIMIT);
    report::start(trace);
    trace!("{settings:?}");
    settings::install(settings);
    let story = async {
        within(LONGEST_RUN, tell(script)).await;
        fail!(Heals, "the run does not end: {}", cluster::describe_all());
    };
    runtime::run(seed, Box::pin(story))
}

async fn tell(script: Task<()>) {
    ensure!(within(secs(120), found()).await.is_some(), Starts, "the cluster does not form");
    operator::start();
    clients::start();
    if settings().clients > 0 {
        spawn(progress::watch());
    }
    script.await;
    heal();
    await_health().await;
    await_read().await;
    clients::end();
    // The clients' last calls end meanwhile.
    pause(secs(6)).await;
    if settings().ends_with_power_cut {
        cut_all_power().await;
    }
    let end = final_contents().await;
    history::check(&end);
    backups::check(&end).await;
    report::pass()
}

async fn found() {
    let key = safe::new_key();
    SAFE.lock().current = Some(key.clone());
    match settings().founding {
        Founding::Invited => found_at(key, None).await,
        Founding::AtLocalAddress => found_at(key, Some(LOCAL)).await,
        Founding::ByHand => found_by_hand(&key).await,
    }
    if settings().has_strangers && settings().clients > 0 {
        strangers::found().await;
    }
}

async fn found_at(key: Arc<UnlockKey>, address: Option<&str>) {
    cluster::add(1);
    life::create(1, Origin::Found(key, address.map_or(cluster::address(1), str::to_owned))).await;
    cluster::set_role(1, Role::Voter);
    poll(|| cluster::leader()?.manager.lock_record()).await;
    for _ in 1..settings().nodes {
        members::join().await;
    }
}

async fn found_by_hand(key: &UnlockKey) {
    let ids = Vec::from_iter(1..=settings().nodes);
    for &id in &ids {
        cluster::add(id);
        life::create(id, Origin::ByHand(Protector::unlock_key(key))).await;
        cluster::set_role(id, Role::Voter);
    }
    until(|| ids.iter().all(|id| cluster::running(*id).is_some())).await;
    let all = MemberChange::Initialize(ids.iter().map(|&id| (id, cluster::address(id))).collect());
    let result = cluster::started(1).await.ask(secs(9), |it| it.change_members(all)).await;
    ensure!(result == Some(Ok(())), Setup, "initialize returns {result:?}");
    // Only then does each node know its cluster.
    until(|| {
        ids.iter()
            .all(|id| cluster::running(*id).is_some_and(|it| it.manager.lock_record().is_some()))
    })
    .await;
}

fn heal() {
    trace!("== all faults end");
    *IS_HEALED.lock() = true;
    NETWORK.lock().heal();
    for id in cluster::all() {
        let disk = cluster::disk(id);
        let faults = mem::take(&mut disk.state().faults);
        if is_broken(Break::DiskIsNeverFreed) {
            disk.state().faults.space = faults.space;
        }
        cluster::storage(id).files().load_delay = Duration::ZERO;
        cluster::running(id).inspect(|node| node.process.thaw());
        life::bring_back(id);
    }
    operator::look_again();
}

async fn await_health() {
    let began = now();
    let is_ok = |id| cluster::running(id).is_some_and(|node| node.dir.health().to_string() == "ok");
    let has_written = || settings().clients == 0 || progress::last_write() > began;
    while !(operator::is_done() && has_written() && cluster::members().into_iter().all(is_ok)) {
        let is_done = operator::is_done();
        ensure!(
            now() - began < PATIENCE,
            Heals,
            "the operator {}: {}",
            if is_done { "is done" } else { "still waits" },
            cluster::describe_all()
        );
        pause(secs(1)).await;
    }
    measure("time to heal", now() - began);
    for id in cluster::members() {
        await_bounded_log(id).await;
    }
}

async fn await_read() {
    let read = async {
        while !clients::read(&poll(cluster::leader).await, 0).await {
            pause(millis(100)).await;
        }
    };
    ensure!(within(secs(30), read).await.is_some(), Heals, "no read is served");
}

async fn await_bounded_log(id: Id) {
    let bounded = until(|| bound::holds(&cluster::disk(id), Members::CaughtUp));
    let is_bounded = within(secs(90), bounded).await.is_some();
    ensure!(is_bounded, BoundedLog, "m{id} keeps {} bytes", cluster::disk(id).log_size());
}

async fn cut_all_power() {
    trace!("== the last power cut");
    for id in cluster::members() {
        life::order(id, End::PowerCut(Loss::Dropped), Duration::ZERO);
    }
    pause(millis(200)).await;
}

async fn final_contents() -> Contents {
    let mut all = Vec::new();
    for id in cluster::members() {
        all.push(contents_of(&cluster::started(id).await).await);
    }
    ensure!(all.iter().all(|it| *it == all[0]), Converges, "the members' rows differ");
    all.swap_remove(0)
}

/// Returns a node's rows, once it has applied all that was acknowledged.
pub async fn contents_of(node: &Running) -> Contents {
    let synced = node.ask(PATIENCE, |it| it.sync()).await;
    let is_synced = matches!(synced, Some(Ok(())));
    ensure!(is_synced, Converges, "m{} syncs with {synced:?}: {}", node.id, node.manager.metrics());
    let database = node.database.clone();
    let contents = node.process.block(move || database.contents()).await;
    contents.unwrap_or_else(|| fail!(Converges, "m{} has ended", node.id))
}
