//! The procedure that changes a cluster's keys. The oracle tries keys on a copy of the key file.
#![cfg(feature = "cluster")]

use std::fs;
use std::path::PathBuf;

use nodeseal::cluster::{
    Cluster, Command, Duty, KeyIntent, KeyRefusal, KeyStep, Labels, Replica, Request, TaskState,
};
use nodeseal::id::{NodeId, ServiceId, TaskId};
use nodeseal::key::{Credential, DekId};
use nodeseal::keyring::{Exposed, SlotKind, Way};
use nodeseal::seal::LogId;
use nodeseal::store::{Change, Options};
use nodeseal::time::Time;
use nodeseal::{
    Error, Identity, Keyring, LockPolicy, LockRecord, Misuse, NodeDir, Opened, Protector,
    RecoveryKey, Store, UnlockKey,
};

struct Node {
    replica: Replica,
    dir: tempfile::TempDir,
}

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn keys<const N: usize>() -> [UnlockKey; N] {
    [(); N].map(|()| UnlockKey::generate().unwrap())
}

/// Opens the key file in `dir`, which is not locked if there is no key.
fn unlock(dir: PathBuf, key: Option<&dyn Credential>) -> Option<Keyring> {
    match (Keyring::open(dir, &me(), LockPolicy::Any).unwrap(), key) {
        (Opened::Unlocked(keyring), None) => Some(keyring),
        (Opened::Locked(locked), Some(key)) => locked.unlock(key).ok(),
        _ => None,
    }
}

impl Node {
    fn new(key: Option<&UnlockKey>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let protector = key.map_or_else(Protector::none, Protector::unlock_key);
        let keyring = Keyring::create(dir.path().join("keys"), &me(), protector, &[]).unwrap();
        let store = Store::create(dir.path().join("log"), &keyring, Options::new("log")).unwrap();
        Self { replica: Replica::open(store, dir.path().join("audit")).unwrap(), dir }
    }

    /// Drops the replica as a kill would, and opens it again with `open`.
    fn restart(
        self,
        key: Option<&dyn Credential>,
        open: impl FnOnce(Store, PathBuf) -> nodeseal::Result<Replica>,
    ) -> Self {
        let Self { replica, dir } = self;
        drop(replica);
        let keyring = unlock(dir.path().join("keys"), key).unwrap();
        let store = Store::open(dir.path().join("log"), &keyring, Options::new("log")).unwrap();
        Self { replica: open(store, dir.path().join("audit")).unwrap(), dir }
    }

    /// Returns the DEKs that a thief with the key file and `key` gets.
    fn stolen(&self, key: Option<&dyn Credential>) -> Vec<DekId> {
        let copy = tempfile::tempdir().unwrap();
        fs::copy(self.dir.path().join("keys/node.keys"), copy.path().join("node.keys")).unwrap();
        let deks = unlock(copy.path().to_owned(), key).map(|keyring| keyring.status().deks);
        deks.into_iter().flatten().map(|dek| dek.id).collect()
    }

    fn opens<const N: usize>(&self, keys: [&dyn Credential; N]) -> [bool; N] {
        keys.map(|key| !self.stolen(Some(key)).is_empty())
    }

    /// Makes a change, and checks that repeating it adds nothing to the log.
    fn change(&self, intent: &KeyIntent) {
        assert!(self.replica.change_keys("alice", intent).unwrap().unwrap().is_empty());
        let applied = self.replica.view().applied();
        self.replica.change_keys("alice", intent).unwrap().unwrap();
        assert_eq!(self.replica.view().applied(), applied, "{intent:?}");
    }

    fn refused(&self, intent: &KeyIntent) -> KeyRefusal {
        let applied = self.replica.view().applied();
        let refusal = self.replica.change_keys("alice", intent).unwrap().unwrap_err();
        assert_eq!(self.replica.view().applied(), applied, "{intent:?}");
        refusal
    }

    fn step(&self, intent: &KeyIntent) -> KeyStep {
        self.replica.next_step(self.replica.store(), intent).unwrap().unwrap()
    }

    fn propose(&self, request: Request) {
        self.replica.propose("alice", request).unwrap().result.unwrap();
    }

    /// Returns why a request that was built by hand does not reach the log. An old log with it still replays.
    fn guarded(&self, request: &Request) -> KeyRefusal {
        let mut before = self.replica.view();
        assert!(self.replica.propose("alice", request.clone()).unwrap().result.is_err());
        assert_eq!(self.replica.view().applied(), before.applied());
        let command = Command::new(Time::now(), "", request.clone());
        before.apply(before.applied() + 1, command).result.unwrap();
        self.replica.check_request(self.replica.store(), request).unwrap().unwrap_err()
    }

    /// Declares a leak as version 0.3 did.
    fn leak_keeping_recovery(&self, key: &UnlockKey) {
        self.propose(Request::replace_unlock_key(self.record().with_key(key).unwrap().with_leak()));
        self.replica.maintain().unwrap();
    }

    fn record(&self) -> LockRecord {
        self.replica.keyring().lock_record()
    }

    /// Lets another manager join with the current lock record. It is down from then on.
    fn add_manager(&self, name: &str) -> NodeId {
        let (dir, identity) = (self.dir.path().join(name), Identity::new("prod", name).unwrap());
        let protector = Protector::lock_record(&self.record());
        let keyring = Keyring::create(&dir, &identity, protector, &[]).unwrap();
        let other = Replica::with_engine(&keyring, dir.join("audit"), None, 0).unwrap();
        loop {
            other.install(self.replica.view().encode().expose()).unwrap();
            let Some(request) = other.due(false).unwrap().0 else { break };
            self.propose(request);
        }
        identity.node_id().clone()
    }
}

#[test]
fn the_unlock_key_changes_only_to_one_that_the_operator_has() {
    let (node, [first, second, third]) = (Node::new(None), keys());
    assert_eq!(node.refused(&KeyIntent::rotate(&first)), KeyRefusal::NotLocked);
    node.change(&KeyIntent::lock(&first));
    assert!(node.stolen(None).is_empty());
    assert_eq!(node.refused(&KeyIntent::lock(&second)), KeyRefusal::AlreadyLocked);
    assert_eq!(node.refused(&KeyIntent::leak(&first)), KeyRefusal::KeyInUse);
    assert_eq!(node.refused(&KeyIntent::confirm(&second)), KeyRefusal::NonePending);

    node.change(&KeyIntent::rotate(&second));
    assert_eq!(node.refused(&KeyIntent::rotate(&third)), KeyRefusal::Pending);
    assert_eq!(node.refused(&KeyIntent::confirm(&first)), KeyRefusal::WrongKey);
    assert_eq!(node.refused(&KeyIntent::withdraw(&second)), KeyRefusal::Strands);
    assert_eq!(node.refused(&KeyIntent::withdraw(&third)), KeyRefusal::WrongKey);
    node.change(&KeyIntent::withdraw(&first));
    assert_eq!(node.opens([&first, &second]), [true, false]);

    node.change(&KeyIntent::rotate(&second));
    node.change(&KeyIntent::replace_pending(&third));
    assert_eq!(node.opens([&first, &second, &third]), [true, false, true]);
    node.change(&KeyIntent::confirm(&third));
    assert_eq!(node.opens([&first, &third]), [false, true]);
    node.change(&KeyIntent::remove_lock());
    assert_eq!(node.stolen(None).len(), 1);
}

#[test]
fn an_exposed_recovery_key_never_reads_the_card_of_its_successor() {
    let [first, second] = keys();
    let [old, new] = [(); 2].map(|()| RecoveryKey::generate().unwrap());
    let mut node = Node::new(Some(&first));
    node.change(&KeyIntent::enroll_recovery(&old.card(), &first));
    node.leak_keeping_recovery(&second);
    assert_eq!(node.refused(&KeyIntent::drop_recovery(&old)), KeyRefusal::Strands);
    let again = KeyIntent::enroll_recovery(&old.card(), &second);
    assert_eq!(node.refused(&again), KeyRefusal::RecoveryKeyUsed);
    let at_once = Request::set_lock(node.record().with_recovery(&new.card()).unwrap());
    assert_eq!(node.guarded(&at_once), KeyRefusal::RecoveryExposed);

    // The process is killed after every step.
    let mut known = node.stolen(Some(&old));
    assert!(!known.is_empty());
    loop {
        match node.step(&KeyIntent::enroll_recovery(&new.card(), &second)) {
            KeyStep::Propose(request) => {
                let sealing = node.stolen(Some(&second))[0];
                node.propose(request);
                assert!(!(node.record().is_recovered_with(&new) && known.contains(&sealing)));
            }
            KeyStep::Upkeep => drop(node.replica.maintain().unwrap()),
            KeyStep::Done => break,
            step => panic!("{step:?}"),
        }
        known.extend(node.stolen(Some(&old)));
        node = node.restart(Some(&second), Replica::open);
    }
    assert_eq!(node.opens([&first, &second, &old, &new]), [false, true, false, true]);
    assert_eq!(node.refused(&again), KeyRefusal::RecoveryKeyUsed);
}

/// A node after a leak, whose recovery key `old` is exposed.
struct Leaked {
    node: Node,
    key: UnlockKey,
    old: RecoveryKey,
    new: RecoveryKey,
}

impl Leaked {
    fn after(prepare: impl FnOnce(&Node)) -> Self {
        let ([first, key], [old, new]) =
            (keys(), [(); 2].map(|()| RecoveryKey::generate().unwrap()));
        let node = Node::new(Some(&first));
        node.change(&KeyIntent::enroll_recovery(&old.card(), &first));
        prepare(&node);
        node.leak_keeping_recovery(&key);
        Self { node, key, old, new }
    }

    fn duties(&self) -> Vec<Duty> {
        self.node.replica.duties(self.node.replica.store())
    }

    /// Returns `true` unless it has to wait, and whether the old and the new recovery key then open the node.
    fn enroll(&self) -> (bool, [bool; 2]) {
        let intent = KeyIntent::enroll_recovery(&self.new.card(), &self.key);
        let done = self.node.replica.change_keys("alice", &intent).unwrap();
        assert!(matches!(done, Ok(_) | Err(KeyRefusal::Lagging(_))), "{done:?}");
        (done.is_ok(), self.node.opens([&self.old, &self.new]))
    }
}

fn attach(node: &Node, bytes: &[u8]) {
    node.replica.keyring().attach("tls", bytes).unwrap();
}

fn replace_tls() -> Duty {
    Duty::Replace(Exposed::Attachment("tls".to_owned()))
}

#[test]
fn an_exposed_recovery_key_goes_before_the_attachment_that_it_would_expose_again() {
    let it = Leaked::after(|node| attach(node, b"first"));
    assert_eq!(it.duties(), [Duty::ReplaceRecoveryKey, replace_tls()]);
    assert_eq!(it.enroll(), (false, [false, false]));
    assert_eq!(it.duties(), [replace_tls(), Duty::EnrollRecoveryKey]);
    attach(&it.node, b"second");
    assert_eq!((it.enroll(), it.duties()), ((true, [false, true]), vec![Duty::ChangeUnlockKey]));
}

#[test]
fn an_exposed_recovery_key_goes_first_also_while_another_manager_holds_up_its_successor() {
    let it = Leaked::after(|node| {
        attach(node, b"first");
        node.add_manager("m2");
    });
    let down = NodeId::new("m2").unwrap();
    let awaited = || Duty::AwaitManagers(vec![down.clone()]);
    assert_eq!(it.duties(), [Duty::ReplaceRecoveryKey, replace_tls(), awaited()]);
    assert_eq!(it.enroll(), (false, [false, false]));
    attach(&it.node, b"second");
    assert_eq!(it.duties(), [Duty::Maintain, awaited(), Duty::EnrollRecoveryKey]);
    it.node.propose(Request::remove_node(down));
    assert_eq!(it.enroll(), (true, [false, true]));
}

impl Node {
    fn asks_for_recovery_key(&self) -> bool {
        self.replica.duties(self.replica.store()).last() == Some(&Duty::EnrollRecoveryKey)
    }

    fn enroll_new(&self, held: &UnlockKey) {
        self.change(&KeyIntent::enroll_recovery(&RecoveryKey::generate().unwrap().card(), held));
    }
}

#[test]
fn a_lost_recovery_key_is_asked_for_until_the_operator_enrolls_or_declines() {
    let Leaked { node, key, .. } = Leaked::after(|_| ());
    // It covers no loss that is still to come.
    node.change(&KeyIntent::decline_recovery());
    let drop = KeyIntent::drop_recovery(&key);
    for intent in [&drop, &drop, &KeyIntent::drop_recovery(&key)] {
        node.change(intent);
        assert!(node.asks_for_recovery_key());
    }
    let node = node.restart(Some(&key), Replica::open);
    assert!(node.asks_for_recovery_key());
    node.change(&KeyIntent::decline_recovery());
    node.propose(Request::remove_node(NodeId::new("m1").unwrap()));
    let [second, third] = keys();
    node.change(&KeyIntent::leak(&second));
    let node = node.restart(Some(&second), Replica::open);
    assert!(!node.asks_for_recovery_key());

    node.enroll_new(&second);
    node.change(&KeyIntent::leak(&third));
    node.change(&KeyIntent::drop_recovery(&third));
    assert!(node.asks_for_recovery_key());
    node.enroll_new(&third);
    assert!(!node.asks_for_recovery_key());
}

#[test]
fn dropping_a_recovery_key_does_not_decline_a_new_one() {
    let [key, second] = keys();
    let node = Node::new(Some(&key));
    assert!(!node.asks_for_recovery_key());
    for _ in 0..2 {
        node.enroll_new(&key);
        node.change(&KeyIntent::drop_recovery(&key));
        assert!(node.asks_for_recovery_key());
        node.change(&KeyIntent::decline_recovery());
        assert!(!node.asks_for_recovery_key());
    }
    node.enroll_new(&key);
    node.change(&KeyIntent::remove_lock());
    assert!(!node.asks_for_recovery_key());
    node.change(&KeyIntent::lock(&second));
    assert!(node.asks_for_recovery_key());
}

#[test]
fn the_lock_is_removed_only_on_a_node_that_starts_without_it() {
    let starts = |policy| [(policy, None), (policy, Some(true)), (policy, Some(false))];
    for (policy, by_the_dir) in [LockPolicy::Locked, LockPolicy::Any].into_iter().flat_map(starts) {
        let ([key], dir) = (keys(), tempfile::tempdir().unwrap());
        let home = NodeDir::new(dir.path(), me(), drop).lock_policy(policy);
        let mut store = home.create(Protector::unlock_key(&key), &[]).unwrap();
        if let Some(by_the_dir) = by_the_dir {
            drop(store);
            let way = Way::key(UnlockKey::from_text(&key.to_text()).unwrap());
            let keyring = match by_the_dir {
                true => home.unlock(Some(way), || false).unwrap(),
                false => Keyring::unlock(dir.path().join("keys"), &me(), &key).unwrap(),
            };
            store = home.open(&keyring).unwrap();
        }
        let node = Node { replica: Replica::open(store, home.audit_path()).unwrap(), dir };
        if policy == LockPolicy::Any {
            node.change(&KeyIntent::remove_lock());
        } else {
            assert_eq!(node.refused(&KeyIntent::remove_lock()), KeyRefusal::MustStayLocked);
            let by_hand = Request::set_lock(node.record().turned_off().unwrap());
            assert_eq!(node.guarded(&by_hand), KeyRefusal::MustStayLocked);
        }
        assert_eq!(node.stolen(None).is_empty(), policy == LockPolicy::Locked);
    }
}

#[test]
fn a_second_recovery_key_does_not_void_the_first() {
    let ([key], [first, second]) = (keys(), [(); 2].map(|()| RecoveryKey::generate().unwrap()));
    let node = Node::new(Some(&key));
    let enroll = |recovery: &RecoveryKey| KeyIntent::enroll_recovery(&recovery.card(), &key);
    node.change(&enroll(&first));
    assert_eq!(node.refused(&enroll(&second)), KeyRefusal::HasRecoveryKey);
    node.change(&enroll(&first));
    assert_eq!(node.opens([&first, &second]), [true, false]);
    node.change(&KeyIntent::drop_recovery(&key));
    node.change(&enroll(&second));
    assert_eq!(node.opens([&first, &second]), [false, true]);
}

#[test]
fn after_a_later_change_only_the_same_intent_repeats_a_leak() {
    let [first, second, third] = keys();
    let (node, leak) = (Node::new(Some(&first)), KeyIntent::leak(&second));
    node.change(&leak);
    node.change(&KeyIntent::leak(&second));
    node.change(&KeyIntent::rotate(&third));
    node.change(&leak);
    assert_eq!(node.refused(&KeyIntent::leak(&second)), KeyRefusal::KeyInUse);
}

/// The three intents that declare a leak. The manager `m2` is the one to evict.
const LEAKS: [fn(&UnlockKey) -> KeyIntent; 3] = [
    KeyIntent::leak,
    |key| KeyIntent::slot_leak(key, |slot| slot.kind == SlotKind::Passphrase),
    |key| KeyIntent::evict(&NodeId::new("m2").unwrap(), Some(key), &[]).unwrap(),
];

#[test]
fn one_record_declares_a_leak_and_removes_the_recovery_key() {
    for leak in LEAKS {
        let ([first, second], recovery) = (keys(), RecoveryKey::generate().unwrap());
        let node = Node::new(Some(&first));
        node.change(&KeyIntent::enroll_recovery(&recovery.card(), &first));
        node.add_manager("m2");
        let before = node.record().version();
        node.change(&leak(&second));
        assert_eq!(node.opens([&first, &recovery, &second]), [false, false, true]);
        node.change(&KeyIntent::drop_recovery(&second));
        assert!(node.record().version() == before + 1 && node.asks_for_recovery_key());
    }
}

#[test]
fn a_repetition_removes_the_recovery_key_that_a_leak_has_left() {
    for leak in LEAKS {
        let Leaked { node, key, old, .. } = Leaked::after(|node| drop(node.add_manager("m2")));
        let leaked = node.record().leaked();
        node.replica.change_keys("alice", &leak(&key)).unwrap().unwrap();
        assert_eq!((node.opens([&old, &key]), node.record().leaked()), ([false, true], leaked));
    }
}

#[test]
fn the_key_of_a_restore_is_no_repetition_of_a_leak() {
    let [first, second, third] = keys();
    let state = Node::new(Some(&first)).replica.view().under_new_key(&second).unwrap();
    let node = restored(&state, &second).unwrap();
    node.replica.maintain().unwrap();
    node.add_manager("m2");
    for leak in LEAKS {
        assert_eq!(node.refused(&leak(&second)), KeyRefusal::KeyInUse);
    }
    node.change(&KeyIntent::leak(&third));
}

#[test]
fn the_pending_key_of_a_leak_is_replaced_but_not_withdrawn() {
    let [leaked, second, third] = keys();
    let node = Node::new(Some(&leaked));
    node.propose(Request::set_lock(node.record().with_pending(&second).unwrap().with_leak()));
    for _ in 0..2 {
        assert_eq!(node.refused(&KeyIntent::withdraw(&leaked)), KeyRefusal::KeepsLeakedKey);
        let record = node.record();
        let by_record = Request::set_lock(record.withdraw().unwrap());
        for request in [Request::withdraw_unlock_key(record.version()), by_record] {
            assert_eq!(node.guarded(&request), KeyRefusal::KeepsLeakedKey);
        }
        node.change(&KeyIntent::replace_pending(&third));
    }
    node.change(&KeyIntent::confirm(&third));
    assert_eq!(node.opens([&leaked, &second, &third]), [false, false, true]);
}

#[test]
fn a_leaked_unlock_key_does_not_come_back() {
    let [leaked, second] = keys();
    let node = Node::new(Some(&leaked));
    node.change(&KeyIntent::leak(&second));
    let node = node.restart(Some(&second), Replica::open);
    for intent in [KeyIntent::rotate(&leaked), KeyIntent::leak(&leaked)] {
        assert_eq!(node.refused(&intent), KeyRefusal::LeakedKey);
    }
    let by_hand = Request::set_lock(node.record().with_key(&leaked).unwrap());
    assert_eq!(node.guarded(&by_hand), KeyRefusal::LeakedKey);
    node.change(&KeyIntent::remove_lock());
    assert_eq!(node.refused(&KeyIntent::lock(&leaked)), KeyRefusal::LeakedKey);
}

/// Restores `state` under `key`. Like a joiner, the new node knows only what the encoded state holds.
fn restored(state: &Cluster, key: &UnlockKey) -> nodeseal::Result<Node> {
    let (dir, state) = (tempfile::tempdir().unwrap(), Cluster::decode(state.encode().expose())?);
    let keyring = Keyring::create(dir.path().join("keys"), &me(), Protector::unlock_key(key), &[])?;
    let store = Store::create(dir.path().join("log"), &keyring, Options::new("log"))?;
    Ok(Node { replica: Replica::restore(store, dir.path().join("audit"), &state)?, dir })
}

#[test]
fn a_retired_unlock_key_does_not_come_back() {
    let [first, second] = keys();
    let node = Node::new(Some(&first));
    node.change(&KeyIntent::rotate(&second));
    assert_eq!(node.replica.view().encode().expose()[0], 1, "earlier releases still read it");
    node.change(&KeyIntent::confirm(&second));
    assert_eq!(node.replica.view().encode().expose()[0], 2);
    let elsewhere = restored(&node.replica.view(), &second).unwrap();
    elsewhere.replica.maintain().unwrap();
    for node in [node.restart(Some(&second), Replica::open), elsewhere] {
        for intent in [KeyIntent::rotate(&first), KeyIntent::leak(&first)] {
            assert_eq!(node.refused(&intent), KeyRefusal::RetiredKey);
        }
        let by_hand = Request::set_lock(node.record().with_key(&first).unwrap());
        assert_eq!(node.guarded(&by_hand), KeyRefusal::RetiredKey);
        node.change(&KeyIntent::remove_lock());
        assert_eq!(node.refused(&KeyIntent::lock(&second)), KeyRefusal::RetiredKey);
        assert_eq!(node.opens([&first, &second]), [false, false]);
    }
}

#[test]
fn a_restore_under_a_fresh_key_is_refused() {
    let [key, pending, fresh] = keys();
    let node = Node::new(Some(&key));
    node.change(&KeyIntent::rotate(&pending));
    let state = node.replica.view();
    let refused = restored(&state, &fresh).err();
    assert!(matches!(refused, Some(Error::Misuse(Misuse::State(_)))), "{refused:?}");
    for given in [&key, &pending] {
        let node = restored(&state, given).unwrap();
        node.replica.maintain().unwrap();
        assert_eq!(node.opens([&key, &pending]), [true, true]);
    }
}

#[test]
fn a_leaked_slot_is_gone_before_the_new_keys_arrive() {
    let ([first, second], own) = (keys(), RecoveryKey::generate().unwrap());
    let node = Node::new(Some(&first));
    node.replica.keyring().add_recovery(&own.card()).unwrap();
    let intent = |new| KeyIntent::slot_leak(new, |slot| slot.kind == SlotKind::OwnRecoveryKey);
    assert_eq!(node.refused(&intent(&first)), KeyRefusal::KeyInUse);
    assert_eq!(node.opens([&own]), [true]);
    assert!(matches!(node.step(&intent(&second)), KeyStep::Propose(_)));
    assert_eq!(node.opens([&own, &first]), [false, true]);
    node.change(&intent(&second));
    assert_eq!(node.opens([&first, &second]), [false, true]);
}

#[test]
fn an_eviction_replaces_what_the_manager_knew() {
    for is_locked in [true, false] {
        let [first, second, third] = keys();
        let node = Node::new(is_locked.then_some(&first));
        let (stolen, down) = (node.add_manager("m2"), node.add_manager("m3"));
        let (service, task) = (ServiceId::new("s").unwrap(), TaskId::new("t").unwrap());
        node.propose(Request::create_service(service.clone(), "web", Labels::new(), Vec::new()));
        node.propose(Request::create_task(task, service, Some(stolen.clone()), TaskState::Running));
        let evict = |id, new, group: &[NodeId]| KeyIntent::evict(id, new, group).unwrap();
        let (new, group) = (is_locked.then_some(&second), [stolen.clone(), down.clone()]);
        let refused = node.refused(&evict(&stolen, new, &group));
        assert_eq!(refused, KeyRefusal::StillMember(stolen.clone()));
        let unknown = NodeId::new("m9").unwrap();
        assert!(matches!(node.refused(&evict(&unknown, new, &[])), KeyRefusal::Cluster(_)));
        let refused = node.refused(&evict(&stolen, (!is_locked).then_some(&second), &[]));
        let why = if is_locked { KeyRefusal::NewKeyNeeded } else { KeyRefusal::NotLocked };
        assert_eq!(refused, why);

        let known = node.replica.view().payload_key().unwrap().version();
        node.change(&evict(&stolen, new, &group[1..]));
        let view = node.replica.view();
        assert!(view.node(&stolen).is_none() && view.node(&down).is_some());
        assert!(view.payload_keys().iter().all(|key| key.version > known));
        if is_locked {
            assert_eq!(node.opens([&first, &second]), [false, true]);
            let enroll =
                KeyIntent::enroll_recovery(&RecoveryKey::generate().unwrap().card(), &second);
            assert_eq!(node.refused(&enroll), KeyRefusal::Lagging(vec![down.clone()]));
            // This one knows the card of the second key.
            let late = node.add_manager("m4");
            assert_eq!(node.refused(&evict(&late, new, &[])), KeyRefusal::KeyInUse);
            node.change(&evict(&late, Some(&third), &[]));
        }
    }
}

#[test]
fn a_key_file_that_is_ahead_of_its_log_lets_no_retired_key_in_beside_its_own() {
    let [first, second, third] = keys();
    let node = Node::new(Some(&first));
    node.change(&KeyIntent::rotate(&second));
    node.change(&KeyIntent::confirm(&second));
    let ahead = node.record().with_key(&third).unwrap();
    let _ = node.replica.keyring().reconcile(&ahead).unwrap();
    let by_hand = Request::set_lock(ahead.with_pending(&first).unwrap());
    let checked = node.replica.check_request(node.replica.store(), &by_hand).unwrap();
    assert_eq!(checked, Err(KeyRefusal::RetiredKey));
}

#[test]
fn a_first_lock_whose_key_may_be_lost_is_confirmed_or_replaced() {
    for is_lost in [false, true] {
        let [first, second] = keys();
        let node = Node::new(None).restart(None, |store, audit| {
            let lock = Request::set_lock(LockRecord::locked(1, &first));
            let (last, mut change) = (store.state().last, Change::new());
            let (id, entry) =
                (LogId::new(last.index + 1, last.era), Command::new(Time::now(), "", lock));
            change.push(id, |out| out.extend_from_slice(entry.encode().expose()))?;
            change.committed(id);
            store.apply(change)?;
            Replica::open_to_replace_lock(store, audit)
        });
        assert_eq!(node.refused(&KeyIntent::rotate(&second)), KeyRefusal::Unfinished);
        node.replica.follow_lock().unwrap();
        assert!(!node.replica.maintenance_is_due(true) && !node.stolen(None).is_empty());
        node.change(&if is_lost { KeyIntent::lock(&second) } else { KeyIntent::confirm(&first) });
        assert_eq!(node.opens([&first, &second]), [!is_lost, is_lost]);
    }
}

#[test]
fn a_committed_change_that_another_overtakes_says_if_its_key_opens_and_is_not_made_again() {
    for case in 0..10 {
        let ([first, own, other], is_leak) = (keys(), case % 2 == 0);
        let node = Node::new((case / 2 != 0).then_some(&first));
        let intent = match case / 2 {
            0 => KeyIntent::lock(&own),
            1 => KeyIntent::leak(&own),
            2 => KeyIntent::rotate(&own),
            3 => KeyIntent::evict(&node.add_manager("m2"), Some(&own), &[]).unwrap(),
            _ => {
                node.change(&KeyIntent::rotate(&own));
                KeyIntent::confirm(&own)
            }
        };
        let KeyStep::Propose(request) = node.step(&intent) else { panic!("{intent:?}") };
        node.propose(request);
        let overtakes = if is_leak { KeyIntent::leak } else { KeyIntent::replace_pending };
        node.change(&overtakes(&other));

        let before = node.opens([&first, &own, &other]);
        let finished = node.replica.change_keys("alice", &intent).unwrap();
        assert_eq!(finished.err(), (!before[1]).then_some(KeyRefusal::Superseded), "{intent:?}");
        assert_eq!(node.opens([&first, &own, &other]), before, "{intent:?}");
        assert_eq!(node.replica.view().nodes().len(), 1);
    }
}

#[test]
fn a_change_that_lost_the_race_does_not_pass_for_committed() {
    let [first, own] = keys();
    let (node, intent) = (Node::new(Some(&first)), KeyIntent::leak(&own));
    assert!(matches!(node.step(&intent), KeyStep::Propose(_)));
    // The same key at the same version, but no leak.
    node.propose(Request::set_lock(node.record().with_key(&own).unwrap()));
    assert_eq!(node.refused(&intent), KeyRefusal::KeyInUse);
}

#[test]
fn a_repeated_leak_does_not_undo_a_later_rotation_that_a_snapshot_covers() {
    for is_finished in [false, true] {
        let [first, own, later] = keys();
        let (node, intent) = (Node::new(Some(&first)), KeyIntent::leak(&own));
        let KeyStep::Propose(request) = node.step(&intent) else { panic!("no request") };
        if is_finished {
            node.change(&intent)
        } else {
            node.propose(request)
        }
        node.change(&KeyIntent::rotate(&later));
        node.change(&KeyIntent::confirm(&later));
        let node = node.restart(Some(&later), Replica::open);
        assert_eq!(node.refused(&intent), KeyRefusal::Superseded);
        assert_eq!(node.opens([&own, &later]), [false, true]);
    }
}

#[test]
fn an_interrupted_change_that_was_taken_back_is_made_again_unless_its_key_is_retired() {
    let (node, [retired, first, second]) = (Node::new(None), keys());
    let take_back = |intent: &KeyIntent, back| {
        let KeyStep::Propose(request) = node.step(intent) else { panic!("{intent:?}") };
        node.propose(request);
        node.change(&back);
    };
    let (lock, rotate) = (KeyIntent::lock(&retired), KeyIntent::rotate(&second));
    take_back(&lock, KeyIntent::remove_lock());
    assert_eq!(node.refused(&lock), KeyRefusal::RetiredKey);
    node.change(&KeyIntent::lock(&first));
    take_back(&rotate, KeyIntent::withdraw(&first));
    node.change(&rotate);
    assert_eq!(node.opens([&first, &second]), [true, true]);
}

#[test]
fn a_slot_leak_is_not_done_while_the_slot_opens_the_new_keys() {
    let [old, new, third] = keys();
    let (node, own) = (Node::new(Some(&old)), RecoveryKey::generate().unwrap());
    node.replica.keyring().add_recovery(&own.card()).unwrap();
    node.replica.change_keys("", &KeyIntent::leak(&new)).unwrap().unwrap();
    let slot_leak = |key| {
        let intent = KeyIntent::slot_leak(key, |slot| slot.kind != SlotKind::Passphrase);
        node.replica.change_keys("", &intent).unwrap().map(drop)
    };
    assert_eq!(slot_leak(&new), Err(KeyRefusal::KeyInUse));
    assert_eq!((slot_leak(&third), slot_leak(&third)), (Ok(()), Ok(())));
    assert_eq!(node.stolen(Some(&own)), []);
}

#[test]
fn a_leak_that_lost_the_race_to_another_is_declared_after_it() {
    let [first, own, other, later] = keys();
    let (node, intent) = (Node::new(Some(&first)), KeyIntent::leak(&own));
    assert!(matches!(node.step(&intent), KeyStep::Propose(_)));
    node.change(&KeyIntent::leak(&other));
    node.change(&KeyIntent::rotate(&later));
    node.change(&intent);
    assert_eq!(node.opens([&own, &other, &later]), [true, false, false]);
}
