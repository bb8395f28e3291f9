//! A sealed raft log in your own storage, here redb. Copy the module `raft_log`, and call it from your engine.
//!
//! ```text
//! cargo run -p own-log
//! ```

mod raft_log;
#[cfg(test)]
mod tests;

use std::fs::File;

use nodeseal::key::Reconciled;
use nodeseal::seal::{Era, LogId};
use nodeseal::{Error, Identity, Keyring, Protector, Reason, UnlockKey};
use raft_log::{RaftLog, Result};
use redb::Database;

const fn id(index: u64, term: u64) -> LogId {
    LogId::new(index, Era::term(term))
}

fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (keys, file) = (dir.path().join("keys"), dir.path().join("raft.redb"));
    let (me, first) = (Identity::new("prod", "m1")?, UnlockKey::generate()?);

    // The first start of the first node. One that joins uses `Protector::lock_record`.
    let keyring = Keyring::create(&keys, &me, Protector::unlock_key(&first), &[])?;
    let mut log = RaftLog::create(Database::create(&file)?, &keyring)?;
    File::open(&dir)?.sync_all()?; // for the name of the new file
    log.append(&[(id(1, 1), b"set a=1"), (id(2, 1), b"set b=2"), (id(3, 1), b"set c=3")])?;

    log.vote(b"term 2, for m2")?;
    log.truncate_after(id(2, 1))?;
    log.append(&[(id(3, 2), b"set c=4")])?;
    println!("a new leader replaced entry 3");

    log.save_snapshot(id(2, 1), b"a=1 b=2")?;
    log.purge(id(2, 1))?;
    println!("a snapshot replaced the entries up to {}", log.state().purged.index);

    let second = UnlockKey::generate()?; // give it to the operator first
    keyring.change_unlock_key(&second)?;
    let _ = keyring.rotate_dek(Reason::Age)?; // queued behind the rotation that the new key began
    log.finish_rotations()?;
    assert_eq!(keyring.status().deks.len(), 1);
    println!("rotated the unlock key and the DEK");

    let (third, exposed) = (UnlockKey::generate()?, log.state().snapshot);
    // In a cluster, replicate the record, and let every node reconcile with it.
    let record = keyring.lock_record().with_key(&third)?.with_leak();
    assert_eq!(keyring.reconcile(&record)?, Reconciled::Applied);
    log.finish_rotations()?;
    assert_ne!(log.state().snapshot, exposed);
    println!("declared a leak, and copied the snapshot under a new key");
    drop((log, keyring));

    // Every later start. Neither call creates what is missing.
    assert!(matches!(Keyring::unlock(&keys, &me, &second), Err(Error::WrongKey)));
    let keyring = Keyring::unlock(&keys, &me, &third)?;
    let mut log = RaftLog::open(Database::open(&file)?, &keyring)?;
    log.finish_rotations()?; // in case one was interrupted
    let (at, state) = log.snapshot()?.ok_or("no snapshot")?;
    assert_eq!((at, state.expose()), (id(2, 1), &b"a=1 b=2"[..]));
    let (at, entry) = log.entry(3)?;
    assert_eq!((at, entry.expose()), (id(3, 2), &b"set c=4"[..]));
    println!("restarted with the new key: the snapshot and entry 3 open");
    Ok(())
}
