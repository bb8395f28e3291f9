//! Two processes with the same handles: a forked child repeats no nonce of its parent, and writes nothing
//! that is the parent's.
#![cfg(unix)]
#![allow(unsafe_code)]
#![allow(clippy::unwrap_used, reason = "a test says that it failed by panicking")]

#[cfg(all(feature = "delivery", target_os = "linux"))]
mod delivery;
mod killed;
mod locks;
#[cfg(target_os = "linux")]
mod privileged;
#[cfg(feature = "cluster")]
mod restored;
mod writes;

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::FromRawFd;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, MutexGuard, PoisonError};

use nodeseal::data_keys::KeyChange;
use nodeseal::seal::{Era, LogId, RECORD_OVERHEAD};
use nodeseal::secret::SecretKey;
use nodeseal::{DataKeys, Keyring, LockPolicy, Opened, Protector, UnlockKey};
use writes::{child_leaves, me, refused};

const PLAIN: &[u8] = b"the same plaintext in both processes";
const TERM: Era = Era::term(1);

/// Lets one test fork at a time: a child inherits the pipes and held mutexes of other threads.
fn alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::new(());
    ALONE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn pipe() -> (File, File) {
    let mut ends = [0; 2];
    // SAFETY: `ends` has room for the two descriptors.
    assert_eq!(unsafe { libc::pipe(ends.as_mut_ptr()) }, 0);
    // SAFETY: both were just opened, and nothing else owns them.
    ends.map(|end| unsafe { File::from_raw_fd(end) }).into()
}

/// Runs `child` in a forked child and `parent` here, each with what is prepared; returns what they do.
fn in_both<T>(
    prepared: T,
    child: impl FnOnce(T) -> Option<Vec<u8>>,
    parent: impl FnOnce(T) -> Vec<u8>,
) -> (Vec<u8>, Vec<u8>) {
    let (mut output, mut input) = pipe();
    // SAFETY: the child has this thread alone, which holds no lock; it runs `child`, writes into the pipe
    // and leaves without running anything of the test harness.
    match unsafe { libc::fork() } {
        0 => {
            let done = catch_unwind(AssertUnwindSafe(|| child(prepared)));
            let written = done.ok().flatten().is_some_and(|done| input.write_all(&done).is_ok());
            // SAFETY: ends the child at once.
            unsafe { libc::_exit(i32::from(!written)) }
        }
        child => {
            assert!(child > 0);
            drop(input);
            let parents = parent(prepared);
            let mut in_child = Vec::new();
            output.read_to_end(&mut in_child).unwrap();
            let mut status = 0;
            // SAFETY: `child` is this process's child, and `status` has room for its end.
            assert_eq!(unsafe { libc::waitpid(child, &raw mut status, 0) }, child);
            assert_eq!(status, 0);
            (parents, in_child)
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for guarded memory")]
fn a_forked_child_cannot_use_data_keys() {
    let _alone = alone();
    let (dir, unlock) = (tempfile::tempdir().unwrap(), UnlockKey::generate().unwrap());
    let stored = DataKeys::create("prod", &["t", "log@a"], &unlock).unwrap();
    let keys = DataKeys::unlock(&stored, "prod", &unlock).unwrap();
    let sealed = keys.seal("t", "r", PLAIN).unwrap();
    child_leaves(dir.path(), (), |()| {
        refused("seal", keys.seal("t", "r", PLAIN));
        refused("open", keys.open("t", "r", &sealed));
        refused("seal an entry", keys.seal_entry("log@a", 1, PLAIN));
        refused("seal a stream", keys.seal_stream("log@a", Vec::new(), |_| Ok(())));
        refused("change", keys.change(&stored, KeyChange::Rotate));
        refused("create a tenant", keys.create_tenant(&stored, "t", "acme"));
        refused("create", DataKeys::create("prod", &[], &unlock));
        refused("unlock", DataKeys::unlock(&stored, "prod", &unlock));
    });
    assert_eq!(keys.open("t", "r", &sealed).unwrap().expose(), PLAIN);
}

/// No nonce can come twice, and nothing is sealed under a key of zeros, which is what the child has.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for guarded memory")]
fn a_forked_child_has_no_keys() {
    let _alone = alone();
    let dir = tempfile::tempdir().unwrap();
    let unlock = UnlockKey::generate().unwrap();
    let keyring = Keyring::create(dir.path(), &me(), Protector::unlock_key(&unlock), &[]).unwrap();
    let keyspace = keyring.keyspace("raft").unwrap();
    let (log, cells, streams) = (keyspace.log(), keyspace.cells(), keyspace.streams());
    let id = LogId::new(1, TERM);
    let mut record = [&[0; RECORD_OVERHEAD], PLAIN].concat();
    log.seal_in_place(id, TERM, &mut record).unwrap().durable();
    let cell = cells.seal("t", b"x", PLAIN).unwrap();
    let mut batch = log.batch(LogId::START);
    batch.push(id, |out| out.extend_from_slice(PLAIN)).unwrap();
    let key = SecretKey::init(|key| key.fill(7));
    child_leaves(dir.path(), batch, |batch| {
        let mut other = [&[0; RECORD_OVERHEAD], PLAIN].concat();
        refused("seal", log.seal_in_place(id, TERM, &mut other));
        refused("seal a batch", batch.seal());
        refused("open", log.open_in_place(id, TERM, &mut record.clone()));
        refused("seal a cell", cells.seal("t", b"x", PLAIN));
        refused("open a cell", cells.open("t", b"x", cell.bytes()));
        let stream = streams.create("s", std::io::Cursor::new(Vec::new())).unwrap();
        refused("finish a stream", stream.finish(id, b"").map(drop));
        refused(
            "unlock",
            Keyring::open_read_only(dir.path(), &me(), LockPolicy::Locked).and_then(|opened| {
                match opened {
                    Opened::Locked(locked) => Ok(locked.unlock(&unlock)?),
                    Opened::Unlocked(keyring) => Ok(keyring),
                }
            }),
        );
        assert!(catch_unwind(AssertUnwindSafe(|| key.expose().to_vec())).is_err());
        // Keys of its own are as good as any.
        let mut keys: Vec<_> = (0..600).map(|_| SecretKey::init(|key| key.fill(8))).collect();
        drop(keys.split_off(300));
        assert!(keys.iter().all(|key| key.expose() == &[8; 32]));
    });
    assert_eq!(key.expose(), &[7; 32]);
    assert_eq!(log.open_in_place(id, TERM, &mut record).unwrap(), PLAIN);
}

#[test]
#[cfg(feature = "cluster")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for guarded memory")]
fn a_forked_child_has_no_session() {
    use nodeseal::grant::{Assignment, NodeKey, Position, Scope};

    let _alone = alone();
    let (dir, key) = (tempfile::tempdir().unwrap(), NodeKey::generate().unwrap());
    let inbox = key.inbox(&me()).unwrap();
    let outbox = key.card().outbox_v2(&me(), inbox.session()).unwrap();
    let to = me().node_id().clone();
    let assignment = Assignment::new(to, Scope::Complete, Position::default(), Vec::new());
    child_leaves(dir.path(), (inbox, outbox), |(mut inbox, mut outbox)| {
        refused("seal an assignment", outbox.seal(&assignment));
        refused("open an assignment", inbox.open(&[0; 2000]));
    });
}
