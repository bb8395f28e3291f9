//! Steps of a rotation that come after another thread has changed the store under them.

use super::*;
use crate::fs::SimFs;
use crate::key::{Identity, Reason};
use crate::keyring::{Keyring, Location, LockPolicy, Opened, Protector};
use crate::seal::Era;
use crate::store::{Change, Options};

fn at(disk: &SimFs, dir: &str) -> Location {
    Location::on(Arc::new(disk.clone()), dir)
}

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn options<'a>() -> Options<'a> {
    Options::new("raft").prepare_ahead(false)
}

/// Returns a store with three entries in a finished segment, which names a retiring DEK.
fn rotating() -> (SimFs, Store) {
    let disk = SimFs::new();
    let keyring = Keyring::create(at(&disk, "/keys"), &me(), Protector::none(), &[]).unwrap();
    let store = Store::create(at(&disk, "/raft"), &keyring, options()).unwrap();
    let mut change = Change::new();
    for index in 1..=3 {
        change.push(LogId::new(index, Era::term(1)), |out| out.extend_from_slice(b"kept")).unwrap();
    }
    store.apply(change).unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    store.inner.leave_last_segment(&store.inner.retiring()).unwrap();
    (disk, store)
}

/// Returns a copy of the first segment that lacks only its rename.
fn announced(store: &Store) -> Reseal {
    let mut reseal = Reseal::begin(store, 0).unwrap().unwrap();
    while reseal.advance(u64::MAX).unwrap() != 0 {}
    reseal.out.close().unwrap();
    store.inner.sync(reseal.announce(&store.inner).unwrap().unwrap()).unwrap();
    reseal
}

fn purge(index: u64) -> Change {
    let (mut change, id) = (Change::new(), LogId::new(index, Era::term(1)));
    change.committed(id).purge(id);
    change
}

fn last_after_kill(disk: &SimFs) -> Result<u64> {
    let disk = disk.after_kill();
    let Opened::Unlocked(keyring) = Keyring::open(at(&disk, "/keys"), &me(), LockPolicy::Any)?
    else {
        panic!("it is not locked")
    };
    Ok(Store::open(at(&disk, "/raft"), &keyring, options().verify(|_| {}))?.state().last.index)
}

/// If the directory cannot be synced, the next segment has its name and the chain of the one that the writer still has.
#[test]
fn nothing_is_added_to_a_segment_whose_successor_may_exist() {
    for withdraws in [true, false] {
        let mut poisoned = 0;
        for n in 0.. {
            let (disk, store) = rotating();
            let inner = &store.inner;
            let replaced = announced(&store).rename(inner).unwrap().unwrap();
            if !withdraws {
                drop(store.write(purge(3)).unwrap());
            }
            disk.inject(n, fs::Fault::NoDescriptors);
            let before = disk.operations();
            let _ = inner.roll(&mut inner.synced(), &mut inner.writer());
            if disk.operations() - before <= n {
                break;
            }
            poisoned += usize::from(inner.intact().is_err());
            let _ = if withdraws { withdraw_old(inner, &replaced) } else { inner.drop_dead() };
            assert_eq!(last_after_kill(&disk).unwrap_or_else(|e| panic!("{n}: {e}")), 3);
        }
        assert!(poisoned > 0);
    }
}

/// Copies of the same records under the active DEK have the same chain.
#[test]
fn a_chain_that_was_announced_again_is_not_withdrawn() {
    let (disk, store) = rotating();
    let inner = &store.inner;
    announced(&store).rename(inner).unwrap().unwrap();
    let mut whole = announced(&store);
    store.apply(purge(1)).unwrap();
    let overtaken = announced(&store);
    let replaced = whole.rename(inner).unwrap().unwrap();
    let mut again = announced(&store);
    assert_eq!(again.heads.chain(), overtaken.heads.chain());
    withdraw_old(inner, &replaced).unwrap();
    again.rename(inner).unwrap().unwrap();
    assert_eq!(last_after_kill(&disk).unwrap(), 3);
}
