//! Every fault at every file operation of a manager's life: key file, store, audit file and backups together.
//!
//! The oracle is the table in [`life`], and whether a call returned `Ok`. It reads no status of the library. Without
//! `NODESEAL_LONG` in the environment a sample is tried.

use std::collections::BTreeSet;
use std::io;
use std::panic::catch_unwind;

use nodeseal_testkit::sample::{extent, is_long};

use super::*;
use crate::cluster::tests::Told;
use crate::fs::testing::forward;
use crate::fs::{Fault, Fs};

mod life;
mod restore;

use life::{BACKUP, Facts, Found, KEYS, LIFE, NO_KEY, Node, Step};

/// The secret that is created after the fault: a daemon continues after an error.
const LATER: &str = "later";

/// Returns what an operator finds on a disk, and whether the later secret is there.
fn found(disk: &SimFs) -> Result<(Found, bool)> {
    let opens = |byte: &u8| match Keyring::open_read_only(at(disk, "/keys"), &me(), LockPolicy::Any)
    {
        Ok(Opened::Locked(locked)) => *byte != NO_KEY && locked.unlock(&key(*byte)).is_ok(),
        _ => *byte == NO_KEY,
    };
    let keys = KEYS.into_iter().filter(opens).collect();
    let node = Node::start(Arc::new(disk.clone()))?;
    let mut secrets = whole(&node.replica.view());
    assert_eq!(audited(disk), secrets, "the audit file tells another story");
    let later = secrets.remove(LATER);
    let backup = match Backup::open_on(disk, Path::new(BACKUP)) {
        Err(Error::Missing(_)) => BTreeSet::new(),
        backup => whole(&backup?.unlock(&key(3))?),
    };
    // The node can finish what was interrupted, and no power cut takes back what it has shown.
    node.maintain()?;
    let shown = node.replica.view().encode();
    let again = Node::start(Arc::new(disk.after_power_cut(Loss::Dropped, 0)))?;
    assert!(again.replica.view().encode().expose() == shown.expose(), "a second power cut");
    let [secrets, backup] = [secrets, backup].map(Vec::from_iter);
    Ok((Facts { keys, secrets, backup }, later))
}

/// Returns the names of the secrets, each of which must have its payload.
fn whole(cluster: &Cluster) -> BTreeSet<String> {
    let check = |name: &String| {
        let (now, sink) = (Time::default(), Told::default());
        assert!(cluster.has_payload(&secret(name), name.as_bytes(), now, "m1", &sink).unwrap());
    };
    names(cluster).into_iter().inspect(check).collect()
}

/// Returns the secrets that exist according to the audit file, which must have each event once.
fn audited(disk: &SimFs) -> BTreeSet<String> {
    let mut secrets = BTreeSet::new();
    for line in String::from_utf8(disk.read_file(Path::new(AUDIT)).unwrap()).unwrap().lines() {
        let event: serde_json::Value = serde_json::from_str(line).unwrap();
        let name = || event["secret"].as_str().unwrap().to_owned();
        match event["action"].as_str().unwrap() {
            "secret.create" => assert!(secrets.insert(name()), "{line}"),
            "secret.remove" => assert!(secrets.remove(&name()), "{line}"),
            _ => {}
        }
    }
    secrets
}

type Mount = fn(&SimFs) -> Arc<dyn Fs>;

/// Takes a step, calling `begin` just before it. Returns the node if it runs, and the step's result.
fn take(step: &Step, fs: Arc<dyn Fs>, begin: impl FnOnce()) -> (Option<Node>, Result<()>) {
    let Some(call) = step.call else {
        begin();
        return Node::start(fs)
            .map_or_else(|error| (None, Err(error)), |node| (Some(node), Ok(())));
    };
    let node = Node::start(fs).unwrap();
    begin();
    let done = call(&node);
    (Some(node), done)
}

/// Tries one of every `stride` faults.
fn search(mount: Mount, stride: usize) {
    let (mut base, mut before, mut sums) = (SimFs::new(), &LIFE[0].facts, [0; 3]);
    for (number, step) in LIFE.iter().enumerate() {
        let (calm, mut begun) = (base.after_kill(), 0);
        let (node, done) = take(step, mount(&calm), || begun = calm.operations());
        done.unwrap();
        let mut counts = [calm.operations() - begun, 0, 0];
        drop(node);
        for (n, fault) in Fault::at_each(0..=counts[0]).skip(number % stride).step_by(stride) {
            let disk = base.after_kill();
            let (node, done) = take(step, mount(&disk), || disk.inject(n, fault));
            let continued = node.is_some_and(|node| add(&node.replica, LATER).is_ok());
            let allowed = [&step.facts, if done.is_ok() { &step.facts } else { before }];
            for (loss, up) in disk.power_cuts([n]).chain([("killed".to_owned(), disk.after_kill())])
            {
                let what = format!("{}: {fault:?} at {n}, {done:?}, {loss}", step.name);
                let found = catch_unwind(|| found(&up)).expect(&what);
                let (facts, later) = found.unwrap_or_else(|error| panic!("{what}: {error}"));
                assert!(allowed.iter().any(|allowed| allowed.are(&facts)), "{what}: {facts:?}");
                assert!(later || !continued, "{what}: the next secret is lost");
                counts[2] += 1;
            }
            counts[1] += 1;
        }
        println!("{}: {counts:?}", step.name);
        sums = [0, 1, 2].map(|at| sums[at] + counts[at]);
        (base, before) = (calm, &step.facts);
    }
    println!("operations, faults, disks: {sums:?}");
}

/// Shares no factor with the number of faults, so that a sample has all of them.
const SAMPLE: usize = 31;

/// Returns the stride of a search, given that of a full run. The factor, too, is prime to the number of faults.
fn stride(full: usize) -> usize {
    if is_long() { 1 } else { extent(7 * full, full) }
}

#[test]
fn no_fault_at_any_operation_loses_what_was_acknowledged() {
    search(|disk| Arc::new(disk.clone()), stride(SAMPLE));
}

#[test]
#[should_panic = "the next secret is lost"]
fn the_search_fails_if_directories_are_not_synced() {
    #[derive(Debug)]
    struct Careless(SimFs);
    impl Fs for Careless {
        fn sync_dir(&self, _: &Path) -> io::Result<()> {
            Ok(())
        }

        forward!(0: create_new, open_read, open_write, rename, remove, create_dir, list, available, try_lock);
    }
    search(|disk| Arc::new(Careless(disk.clone())), SAMPLE);
}
