//! The program that wrote `stores.tar.xz` with release ad94381. It builds against no other.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal::key::Reason;
use nodeseal::keyring::Location;
use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, Options, Step};
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector, Store};

fn id(index: u64, term: u64) -> LogId {
    LogId::new(index, Era::term(term))
}

fn options() -> Options<'static> {
    Options::new("raft").segment_size(1024).prepare_ahead(false)
}

fn create(name: &str) -> (Keyring, Store) {
    std::fs::create_dir(name).unwrap();
    let me = Identity::new("prod", "m1").unwrap();
    let keyring = Keyring::create(format!("{name}/keys"), &me, Protector::none(), &[]).unwrap();
    let store = Store::create(format!("{name}/raft"), &keyring, options()).unwrap();
    (keyring, store)
}

fn apply(store: &Store, edit: impl FnOnce(&mut Change) -> &mut Change) {
    let mut change = Change::new();
    edit(&mut change);
    store.apply(change).unwrap();
}

/// Appends two entries with each change.
fn append(store: &Store, first: u64, last: u64, term: u64) {
    for pair in (first..=last).collect::<Vec<_>>().chunks(2) {
        let mut change = Change::new();
        for index in pair {
            let text = format!("entry {index} of term {term}");
            change.push(id(*index, term), |out| out.extend_from_slice(text.as_bytes())).unwrap();
        }
        store.apply(change).unwrap();
    }
}

fn snapshot(store: &Store, at: LogId, len: usize) {
    let mut writer = store.write_snapshot().unwrap();
    writer.write_all(&(0..len).map(|n| (n % 251) as u8).collect::<Vec<_>>()).unwrap();
    store.install(writer.finish(at, b"members").unwrap(), Change::new()).unwrap();
}

/// Killed in the middle of a re-sealing, with a witness that is two changes behind.
fn busy() {
    let (keyring, store) = create("busy");
    append(&store, 1, 14, 1);
    apply(&store, |it| it.truncate(12).put_meta("gone", b"1").put_meta("kept", b"first"));
    append(&store, 12, 22, 2);
    apply(&store, |it| it.truncate(21));
    append(&store, 21, 26, 3);
    snapshot(&store, id(9, 1), 700);
    apply(&store, |it| it.purge(id(7, 1)).remove_meta("gone").put_meta("kept", b"second"));
    keyring.rotate_dek(Reason::Requested).unwrap();
    let (mut rotation, mut steps) = (store.rotation().budget(200), 0);
    while store.stats().segments_resealed < 2 || steps < 1 {
        let step = rotation.step().unwrap();
        steps += u64::from(
            store.stats().segments_resealed >= 2
                && matches!(step, Step::Resealed { entries: 1.., .. }),
        );
    }
    std::mem::forget(rotation);
    drop(keyring);
    apply(&store, |it| it.vote(b"term 4, for m2").committed(id(24, 3)));
    let witness = std::fs::read("busy/raft/store.witness").unwrap();
    append(&store, 27, 30, 4);
    std::fs::write("busy/raft/store.witness", witness).unwrap();
}

/// Lists the sequence at which the release opens and verifies `busy` after each kind of damage, or 0.
fn verdicts() {
    let files = ["busy/keys", "busy/raft"].iter().flat_map(|dir| std::fs::read_dir(dir).unwrap());
    let mut files: Vec<_> =
        files.map(|it| it.unwrap().path()).map(|it| (std::fs::read(&it).unwrap(), it)).collect();
    files.sort_by_key(|(_, path)| path.clone());
    let mut text = String::new();
    for (bytes, path) in files.iter().filter(|(_, path)| path.starts_with("busy/raft")) {
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1);
        let offsets = |step| (0..used).step_by(step);
        let step = if used > 3000 { 408 } else { 136 };
        let damages =
            offsets(step).map(|at| ("cut", at)).chain(offsets(step + 1).map(|at| ("flip", at)));
        let changes = (8..used).step_by(8).filter(|at| bytes[*at..].get(8..10) == Some(&[8, 16]));
        for (what, at) in damages.chain(changes.map(|at| ("cut", at))).chain([("remove", 0)]) {
            let disk = SimFs::new();
            for (bytes, other) in &files {
                let mut bytes = bytes.clone();
                match what {
                    _ if other != path => {}
                    "cut" => bytes.truncate(at),
                    "flip" => bytes[at] ^= 4,
                    _ => continue,
                }
                disk.write_file(other, &bytes).unwrap();
            }
            let on = |dir: &str| Location::on(Arc::new(disk.clone()), Path::new(dir));
            let me = Identity::new("prod", "m1").unwrap();
            let Ok(Opened::Unlocked(keyring)) =
                Keyring::open(on("busy/keys"), &me, LockPolicy::Any)
            else {
                panic!()
            };
            let store = Store::open(on("busy/raft"), &keyring, options().verify(|_| {}));
            let sequence = store.map_or(0, |store| store.state().sequence);
            writeln!(text, "{} {what} {at} {sequence}", path.file_name().unwrap().display())
                .unwrap();
        }
    }
    std::fs::write("busy/verdicts.txt", text).unwrap();
}

fn main() {
    busy();
    verdicts();

    // It begins with entry 0, was truncated last, and has a commit mark beyond its end.
    let (_, store) = create("zero");
    append(&store, 0, 5, 1);
    apply(&store, |it| it.truncate(4).committed(id(9, 2)));

    // A snapshot of several chunks replaced the log.
    let (_, store) = create("replaced");
    append(&store, 1, 4, 1);
    snapshot(&store, id(40, 2), 66_000);
    apply(&store, |it| it.purge(id(40, 2)));
    append(&store, 41, 42, 2);

    drop(create("empty"));

    // Its snapshot covers less than was purged.
    let (_, store) = create("gap");
    append(&store, 1, 4, 1);
    snapshot(&store, id(1, 1), 10);
    apply(&store, |it| it.purge(id(3, 1)));
}
