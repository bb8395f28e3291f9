//! Attackers with old keys, with a copy of a disk, and with good timing.

use std::sync::Barrier;

use super::*;
use crate::key::{LockRecord, RecoveryKey, Rekey};
use crate::keyring::SlotKind;

fn is_enrolled(machine: &Machine) -> bool {
    machine.keyring().provider_blob(NAME).is_some()
}

fn copy_of(machine: &Machine) -> Machine {
    let dir = tempfile::tempdir().unwrap();
    let copy = Machine { name: machine.name, dir, keyring: Mutex::default() };
    copy.put_back(&machine.copy());
    copy
}

#[test]
fn an_old_unlock_key_opens_no_current_file_through_the_shares_in_an_old_one() {
    for (rekey, opens) in [(Rekey::NewDek, false), (Rekey::KeepDek, true)] {
        let net = Arc::new(Net::default());
        let [a, b] = ["a", "b"].map(|name| net.machine(name));
        net.enroll(&a, &["b"], 1).unwrap();
        let old = copy_of(&b);
        let record = LockRecord::locked(1, &UnlockKey::generate().unwrap());
        let _ = a.keyring().reconcile_with(&record, rekey).unwrap();
        let _ = b.keyring().reconcile_with(&record, rekey).unwrap();
        let thief = Arc::new(Net::default());
        let me = Identity::new("prod", "b").unwrap();
        thief.runs("b", &Keyring::unlock(old.dir.path(), &me, &key()).unwrap());
        assert_eq!(thief.open(&copy_of(&a)).is_ok(), opens);
        net.enroll(&a, &["b"], 1).unwrap();
        assert_eq!(thief.open(&copy_of(&a)).is_ok(), opens);
        drop(net.restart(&a).unwrap());
    }
}

#[test]
fn a_slot_that_a_holder_removes_ends_its_shares_but_not_its_own_slot() {
    let net = Arc::new(Net::default());
    let [a, b] = ["a", "b"].map(|name| net.machine(name));
    b.keyring().add_recovery(&RecoveryKey::generate().unwrap().card()).unwrap();
    net.enroll(&a, &["b"], 1).unwrap();
    net.enroll(&b, &["a"], 1).unwrap();
    let (generation, dek) = (a.generation(), a.keyring().status().deks[0].id);
    b.keyring().remove_slots(|slot| slot.kind == SlotKind::OwnRecoveryKey).unwrap();
    assert!(is_enrolled(&b));
    assert_eq!(net.enroll(&a, &["b"], 1).unwrap(), []);
    assert!(a.generation() > generation && a.keyring().status().deks[0].id != dek);
    assert!(a.keyring().attachment("peer-shares").is_some(), "new shares call for no others");
}

#[test]
fn the_node_hears_of_a_copy_that_makes_shares_of_its_own() {
    let net = Arc::new(Net::default());
    let [a, _b] = ["a", "b"].map(|name| net.machine(name));
    net.enroll(&a, &["b"], 1).unwrap();
    let copy = copy_of(&a);
    let keyring = net.open(&copy).unwrap().keyring;
    // So far ahead that the node's next offer is refused.
    (0..3).for_each(|_| drop(keyring.checkpoint()));
    *copy.keyring.lock().unwrap() = Some(keyring);
    assert_eq!(net.enroll(&copy, &["b"], 1).unwrap(), []);
    let generation = a.generation();
    assert_eq!(net.enroll(&a, &["b"], 1).unwrap(), [id("b")]);
    assert_eq!(a.generation(), generation);
}

#[test]
fn an_authenticated_connection_gets_no_share_uncounted() {
    let net = Arc::new(Net::default());
    let [a, _b] = ["a", "b"].map(|name| net.machine(name));
    net.enroll(&a, &["b"], 1).unwrap();
    let is_test = |sent: &(Peer, Vec<u8>)| matches!(Message::decode(&sent.1), Ok(Message::Test(_)));
    let (to, test) = net.sent.lock().unwrap().iter().find(|sent| is_test(sent)).unwrap().clone();
    *net.from.lock().unwrap() = Some(id("a"));
    assert!(matches!(Reply::decode(&net.ask(&to, &test).unwrap()), Ok(Reply::Refused(_))));
    assert!(net.events.0.lock().unwrap().is_empty());
    drop(net.open(&copy_of(&a)).unwrap());
    assert_eq!(net.events.0.lock().unwrap().len(), 1);
}

#[test]
fn a_leak_during_the_first_offers_ends_them() {
    struct Leaking(Arc<Net>, Mutex<Option<Keyring>>);
    impl Link for Leaking {
        fn ask(&self, peer: &Peer, message: &[u8]) -> Result<Vec<u8>, WayError> {
            if let Some(keyring) = self.1.lock().unwrap().take() {
                let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
            }
            self.0.ask(peer, message)
        }
    }
    let net = Arc::new(Net::default());
    let [a, _b] = ["a", "b"].map(|name| net.machine(name));
    *net.from.lock().unwrap() = Some(id("a"));
    let link: Arc<dyn Link> = Arc::new(Leaking(net, Mutex::new(Some(a.keyring()))));
    let maintain = || maintain(&a.keyring(), &[peer("b")], 1, &link, PATIENCE);
    assert!(matches!(maintain(), Err(WayError::File(Error::Misuse(_)))) && !is_enrolled(&a));
    assert!(maintain().is_ok() && is_enrolled(&a));
}

#[test]
fn an_approval_admits_one_of_two_questions_that_come_together() {
    let net = Arc::new(Net::default());
    let [a, _b] = ["a", "b"].map(|name| net.machine(name));
    net.enroll(&a, &["b"], 1).unwrap();
    net.stand("a", Standing::Unsure);
    net.sent.lock().unwrap().clear();
    (0..2).for_each(|_| assert!(net.open(&copy_of(&a)).is_err()));
    let holder = Arc::clone(&net.holders.lock().unwrap()["b"]);
    holder.approve(&id("a"));
    let (questions, together) = (net.sent.lock().unwrap().clone(), Barrier::new(2));
    let standing = |_: &NodeId| {
        together.wait();
        Standing::Unsure
    };
    std::thread::scope(|threads| {
        for (_, question) in &questions {
            threads.spawn(|| holder.answer(None, question, standing));
        }
    });
    assert_eq!(net.events.0.lock().unwrap().len(), 1);
}

#[test]
fn a_withdrawn_share_opens_nothing_new_even_if_no_new_shares_can_be_made() {
    // `b` leaves while `c` is down, or leaves too few for the threshold, or leaks while `c` is down.
    for (peers, threshold) in [(&["c"][..], 1), (&["c"], 2), (&["b", "c"], 2)] {
        let net = Arc::new(Net::default());
        let [a, b, _c] = ["a", "b", "c"].map(|name| net.machine(name));
        net.enroll(&a, &["b", "c"], 1).unwrap();
        let (old, thief) = (copy_of(&b), Arc::new(Net::default()));
        let me = Identity::new("prod", "b").unwrap();
        thief.runs("b", &Keyring::unlock(old.dir.path(), &me, &key()).unwrap());
        assert!(thief.open(&copy_of(&a)).is_ok());
        let dek = a.keyring().status().deks[0].id;
        let _ = b.keyring().rotate_dek(Reason::Leaked).unwrap();
        net.holders.lock().unwrap().remove("c");
        assert!(net.enroll(&a, peers, threshold).is_err());
        assert!(thief.open(&copy_of(&a)).is_err(), "{peers:?} {threshold}");
        assert_ne!(a.keyring().status().deks[0].id, dek);
    }
}

#[test]
fn one_manager_cannot_fill_a_holder() {
    let net = Arc::new(Net::default());
    let [a, b] = ["a", "b"].map(|name| net.machine(name));
    let holder = Arc::clone(&net.holders.lock().unwrap()["b"]);
    for generation in (1..50).rev().chain(50..60) {
        let (share, auth) = (random::key().unwrap(), random::key().unwrap());
        let offer = Message::Offer { file: [7; 16], current: 0, generation, share, auth };
        drop(holder.answer(Some(&id("c")), offer.encode().expose(), |_| Standing::Manager));
        assert!(b.keyring().attachment("peer-shares").unwrap().expose().len() < 200);
    }
    net.enroll(&a, &["b"], 1).unwrap();
}

/// The limit that [`asking`] documents.
#[test]
fn a_substituted_key_file_opens_unless_the_link_knows_the_holders() {
    let (net, thief) = (Arc::new(Net::default()), Arc::new(Net::default()));
    let [a, _b] = ["a", "b"].map(|name| net.machine(name));
    net.enroll(&a, &["b"], 1).unwrap();
    let [forged, _theirs] = ["a", "b"].map(|name| thief.machine(name));
    thief.enroll(&forged, &["b"], 1).unwrap();
    assert!(net.open(&copy_of(&forged)).is_err());
    let opened = thief.open(&copy_of(&forged)).unwrap().keyring;
    assert_ne!(opened.status().deks[0].id, a.keyring().status().deks[0].id);
}
