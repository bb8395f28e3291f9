//! The space that is set aside for a leak.

use super::faulty::{FULL, Faulty, io_kind, size};
use super::*;
use crate::fs::Loss;
use crate::key::LockRecord;

fn reserve(disk: &SimFs) -> u64 {
    size(disk, Path::new("/raft/store.reserve"))
}

#[test]
fn a_leak_is_declared_when_entries_and_votes_have_used_all_space() {
    for meta in [0, 300_000] {
        let (disk, keyring, store) = fresh();
        store.apply(change(|c| c.put_meta("members", &vec![7; meta]))).unwrap();
        drop((store, keyring));
        let fs = Faulty::new(&disk);
        let keyring = fs.keyring();
        let store = Store::open(fs.place(), &keyring, options()).unwrap();
        store.apply(entries(1..=2, 1)).unwrap();
        fs.fill_up();
        let last = (3..).find(|n| store.apply(entries([*n], 1)).is_err()).unwrap() - 1;
        let vote = || io_kind(store.apply(change(|c| c.vote(&[7; 1000]))));
        assert_eq!(core::iter::repeat_with(vote).flatten().next(), Some(FULL));
        // A routine change does not get the space.
        keyring.rotate_dek(Reason::Age).unwrap_err();

        let key = UnlockKey::generate().unwrap();
        let _ = keyring.reconcile(&LockRecord::locked(1, &key).with_leak()).unwrap();
        let disk = fs.disk.after_power_cut(Loss::Dropped, 0);
        assert!(matches!(open_keyring(&disk), Err(Error::WrongKey)));
        assert_eq!(all(&store).unwrap(), ids(1..=last, 1));
    }
}

#[test]
fn the_reserve_is_made_again_once_there_is_space() {
    let (fs, keyring, store) = Faulty::fresh();
    let whole = reserve(&fs.disk);
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    assert_eq!(reserve(&fs.disk), whole);
    fs.fill_up();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    assert_eq!(reserve(&fs.disk), 0, "the rotation needs the space");
    rotate(&store);
    let disk = fs.disk.after_kill();
    reopen(&disk).unwrap();
    assert_eq!(reserve(&disk), whole);
}
