//! An attacker who has the node's keys of some earlier time, rewrites its log while the node is down,
//! and knows the sources. The operator declared a leak before that.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nodeseal::fs::{Fs, Loss, SimFs};
use nodeseal::keyring::Location;
use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, Options, RotationStep};
use nodeseal::{
    Error, Identity, Keyring, LockPolicy, LockRecord, Opened, Protector, Reason, Result, Store,
    UnlockKey,
};
use nodeseal_testkit::sample::extent;

const KEYS: &str = "/keys/node.keys";

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn at(disk: &SimFs, dir: &str) -> Location {
    Location::on(Arc::new(disk.clone()), dir)
}

fn options<'a>() -> Options<'a> {
    Options::new("raft").segment_size(2048).prepare_ahead(false)
}

fn write(store: &Store, index: u64, text: &str) {
    let mut change = Change::new();
    if index <= store.state().last.index {
        change.truncate(index);
    }
    let text = format!("{text} {index} {}", "-".repeat(300));
    change
        .push(LogId::new(index, Era::term(1)), |out| out.extend_from_slice(text.as_bytes()))
        .unwrap();
    store.apply(change).unwrap();
}

/// The open handles, in drop order.
struct Node {
    store: Store,
    keyring: Keyring,
}

/// Opens a disk with the first of `keys` that fits, or without one.
fn open(disk: &SimFs, keys: &[&UnlockKey]) -> Result<Node> {
    let mut opened = Keyring::open(at(disk, "/keys"), &me(), LockPolicy::Any)?;
    let mut keys = keys.iter();
    let keyring = loop {
        opened = match opened {
            Opened::Unlocked(keyring) => break keyring,
            Opened::Locked(locked) => match locked.unlock(keys.next().ok_or(Error::WrongKey)?) {
                Ok(keyring) => break keyring,
                Err(failed) => Opened::Locked(failed.locked),
            },
        }
    };
    let store = Store::open(at(disk, "/raft"), &keyring, options().verify(|_| {}))?;
    Ok(Node { store, keyring })
}

/// Whose the entries are: the first word of each.
fn authors(node: &Node) -> Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    node.store.read(.., |_, text| {
        let text = String::from_utf8_lossy(text);
        found.insert(text.split(' ').next().unwrap_or_default().to_owned());
        Ok::<(), Error>(())
    })?;
    Ok(found)
}

/// The node's protection until the leak, and what is declared: the old key, the new one.
#[derive(Clone, Copy, Debug)]
enum Case {
    /// A leak, and a new unlock key.
    Leaked,
    /// The first lock of a node that was not locked.
    FirstLock,
}

struct Attack {
    case: Case,
    old: UnlockKey,
    new: UnlockKey,
    /// The disk as the attacker copied it.
    stolen: SimFs,
    disk: SimFs,
}

impl Attack {
    fn new(case: Case) -> (Self, Node) {
        let disk = SimFs::new();
        let (old, new) = (UnlockKey::generate().unwrap(), UnlockKey::generate().unwrap());
        let protector = match case {
            Case::Leaked => Protector::unlock_key(&old),
            Case::FirstLock => Protector::none(),
        };
        let keyring = Keyring::create(at(&disk, "/keys"), &me(), protector, &[]).unwrap();
        let store = Store::create(at(&disk, "/raft"), &keyring, options()).unwrap();
        (1..=9).for_each(|n| write(&store, n, "owner"));
        let stolen = disk.after_kill();
        (10..=14).for_each(|n| write(&store, n, "owner"));
        (Self { case, old, new, stolen, disk }, Node { store, keyring })
    }

    /// The operator's part.
    fn declare(&self, node: &Node) -> Result<()> {
        let record = LockRecord::locked(1, &self.new);
        let record = match self.case {
            Case::Leaked => record.with_leak(),
            Case::FirstLock => record,
        };
        node.keyring.reconcile(&record).map(drop)
    }

    /// The attacker's logs: with their own keys and the crate's own code they write as many states as the
    /// owner did, fewer, and more.
    fn forged(&self) -> Vec<SimFs> {
        let forge = |changes: u64| {
            let disk = self.stolen.after_kill();
            let node = open(&disk, &[&self.old]).unwrap();
            write(&node.store, 3, "mallory");
            (4..4 + changes).for_each(|n| write(&node.store, n, "mallory"));
            drop(node);
            disk
        };
        [0, 3, 4, 5, 12].map(forge).into()
    }

    /// Disks on which the log, a part of it, or all but a part of it is the attacker's.
    fn mixtures(&self, disk: &SimFs, forged: &SimFs) -> Vec<(String, SimFs)> {
        let store = |disk: &SimFs| -> Vec<PathBuf> {
            disk.paths().into_iter().filter(|path| path.starts_with("/raft")).collect()
        };
        let put = |to: &SimFs, path: &Path| match forged.read_file(path) {
            Some(bytes) => to.write_file(path, &bytes).unwrap(),
            None => to.remove(path).unwrap(),
        };
        let mut mixed = Vec::new();
        let all: BTreeSet<PathBuf> = store(disk).into_iter().chain(store(forged)).collect();
        let whole = disk.after_kill();
        all.iter().filter(|path| !path.ends_with("store.lock")).for_each(|path| put(&whole, path));
        for path in &all {
            let (one, but_one) = (disk.after_kill(), whole.after_kill());
            put(&one, path);
            match disk.read_file(path) {
                Some(bytes) => but_one.write_file(path, &bytes).unwrap(),
                None => but_one.remove(path).unwrap(),
            }
            mixed.push((format!("{} forged", path.display()), one));
            mixed.push((format!("all forged but {}", path.display()), but_one));
        }
        // Beside what is forged stand the owner's own files of an earlier time.
        for path in all.iter().map(PathBuf::as_path).chain([Path::new(KEYS)]) {
            let Some(bytes) = self.stolen.read_file(path) else { continue };
            let older = whole.after_kill();
            older.write_file(path, &bytes).unwrap();
            mixed.push((format!("all forged, {} an old one", path.display()), older));
        }
        mixed.push(("all forged".to_owned(), whole));
        mixed
    }

    /// Checks that nothing opens that the attacker wrote; returns how many disks they tried.
    fn fails(&self, disk: &SimFs, forged: &[SimFs], what: &str) -> usize {
        let mut tried = 0;
        for (n, forged) in forged.iter().enumerate() {
            for (how, mixed) in self.mixtures(disk, forged) {
                tried += 1;
                // If it opens, it is the owner's log, or an older copy of it.
                if let Ok(node) = open(&mixed, &[&self.new]) {
                    let authors = authors(&node).unwrap();
                    assert!(
                        !authors.contains("mallory"),
                        "{what}, forgery {n}, {how}: {authors:?}"
                    );
                }
            }
        }
        tried
    }
}

#[test]
fn nothing_written_under_a_leaked_dek_is_believed() {
    for case in [Case::Leaked, Case::FirstLock] {
        let (attack, node) = Attack::new(case);
        let forged = attack.forged();
        attack.declare(&node).unwrap();
        // Before the rotation, amid it, and after it.
        let mut rotation = node.store.rotation().budget(1);
        let mut steps = 0;
        loop {
            if steps % 8 == 0 {
                attack.fails(
                    &attack.disk.after_kill(),
                    &forged,
                    &format!("{case:?}, step {steps}"),
                );
            }
            steps += 1;
            if rotation.step().unwrap() == RotationStep::Done {
                break;
            }
        }
        attack.fails(&attack.disk.after_kill(), &forged, &format!("{case:?}, at the end"));
        drop((rotation, node));
        let node = open(&attack.disk, &[&attack.new]).unwrap();
        assert_eq!(authors(&node).unwrap(), BTreeSet::from(["owner".to_owned()]));
        assert_eq!(node.store.state().last.index, 14);
    }
}

/// Power fails between any two writes of the declaration: the owner is never locked out, and from the
/// first write of the key file on nothing of the attacker's opens.
#[test]
fn no_crash_of_the_defender_lets_a_forgery_in() {
    for case in [Case::Leaked, Case::FirstLock] {
        let mut tried = 0;
        for cut in (0..).step_by(extent(7, 1)) {
            let (attack, node) = Attack::new(case);
            let before = attack.disk.read_file(Path::new(KEYS)).unwrap();
            attack.disk.cut_at(cut);
            let declared = attack.declare(&node).is_ok();
            drop(node);
            let forged = attack.forged();
            for (loss, up) in attack.disk.power_cuts([cut]) {
                let what = format!("{case:?}, cut {cut}, {loss}");
                let keys = up.read_file(Path::new(KEYS)).unwrap();
                let begun = keys != before;
                if begun {
                    tried += attack.fails(&up, &forged[2..3], &what);
                }
                assert!(begun || !declared, "{what}: the key file is the old one");
                // Twice: what the first opening did to end it may be cut short, too.
                for _ in 0..2 {
                    let opened = open(&up, &[&attack.new, &attack.old]);
                    let node = opened.unwrap_or_else(|error| panic!("{what}: {error}"));
                    assert_eq!(authors(&node).unwrap(), BTreeSet::from(["owner".to_owned()]));
                    assert_eq!(node.store.state().last.index, 14, "{what}");
                }
                // The attacker can restore any intermediate key file.
                if begun && loss == "Kept" {
                    up.write_file(Path::new(KEYS), &keys).unwrap();
                    tried += attack.fails(&up, &forged[2..3], &format!("{what}, its key file"));
                }
            }
            if declared {
                break;
            }
        }
        println!("{case:?}: {tried} disks");
        assert!(tried > extent(50, 500), "{tried}");
    }
}

/// Power failed amid the declaration, and fails again amid the opening that ends it.
#[test]
fn an_opening_that_ends_a_declaration_can_be_cut_short() {
    for case in [Case::Leaked, Case::FirstLock] {
        // The first write of the key file is all that was done.
        let begun = (0..).find_map(|cut| {
            let (attack, node) = Attack::new(case);
            let before = attack.disk.read_file(Path::new(KEYS)).unwrap();
            attack.disk.cut_at(cut);
            assert!(attack.declare(&node).is_err(), "it was never between the two");
            drop(node);
            let up = attack.disk.after_power_cut(Loss::Kept, cut);
            (up.read_file(Path::new(KEYS)).unwrap() != before).then_some((attack, up))
        });
        let (attack, begun) = begun.unwrap();
        let forged = attack.forged();
        let keys = [&attack.new, &attack.old];
        let mut cuts = 0;
        loop {
            let disk = begun.after_kill();
            disk.cut_at(cuts);
            let ended = open(&disk, &keys).is_ok();
            for (loss, up) in disk.power_cuts([cuts]) {
                let what = format!("{case:?}, cut {cuts}, {loss}");
                if loss == "Kept" && cuts % 4 == 0 {
                    attack.fails(&up, &forged[2..3], &what);
                }
                let node = open(&up, &keys).unwrap_or_else(|error| panic!("{what}: {error}"));
                assert_eq!(authors(&node).unwrap(), BTreeSet::from(["owner".to_owned()]));
                assert_eq!(node.store.state().last.index, 14, "{what}");
            }
            if ended {
                break;
            }
            cuts += extent(7, 1);
        }
        assert!(cuts > 10, "{cuts}");
    }
}

/// No file on the disk can reveal this: an older key file, in which the DEK is not exposed, opens with the
/// same unlock key. Another key, as in the cases above, or an anchor ends that.
#[test]
fn an_older_key_file_brings_a_forged_log_with_it_unless_there_is_an_anchor() {
    let (attack, node) = Attack::new(Case::Leaked);
    let forged = attack.forged().pop().unwrap();
    let _ = node.keyring.rotate_dek(Reason::Leaked).unwrap();
    // The file that the attacker's run left is a little newer than the one that they took.
    (0..9).for_each(|n| node.keyring.attach("tls", &[n]).unwrap());
    let anchor = node.store.anchor();
    drop(node);
    let node = open(&forged, &[&attack.old]).unwrap();
    assert!(authors(&node).unwrap().contains("mallory"));
    let Node { store, keyring } = node;
    drop(store);
    let store = Store::open(at(&forged, "/raft"), &keyring, options().not_before(anchor));
    assert!(matches!(store, Err(Error::RolledBack { .. })));
}
