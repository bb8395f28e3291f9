//! Everything in a run: the machines, the clients' history, and the keys that the operator was shown.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use nodeseal::UnlockKey;
use nodeseal_example_orchestrator::api::{Call, Reply};
use nodeseal_example_orchestrator::local::{Daemon, until};
use nodeseal_example_orchestrator::{Result, Role};
use tempfile::TempDir;
use tokio::task::{AbortHandle, JoinSet};

use super::linear::Event;
use super::network::{Network, address};
use super::node::Node;
use super::{client, end, faults, monitor};

/// The number of managers. Workers are numbered after them.
pub(crate) const MANAGERS: usize = 5;
const WORKERS: usize = 2;
const CLIENTS: u64 = 4;
/// Long enough for a clock that jumps.
const LIFETIME: u64 = 90 * 24 * 60 * 60;
pub(crate) const FAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";

/// The unlock keys that the operator was shown, the newest last.
#[derive(Default)]
pub(crate) struct Told(Mutex<Vec<String>>);

impl Told {
    pub(crate) fn keys(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes a key, as the command line does: it is shown before anything is locked with it.
    pub(crate) fn new_key(&self) -> String {
        let key = UnlockKey::generate().unwrap().to_text().to_string();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(key.clone());
        key
    }
}

pub(crate) struct World {
    pub(crate) seed: u64,
    pub(crate) base: TempDir,
    pub(crate) network: Network,
    pub(crate) nodes: Vec<tokio::sync::Mutex<Node>>,
    pub(crate) workers: Vec<tokio::sync::Mutex<Daemon>>,
    pub(crate) told: Told,
    begun: Instant,
    numbers: AtomicU64,
    watching: Mutex<Option<AbortHandle>>,
    history: Mutex<BTreeMap<u64, Vec<Event>>>,
    dirs: Mutex<Vec<PathBuf>>,
    /// The number of times that each fault happened.
    counts: Mutex<BTreeMap<&'static str, u64>>,
}

/// Returns the program under test: that of this package, or the one that `ORCHESTRATOR` names.
pub(crate) fn program() -> String {
    let other = std::env::var("ORCHESTRATOR").ok();
    other.unwrap_or_else(|| env!("CARGO_BIN_EXE_orchestrator").to_owned())
}

/// Fails with what this machine lacks for the test.
pub(crate) fn check() -> Result<(), String> {
    let ran = |program: &str, arguments: &[&str]| {
        Command::new(program).args(arguments).output().is_ok_and(|done| done.status.success())
    };
    if !ran("sh", &["-c", "test $(id -u) = 0"]) {
        return Err("root".to_owned());
    }
    let needed = [
        ("/dev/net/tun and `ip` (iproute2)", "test -c /dev/net/tun && ip netns list"),
        ("loop devices", "losetup -f"),
        ("mkfs.ext4 (e2fsprogs)", "command -v mkfs.ext4"),
        ("cc, to make syncs fail", "command -v cc"),
        ("libfaketime (faketime)", &format!("test -e {FAKETIME}")),
    ];
    let missing = needed.iter().find(|(_, test)| !ran("sh", &["-c", test]));
    missing.map_or(Ok(()), |(what, _)| Err((*what).to_owned()))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl World {
    /// Runs one seed.
    pub(crate) async fn run(seed: u64, length: Duration) -> Result<String> {
        // In memory: a sync costs little, and what a power cut takes away is the same.
        let memory = Path::new("/dev/shm");
        let base = if memory.is_dir() { TempDir::new_in(memory)? } else { TempDir::new()? };
        let hook = base.path().join("hook.so");
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/store/sync_fault/hook.c");
        let built = Command::new("cc")
            .args(["-shared", "-fPIC", "-O1", "-o"])
            .args([&hook, Path::new(source)])
            .args(["-ldl", "-pthread"])
            .status();
        let hook = built.is_ok_and(|status| status.success()).then_some(&*hook);
        let network = Network::new(seed, MANAGERS + WORKERS, &base.path().join("frames"));
        let nodes = (0..MANAGERS).map(|slot| {
            let name = format!("m{}", slot + 1);
            tokio::sync::Mutex::new(Node::new(
                slot,
                &name,
                base.path(),
                network.on(slot, base.path()),
                hook,
            ))
        });
        let world = Self {
            seed,
            nodes: nodes.collect(),
            workers: Vec::new(),
            told: Told::default(),
            begun: Instant::now(),
            numbers: AtomicU64::default(),
            watching: Mutex::default(),
            history: Mutex::default(),
            dirs: Mutex::default(),
            counts: Mutex::default(),
            network,
            base,
        };
        let world = Arc::new(world.begin().await?);
        let watching = tokio::spawn(faults::watch(Arc::clone(&world)));
        *lock(&world.watching) = Some(watching.abort_handle());
        let over = Instant::now() + length;
        let monitor = tokio::spawn(monitor::run(Arc::clone(&world), over + faults::LONGEST));
        let mut running = JoinSet::new();
        running.spawn(faults::machines(Arc::clone(&world), over));
        running.spawn(faults::operator(Arc::clone(&world), over));
        (0..CLIENTS)
            .for_each(|client| drop(running.spawn(client::work(Arc::clone(&world), client, over))));
        while let Some(done) = running.join_next().await {
            done?;
        }
        let checked = match monitor.await? {
            Ok(equal) => {
                end::check(&world).await.map(|rest| format!("{equal} states equal; {rest}"))
            }
            Err(error) => Err(error),
        };
        if checked.is_err() {
            world.tell().await;
        }
        world.stop_watching();
        checked.map_err(|error| {
            let _ = std::fs::write(world.base.path().join("keys"), world.told.keys().join("\n"));
            let kept = std::env::temp_dir().join(format!("nemesis-{seed}"));
            let _ = std::fs::remove_dir_all(&kept);
            let _ = Command::new("cp").arg("-r").args([world.base.path(), &*kept]).output();
            format!("{error}\nfiles: {}", kept.display()).into()
        })
    }

    /// Starts the cluster, with its services.
    async fn begin(mut self) -> Result<Self> {
        let key = self.told.new_key();
        let mut token = String::new();
        for (slot, node) in self.nodes.iter().enumerate() {
            let mut node = node.lock().await;
            node.daemon.start().await?;
            let name = node.daemon.name.clone();
            lock(&self.dirs).push(node.daemon.dir.clone());
            if slot == 0 {
                let init = Call::Init {
                    cluster: "prod",
                    node: &name,
                    unlock_key: Some(&key),
                    lifetime: LIFETIME,
                };
                node.daemon.ask(init).await?;
                token = node.daemon.text(Call::Token(Role::Manager)).await?;
            } else {
                let manager = format!("{}:7000", address(0));
                node.daemon
                    .ask(Call::Join { node: &name, token: &token, manager: &manager })
                    .await?;
            }
        }
        self.until_all_vote().await?;
        let token = self.ask(Call::Token(Role::Worker)).await?;
        let Reply::Text(token) = token else { return Err("no token".into()) };
        let managers: Vec<_> =
            (0..MANAGERS).map(|slot| format!("{}:7000", address(slot))).collect();
        let managers: Vec<_> = managers.iter().map(String::as_str).collect();
        for number in 0..WORKERS {
            let mut program = self.network.on(MANAGERS + number, self.base.path());
            program.push(self::program());
            let program: Vec<_> = program.iter().map(String::as_str).collect();
            let name = format!("w{}", number + 1);
            let mut worker = Daemon::worker(&program, self.base.path(), &name, &managers, &token)?;
            worker.start().await?;
            self.workers.push(tokio::sync::Mutex::new(worker));
        }
        end::workers(&self).await?;
        for name in faults::QUIET_SECRETS {
            self.ask(Call::CreateSecret { name, payload: client::MARK.as_bytes() }).await?;
        }
        let busy = faults::SERVICES.map(|name| (name, vec![]));
        let quiet = faults::QUIET_SERVICES.map(|name| (name, faults::QUIET_SECRETS.to_vec()));
        for (name, secrets) in busy.into_iter().chain(quiet) {
            let command = vec!["sh", "-c", "while :; do sleep 1; done"];
            self.ask(Call::CreateService { name, secrets, replicas: 2, command }).await?;
        }
        Ok(self)
    }

    /// Asks one manager after the other until one does what is asked. If none does, the error is a manager's answer, if
    /// there was one.
    pub(crate) async fn ask(&self, what: Call<'_>) -> Result<Reply> {
        let (mut last, mut answered): (nodeseal_example_orchestrator::Error, _) =
            ("no manager".into(), false);
        for dir in self.dirs() {
            let asked = nodeseal_example_orchestrator::api::call(&dir, &what);
            match tokio::time::timeout(Duration::from_secs(12), asked).await {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(error)) if !answered => {
                    answered = error.downcast_ref::<std::io::Error>().is_none();
                    last = error;
                }
                Err(_) if !answered => last = "no answer in time".into(),
                _ => {}
            }
        }
        Err(last)
    }

    pub(crate) async fn table(&self, what: Call<'_>) -> Result<Vec<Vec<String>>> {
        match self.ask(what).await? {
            Reply::Table(rows) => Ok(rows.into_iter().skip(1).collect()),
            _ => Err("the answer is not a table".into()),
        }
    }

    /// Waits until the current managers all vote, and no others are left.
    pub(crate) async fn until_all_vote(&self) -> Result<()> {
        let all = until("all managers vote", async || {
            let nodes = self.table(Call::Nodes).await?;
            let managers: Vec<_> = nodes.iter().filter(|node| node[1] == "manager").collect();
            Ok(managers.len() == MANAGERS
                && managers.iter().all(|node| ["leader", "votes"].contains(&&*node[2])))
        });
        all.await.map(drop)
    }

    /// Writes every manager's answers to the file `tables`, for debugging.
    async fn tell(&self) {
        let mut text = String::new();
        for dir in self.dirs() {
            text += &format!("{}\n", dir.display());
            for what in [Call::Nodes, Call::Keys, Call::Tasks, Call::Services, Call::State] {
                let told = nodeseal_example_orchestrator::api::call(&dir, &what);
                let told = tokio::time::timeout(Duration::from_secs(3), told).await;
                text += &format!("{told:#?}\n");
            }
        }
        let _ = std::fs::write(self.base.path().join("tables"), text);
    }

    /// Stops restarting processes: from now on, those that exit stay down.
    pub(crate) fn stop_watching(&self) {
        if let Some(watching) = lock(&self.watching).take() {
            watching.abort();
        }
    }

    /// Returns a number that was not returned before.
    pub(crate) fn next(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).unwrap()
    }

    pub(crate) fn note(&self, secret: u64, event: Event) {
        lock(&self.history).entry(secret).or_default().push(event);
    }

    pub(crate) fn history(&self) -> BTreeMap<u64, Vec<Event>> {
        lock(&self.history).clone()
    }

    pub(crate) fn dirs(&self) -> Vec<PathBuf> {
        lock(&self.dirs).clone()
    }

    pub(crate) fn moved(&self, slot: usize, dir: PathBuf) {
        lock(&self.dirs)[slot] = dir;
    }

    pub(crate) fn count(&self, what: &'static str) {
        *lock(&self.counts).entry(what).or_default() += 1;
    }

    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.counts).clone()
    }
}
