//! A first start that is interrupted between the keyring and the store.

use std::sync::Arc;

use nodeseal::fs::{Fs, Loss, SimFs};
use nodeseal::keyring::Location;
use nodeseal::store::{Change, Options};
use nodeseal::{Error, Identity, Keyring, Protector, Store, UnlockKey};

#[test]
fn one_call_finishes_it_after_any_power_cut_and_then_refuses_a_lost_log() {
    let (me, key) = (Identity::new("prod", "m1").unwrap(), UnlockKey::generate().unwrap());
    let at = |disk: &SimFs, dir| Location::on(Arc::new(disk.clone()), dir);
    let start = |disk: &SimFs| {
        let keyring = Keyring::unlock(at(disk, "/keys"), &me, &key)?;
        let options = Options::new("raft").segment_size(4096).prepare_ahead(false);
        Store::open_or_create(at(disk, "/raft"), &keyring, options)
    };
    let keys = SimFs::new();
    Keyring::create(at(&keys, "/keys"), &me, Protector::unlock_key(&key), &[]).unwrap();
    let whole = keys.after_kill();
    start(&whole).unwrap();
    for (cut, loss) in (0..=whole.operations()).zip(Loss::ALL.iter().cycle()) {
        let disk = keys.after_kill();
        disk.cut_at(cut);
        drop(start(&disk));
        let (disk, mut change) = (disk.after_power_cut(*loss, cut), Change::new());
        change.vote(b"m2");
        start(&disk).unwrap().apply(change).unwrap();
        assert_eq!(start(&disk.after_kill()).unwrap().state().vote, b"m2", "{cut}");

        let disk = disk.after_kill();
        for path in disk.paths().iter().filter(|path| path.starts_with("/raft")) {
            disk.remove(path).unwrap();
        }
        assert!(matches!(start(&disk), Err(Error::Missing(_))), "{cut}");
    }
}
