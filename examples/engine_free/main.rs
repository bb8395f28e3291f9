//! Seals a log in your own storage, without a raft engine or `Store`. The table lists the calls and what must be
//! durable at each step.
//!
//! ```text
//! cargo run --example engine_free
//! ```
//!
//! | step | call | must be durable before you continue |
//! |---|---|---|
//! | first start | `Keyring::create`, `keyspace`, then an empty log with its state cell | the file, its name and its directory, when the calls return |
//! | start | `Keyring::open`, `unlock`, `reconcile`, `keyspace` | done when they return |
//! | | `open_state`: the log must end where it says | the recovered log, rewritten without unacknowledged appends |
//! | append | `batch`, `push`, `seal`; `seal_state` | records and state cell, under one fsync, before the entries are acknowledged and `durable` is called |
//! | rotate | `rotate_dek` | done when it returns; from then on the new DEK seals |
//! | re-seal | `reseal` of everything, in bounded steps, only where it is still stored | each new location, before its old one is overwritten or removed |
//! | end of the rotation | `sweep`, `see` everything, `shown`, `finish_after` | every write and removal that the scan saw, when the sync passed to `finish_after` returns |
//!
//! Follow these rules:
//!
//! - Never acknowledge an entry before the fsync.
//! - After a failed write or fsync, reopen the log before you write again.
//! - Never treat a missing log as a new one.
//! - Never reuse an index within an era. Raft has a new term after each start; without raft, count the starts.
//! - Never store a sealed record under any index but its own.

mod plain_log;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::sync::Arc;

use nodeseal::fs::{Fs, RealFs};
use nodeseal::key::{Reconciled, RotateDek};
use nodeseal::seal::Era;
use nodeseal::{Identity, Keyring, LockPolicy, LockRecord, Opened, Protector, Reason, UnlockKey};
use plain_log::PlainLog;

fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let (keys, file) = (dir.path().join("keys"), dir.path().join("raft.log"));
    let fs: Arc<dyn Fs> = Arc::new(RealFs::default());
    let me = Identity::new("prod", "m1")?;
    let unlock_key = UnlockKey::generate()?;

    // First start. The lock record is what the cluster replicates; it does not hold the key.
    let lock_record = LockRecord::locked(1, &unlock_key);
    let keyring = Keyring::create(&keys, &me, Protector::lock_record(&lock_record), &[])?;
    let mut log = PlainLog::create(Arc::clone(&fs), &file, &keyring)?;
    log.append(Era::term(1), &["create secret db_password", "create service web"])?;
    println!("appended up to entry {}", log.state().last.index);
    drop((log, keyring));

    // Simulate a crash during an append, which leaves a partial batch at the end.
    let whole = std::fs::metadata(&file)?.len();
    std::fs::OpenOptions::new().append(true).open(&file)?.set_len(whole + 17)?;

    // Next start.
    let keyring = match Keyring::open(&keys, &me, LockPolicy::Locked)? {
        Opened::Locked(locked) => locked.unlock(&unlock_key)?,
        Opened::Unlocked(keyring) => keyring,
    };
    assert_eq!(keyring.reconcile(&lock_record)?, Reconciled::Unchanged);
    let mut log = PlainLog::open(Arc::clone(&fs), &file, &keyring)?;
    assert_eq!(std::fs::metadata(&file)?.len(), whole, "the unacknowledged append is dropped");
    assert_eq!(entries(&log)?, 2);
    println!("reopened with {} entries", entries(&log)?);

    // Rotation: switch to a new DEK, re-seal everything, then let a sweep confirm that the old DEK can be dropped.
    assert_eq!(keyring.rotate_dek(Reason::Age)?, RotateDek::Rotated, "no rotation was running");
    log.append(Era::term(2), &["while it rotates"])?;
    log.reseal()?;
    let mut sweep = keyring.sweep()?;
    log.sealed(|sealed| sweep.see(sealed))?;
    sweep.shown(log.name());
    assert!(sweep.finish_after(|| Ok(log.sync()?))?.is_empty(), "nothing uses the old DEK");
    assert_eq!(keyring.status().deks.len(), 1);
    assert_eq!(entries(&log)?, 3);
    println!("rotated, {} entries under one DEK", entries(&log)?);
    Ok(())
}

fn entries(log: &PlainLog) -> nodeseal::Result<u64> {
    let mut count = 0;
    log.read(|_, _| count += 1)?;
    Ok(count)
}
