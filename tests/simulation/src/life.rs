//! A node's life: its creation, and a supervisor that starts it, ends it and starts it again.

use std::sync::Arc;
use std::time::Duration;

use node::{Answer, Id};
use nodeseal::fs::Loss;
use nodeseal::keyring::{Location, Way};
use nodeseal::store::{Accept, Options};
use nodeseal::{Alert, Identity, Keyring, NodeDir, Protector, UnlockKey};
use nodeseal_openraft10::{Invitation, join};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::cluster::{self, COPIES, Role, Running, Server, is_apart, raft_id, with_node};
use crate::database::Database;
use crate::network;
use crate::operator::safe::SAFE;
use crate::oracle::{apart, stops};
use crate::process::Process;
use crate::report::count;
use crate::runtime::{FOREVER, below, millis, now, pause, secs, spawn, until};
use crate::services::{ATTACHMENT, KeyService, PROVIDER};
use crate::settings::settings;
use crate::story::{self, PATIENCE};

/// The time after which a supervisor starts a node that has failed.
const RESTART: Duration = secs(3);

/// How a process ends.
#[derive(Debug, Clone, Copy)]
pub enum End {
    PowerCut(Loss),
    Kill,
    /// `Manager::stop`.
    Stop,
}

#[derive(Debug)]
pub enum Order {
    End {
        end: End,
        down: Duration,
    },
    /// The node has reported that it needs a restart.
    Failed(String),
}

/// Ends a node's process, if it has one, and keeps it down for that long.
pub fn order(id: Id, end: End, down: Duration) {
    send(id, Order::End { end, down });
}

fn send(id: Id, order: Order) {
    if let Some(orders) = with_node(id, |node| node.orders.clone()) {
        drop(orders.send(order));
    }
}

/// Lets a node that is down start at once.
pub fn bring_back(id: Id) {
    with_node(id, |node| node.down_until = Duration::ZERO);
}

pub fn identity(id: Id) -> Identity {
    Identity::new("prod", &format!("m{}", raft_id(id))).expect("the names are valid")
}

pub fn path(id: Id) -> String {
    format!("/m{}", if id > COPIES { raft_id(id) } else { id })
}

pub fn describe(id: Id) -> NodeDir {
    let (anchor, accepts_loss) = with_node(id, |node| (node.anchor.clone(), node.accepts_loss));
    let location = Location::on(Arc::new(cluster::disk(id)), path(id));
    let mut dir = NodeDir::new(location, identity(id), move |alert| on_alert(id, &alert))
        .log("raft", move || log_options(accepts_loss));
    if settings().has_anchor {
        dir = dir.anchor(move |_| Ok(anchor.clone()));
    }
    if has_provider(id) {
        dir = dir.provider(PROVIDER, Arc::new(KeyService));
    }
    dir
}

fn log_options(accepts_loss: bool) -> Options<'static> {
    let mut options = Options::new("raft");
    if let Some(size) = settings().segment {
        options = options.segment_size(size);
    }
    if accepts_loss {
        options = options.accept(Accept::HighWater).accept(Accept::Floor);
    }
    options
}

fn has_provider(id: Id) -> bool {
    settings().has_provider && !is_apart(id)
}

fn on_alert(id: Id, alert: &Alert) {
    trace!("m{id} alerts: {alert}");
    with_node(id, |node| node.alerts.push(alert.to_string()));
    match alert {
        Alert::Stopped(why) => send(id, Order::Failed(why.to_string())),
        Alert::Exposed { .. } | Alert::DiskSlow | Alert::Shortage(_) => {}
        Alert::RequestRefused(_) => apart::refused(id, alert),
        _ => stops::complaint(&cluster::disk(id), "alert", alert),
    }
}

/// How a node is created.
pub enum Origin {
    /// `found`, with the address that the cluster records.
    Found(Arc<UnlockKey>, String),
    Join(Invitation),
    /// `NodeDir::create`.
    ByHand(Protector),
}

/// Creates a node on a machine that was just [added](cluster::add), and starts it.
pub async fn create(id: Id, origin: Origin) {
    let dir = describe(id);
    let create = move || {
        let attachment = settings().has_attachment.then_some((ATTACHMENT, &b"tls"[..]));
        let attachments = attachment.as_slice();
        let store = match origin {
            Origin::Found(key, at) => node::found(&dir, (raft_id(id), &at), &key, attachments),
            Origin::Join(invitation) => join(&dir, invitation, attachments),
            Origin::ByHand(protector) => {
                let store = dir.create(protector, attachments).expect("the disk is healthy");
                if has_provider(id) {
                    dir.enroll(store.keyring(), PROVIDER).expect("the provider is healthy");
                }
                Ok(store)
            }
        };
        let store = store.unwrap_or_else(|error| fail!(Starts, "m{id} is not created: {error}"));
        settings().encoding.record(&store).expect("the disk is healthy");
    };
    install(id, create).await;
}

/// Runs `job` in a process of its own, and then hands the node to a supervisor.
pub async fn install(id: Id, job: impl FnOnce() + Send + 'static) {
    let process = Process::start().await;
    ensure!(process.block(job).await.is_some(), Starts, "the setup of m{id} does not return");
    end(id, process, End::Kill);
    spawn(supervise(id));
}

async fn supervise(id: Id) {
    while with_node(id, |node| node.role != Role::Removed && node.address.is_some()) {
        let process = Process::start().await;
        let (sender, mut orders) = unbounded_channel();
        with_node(id, |node| (node.orders, node.server) = (Some(sender), Server::Closed));
        let (how, down) = live(id, process, &mut orders).await;
        end(id, process, how);
        let down = if story::is_healed() { Duration::ZERO } else { down };
        with_node(id, |node| node.down_until = now() + down);
        stay_down(id, process, &mut orders).await;
    }
}

/// Waits for the next start. A power cut meanwhile takes what the ended process had not synced.
async fn stay_down(id: Id, ended: &Process, orders: &mut UnboundedReceiver<Order>) {
    loop {
        tokio::select! {
            biased;
            (cut, _) = next_power_cut(orders) => end(id, ended, cut),
            () = until(|| with_node(id, |node| node.down_until <= now())) => return,
        }
    }
}

/// Runs a process until it has to end. Returns how, and for how long.
async fn live(
    id: Id,
    process: &'static Process,
    orders: &mut UnboundedReceiver<Order>,
) -> (End, Duration) {
    trace!("m{id} starts");
    count("starts");
    // Only the process itself may drop what a start has made.
    let mut starting = Box::leak(Box::new(Box::pin(start(id, process))));
    let order = tokio::select! {
        biased;
        Some(order) = orders.recv() => order,
        started = &mut starting => match started {
            Ok(Started::Running) => orders.recv().await.expect("the node keeps the sender"),
            Ok(Started::Rejoined) => return (End::Kill, Duration::ZERO),
            Err(why) => {
                stops::failed_start(id, &why);
                return (End::Kill, RESTART);
            }
        },
    };
    trace!("m{id} {order:?}");
    match (order, cluster::running(id)) {
        (Order::Failed(why), _) => {
            stops::stopped(id, &why);
            // The calls that are under way get their errors meanwhile.
            pause(millis(100)).await;
            (End::Kill, RESTART)
        }
        (Order::End { end: End::Stop, down }, Some(node)) => tokio::select! {
            biased;
            cut = next_power_cut(orders) => cut,
            () = stop(&node) => (End::Stop, down),
        },
        (Order::End { end, down }, _) => (end, down),
    }
}

async fn next_power_cut(orders: &mut UnboundedReceiver<Order>) -> (End, Duration) {
    loop {
        if let Some(Order::End { end: end @ End::PowerCut(_), down }) = orders.recv().await {
            return (end, down);
        }
    }
}

async fn stop(node: &Running) {
    let began = now();
    stops::stop_returned(node, node.ask(PATIENCE, |it| it.stop()).await);
    if now() - began > secs(10) {
        note!("a stop took over 10 s, as it does on a slow disk or a frozen process");
    }
}

fn end(id: Id, process: &Process, how: End) {
    process.kill();
    let is_cut = matches!(how, End::PowerCut(_));
    if is_cut {
        count("power cuts");
    }
    let disk = cluster::disk(id).after(how);
    cluster::storage(id).outlast(how);
    let server = if is_cut { Server::Dark } else { Server::Closed };
    with_node(id, |node| (node.disk, node.server, node.running) = (disk, server, None));
}

enum Started {
    Running,
    /// The log is whole again, and the next process can open it as usual.
    Rejoined,
}

async fn start(id: Id, process: &'static Process) -> Result<Started, String> {
    let dir = describe(id);
    let keyring = unlock(id, process, &dir).await?;
    if with_node(id, |node| node.accepts_loss) {
        return rejoin(id, process, dir, keyring).await;
    }
    let database = Database::open(id, &keyring, cluster::storage(id));
    let call: node::Call = Box::new(move |to, request| Box::pin(network::call(id, to, request)));
    let every = settings().snapshot_every;
    let open = node::open(raft_id(id), every, call, dir.clone(), keyring, database.clone());
    let opened = process.run(PATIENCE, open).await.ok_or("open_with does not return")?;
    let manager = opened.map_err(|error| format!("open_with: {error}"))?;
    let node = Running { id, process, manager, dir, database, disk: cluster::disk(id) };
    // This handle is never dropped, as in a process that is killed.
    let node = &*Box::leak(Box::new(node));
    trace!("m{id} is up");
    listen(id, process, Arc::new(|request| node.manager.answer(request)));
    with_node(id, |it| it.running = Some(node.clone()));
    spawn(probe(node));
    Ok(Started::Running)
}

fn listen(id: Id, process: &'static Process, answer: Answer) {
    with_node(id, |node| node.server = Server::Listening { process, answer });
}

/// Unlocks in one of the ways that must work at this moment.
async fn unlock(id: Id, process: &Process, dir: &NodeDir) -> Result<Keyring, String> {
    let recovery = SAFE.lock().recovery_way().filter(|_| !is_apart(id));
    let (name, ways): (_, Vec<Option<Way>>) = match (recovery, below(4)) {
        (Some(way), 0) => ("the recovery key", vec![Some(way)]),
        (_, 1 | 2) if has_provider(id) => ("the provider", vec![None]),
        _ if is_apart(id) => ("any key", SAFE.lock().all_ways().map(Some).collect()),
        _ => ("the kept keys", SAFE.lock().kept_ways().map(Some).collect()),
    };
    let mut result = Err("there is no key".to_owned());
    for way in ways {
        let unlocked = process.run(secs(120), node::unlock(dir.clone(), way)).await;
        result = unlocked.unwrap_or_else(|| Err("no answer".to_owned()));
        if !result.as_ref().is_err_and(|why| stops::is_wrong_key(why)) {
            break;
        }
    }
    result.map_err(|why| format!("unlock with {name}: {why}"))
}

async fn rejoin(
    id: Id,
    process: &'static Process,
    dir: NodeDir,
    keyring: Keyring,
) -> Result<Started, String> {
    let opened = process.block(move || dir.open(&keyring)).await.ok_or("open does not return")?;
    let store = opened.map_err(|error| format!("open: {error}"))?;
    ensure!(!store.accepted().is_empty(), Setup, "m{id} has no loss to accept");
    let (answer, done) = node::rejoin(id, store).map_err(|error| format!("rejoin: {error}"))?;
    listen(id, process, Box::leak(Box::new(answer)).clone());
    process.run(FOREVER, done).await;
    trace!("m{id} has rejoined");
    with_node(id, |node| node.accepts_loss = false);
    Ok(Started::Rejoined)
}

/// A liveness probe, as an orchestrator has one.
async fn probe(node: &Running) {
    while !node.process.is_dead() {
        if node.process.is_running() {
            let health = node.dir.health();
            if health.needs_restart() {
                send(node.id, Order::Failed(health.to_string()));
            }
        }
        pause(secs(5)).await;
    }
}
