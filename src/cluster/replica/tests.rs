//! Tests of the replica: durability, key changes, backups and use with an engine.

use std::path::Path;
use std::sync::Arc;

use super::{Engine, Replica};
use crate::audit_file::{AuditKey, FileSink};
use crate::cluster::{
    Backup, Cluster, Command, Labels, NewSecret, NotDispatched, Request, TaskState, UnlockKeyTask,
};
use crate::error::{Error, Misuse, Result};
use crate::fs::{Fault, Loss, SimFs};
use crate::grant::{NodeProgress, Reference};
use crate::id::{NodeId, SecretId, ServiceId, TaskId};
use crate::key::{Identity, LockRecord, Protection, Reason, UnlockKey};
use crate::keyring::{Keyring, Location, LockPolicy, Opened, Protector};
use crate::secret::SecretKey;
use crate::store::{Options, Store};
use crate::time::Time;

mod backup;
mod catching_up;
mod duties;
mod engine;
mod faults;
mod growth;
mod keys;
mod leak;
mod salvage;
mod unaudited;
mod untrusted;
mod withdrawal;

const AUDIT: &str = "/audit.log";

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(byte)))
}

fn at(disk: &SimFs, dir: &str) -> Location {
    Location::on(Arc::new(disk.clone()), dir)
}

fn options<'a>() -> Options<'a> {
    Options::new("cluster").segment_size(16 << 10).prepare_ahead(false)
}

fn on(disk: &SimFs, store: Store) -> Result<Replica> {
    Replica::open_on(Arc::new(disk.clone()), store, AUDIT.into())
}

fn create(disk: &SimFs, protector: Protector) -> Result<Replica> {
    let keyring = Keyring::create(at(disk, "/keys"), &me(), protector, &[])?;
    on(disk, Store::create(at(disk, "/log"), &keyring, options())?)
}

/// Opens what is there with one of `keys`.
fn keyring(disk: &SimFs, keys: &[UnlockKey]) -> Result<Keyring> {
    unlock(Keyring::open(at(disk, "/keys"), &me(), LockPolicy::Any)?, keys)
}

fn unlock(opened: Opened, keys: &[UnlockKey]) -> Result<Keyring> {
    let mut locked = match opened {
        Opened::Unlocked(keyring) => return Ok(keyring),
        Opened::Locked(locked) => locked,
    };
    for key in keys {
        match locked.unlock(key) {
            Ok(keyring) => return Ok(keyring),
            Err(failed) => locked = failed.locked,
        }
    }
    Err(Error::WrongKey)
}

fn open(disk: &SimFs) -> Result<Replica> {
    let keyring = keyring(disk, &[key(1), key(2)])?;
    on(disk, Store::open(at(disk, "/log"), &keyring, options())?)
}

/// Returns the state after a request that reaches no log, audit file or key file.
fn after(mut state: Cluster, request: Request) -> Cluster {
    state.apply(state.applied() + 1, Command::new(Time::now(), "", request)).result.unwrap();
    state
}

/// Returns the request that sets or removes the recovery key.
fn set_recovery(state: &Cluster, card: Option<&crate::key::RecoveryCard>) -> Request {
    let lock = state.lock_record().unwrap();
    Request::set_lock(
        card.map_or_else(|| lock.without_recovery(), |it| lock.with_recovery(it)).unwrap(),
    )
}

fn secret(name: &str) -> SecretId {
    SecretId::new(name).unwrap()
}

fn add(replica: &Replica, name: &str) -> Result<()> {
    let key = replica.view().payload_key().unwrap();
    let request = key.create_secret(NewSecret::new(secret(name), name), name.as_bytes())?;
    assert_eq!(replica.propose("alice", request)?.result, Ok(()));
    Ok(())
}

/// Leaves the newest payload key in the log alone, as earlier releases did.
fn skip_snapshot(replica: &Replica) {
    Arc::make_mut(&mut replica.cluster_mut().notes).keyed = 0;
}

fn names(cluster: &Cluster) -> Vec<String> {
    cluster.secrets(&Default::default()).into_iter().map(|secret| secret.name).collect()
}

/// The actions in the audit file, with the index of each.
fn lines(disk: &SimFs) -> Vec<(String, u64)> {
    let text = String::from_utf8(disk.read_file(Path::new(AUDIT)).unwrap()).unwrap();
    let field = |line: &str, name: &str| {
        let after = line.split_once(&format!("\"{name}\":")).map(|(_, after)| after);
        after.map(|after| after.split([',', '}']).next().unwrap().trim_matches('"').to_owned())
    };
    let line = |line: &str| {
        let index = field(line, "index").map_or(0, |index| index.parse().unwrap());
        (field(line, "action").unwrap(), index)
    };
    text.lines().map(line).collect()
}

/// A first start, some commands and a removal, with a power cut at every operation of the disk: nothing
/// acknowledged is lost, and every entry has its event once.
#[test]
fn no_power_cut_loses_a_command_or_an_event() {
    let work = |disk: &SimFs, done: &mut Vec<String>| -> Result<()> {
        let replica = create(disk, Protector::unlock_key(&key(1)))?;
        for name in ["a", "b"] {
            add(&replica, name)?;
            done.push(name.to_owned());
        }
        replica.close()
    };
    let whole = SimFs::new();
    work(&whole, &mut Vec::new()).unwrap();
    let (mut opened, mut unmade) = (0, 0);
    for cut in 0..whole.operations() {
        let (disk, mut done) = (SimFs::new(), Vec::new());
        disk.cut_at(cut);
        work(&disk, &mut done).unwrap_err();
        for loss in [Loss::Dropped, Loss::Kept] {
            let disk = disk.after_power_cut(loss, cut);
            let replica = match open(&disk) {
                Ok(replica) => replica,
                // Before the store was complete.
                Err(error) => {
                    assert!(done.is_empty(), "cut {cut}: {error}");
                    unmade += 1;
                    continue;
                }
            };
            opened += 1;
            let found = names(&replica.view());
            assert!(found.starts_with(&done), "cut {cut}: {found:?}, not {done:?}");
            add(&replica, "c").unwrap();
            replica.close().unwrap();
            let mut created = lines(&disk);
            created.retain(|(action, _)| action == "secret.create");
            assert_eq!(created.len(), found.len() + 1, "cut {cut}: {created:?}");
            assert!(created.is_sorted_by_key(|(_, index)| *index), "cut {cut}: {created:?}");
        }
    }
    assert!(opened > 2 * unmade, "{opened} opened, {unmade} were never made");
}

/// If an event of a durable entry cannot be written, the entry still counts, and nothing follows until the event is
/// recorded.
#[test]
fn an_event_that_cannot_be_written_stops_the_replica() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::none()).unwrap();
    skip_snapshot(&replica);
    let before = disk.operations();
    add(&replica, "a").unwrap();
    let each = disk.operations() - before;
    // The last operations of a command are those of the audit file.
    disk.fail_at(each - 2, std::io::ErrorKind::Other);
    assert!(add(&replica, "b").is_err());
    assert!(matches!(add(&replica, "c"), Err(Error::Poisoned)));
    assert_eq!(names(&replica.view()), ["a", "b"]);
    drop(replica);
    let replica = open(&disk).unwrap();
    assert_eq!(names(&replica.view()), ["a", "b"]);
    let created = lines(&disk).iter().filter(|(action, _)| action == "secret.create").count();
    assert_eq!(created, 2);
}

#[test]
fn a_restart_of_the_audit_file_names_the_node() {
    let disk = SimFs::new();
    drop(create(&disk, Protector::none()).unwrap());
    let keyring = keyring(&disk, &[]).unwrap();
    drop(super::audit::restart(Arc::new(disk.clone()), &keyring, AUDIT.into(), "alice").unwrap());
    let text = String::from_utf8(disk.read_file(Path::new(AUDIT)).unwrap()).unwrap();
    let first: serde_json::Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    assert_eq!(first["action"], "audit.restart");
    assert_eq!(first["node"], "m1");
}

#[test]
fn an_older_log_beside_the_audit_file_is_refused() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::none()).unwrap();
    add(&replica, "a").unwrap();
    drop(replica);
    let old: Vec<_> = disk.paths().into_iter().filter(|path| !path.starts_with(AUDIT)).collect();
    let old: Vec<_> = old.iter().filter_map(|path| Some((path, disk.read_file(path)?))).collect();
    let replica = open(&disk).unwrap();
    replica.propose("eve", Request::RemoveSecret { secret: secret("a") }).unwrap().result.unwrap();
    drop(replica);
    for path in disk.paths() {
        if path != Path::new(AUDIT) && !path.to_string_lossy().starts_with(AUDIT) {
            disk.write_file(&path, b"").unwrap();
        }
    }
    old.iter()
        .filter(|(path, _)| !path.to_string_lossy().starts_with(AUDIT))
        .for_each(|(path, bytes)| disk.write_file(path, bytes).unwrap());
    let refused = open(&disk).unwrap_err();
    assert!(matches!(refused, Error::RolledBack { what: "log", .. }), "{refused}");
}

#[test]
fn what_is_beyond_the_bounds_does_not_reach_the_log() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::none()).unwrap();
    let (last, who) = (replica.store().state().last, "x".repeat(1 << 20));
    let outcome = replica.propose(&who, Request::RemoveSecret { secret: secret("a") }).unwrap();
    assert!(outcome.result.is_err());
    assert_eq!(replica.store().state().last, last);
    assert_eq!(lines(&disk).last().unwrap(), &("refuse".to_owned(), 0));
    drop(replica);
    open(&disk).unwrap();
}

/// A record that no node reads would keep the log from opening.
#[test]
fn a_lock_record_of_the_last_version_does_not_reach_the_log() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::none()).unwrap();
    for version in [u64::MAX, u64::MAX - 1, 1 << 40] {
        let request = Request::set_lock(LockRecord::locked(version, &key(1)));
        assert!(replica.propose("alice", request).unwrap().result.is_err(), "{version}");
    }
    drop(replica);
    add(&open(&disk).unwrap(), "s1").unwrap();
}

#[test]
fn a_long_log_gives_way_to_a_snapshot() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::none()).unwrap();
    for n in 0..1100 {
        let node = NodeId::new(&format!("n{}", n % 7)).unwrap();
        let request = Request::PutNode { node, labels: Labels::new(), card: None };
        replica.propose("", request).unwrap().result.unwrap();
    }
    let state = replica.store().state();
    assert!(state.purged.index >= 1000, "{state:?}");
    let before = replica.view().encode();
    drop(replica);
    assert_eq!(open(&disk).unwrap().view().encode().expose(), before.expose());
}

/// One secret that is rotated again and again.
#[test]
fn a_log_of_large_payloads_does_too() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::none()).unwrap();
    add(&replica, "s").unwrap();
    let key = replica.view().payload_key().unwrap();
    let secret = SecretId::new("s").unwrap();
    for number in 2..=30 {
        let request = key.add_version(&secret, number, &[7; 400_000], true).unwrap();
        replica.propose("", request).unwrap().result.unwrap();
        let request = Request::RemoveVersion { secret: secret.clone(), number: number - 1 };
        replica.propose("", request).unwrap().result.unwrap();
    }
    let (log, snapshot) = replica.store().sizes().unwrap();
    assert!(log < 5 << 20 && snapshot < 1 << 20, "{log} {snapshot}");
}

/// A node that runs a task with the secret `a`.
fn assign(replica: &Replica) -> NodeId {
    let (node, service) = (NodeId::new("w1").unwrap(), ServiceId::new("v1").unwrap());
    let requests = [
        Request::PutNode { node: node.clone(), labels: Labels::new(), card: None },
        Request::CreateService {
            service: service.clone(),
            name: "web".to_owned(),
            labels: Labels::new(),
            references: vec![Reference::new(secret("a"), "a").unwrap()],
        },
        Request::CreateTask {
            task: TaskId::new("t1").unwrap(),
            service,
            node: Some(node.clone()),
            state: TaskState::Assigned,
        },
    ];
    for request in requests {
        replica.propose("alice", request).unwrap().result.unwrap();
    }
    node
}

#[test]
fn a_backup_becomes_a_cluster_that_nodes_follow() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::unlock_key(&key(1))).unwrap();
    add(&replica, "a").unwrap();
    let node = assign(&replica);
    let path = Path::new("/backup");
    let protector = Protector::lock_record(&replica.keyring().lock_record());
    let saved = replica.view();
    Backup::write_on(&disk, path, &saved, &me(), protector).unwrap();
    // What the node has seen since is later than the backup.
    replica
        .propose("alice", Request::RemoveTask { task: TaskId::new("t1").unwrap() })
        .unwrap()
        .result
        .unwrap();
    let (seen, _) = replica.dispatch(&node, &NodeProgress::default()).unwrap();
    assert!(seen.changes.is_empty());
    let mut shown =
        NodeProgress { seen: Some(seen.position), holds: true, ..NodeProgress::default() };

    let state = Backup::open_on(&disk, path).unwrap().unlock(&key(1)).unwrap();
    assert_eq!(state.encode().expose(), saved.encode().expose());
    let new = SimFs::new();
    let me = Identity::new("prod-2", "m9").unwrap();
    let protector = Protector::lock_record(state.lock_record().unwrap());
    let keyring = Keyring::create(at(&new, "/keys"), &me, protector, &[]).unwrap();
    let store = Store::create(at(&new, "/log"), &keyring, options()).unwrap();
    let store = Replica::take_up(store, &state).unwrap();
    let restored = on(&new, store).unwrap();
    assert!(restored.view().applied() > state.applied());
    let (again, _) = restored.dispatch(&node, &shown).unwrap();
    assert!(again.position.incarnation.number() > seen.position.incarnation.number());
    assert_eq!(again.changes.len(), 2, "the payload and the task");
    // The node has moved on: the old cluster does not get it back.
    shown.seen = Some(again.position);
    assert!(matches!(replica.dispatch(&node, &shown), Err(NotDispatched::Behind)));

    let full = Replica::take_up(restored.store().clone(), &state);
    assert!(matches!(full, Err(Error::Misuse(Misuse::State(_)))));
}

/// Proposes each manager's due requests and applies them on all managers, as an engine would.
fn settle(managers: &[Replica<Engine>], index: &mut u64) {
    for manager in managers {
        while let (Some(request), _) = manager.due(true).unwrap() {
            *index += 1;
            let command = Command::new(Time::from_seconds(1), "", request).encode();
            for replica in managers {
                assert_eq!(replica.apply(*index, command.expose()).unwrap().result, Ok(()));
                replica.follow_lock().unwrap();
            }
        }
    }
}

#[test]
fn an_interrupted_restart_of_the_audit_file_is_finished_by_the_next() {
    let base = SimFs::new();
    let replica = create(&base, Protector::unlock_key(&key(1))).unwrap();
    add(&replica, "a").unwrap();
    replica.close().unwrap();
    base.write_file(Path::new(AUDIT), b"junk").unwrap();
    let store = |disk: &SimFs| {
        Store::open(at(disk, "/log"), &keyring(disk, &[key(1)]).unwrap(), options()).unwrap()
    };
    let restart = |store| Replica::restart_audit(store, AUDIT, "alice").map(drop);
    let whole = base.after_kill();
    let (opened, from) = (store(&whole), whole.operations());
    restart(opened).unwrap();
    for n in 0..whole.operations() - from {
        for fault in [Fault::CrashAmid, Fault::Full] {
            let disk = base.after_kill();
            let opened = store(&disk);
            disk.inject(n, fault);
            let restarted = restart(opened);
            for left in [disk.after_kill(), disk.after_power_cut(Loss::Dropped, 0)] {
                if restarted.is_err() {
                    restart(store(&left)).unwrap_or_else(|e| panic!("{fault:?} at {n}: {e}"));
                }
                let replica = open(&left).unwrap_or_else(|e| panic!("{fault:?} at {n}: {e}"));
                assert_eq!(names(&replica.view()), ["a"]);
            }
        }
    }
}
