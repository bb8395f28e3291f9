//! Interleavings of the steps that replace a segment.

use super::*;
use crate::fs::SimFs;
use crate::key::{Identity, Reason, UnlockKey};
use crate::keyring::{Keyring, Location, LockPolicy, Opened, Protector};
use crate::seal::Era;
use crate::store::{Change, Options};

/// Several rotations of one store: whichever copy takes the segment's place, the table has it.
#[test]
fn copies_of_one_segment_that_meet_leave_a_store_that_opens() {
    let (me, disk) = (Identity::new("prod", "m1").unwrap(), SimFs::new());
    let at = |disk: &SimFs, dir: &str| Location::on(Arc::new(disk.clone()), dir);
    let options = || Options::new("raft").segment_size(2048).prepare_ahead(false);
    let keyring = Keyring::create(at(&disk, "/keys"), &me, Protector::none(), &[]).unwrap();
    let store = Store::create(at(&disk, "/raft"), &keyring, options()).unwrap();
    for index in 1..=20 {
        let mut change = Change::new();
        let id = LogId::new(index, Era::term(1));
        change.push(id, |out| out.extend_from_slice(&[7; 300])).unwrap();
        store.apply(change).unwrap();
    }
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let inner = Arc::clone(&store.inner);
    let copy = || {
        let mut reseal = Reseal::begin(&store, 0).unwrap().unwrap();
        while reseal.advance(u64::MAX).unwrap() != 0 {}
        reseal.out.close().unwrap();
        inner.sync(reseal.announce(&inner).unwrap().unwrap()).unwrap();
        reseal
    };
    let (mut first, mut second) = (copy(), copy());
    let replaced = first.rename(&inner).unwrap().unwrap();
    assert!(second.rename(&inner).unwrap().is_none());
    // A third one copies what the first left, without the entry that was purged meanwhile.
    let one = LogId::new(1, Era::term(1));
    for purges in [false, true] {
        let mut change = Change::new();
        if purges {
            change.purge(one)
        } else {
            change.committed(one)
        };
        store.apply(change).unwrap();
    }
    let mut third = copy();
    inner.sync_dir().unwrap();
    withdraw_old(&inner, &replaced).unwrap();
    assert!(third.rename(&inner).unwrap().is_some());
    // A withdrawal that comes after the next copy is about a file that is gone.
    let changes = inner.writer().state.sequence;
    withdraw_old(&inner, &replaced).unwrap();
    assert_eq!(inner.writer().state.sequence, changes);
    store.apply(Change::new()).unwrap();
    drop((first, second, third, inner, store, keyring));
    let up = disk.after_kill();
    let opened = Keyring::open(at(&up, "/keys"), &me, LockPolicy::Any).unwrap();
    let Opened::Unlocked(keyring) = opened else { panic!("it is not locked") };
    let store = Store::open(at(&up, "/raft"), &keyring, options()).unwrap();
    assert_eq!(store.state().last.index, 20);
}

/// Another rotation has renamed its copy, and has gone no further.
#[test]
fn no_dek_is_dropped_that_a_power_cut_would_bring_back() {
    let (me, disk) = (Identity::new("prod", "m1").unwrap(), SimFs::new());
    let at = |disk: &SimFs, dir: &str| Location::on(Arc::new(disk.clone()), dir);
    let options = || Options::new("raft").prepare_ahead(false);
    let keyring = Keyring::create(at(&disk, "/keys"), &me, Protector::none(), &[]).unwrap();
    let store = Store::create(at(&disk, "/raft"), &keyring, options()).unwrap();
    let mut change = Change::new();
    change.push(LogId::new(1, Era::term(1)), |out| out.extend_from_slice(b"kept")).unwrap();
    store.apply(change).unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let inner = &store.inner;
    inner.leave_last_segment(&inner.retiring()).unwrap();
    let mut reseal = Reseal::begin(&store, 0).unwrap().unwrap();
    while reseal.advance(u64::MAX).unwrap() != 0 {}
    reseal.out.close().unwrap();
    inner.sync(reseal.announce(inner).unwrap().unwrap()).unwrap();
    reseal.rename(inner).unwrap().unwrap();

    let mut sweep = keyring.sweep().unwrap();
    store.show(&mut sweep).unwrap();
    assert_eq!(sweep.finish_after(|| Ok(())).unwrap(), []);
    let up = disk.after_power_cut(fs::Loss::Dropped, 0);
    let opened = Keyring::open(at(&up, "/keys"), &me, LockPolicy::Any).unwrap();
    let Opened::Unlocked(keyring) = opened else { panic!("it is not locked") };
    let store = Store::open(at(&up, "/raft"), &keyring, options()).unwrap();
    assert_eq!(store.entry(1).unwrap().unwrap().1.expose(), b"kept");
}

/// The key file may have a fence by then, over the file that a copy is about to replace.
#[test]
fn nothing_is_replaced_once_the_key_file_could_not_be_written() {
    let (me, key) = (Identity::new("prod", "m1").unwrap(), UnlockKey::generate().unwrap());
    let at = |disk: &SimFs, dir: &str| Location::on(Arc::new(disk.clone()), dir);
    let options = || Options::new("raft").segment_size(2048).prepare_ahead(false);
    for n in 0.. {
        let disk = SimFs::new();
        let keys = Protector::unlock_key(&key);
        let keyring = Keyring::create(at(&disk, "/keys"), &me, keys, &[]).unwrap();
        let store = Store::create(at(&disk, "/raft"), &keyring, options()).unwrap();
        for index in 1..=20 {
            let mut change = Change::new();
            let id = LogId::new(index, Era::term(1));
            change.push(id, |out| out.extend_from_slice(&[7; 300])).unwrap();
            store.apply(change).unwrap();
        }
        let inner = Arc::clone(&store.inner);
        let mut reseal = Reseal::begin(&store, 0).unwrap().unwrap();
        while reseal.advance(u64::MAX).unwrap() != 0 {}
        reseal.out.close().unwrap();
        let announced = reseal.announce(&inner).unwrap().unwrap();
        inner.sync(announced).unwrap();
        disk.fail_at(n, std::io::ErrorKind::Other);
        let declared = keyring.rotate_dek(Reason::Leaked).is_ok();
        let _ = reseal.rename(&inner);
        drop((reseal, inner, store, keyring));
        let up = disk.after_kill();
        let opened = Keyring::open(at(&up, "/keys"), &me, LockPolicy::Locked).unwrap();
        let Opened::Locked(locked) = opened else { panic!("it is locked") };
        let keyring = locked.unlock(&key).unwrap();
        let store = Store::open(at(&up, "/raft"), &keyring, options());
        store.unwrap_or_else(|error| panic!("{n}: {error}"));
        if declared {
            break;
        }
    }
}
