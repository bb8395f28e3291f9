//! A keyring and a store on real files, in a program that is small enough for Miri. `.ci/full miri` runs it for macOS.
#![cfg(unix)]

use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, Options, RotationStep};
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector, Reason, Store};

#[test]
fn an_entry_survives_a_restart_and_a_rotation() -> Result<(), Box<dyn std::error::Error>> {
    let (dir, me) = (tempfile::tempdir()?, Identity::new("prod", "m1")?);
    let (keys, log) = (dir.path().join("keys"), dir.path().join("raft"));
    let options = || Options::new("raft").segment_size(64 << 10);
    // An unlock key would add much time under Miri, and no call to the system.
    let keyring = Keyring::create(&keys, &me, Protector::none(), &[])?;
    let mut change = Change::new();
    change.push(LogId::new(1, Era::term(1)), |entry| entry.extend_from_slice(b"hunter2"))?;
    Store::create(&log, &keyring, options())?.apply(change)?;
    let first = keyring.status().deks[0].id;
    drop(keyring);

    let Opened::Unlocked(keyring) = Keyring::open(&keys, &me, LockPolicy::Any)? else {
        return Err("the key file is locked".into());
    };
    let store = Store::open(&log, &keyring, options())?;
    let _ = keyring.rotate_dek(Reason::Requested)?;
    let mut rotation = store.rotation();
    while rotation.step()? != RotationStep::Done {}
    assert!(keyring.status().deks.iter().all(|dek| dek.id != first));

    let mut found = Vec::new();
    store.read(.., |_, entry| {
        found.push(entry.to_vec());
        Ok::<_, nodeseal::Error>(())
    })?;
    assert_eq!(found, [b"hunter2"]);
    Ok(())
}
