//! The life of a single manager on a disk with faults: its key file, store and audit file together.
//!
//! After a restart the cluster is as the last step left it or, if that step failed, possibly as it was before.
#![no_main]

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use nodeseal::cluster::{Cluster, Filter, NewSecret, Replica, Request};
use nodeseal::fs::{Loss, SimFs};
use nodeseal::fuzzing::{compact_replica, open_replica};
use nodeseal::id::SecretId;
use nodeseal::store::Options;
use nodeseal::time::Time;
use nodeseal::{LockRecord, Reason, Result, Store};
use nodeseal_fuzz::Ignore;
use nodeseal_fuzz::step::Step;
use nodeseal_fuzz::unlock::{Keys, NO_KEY, at, create, key};

/// Too few to reach the limit on payload keys.
const STEPS: usize = 14;
const LOG: &str = "/log";
const AUDIT: &str = "/audit";

/// A manager after its first start.
static DISK: LazyLock<SimFs> = LazyLock::new(|| {
    let disk = SimFs::new();
    let keyring = create(&disk, NO_KEY);
    let store = Store::create(at(&disk, LOG), &keyring, options()).expect("a new store");
    drop(open_replica(&disk, store, AUDIT).expect("a new cluster"));
    disk
});

fn options<'a>() -> Options<'a> {
    Options::new("cluster").segment_size(16 << 10).prepare_ahead(false)
}

/// The state that the operator asked for.
#[derive(Debug, Clone, Default)]
struct Facts {
    /// The current version of each secret.
    secrets: BTreeMap<String, u64>,
    /// The version of the lock record, which is also the number of the key that it introduces.
    version: u8,
    /// The current unlock key and the pending one, as far as they exist.
    keys: Vec<u8>,
}

impl Facts {
    fn describe(&self, cluster: &Cluster) -> bool {
        cluster.lock_record().map_or(0, |record| record.version()) == u64::from(self.version)
            && cluster.secrets(&Filter::default()).len() == self.secrets.len()
            && self.secrets.iter().all(|(name, n)| {
                cluster
                    .has_payload(&id(name), &payload(name, *n), Time::now(), "fuzz", &Ignore)
                    .unwrap()
            })
    }
}

fn id(name: &str) -> SecretId {
    SecretId::new(name).expect("a valid id")
}

fn payload(name: &str, version: u64) -> Vec<u8> {
    format!("version {version} of {name}").into_bytes()
}

struct Node {
    disk: SimFs,
    replica: Option<Replica>,
    keys: Keys,
    /// Changed before each request, whatever becomes of it.
    facts: Facts,
}

impl Node {
    fn replica(&self) -> &Replica {
        self.replica.as_ref().expect("the node runs")
    }

    /// Takes a step, unless it does not apply to the state. `fresh` is an unused name.
    fn act(&mut self, Step { action, argument, .. }: Step, fresh: &str) -> Result<()> {
        let view = self.replica().view();
        let chosen = self.facts.secrets.keys().cycle().nth(usize::from(argument % 8)).cloned();
        let lock = || view.lock_record().expect("the cluster is locked");
        let (keys, next) = (self.facts.keys.clone(), self.facts.version + 1);
        match (action % 12, chosen, keys.as_slice()) {
            (0, _, _) => {
                self.facts.secrets.insert(fresh.to_owned(), 1);
                self.create(fresh)
            }
            (1, Some(name), _) => {
                let version = self.facts.secrets[&name] + 1;
                self.facts.secrets.insert(name.clone(), version);
                let sealer = view.payload_key().expect("a payload key");
                self.propose(sealer.add_version(
                    &id(&name),
                    version,
                    &payload(&name, version),
                    true,
                )?)
            }
            (2, Some(name), _) => {
                self.facts.secrets.remove(&name);
                self.propose(Request::remove_secret(id(&name)))
            }
            (3, _, _) => self.propose(view.new_payload_key(argument % 2 == 1)?),
            (4, _, []) => self.lock(LockRecord::locked(u64::from(next), &key(next)), &[next]),
            (4, _, _) if argument % 2 == 0 => self.lock(lock().with_key(&key(next))?, &[next]),
            (4, _, _) => self.lock(lock().with_key(&key(next))?.with_leak(), &[next]),
            (5, _, &[current, ..]) => self.lock(lock().with_pending(&key(next))?, &[current, next]),
            (6, _, &[current, _]) if argument % 2 == 0 => self.lock(lock().withdraw()?, &[current]),
            (6, _, &[_, pending]) => self.lock(lock().confirm()?, &[pending]),
            (7, _, [_, ..]) => self.lock(lock().turned_off()?, &[]),
            (8, _, _) => self.replica().keyring().rotate_dek(Reason::Requested).map(drop),
            (9, _, _) => self.maintain(),
            (10, _, _) => compact_replica(self.replica()),
            (11, _, _) => {
                self.replica.take().expect("the node runs").close()?;
                self.start()
            }
            _ => Ok(()),
        }
    }

    fn propose(&self, request: Request) -> Result<()> {
        self.replica().propose("alice", request).map(|outcome| assert_eq!(outcome.result, Ok(())))
    }

    fn create(&self, name: &str) -> Result<()> {
        let sealer = self.replica().view().payload_key().expect("a payload key");
        self.propose(sealer.create_secret(NewSecret::new(id(name), name), &payload(name, 1))?)
    }

    fn lock(&mut self, record: LockRecord, keys: &[u8]) -> Result<()> {
        self.facts.version += 1;
        self.facts.keys = keys.to_vec();
        self.keys.possible.push(keys.last().copied().unwrap_or(NO_KEY));
        self.propose(Request::set_lock(record))?;
        self.settle_keys();
        Ok(())
    }

    fn settle_keys(&mut self) {
        // After autolock is turned off, the key file stays locked until the log is re-sealed.
        if !self.facts.keys.is_empty() {
            self.keys.settle(&self.facts.keys);
        }
    }

    fn maintain(&self) -> Result<()> {
        // Without the pauses of the default rate.
        self.replica().store().rotation().rate(u64::MAX).run(|_| ControlFlow::Continue(()))?;
        self.replica().maintain()?.pop().map_or(Ok(()), |unopened| Err(unopened.error))
    }

    fn start(&mut self) -> Result<()> {
        self.replica = None;
        let (keyring, _) = self.keys.open(&self.disk)?;
        let store = Store::open(at(&self.disk, LOG), &keyring, options())?;
        self.replica = Some(open_replica(&self.disk, store, AUDIT)?);
        Ok(())
    }

    /// Starts on `disk`, which must hold one of the `possible` states. No later fault may take that one back.
    fn recover(&mut self, disk: SimFs, possible: &[Facts]) {
        self.disk = disk;
        self.start().expect("the node starts again");
        let view = self.replica().view();
        let found = possible.iter().find(|facts| facts.describe(&view));
        self.facts = found.unwrap_or_else(|| panic!("{view:?} is none of {possible:?}")).clone();
        self.settle_keys();
        let audited = audited(&self.disk);
        assert!(audited.iter().eq(self.facts.secrets.keys()), "{audited:?}, {:?}", self.facts);
    }
}

/// Returns the secrets that exist according to the audit file, which must have each event once.
fn audited(disk: &SimFs) -> BTreeSet<String> {
    let bytes = disk.read_file(Path::new(AUDIT)).expect("an audit file");
    let mut secrets = BTreeSet::new();
    for line in String::from_utf8(bytes).expect("UTF-8").lines() {
        let event: serde_json::Value = serde_json::from_str(line).expect("JSON");
        let name = || event["secret"].as_str().expect("an id").to_owned();
        match event["action"].as_str() {
            Some("secret.create") => assert!(secrets.insert(name()), "{line}"),
            Some("secret.remove") => assert!(secrets.remove(&name()), "{line}"),
            _ => {}
        }
    }
    secrets
}

fuzz_target!(|data: &[u8]| {
    let (disk, keys) = (DISK.after_kill(), Keys::new(NO_KEY));
    let mut node = Node { disk, replica: None, keys, facts: Facts::default() };
    node.start().expect("a new node starts");
    for (n, step) in Step::all(data).take(STEPS).enumerate() {
        let before = node.facts.clone();
        // A request about a secret takes far fewer operations than a change of the keys.
        step.inject(&node.disk, if step.action % 12 < 4 { 32 } else { 512 });
        let acknowledged = step.acknowledged(node.act(step, &format!("s{n}")));
        if step.fault.is_none() {
            assert!(node.facts.describe(&node.replica().view()), "{step:?}: {:?}", node.facts);
            continue;
        }
        let mut without = vec![node.facts.clone()];
        without.extend((!acknowledged).then_some(before));
        // A daemon continues after an error.
        let later = format!("later{n}");
        let mut possible = without.clone();
        for facts in &mut possible {
            facts.secrets.insert(later.clone(), 1);
        }
        if node.replica.is_none() || step.argument >= 0x80 || node.create(&later).is_err() {
            possible.extend(without);
        }
        let disk = step.survivor(&node.disk);
        node.recover(disk, &possible);
    }
    let (disk, facts) = (node.disk.after_power_cut(Loss::Dropped, 0), node.facts.clone());
    node.recover(disk, &[facts]);
});
