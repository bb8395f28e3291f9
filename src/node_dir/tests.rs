//! A node on a simulated disk, with a provider and an anchor that tests can break.

mod age;
mod files;
mod health;
mod making;
mod metrics;
mod providers;
mod starts;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::Instant;

use super::*;
use crate::fs::SimFs;
use crate::key::{DekId, UnlockKey};
use crate::seal::{Era, LogId};
use crate::secret::SecretKey;
use crate::store::Change;

const FAST: Duration = Duration::from_millis(5);
const LONG: Duration = Duration::from_secs(60);
const KEY_FILE: &str = "/node/keys/node.keys";

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(byte)))
}

#[track_caller]
fn until(holds: impl Fn() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < LONG, "it never came true");
        thread::sleep(FAST);
    }
}

/// Its blob is the secret itself.
#[derive(Default)]
struct Device {
    on_boot: bool,
    is_stale: AtomicBool,
    error: Mutex<Option<fn() -> WayError>>,
    /// `wrap` alone has an outage.
    cannot_wrap: AtomicBool,
    refuses_enrollment: AtomicBool,
    /// A test holds it to make calls hang.
    gate: Mutex<()>,
    calls: AtomicU64,
    wraps: AtomicU64,
}

impl Device {
    fn fail(&self, error: Option<fn() -> WayError>) {
        *self.error.lock().unwrap() = error;
    }

    fn hang(&self) -> MutexGuard<'_, ()> {
        self.gate.lock().unwrap()
    }
}

impl Provider for Device {
    fn wrap(&self, _: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        if self.cannot_wrap.load(SeqCst) {
            return Err(down());
        }
        self.wraps.fetch_add(1, SeqCst);
        Ok(secret.expose().to_vec())
    }

    fn unwrap(&self, _: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        self.calls.fetch_add(1, SeqCst);
        drop(self.gate.lock());
        let error = self.error.lock().ok().and_then(|error| *error);
        error.map_or_else(|| Ok(SecretKey::init(|it| it.copy_from_slice(blob))), |it| Err(it()))
    }

    fn is_stale(&self, _: &[u8]) -> bool {
        self.is_stale.load(SeqCst)
    }

    fn check_enrollment(&self) -> Result<(), WayError> {
        if self.refuses_enrollment.load(SeqCst) {
            Err(WayError::Refused("no".into()))
        } else {
            Ok(())
        }
    }

    fn depends_on_boot(&self) -> bool {
        self.on_boot
    }
}

fn down() -> WayError {
    WayError::Gone("it is down".into())
}

#[derive(Default)]
struct Counter {
    wears_out: bool,
    epoch: AtomicU64,
    calls: AtomicU64,
    is_broken: AtomicBool,
}

impl Anchor for Counter {
    fn epoch(&self) -> Result<u64, WayError> {
        self.calls.fetch_add(1, SeqCst);
        Ok(self.epoch.load(SeqCst))
    }

    fn raise(&self, epoch: u64) -> Result<(), WayError> {
        self.calls.fetch_add(1, SeqCst);
        if self.is_broken.load(SeqCst) {
            return Err(down());
        }
        self.epoch.fetch_max(epoch, SeqCst);
        Ok(())
    }

    fn wears_out(&self) -> bool {
        self.wears_out
    }
}

struct Machine {
    disk: SimFs,
    device: Arc<Device>,
    counter: Arc<Counter>,
    alerts: (Sender<Alert>, Receiver<Alert>),
}

impl Machine {
    fn empty() -> Self {
        Self::on(SimFs::new())
    }

    fn on(disk: SimFs) -> Self {
        Self { disk, device: Arc::default(), counter: Arc::default(), alerts: channel() }
    }

    /// Makes the node under `key(1)`, and enrolls its provider.
    fn made(self) -> Self {
        let store = self.dir().create(Protector::unlock_key(&key(1)), &[]).unwrap();
        self.dir().enroll(store.keyring(), "it").unwrap();
        self
    }

    fn bare(&self) -> NodeDir {
        let (at, alerts) =
            (Location::on(Arc::new(self.disk.clone()), "/node"), self.alerts.0.clone());
        let me = Identity::new("prod", "m1").unwrap();
        let dir = NodeDir::new(at, me, move |alert| drop(alerts.send(alert)));
        dir.log("raft", || Options::new("raft").segment_size(4096))
    }

    fn dir(&self) -> NodeDir {
        let counter = Arc::clone(&self.counter);
        self.bare().provider("it", self.device.clone()).anchor(move |_| Ok(counter.clone()))
    }

    /// Returns the directory, with a day that passes in half a second.
    fn fast(&self) -> NodeDir {
        NodeDir { tick: FAST, ..self.dir() }
    }

    fn alerted(&self) -> Vec<Alert> {
        self.alerts.1.try_iter().collect()
    }

    fn next_alert(&self) -> Alert {
        self.alerts.1.recv_timeout(LONG).unwrap()
    }

    fn files(&self) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
        let read = |path: PathBuf| (path.clone(), self.disk.read_file(&path));
        self.disk.paths().into_iter().map(read).collect()
    }
}

fn start(dir: &NodeDir, typed: Option<u8>) -> Result<Store, WayError> {
    Ok(dir.open(&dir.unlock(typed.map(|byte| Way::key(key(byte))), || false)?)?)
}

/// Appends entries of 1 KiB, each filled with its index.
fn append(store: &Store, count: u64) {
    for index in (store.state().last.index + 1..).take(count.try_into().unwrap()) {
        let mut change = Change::new();
        let fill = index.to_le_bytes().repeat(128);
        change.push(LogId::new(index, Era::term(1)), |out| out.extend_from_slice(&fill)).unwrap();
        store.apply(change).unwrap();
    }
}

#[track_caller]
fn assert_entries(store: &Store, count: u64) {
    assert_eq!(store.state().last.index, count);
    for index in 1..=count {
        assert_eq!(
            store.entry(index).unwrap().unwrap().1.expose(),
            index.to_le_bytes().repeat(128)
        );
    }
}

fn deks(keyring: &Keyring) -> Vec<DekId> {
    keyring.status().deks.iter().map(|dek| dek.id).collect()
}

/// Declares a leak of `key(1)`, and changes to `key(2)`.
fn leak(keyring: &Keyring) {
    let record = keyring.lock_record().with_key(&key(2)).unwrap().with_leak();
    let _ = keyring.reconcile(&record).unwrap();
}

/// Returns the value of the sample that has this name, and this value of its label if there is one.
fn value(dir: &NodeDir, name: &str, label: &str) -> Option<f64> {
    let health = dir.health();
    let mut named = health.samples().filter(|it| it.0.strip_prefix("nodeseal_") == Some(name));
    named.find(|(_, labels, _)| labels.first().map_or("", |it| it.1) == label).map(|it| it.2)
}
