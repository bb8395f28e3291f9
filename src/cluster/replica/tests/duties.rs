//! A manager's notes of leaks and losses, and the duties that follow from them.

use super::*;
use crate::cluster::Duty;
use crate::grant::NodeKey;
use crate::key::RecoveryKey;
use crate::store::Change;

mod causes;
mod joining;

fn record<L>(replica: &Replica<L>) -> Arc<LockRecord> {
    Arc::clone(replica.view().lock_record().unwrap())
}

fn change(replica: &Replica, request: Request) {
    replica.propose("alice", request).unwrap().result.unwrap();
    replica.maintain().unwrap();
}

fn rotate(replica: &Replica, byte: u8) {
    change(replica, Request::replace_unlock_key(record(replica).with_key(&key(byte)).unwrap()));
}

fn leak(replica: &Replica, byte: u8) {
    let record = record(replica).with_key(&key(byte)).unwrap().with_leak();
    change(replica, Request::replace_unlock_key(record));
}

fn enroll(replica: &Replica) {
    let card = RecoveryKey::generate().unwrap().card();
    change(replica, set_recovery(&replica.view(), Some(&card)));
}

fn duties(replica: &Replica) -> Vec<Duty> {
    replica.duties(replica.store())
}

/// Takes a snapshot, so that no replay tells what happened, and restarts after a power cut.
fn forget(disk: &SimFs, replica: &Replica) -> Replica {
    replica.compact(replica.store().state().last).unwrap();
    let disk = disk.after_power_cut(Loss::Dropped, 0);
    let keyring = keyring(&disk, &[1, 2, 3].map(key)).unwrap();
    on(&disk, Store::open(at(&disk, "/log"), &keyring, options()).unwrap()).unwrap()
}

/// Returns a manager behind an engine that has joined with `record`.
fn joined(record: &LockRecord) -> (Replica<Engine>, Store) {
    let (disk, me) = (SimFs::new(), Identity::new("prod", "m2").unwrap());
    let protector = Protector::lock_record(record);
    let keyring = Keyring::create(at(&disk, "/keys"), &me, protector, &[]).unwrap();
    let store = Store::create(at(&disk, "/log"), &keyring, options()).unwrap();
    (Replica::for_store(&store, AUDIT).unwrap(), store)
}

fn put_card(replica: &Replica, name: &str) -> NodeId {
    let (node, card) = (NodeId::new(name).unwrap(), NodeKey::generate().unwrap().card());
    change(replica, Request::put_node(node.clone(), Labels::new(), Some(card)));
    node
}

#[test]
fn leaked_cards_and_unlock_keys_are_remembered_beyond_a_snapshot() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::unlock_key(&key(1))).unwrap();
    let [one, two] = ["w1", "w2"].map(|name| put_card(&replica, name));
    let (away, store) = joined(&record(&replica));
    away.install(replica.view().encode().expose()).unwrap();
    assert_eq!(duties(&replica), []);
    leak(&replica, 2);
    let cards = Duty::ReplaceNodeKeys(vec![one, two.clone()]);
    assert_eq!(duties(&replica), [Duty::ChangeUnlockKey, cards]);

    let replica = forget(&disk, &replica);
    put_card(&replica, "w1");
    put_card(&replica, "w3");
    let labels = Labels::from([("zone".to_owned(), "a".to_owned())]);
    change(&replica, Request::put_node(two.clone(), labels, None));
    rotate(&replica, 3);
    let cards = Duty::ReplaceNodeKeys(vec![two]);
    assert_eq!(duties(&replica), core::slice::from_ref(&cards));
    let read = Replica::read(replica.store()).unwrap();
    assert_eq!(read.duties(replica.keyring()), duties(&replica));

    // As a manager that does not know of the leak would allow.
    let mut state = replica.view();
    let again = Request::replace_unlock_key(record(&replica).with_key(&key(1)).unwrap());
    state.apply(state.applied() + 1, Command::new(Time::now(), "", again)).result.unwrap();
    assert!(state.duties(replica.keyring()).contains(&Duty::DeclareLeak));
    away.install(state.encode().expose()).unwrap();
    let found = away.duties(&store);
    assert!(found.contains(&Duty::DeclareLeak) && found.contains(&cards), "{found:?}");
}

/// The exposed recovery key opens the new manager's key file, so what that holds must be replaced with the key.
#[test]
fn a_manager_that_joins_after_a_leak_replaces_what_the_recovery_key_has_opened() {
    let replica = create(&SimFs::new(), Protector::unlock_key(&key(1))).unwrap();
    enroll(&replica);
    leak(&replica, 2);
    rotate(&replica, 3);
    let (lock, exposed) = (record(&replica), replica.view().encode());
    change(&replica, set_recovery(&replica.view(), None));
    for sees_it_exposed in [true, false] {
        let (late, store) = joined(&lock);
        late.keyring().attach("tls", b"key").unwrap();
        let audit_key = || late.keyring().attachment("audit-key").unwrap().expose().to_vec();
        let stolen = audit_key();
        if sees_it_exposed {
            late.install(exposed.expose()).unwrap();
        }
        late.install(replica.view().encode().expose()).unwrap();
        late.upkeep(&store).unwrap();
        assert_ne!(audit_key(), stolen);
        let tls = Duty::Replace(crate::keyring::Exposed::Attachment("tls".to_owned()));
        assert!(late.duties(&store).contains(&tls));
    }
}

#[test]
fn a_loss_is_a_duty_until_the_next_incarnation() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::none()).unwrap();
    // An earlier incarnation, which the replay shows again, does not count.
    change(&replica, replica.view().next_incarnation().unwrap());
    drop(replica);
    let store = Store::open(at(&disk, "/log"), &keyring(&disk, &[]).unwrap(), options()).unwrap();
    let (replica, _) = Replica::restart_audit(store, AUDIT, "alice").unwrap();
    assert!(replica.view().needs_next_incarnation());
    add(&replica, "a").unwrap();
    drop(replica);
    let replica = open(&disk).unwrap();
    assert_eq!(duties(&replica), [Duty::BeginIncarnation]);
    assert_eq!(duties(&forget(&disk, &replica)), [Duty::BeginIncarnation]);
    replica.propose("alice", replica.view().next_incarnation().unwrap()).unwrap().result.unwrap();
    assert_eq!(duties(&replica), []);
    assert_eq!(duties(&forget(&disk, &replica)), []);
}

#[test]
fn behind_an_engine_a_new_audit_file_notes_a_loss() {
    let (replica, store) = joined(&LockRecord::off(0));
    assert!(!replica.view().needs_next_incarnation());
    drop(replica);
    let (replica, _) = Replica::with_new_audit(store.keyring(), AUDIT, "alice").unwrap();
    let mut change = Change::new();
    replica.note_audit(&store, &mut change);
    store.apply(change).unwrap();
    drop(replica);
    assert!(Replica::for_store(&store, AUDIT).unwrap().view().needs_next_incarnation());
}

#[test]
fn a_replaced_key_leaves_the_log_with_the_secrets_that_were_removed() {
    for replace in [leak, rotate] {
        let replica = create(&SimFs::new(), Protector::unlock_key(&key(1))).unwrap();
        add(&replica, "removed-secret").unwrap();
        change(&replica, Request::remove_secret(secret("removed-secret")));
        let is_logged = || {
            let mut found = false;
            let search = |_, entry: &[u8]| {
                found |= entry.windows(14).any(|bytes| bytes == b"removed-secret");
                Ok::<_, Error>(())
            };
            replica.store().read(replica.store().state().purged.index + 1.., search).unwrap();
            found
        };
        assert!(is_logged());
        replace(&replica, 2);
        assert!(!is_logged());
    }
}
