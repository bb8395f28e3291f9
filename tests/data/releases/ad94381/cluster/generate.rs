//! Built against ad94381. `history` writes commands and their outcomes; the other modes change a data directory in ways
//! that its command could not.

use std::path::Path;
use std::sync::Arc;

use nodeseal::audit::{Event, Sink};
use nodeseal::cluster::*;
use nodeseal::grant::*;
use nodeseal::keyring::Inspection;
use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, Options};
use nodeseal::{Keyring, LockPolicy, LockRecord, Opened, Store, UnlockKey};

struct Ignore;
impl Sink for Ignore {
    fn record(&self, _: &Event) -> nodeseal::Result<()> {
        Ok(())
    }
}

fn key(file: &str) -> UnlockKey {
    UnlockKey::from_text(std::fs::read_to_string(file).unwrap().trim()).unwrap()
}

fn new_key(file: &str) -> UnlockKey {
    let key = UnlockKey::generate().unwrap();
    std::fs::write(file, key.to_text().as_bytes()).unwrap();
    key
}

fn main() {
    let args: Vec<String> = std::env::args().collect();
    if args[1] == "history" {
        return history();
    }
    let (dir, key_file) = (Path::new(&args[2]), format!("{}.key", args[2]));
    let me = Inspection::read(dir.join("keys/node.keys")).unwrap().identity;
    let keyring = match Keyring::open(dir.join("keys"), &me, LockPolicy::Any).unwrap() {
        Opened::Unlocked(keyring) => keyring,
        Opened::Locked(locked) => locked.unlock(&key(&key_file)).map_err(|e| e.error).unwrap(),
    };
    let store = Store::open(dir.join("log"), &keyring, Options::new("cluster")).unwrap();
    let mut cluster = Cluster::new();
    let replay = |id: LogId, entry: &[u8]| {
        Command::decode(entry).map(|it| drop(cluster.apply(id.index, it)))
    };
    store.read(1.., replay).unwrap();
    let propose = |cluster: &mut Cluster, request| {
        let command = Command { at: Time::now(), by: "library".into(), request };
        let (id, mut change) =
            (LogId::new(store.state().last.index + 1, Era::term(1)), Change::new());
        change.push(id, |out| out.extend_from_slice(command.encode().expose())).unwrap();
        change.committed(id);
        store.apply(change).unwrap();
        cluster.apply(id.index, command).result.unwrap();
    };
    let record = match &*args[1] {
        "unlocking" => LockRecord::off(1),
        "behind" => LockRecord::locked(1, &UnlockKey::generate().unwrap()),
        _ => LockRecord::locked(1, &new_key(&key_file)),
    };
    let record = Arc::new(record);
    propose(&mut cluster, Request::SetLock { record: record.clone(), rotation: false });
    if args[1] != "behind" {
        keyring.reconcile(&record).unwrap();
    }
    if args[1] == "rotating" {
        let request = cluster.new_payload_key(false).unwrap();
        propose(&mut cluster, request);
        let Found::One(db) = cluster.find_secret("db") else { panic!() };
        let payload =
            cluster.payload_key().unwrap().seal(&db.id, db.next, b"under the new key").unwrap();
        propose(
            &mut cluster,
            Request::AddVersion { secret: db.id.clone(), number: db.next, payload, current: true },
        );
        let dates = Dates { expires: Some(Time::from_seconds(4_000_000_000)), rotate_by: None };
        let version = cluster.secret(&db.id).unwrap().index;
        propose(
            &mut cluster,
            Request::UpdateSecret { secret: db.id, version, change: SecretChange::Dates(dates) },
        );
    }
}

struct Dice(u64);
impl Dice {
    fn below(&mut self, n: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (self.0 >> 33) % n
    }

    fn labels(&mut self) -> Labels {
        match self.below(40) {
            0 => [(String::new(), "x".into())].into(),
            1 => [("long".into(), "x".repeat(65536))].into(),
            2..14 => Labels::new(),
            _ => [("zone".into(), "a".into())].into(),
        }
    }

    fn required(&mut self) -> Required {
        match self.below(12) {
            0 => [(String::new(), None)].into(),
            1..4 => [("zone".into(), Some("a".into()))].into(),
            _ => Required::new(),
        }
    }

    fn references(&mut self, cluster: &Cluster) -> Vec<Reference> {
        let mut all = Vec::new();
        for secret in cluster.secrets(&Filter::default()) {
            if self.below(4) == 0 {
                let mut one = Reference::new(secret.id, &secret.name).unwrap();
                match self.below(8) {
                    0 => one.follow = Follow::Pinned(1 + self.below(secret.next)),
                    1 => one.target = Target::new("..data").unwrap(),
                    2 => one.target = Target::new(&["d"; 40].join("/")).unwrap(),
                    _ => {}
                }
                all.push(one);
            }
        }
        all
    }
}

/// Writes lines of `ok HEX` or `refused HEX` for commands, and `state HEX` after each 300.
fn history() {
    let (mut cluster, mut dice, unlock) = (Cluster::new(), Dice(1), new_key("history.key"));
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    for index in 1..=1500 {
        let d = &mut dice;
        let secret = SecretId::new(&format!("s{}", d.below(8))).unwrap();
        let service = ServiceId::new(&format!("v{}", d.below(4))).unwrap();
        let task = TaskId::new(&format!("t{}", d.below(6))).unwrap();
        let node = NodeId::new(&format!("n{}", d.below(3))).unwrap();
        let version =
            cluster.service(&service).map_or(0, |it| it.index) + u64::from(d.below(10) == 0);
        let (at, next) = cluster.secret(&secret).map_or((0, 1), |it| (it.index, it.next));
        let seal = |number, bound| {
            cluster
                .payload_key()
                .unwrap()
                .seal(&secret, bound, format!("{secret}/{number}").as_bytes())
                .unwrap()
        };
        let selector = Selector { services: d.required(), nodes: d.required() };
        let referrer =
            Referrer { kind: ["volume", "volume", ""][d.below(3) as usize].into(), id: "r".into() };
        let request = match if index == 1 { 0 } else { d.below(36) } {
            0 => cluster.new_payload_key(d.below(2) == 0).unwrap(),
            1 | 2 => {
                let (name, payload) = (format!("name{}", d.below(10)), seal(1, 1));
                let dates = Dates { expires: None, rotate_by: Some(Time::from_seconds(index)) };
                Request::CreateSecret {
                    secret,
                    name,
                    labels: d.labels(),
                    internal: false,
                    dates,
                    selector,
                    payload,
                }
            }
            3..6 => Request::UpdateSecret {
                secret,
                version: at,
                change: SecretChange::Selector(selector),
            },
            6 => Request::UpdateSecret {
                secret,
                version: at,
                change: SecretChange::Labels(d.labels()),
            },
            7 => Request::UpdateSecret {
                secret,
                version: at,
                change: SecretChange::Current(d.below(next)),
            },
            8 | 9 => Request::AddVersion {
                payload: seal(next, next),
                secret,
                number: next,
                current: d.below(3) > 0,
            },
            10 => Request::RemoveVersion { secret, number: d.below(next) },
            11 => Request::RemoveSecret { secret },
            12 | 13 => {
                let name = service.to_string();
                Request::CreateService {
                    service,
                    name,
                    labels: d.labels(),
                    references: d.references(&cluster),
                }
            }
            14 => Request::UpdateService {
                service,
                version,
                labels: d.labels(),
                references: d.references(&cluster),
            },
            15 | 16 => {
                let (labels, references) = cluster
                    .service(&service)
                    .map(|it| (it.labels, it.references))
                    .unwrap_or_default();
                Request::UpdateService { service, version, labels, references }
            }
            17 | 18 => Request::RollbackService { service, version },
            19 => Request::RemoveService { service },
            20..23 => {
                Request::CreateTask { task, service, node: Some(node), state: TaskState::Assigned }
            }
            23 => Request::UpdateTask {
                task,
                node: None,
                state: [TaskState::Running, TaskState::Failed][d.below(2) as usize],
            },
            24..27 => Request::RefreshTask { task },
            27 => Request::RemoveTask { task },
            28 | 29 => Request::PutNode {
                node,
                labels: d.labels(),
                public_key: Some(NodeKey::generate().unwrap().public()),
            },
            30 => Request::ReportKeys {
                node,
                report: KeyReport { epoch: index, ..KeyReport::default() },
            },
            31 => Request::RemoveNode { node },
            32 => Request::PutReferrer {
                referrer,
                secrets: vec![secret; [1, 1025][d.below(2) as usize]],
            },
            33 => Request::RemoveReferrer { referrer },
            34 => {
                let version = index / 100;
                let record = if version == 3 {
                    LockRecord::off(version)
                } else {
                    LockRecord::locked(version, &unlock)
                };
                Request::SetLock { record: Arc::new(record), rotation: d.below(2) == 0 }
            }
            _ => cluster
                .reseal(Time::now(), "", &Ignore)
                .unwrap()
                .unwrap_or(Request::RemoveTask { task }),
        };
        // The last command adds a payload that is bound to another version.
        let request = match cluster.secrets(&Filter::default()).pop().filter(|_| index == 1500) {
            Some(it) => {
                let payload = cluster.payload_key().unwrap().seal(&it.id, 0, b"astray").unwrap();
                Request::AddVersion { secret: it.id, number: it.next, payload, current: false }
            }
            None => request,
        };
        let by = "b".repeat(if dice.below(20) == 0 { 300 } else { 1 });
        let command = Command { at: Time::from_seconds(index), by, request };
        let bytes = hex(command.encode().expose());
        println!(
            "{} {bytes}",
            if cluster.apply(index, command).result.is_ok() { "ok" } else { "refused" }
        );
        if index % 300 == 0 {
            println!("state {}", hex(cluster.encode().expose()));
        }
    }
}
