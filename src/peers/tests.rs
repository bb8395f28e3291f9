//! Managers that open each other's key files, in one process: what is sent, lost, forged and rolled back.
#![expect(clippy::unwrap_in_result, reason = "a test says that it failed by panicking")]

use std::collections::BTreeMap;
use std::sync::Mutex;

use super::message::Reply;
use super::*;
use crate::audit::{Action, Event, Sink};
use crate::error::Error;
use crate::key::{Identity, Reason, UnlockKey};
use crate::keyring::{LockPolicy, Opened, Order, Protector, StillLocked, Unlocked, Way};

mod attacks;
mod space;

const PATIENCE: Duration = Duration::from_secs(5);

/// A manager's machine.
struct Machine {
    name: &'static str,
    dir: tempfile::TempDir,
    /// `None` while it is locked or off.
    keyring: Mutex<Option<Keyring>>,
}

/// All of them, and what the network does.
#[derive(Default)]
struct Net {
    holders: Mutex<BTreeMap<String, Arc<Holder>>>,
    /// The standing of each manager with the others.
    standing: Mutex<BTreeMap<String, Standing>>,
    /// The manager whose messages are sent, if the connection says so.
    from: Mutex<Option<NodeId>>,
    /// Managers that answer with something else than they should.
    lies: Mutex<Vec<String>>,
    sent: Mutex<Vec<(Peer, Vec<u8>)>>,
    answers: Mutex<Vec<(Vec<u8>, bool)>>,
    /// Apart from the rest, because the holders keep it alive.
    events: Arc<Events>,
}

#[derive(Default)]
struct Events(Mutex<Vec<Event>>);

impl Sink for Events {
    fn record(&self, event: &Event) -> Result<()> {
        self.0.lock().unwrap().push(event.clone());
        Ok(())
    }
}

impl Link for Net {
    fn ask(&self, peer: &Peer, message: &[u8]) -> Result<Vec<u8>, WayError> {
        self.sent.lock().unwrap().push((peer.clone(), message.to_vec()));
        let gone = || WayError::Gone("no route".to_owned());
        let holder = self.holders.lock().unwrap().get(&peer.address).cloned().ok_or_else(gone)?;
        let from = self.from.lock().unwrap().clone();
        let standing = self.standing.lock().unwrap().clone();
        let known =
            |node: &NodeId| standing.get(node.as_str()).copied().unwrap_or(Standing::Manager);
        let answer = holder.answer(from.as_ref(), message, known);
        let mut message = answer.message;
        if self.lies.lock().unwrap().contains(&peer.address) {
            message.iter_mut().rev().take(1).for_each(|byte| *byte ^= 1);
        }
        self.answers.lock().unwrap().push((message.clone(), answer.alarm));
        Ok(message)
    }
}

fn id(name: &str) -> NodeId {
    name.parse().unwrap()
}

fn peer(name: &str) -> Peer {
    Peer { node: id(name), address: name.to_owned() }
}

fn key() -> UnlockKey {
    UnlockKey::from_text("SWMKEY-1-AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE").unwrap()
}

impl Net {
    fn machine(&self, name: &'static str) -> Machine {
        let dir = tempfile::tempdir().unwrap();
        let me = Identity::new("prod", name).unwrap();
        let keyring = Keyring::create(dir.path(), &me, Protector::unlock_key(&key()), &[]).unwrap();
        self.runs(name, &keyring);
        Machine { name, dir, keyring: Mutex::new(Some(keyring)) }
    }

    /// The manager answers the others from now on.
    fn runs(&self, name: &str, keyring: &Keyring) {
        let sink: Arc<dyn Sink> = Arc::<Events>::clone(&self.events);
        let holder = Arc::new(Holder::new(keyring, sink));
        self.holders.lock().unwrap().insert(name.to_owned(), holder);
    }

    fn link(self: &Arc<Self>) -> Arc<dyn Link> {
        Arc::<Self>::clone(self)
    }

    fn enroll(
        self: &Arc<Self>,
        machine: &Machine,
        peers: &[&str],
        threshold: u8,
    ) -> Result<Vec<NodeId>, WayError> {
        *self.from.lock().unwrap() = Some(id(machine.name));
        let peers: Vec<_> = peers.iter().map(|name| peer(name)).collect();
        let keyring = machine.keyring();
        let enrolled = maintain(&keyring, &peers, threshold, &self.link(), PATIENCE);
        *self.from.lock().unwrap() = None;
        enrolled
    }

    /// Stops a manager, and starts it again.
    fn restart(self: &Arc<Self>, machine: &Machine) -> Result<Unlocked, Box<StillLocked>> {
        self.holders.lock().unwrap().remove(machine.name);
        machine.keyring.lock().unwrap().take();
        let unlocked = self.open(machine)?;
        self.runs(machine.name, &unlocked.keyring);
        *machine.keyring.lock().unwrap() = Some(unlocked.keyring.clone());
        Ok(unlocked)
    }

    /// Opens the key file of a machine that does not run.
    fn open(self: &Arc<Self>, machine: &Machine) -> Result<Unlocked, Box<StillLocked>> {
        let me = Identity::new("prod", machine.name).unwrap();
        // A question that came late may still be answered with its keys.
        let begun = std::time::Instant::now();
        let locked = loop {
            match Keyring::open(machine.dir.path(), &me, LockPolicy::Locked) {
                Ok(Opened::Locked(locked)) => break locked,
                Err(Error::Busy(_)) if begun.elapsed() < PATIENCE => std::thread::yield_now(),
                other => panic!("{other:?}"),
            }
        };
        let way = Way::provider(NAME, asking(&locked, self.link()).unwrap()).within(PATIENCE);
        locked.unlock_any(vec![way], Order::InTurn).map_err(Box::new)
    }

    fn stand(&self, name: &str, standing: Standing) {
        self.standing.lock().unwrap().insert(name.to_owned(), standing);
    }

    fn alarms(&self) -> usize {
        self.answers.lock().unwrap().iter().filter(|(_, alarm)| *alarm).count()
    }
}

impl Machine {
    fn generation(&self) -> u64 {
        Blob::decode(&self.keyring().provider_blob(NAME).unwrap()).unwrap().generation
    }

    fn keyring(&self) -> Keyring {
        self.keyring.lock().unwrap().clone().unwrap()
    }

    fn copy(&self) -> Vec<u8> {
        std::fs::read(self.dir.path().join("node.keys")).unwrap()
    }

    #[expect(clippy::disallowed_methods, reason = "an attacker does not use the seam")]
    fn put_back(&self, copy: &[u8]) {
        std::fs::write(self.dir.path().join("node.keys"), copy).unwrap();
    }
}

fn reason(failed: &StillLocked) -> String {
    failed.to_string()
}

#[test]
fn a_manager_restarts_without_an_operator_as_long_as_enough_others_run() {
    let cases = [(1, 0, true), (1, 1, true), (1, 2, false), (2, 0, true), (2, 1, false)];
    for (threshold, down, opens) in cases {
        let net = Arc::new(Net::default());
        let [a, _b, _c] = ["a", "b", "c"].map(|name| net.machine(name));
        net.enroll(&a, &["b", "c"], threshold).unwrap();
        let generation = a.generation();
        net.enroll(&a, &["b", "c"], threshold).unwrap();
        assert_eq!(a.generation(), generation, "nothing is due");
        for name in ["b", "c"].iter().take(down) {
            net.holders.lock().unwrap().remove(*name);
        }
        let restarted = net.restart(&a);
        assert_eq!(restarted.is_ok(), opens, "threshold {threshold}, {down} down");
        if opens {
            assert_eq!(net.enroll(&a, &["b", "c"], threshold).is_ok(), down == 0 || threshold == 1);
            assert_eq!(net.alarms(), 0);
            assert!(down != 0 || a.generation() > generation, "after a start");
        }
        let given = |event: &&Event| event.action == Action::ShareGiven;
        let given = net.events.0.lock().unwrap().iter().filter(given).count();
        assert!(given >= if opens { usize::from(threshold) } else { 0 });
    }
}

#[test]
fn a_share_is_recorded_with_its_giver_and_its_receiver() {
    let net = Arc::new(Net::default());
    let [a, _b] = ["a", "b"].map(|name| net.machine(name));
    net.enroll(&a, &["b"], 1).unwrap();
    drop(net.restart(&a).unwrap());
    let events = net.events.0.lock().unwrap();
    let given = events.iter().find(|event| event.action == Action::ShareGiven).unwrap();
    assert_eq!((given.by.as_str(), &given.node), ("b", &Some(id("a"))));
}

#[test]
fn a_second_answer_raises_an_alarm_and_a_repeated_one_does_not() {
    let net = Arc::new(Net::default());
    let [a, _b] = ["a", "b"].map(|name| net.machine(name));
    net.enroll(&a, &["b"], 1).unwrap();
    net.sent.lock().unwrap().clear();
    drop(net.restart(&a).unwrap());
    // The reply was lost: the same question again.
    let (to, question) = net.sent.lock().unwrap().pop().unwrap();
    for _ in 0..5 {
        assert!(matches!(Reply::decode(&net.ask(&to, &question).unwrap()), Ok(Reply::Share(_))));
    }
    assert_eq!(net.alarms(), 0);
    // It crashes before it has made new shares.
    drop(net.restart(&a).unwrap());
    assert_eq!(net.alarms(), 1);
    assert!(matches!(Reply::decode(&net.ask(&to, &question).unwrap()), Ok(Reply::Share(_))));
    drop(net.restart(&a).unwrap());
    let failed = net.restart(&a).unwrap_err();
    assert!(reason(&failed).contains("b: an operator has to approve it"), "{}", reason(&failed));
    drop(failed);
    net.holders.lock().unwrap()["b"].approve(&id("a"));
    drop(net.restart(&a).unwrap());
    assert!(net.restart(&a).is_err(), "it was approved once");
    net.holders.lock().unwrap()["b"].approve(&id("a"));
    drop(net.restart(&a).unwrap());
    assert_eq!(net.enroll(&a, &["b"], 1).unwrap(), [id("b")], "more than its own answer");
    let before = net.alarms();
    drop(net.restart(&a).unwrap());
    assert_eq!(net.alarms(), before, "a new generation is counted from the start");
}

#[test]
fn a_repeated_offer_does_not_bring_back_a_dropped_share() {
    let (mut held, secret) = (held::Held::default(), random::key().unwrap());
    let mut offer = |generations| held.offer(&id("a"), [7; 16], generations, &secret, &secret);
    // Every confirmation is lost.
    for generations in [(0, 1), (1, 2), (2, 3)] {
        assert_eq!(offer(generations), Ok(()));
    }
    assert_eq!(offer((0, 1)), Err(held::Refusal::Older));
    assert_eq!(offer((1, 2)), Ok(()), "the slot's own share is still held");
}

#[test]
fn the_node_hears_of_a_copy_of_its_disk_that_was_started_once() {
    let net = Arc::new(Net::default());
    let [a, _b, _c] = ["a", "b", "c"].map(|name| net.machine(name));
    net.enroll(&a, &["b", "c"], 1).unwrap();
    let copy = Machine { name: "a", dir: tempfile::tempdir().unwrap(), keyring: Mutex::default() };
    copy.put_back(&a.copy());
    drop(net.open(&copy).unwrap());
    assert_eq!(net.alarms(), 0, "the holders take it for a restart");
    assert!(!net.enroll(&a, &["b", "c"], 1).unwrap().is_empty());
    // With its next start, the copy is of no use.
    drop(net.restart(&a).unwrap());
    net.enroll(&a, &["b", "c"], 1).unwrap();
    assert!(reason(&net.open(&copy).unwrap_err()).contains("it was rolled back"));
}

#[test]
fn a_node_that_was_removed_gets_nothing_and_one_that_is_not_known_to_be_a_manager_waits() {
    let net = Arc::new(Net::default());
    let [a, b] = ["a", "b"].map(|name| net.machine(name));
    net.enroll(&a, &["b"], 1).unwrap();
    net.stand("a", Standing::Unsure);
    assert!(reason(&net.restart(&a).unwrap_err()).contains("operator"));
    net.stand("a", Standing::Stranger);
    let holder = Arc::clone(&net.holders.lock().unwrap()["b"]);
    holder.approve(&id("a"));
    assert!(reason(&net.restart(&a).unwrap_err()).contains("not a manager"));
    net.stand("a", Standing::Unsure);
    drop(net.restart(&a).unwrap());
    net.stand("a", Standing::Manager);
    holder.tidy(|node| *node != id("a")).unwrap();
    assert!(b.keyring().attachment("peer-shares").is_none());
    assert!(reason(&net.restart(&a).unwrap_err()).contains("no share"));
}

#[test]
fn an_older_disk_is_refused_and_so_is_a_thief_with_two_disks() {
    let net = Arc::new(Net::default());
    let [a, b] = ["a", "b"].map(|name| net.machine(name));
    net.enroll(&a, &["b"], 1).unwrap();
    let yesterday = a.copy();
    drop(net.restart(&a).unwrap());
    net.enroll(&a, &["b"], 1).unwrap();
    let today = a.copy();
    net.holders.lock().unwrap().remove("a");
    a.keyring.lock().unwrap().take();
    a.put_back(&yesterday);
    let failed = net.open(&a).unwrap_err();
    assert!(reason(&failed).contains("it was rolled back"), "{}", reason(&failed));
    drop(failed);
    // The disks of both, and nobody runs.
    a.put_back(&today);
    net.holders.lock().unwrap().remove("b");
    b.keyring.lock().unwrap().take();
    assert!(net.open(&a).is_err() && net.open(&b).is_err());
}

#[test]
fn an_impostor_that_answers_in_the_place_of_a_manager_or_asks_in_that_of_a_node_gains_nothing() {
    let net = Arc::new(Net::default());
    let [a, _b, _c, d] = ["a", "b", "c", "d"].map(|name| net.machine(name));
    net.enroll(&a, &["b", "c"], 1).unwrap();
    net.enroll(&d, &["b", "c"], 1).unwrap();
    // One that lies does not keep the other from opening the file.
    net.lies.lock().unwrap().push("b".to_owned());
    drop(net.restart(&a).unwrap());
    net.lies.lock().unwrap().push("c".to_owned());
    let failed = net.restart(&a).unwrap_err();
    assert!(matches!(failed.tried[0].opened, Some(Err(WayError::Wrong | WayError::File(_)))));
    drop(failed);
    net.lies.lock().unwrap().clear();
    // Another node's question for a's share, one that was altered, and an offer from nobody.
    net.sent.lock().unwrap().clear();
    drop(net.restart(&d).unwrap());
    let (to, question) = net.sent.lock().unwrap()[0].clone();
    let Ok(Message::Ask(ask)) = Message::decode(&question) else { panic!("not a question") };
    let mut forged = Arc::into_inner(ask).unwrap();
    forged.question.node = id("a");
    let forged = Message::Ask(Arc::new(forged)).encode();
    let refused = |message: &[u8]| {
        matches!(Reply::decode(&net.ask(&to, message).unwrap()), Ok(Reply::Refused(_)))
    };
    assert!(refused(forged.expose()));
    for at in 0..question.len() {
        let mut altered = question.clone();
        altered[at] ^= 1;
        assert!(refused(&altered), "byte {at}");
        assert!(refused(&question[..at]), "{at} bytes");
    }
    let share = || crate::secret::SecretKey::init(|bytes| bytes.fill(1));
    let (file, current, generation) = ([0; 16], 0, 99);
    let offer = Message::Offer { file, current, generation, share: share(), auth: share() };
    assert!(refused(offer.encode().expose()));
    assert!(refused(Message::Confirm { file, generation }.encode().expose()));
    drop(net.restart(&a).unwrap());
}

#[test]
fn shares_follow_the_managers() {
    let net = Arc::new(Net::default());
    let [a, b, _c] = ["a", "b", "c"].map(|name| net.machine(name));
    net.enroll(&a, &["b"], 1).unwrap();
    assert!(matches!(net.enroll(&a, &["b"], 2), Err(WayError::File(Error::Misuse(_)))));
    // One that is not reached makes no work, and gets a share when it is there.
    let down = net.holders.lock().unwrap().remove("c").unwrap();
    let generation = a.generation();
    net.enroll(&a, &["b", "c"], 1).unwrap();
    assert_eq!(a.generation(), generation);
    net.holders.lock().unwrap().insert("c".to_owned(), down);
    net.enroll(&a, &["b", "c"], 1).unwrap();
    assert!(a.generation() > generation);
    let down = net.holders.lock().unwrap().remove("b").unwrap();
    drop(net.restart(&a).unwrap());
    assert!(matches!(net.enroll(&a, &["b", "c"], 2), Err(WayError::Gone(_))));
    net.holders.lock().unwrap().insert("b".to_owned(), down);

    // A manager that leaves knew a secret of this one: an old copy of the file is to open nothing new.
    net.enroll(&a, &["b", "c"], 1).unwrap();
    let dek = a.keyring().status().deks[0].id;
    net.enroll(&a, &["c"], 1).unwrap();
    assert_ne!(a.keyring().status().deks[0].id, dek);
    net.enroll(&a, &[], 1).unwrap();
    assert!(a.keyring().status().slots.iter().all(|slot| slot.provider.is_none()));
    assert!(net.restart(&a).is_err());
    drop(b);
}

#[test]
fn old_shares_that_a_new_slot_forgets_open_nothing_new() {
    for (is_stolen, threshold, rekeys) in [(false, 1, false), (true, 1, true), (false, 2, true)] {
        let net = Arc::new(Net::default());
        let [a, _b, _c] = ["a", "b", "c"].map(|name| net.machine(name));
        net.enroll(&a, &["b", "c"], 1).unwrap();
        let dek = a.keyring().status().deks[0].id;
        let _stolen = is_stolen.then(|| net.holders.lock().unwrap().remove("b"));
        drop(net.restart(&a).unwrap());
        net.enroll(&a, &["b", "c"], threshold).unwrap();
        assert_eq!(a.keyring().status().deks[0].id != dek, rekeys, "{is_stolen} {threshold}");
    }
}

#[test]
fn a_leak_of_a_holder_ends_the_shares_that_it_had() {
    let net = Arc::new(Net::default());
    let [a, b, d] = ["a", "b", "d"].map(|name| net.machine(name));
    net.enroll(&a, &["b"], 1).unwrap();
    let generation = a.generation();
    let _ = b.keyring().rotate_dek(Reason::Leaked).unwrap();
    // Another node's message comes first: what leaked must not become clean by it.
    net.enroll(&d, &["b"], 1).unwrap();
    assert!(net.restart(&a).is_err(), "the thief knows the share");
    *a.keyring.lock().unwrap() =
        Some(Keyring::unlock(a.dir.path(), &Identity::new("prod", "a").unwrap(), &key()).unwrap());
    net.enroll(&a, &["b"], 1).unwrap();
    assert!(a.generation() > generation);

    let generation = a.generation();
    let _ = a.keyring().rotate_dek(Reason::Leaked).unwrap();
    let slots = a.keyring().status().slots;
    assert!(slots.iter().all(|slot| slot.provider.is_none()), "the thief may know its secret");
    net.enroll(&a, &["b"], 1).unwrap();
    assert!(a.generation() > generation);
    drop(net.restart(&a).unwrap());
}

#[test]
fn shares_are_never_stored_unencrypted() {
    let net = Arc::new(Net::default());
    let [a, b] = ["a", "b"].map(|name| net.machine(name));
    net.enroll(&a, &["b"], 1).unwrap();
    let keyring = b.keyring();
    let off = keyring.lock_record().turned_off().unwrap();
    let _ = keyring.reconcile(&off).unwrap();
    let mut sweep = keyring.sweep().unwrap();
    sweep.finish_after(|| Ok(())).unwrap();
    assert!(keyring.status().slots.is_empty());
    assert!(keyring.attachment("peer-shares").is_none());
    assert!(net.restart(&a).is_err());
}

#[test]
fn a_holder_whose_disk_is_put_back_says_that_it_has_no_share() {
    let net = Arc::new(Net::default());
    let [a, b] = ["a", "b"].map(|name| net.machine(name));
    net.enroll(&a, &["b"], 1).unwrap();
    let before = b.copy();
    drop(net.restart(&a).unwrap());
    net.enroll(&a, &["b"], 1).unwrap();
    net.holders.lock().unwrap().remove("b");
    b.keyring.lock().unwrap().take();
    b.put_back(&before);
    let older = Keyring::unlock(b.dir.path(), &Identity::new("prod", "b").unwrap(), &key());
    net.runs("b", &older.unwrap());
    let generation = a.generation();
    net.enroll(&a, &["b"], 1).unwrap();
    assert!(a.generation() > generation, "it gets another one");
    drop(net.restart(&a).unwrap());
}

/// The formats, byte by byte: managers of different versions talk to each other.
#[test]
fn messages_and_slots_have_these_bytes() {
    let key = |byte| crate::secret::SecretKey::init(|bytes| bytes.fill(byte));
    let (file, current, generation) = ([7; 16], 5, 300);
    let offer = Message::Offer { file, current, generation, share: key(1), auth: key(2) };
    let expected = [&[1, 0][..], &[7; 16], &[5, 0xac, 2], &[1; 32], &[2; 32]].concat();
    assert_eq!(offer.encode().expose(), expected);
    let confirm = Message::Confirm { file, generation }.encode();
    assert_eq!(confirm.expose(), [&[1, 1][..], &[7; 16], &[0xac, 2]].concat());
    assert_eq!(Reply::Done(2).encode(), [1, 0, 2]);
    assert_eq!(Reply::Missing.encode(), [1, 1]);
    assert_eq!(Reply::Superseded.encode(), [1, 4]);
    assert_eq!(Reply::Refused("no".to_owned()).encode(), [1, 3, 2, b'n', b'o']);
    let holder = blob::ShareHolder { peer: peer("b"), number: 1, confirm: [4; 16] };
    let blob = Blob { generation, threshold: 1, r: [3; 32], holders: vec![holder] };
    let holder = [&[1, b'b', 1, b'b', 1][..], &[4; 16]].concat();
    let expected = [&[1, 0xac, 2, 1][..], &[3; 32], &[1], &holder].concat();
    assert_eq!(blob.encode(), expected);
    assert_eq!(Blob::decode(&expected).unwrap().encode(), expected);
    // Not twice one number, nor none of them.
    for holders in [vec![], vec![&holder[..]; 2], vec![&holder[..]; 17]] {
        let count = [u8::try_from(holders.len()).unwrap()];
        let other =
            [&[1, 5, u8::from(!holders.is_empty())][..], &[3; 32], &count, &holders.concat()];
        assert!(Blob::decode(&other.concat()).is_err());
    }
}
