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

mod catching_up;
mod faults;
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

fn secret(name: &str) -> SecretId {
    SecretId::new(name).unwrap()
}

fn add(replica: &Replica, name: &str) -> Result<()> {
    let key = replica.view().payload_key().unwrap();
    let request = key.create_secret(NewSecret::new(secret(name), name), name.as_bytes())?;
    assert_eq!(replica.propose("alice", request)?.result, Ok(()));
    Ok(())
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

/// Lock, change of the key with a confirmation, and no lock again: the key file follows, and at the end of
/// each step nothing exposed is left.
#[test]
fn the_keys_follow_the_cluster() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::none()).unwrap();
    add(&replica, "a").unwrap();
    let lock = |record: LockRecord| {
        let request = Request::SetLock { record: Arc::new(record), rotation: false };
        replica.propose("alice", request).unwrap().result.unwrap();
        replica.maintain().unwrap();
    };
    let record = |replica: &Replica| Arc::clone(replica.view().lock_record().unwrap());
    lock(LockRecord::locked(1, &key(1)));
    assert_eq!(replica.keyring().status().protection, Protection::Locked);
    // The first payload key was stored in a log that anyone could read.
    let keys = replica.view().payload_keys();
    assert_eq!((keys.len(), keys[0].version, keys[0].exposed), (1, 2, false));
    // The record itself is in what was sealed before.
    assert_eq!(replica.view().unlock_key_task(), Some(UnlockKeyTask::Change));
    lock(record(&replica).with_pending(&key(2)).unwrap());
    assert_eq!(replica.view().unlock_key_task(), Some(UnlockKeyTask::Confirm));
    let confirm = replica.view().confirm_unlock_key(&key(2)).unwrap();
    replica.propose("alice", confirm).unwrap().result.unwrap();
    replica.maintain().unwrap();
    assert_eq!(replica.view().unlock_key_task(), None);
    assert_eq!(replica.keyring().status().exposed(), []);
    let next = record(&replica).turned_off().unwrap();
    drop(replica);
    assert!(matches!(keyring(&disk, &[key(1)]), Err(Error::WrongKey)));
    let replica = open(&disk).unwrap();
    let request = Request::SetLock { record: Arc::new(next), rotation: false };
    replica.propose("alice", request).unwrap().result.unwrap();
    replica.maintain().unwrap();
    assert_eq!(replica.keyring().status().protection, Protection::Clear);
}

/// Power fails at any point during or after the first lock. In the end, keys that were stored in a readable log are
/// replaced or reported as due.
#[test]
fn no_power_cut_hides_that_the_first_lock_was_in_an_open_log() {
    for cut in (0..).step_by(3) {
        let disk = SimFs::new();
        let replica = create(&disk, Protector::none()).unwrap();
        add(&replica, "a").unwrap();
        disk.cut_at(cut);
        let request = Request::set_lock(LockRecord::locked(1, &key(1)));
        let locked = replica.propose("alice", request).and_then(|_| replica.maintain());
        drop(replica);
        for (loss, up) in disk.power_cuts([cut]) {
            let replica = open(&up).unwrap();
            let view = replica.view();
            if !view.lock_record().is_some_and(|record| record.is_locked()) {
                assert!(locked.is_err());
                continue;
            }
            replica.maintain().unwrap();
            let (view, what) = (replica.view(), format!("{cut}, {loss}"));
            assert_eq!(replica.keyring().status().protection, Protection::Locked, "{what}");
            assert_eq!(view.unlock_key_task(), Some(UnlockKeyTask::Change), "{what}");
            assert!(view.payload_keys().iter().all(|key| key.version > 1 && !key.exposed));
        }
        if locked.is_ok() {
            break;
        }
    }
}

/// This happens after an operator accepts the loss of the log's tail.
#[test]
fn a_cluster_behind_its_key_file_takes_up_the_lock_record() {
    for leaked in [false, true] {
        let disk = SimFs::new();
        let replica = create(&disk, Protector::unlock_key(&key(1))).unwrap();
        let next = replica.view().lock_record().unwrap().with_key(&key(2)).unwrap();
        let next = if leaked { next.with_leak() } else { next };
        replica.keyring().reconcile(&next).unwrap();
        drop(replica);

        let replica = open(&disk).unwrap();
        let record = Arc::clone(replica.view().lock_record().unwrap());
        assert!(record.is_for(&key(2)) && record.version() >= next.version());
        let request = Request::SetLock {
            record: Arc::new(record.with_key(&key(1)).unwrap()),
            rotation: true,
        };
        replica.propose("alice", request).unwrap().result.unwrap();
        replica.maintain().unwrap();
        assert_eq!(replica.keyring().status().exposed(), []);
        drop(replica);
        assert!(matches!(keyring(&disk, &[key(2)]), Err(Error::WrongKey)));
        let replica = open(&disk).unwrap();
        assert!(replica.view().lock_record().unwrap().is_for(&key(1)));
    }
}

/// The key file cannot follow while a store is closed, and still opens with the old key.
#[test]
fn a_backup_does_not_open_with_a_key_that_leaked() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::unlock_key(&key(1))).unwrap();
    drop(Store::create(at(&disk, "/other"), replica.keyring(), Options::new("other")).unwrap());
    let record = replica.view().lock_record().unwrap().with_key(&key(2)).unwrap().with_leak();
    let request = Request::SetLock { record: Arc::new(record), rotation: true };
    let behind = replica.propose("alice", request).unwrap_err();
    assert!(matches!(behind, Error::Misuse(Misuse::Unfenced(_))), "{behind}");
    assert!(replica.keyring().lock_record().is_for(&key(1)));

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    replica.backup(&path).unwrap();
    let unlock = |byte| Backup::open(&path).unwrap().unlock(&key(byte));
    assert!(matches!(unlock(1), Err(Error::WrongKey)));
    unlock(2).unwrap();
}

#[test]
fn a_leak_is_handled_although_no_payload_key_can_be_added() {
    let replica = create(&SimFs::new(), Protector::unlock_key(&key(1))).unwrap();
    let propose = |request| replica.propose("alice", request).unwrap().result;
    for n in 0.. {
        add(&replica, &format!("s{n}")).unwrap();
        if propose(replica.view().new_payload_key(false).unwrap()).is_err() {
            break;
        }
    }
    let record = replica.view().lock_record().unwrap().with_key(&key(2)).unwrap().with_leak();
    propose(Request::set_lock(record)).unwrap();
    replica.maintain().unwrap();
    assert_eq!(replica.view().under_exposed_key(), []);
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

/// Each change of the unlock key that is cut short leaves a DEK.
#[test]
fn a_full_key_file_makes_room_to_follow() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::unlock_key(&key(1))).unwrap();
    add(&replica, "a").unwrap();
    let fill = |keyring: &Keyring| while keyring.rotate_dek(Reason::Leaked).is_ok() {};
    let leaked = |replica: &Replica, new: &UnlockKey| {
        let record = replica.view().lock_record().unwrap().with_key(new).unwrap().with_leak();
        replica.propose("alice", Request::replace_unlock_key(record))
    };
    fill(replica.keyring());
    leaked(&replica, &key(2)).unwrap().result.unwrap();
    assert_eq!(replica.keyring().status().deks.len(), 2);
    drop(replica);
    let keyring = keyring(&disk, &[key(2)]).unwrap();
    fill(&keyring);
    drop(keyring);
    assert_eq!(names(&open(&disk).unwrap().view()), ["a"]);
}

#[test]
fn an_engine_applies_what_it_has_committed() {
    let disk = SimFs::new();
    let single = create(&disk, Protector::none()).unwrap();
    add(&single, "a").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let keyring = Keyring::create(dir.path(), &me(), Protector::none(), &[]).unwrap();
    let audit = dir.path().join("audit.log");
    let apply = |replica: &Replica<Engine>| {
        single.store().read(1.., |id, entry| replica.apply(id.index, entry).map(drop)).unwrap();
        replica.follow_lock().unwrap();
    };
    let replica = Replica::with_engine(&keyring, &audit, None, 0).unwrap();
    apply(&replica);
    let state = replica.view().encode();
    assert_eq!(state.expose(), single.view().encode().expose());
    let anchor = replica.audit().anchor();
    drop(replica);

    let last = single.store().state().last.index;
    let older = Replica::with_engine(&keyring, &audit, Some(&anchor), last - 1);
    assert!(matches!(older, Err(Error::RolledBack { what: "log", .. })));
    // The engine begins with its log again, or with a snapshot: no event comes twice.
    let replica = Replica::with_engine(&keyring, &audit, Some(&anchor), last).unwrap();
    apply(&replica);
    drop(replica);
    let replica = Replica::with_engine(&keyring, &audit, Some(&anchor), last).unwrap();
    replica.install(state.expose()).unwrap();
    let older = replica.install(Cluster::new().encode().expose());
    assert!(matches!(older, Err(Error::Misuse(Misuse::NotIncreasing { .. }))));
    assert_eq!(replica.audit().anchor(), anchor);
    assert_eq!(names(&replica.view()), ["a"]);
    let key = AuditKey::from_bytes(keyring.attachment("audit-key").unwrap().expose()).unwrap();
    assert_eq!(FileSink::verify(&audit, &key, Some(&anchor)).unwrap().lines, anchor.lines());
    assert!(matches!(replica.apply(9, b"\x01"), Err(Error::Corrupted { .. })));
}

/// The key was stored unencrypted until the cluster was locked. Replacing it needs no restart.
#[test]
fn behind_an_engine_an_exposed_audit_key_is_replaced_too() {
    let dir = tempfile::tempdir().unwrap();
    let keyring = Keyring::create(dir.path(), &me(), Protector::none(), &[]).unwrap();
    let replica = Replica::with_engine(&keyring, dir.path().join("audit.log"), None, 0).unwrap();
    let exposed = || keyring.status().attachments;
    assert_eq!(exposed(), [("audit-key".to_owned(), true)]);
    let lock = Request::set_lock(LockRecord::locked(1, &key(1)));
    let command = Command::new(Time::from_seconds(1), "alice", lock);
    assert_eq!(replica.apply(1, command.encode().expose()).unwrap().result, Ok(()));
    replica.follow_lock().unwrap();
    assert_eq!(exposed(), [("audit-key".to_owned(), false)]);
    // This includes a leak that no lock record declares.
    keyring.rotate_dek(Reason::Leaked).unwrap();
    assert_eq!(exposed(), [("audit-key".to_owned(), true)]);
    replica.follow_lock().unwrap();
    assert_eq!(exposed(), [("audit-key".to_owned(), false)]);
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
fn behind_an_engine_each_manager_says_what_the_cluster_needs() {
    let disks = [SimFs::new(), SimFs::new()];
    let names = ["m1", "m2"].map(|name| Identity::new("prod", name).unwrap());
    let managers = [0, 1].map(|at| {
        let (disk, name) = (&disks[at], &names[at]);
        let protector = Protector::unlock_key(&key(1));
        let keyring = Keyring::create(self::at(disk, "/keys"), name, protector, &[]).unwrap();
        Replica::with_engine(&keyring, AUDIT, None, 0).unwrap()
    });
    let mut index = 0;
    settle(&managers, &mut index);
    let view = managers[0].view();
    assert!(view.lock_record().unwrap().is_for(&key(1)));
    assert_eq!(view.payload_keys().len(), 1);
    assert!(names.iter().all(|name| view.node(name.node_id()).unwrap().keys.unwrap().locked));

    // A node that was removed does not come back by itself.
    let remove = Request::RemoveNode { node: names[1].node_id().clone() };
    let remove = Command::new(Time::from_seconds(2), "alice", remove).encode();
    index += 1;
    for manager in &managers {
        manager.apply(index, remove.expose()).unwrap().result.unwrap();
    }
    settle(&managers, &mut index);
    assert!(managers[1].view().node(names[1].node_id()).is_none());
    assert_eq!(managers[0].view().encode().expose(), managers[1].view().encode().expose());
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

#[test]
fn a_leak_that_is_applied_beside_maintenance_is_not_declared_again() {
    let replica = create(&SimFs::new(), Protector::unlock_key(&key(1))).unwrap();
    let view = replica.view();
    let leak = view.lock_record().unwrap().with_key(&key(2)).unwrap().with_leak();
    replica.propose("alice", Request::replace_unlock_key(leak)).unwrap().result.unwrap();
    assert!(replica.to_join(&view).unwrap().is_none());
}
