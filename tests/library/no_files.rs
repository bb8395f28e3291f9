//! Systems other than Unix refuse to keep anything on their disks.

use std::io::ErrorKind::Unsupported;
use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal::{Error, Identity, Keyring, LockPolicy, Protector, Store, UnlockKey};

#[test]
fn key_files_and_stores_are_refused_and_nothing_is_written() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), Arc::new(SimFs::new()));
    let (me, key) = (Identity::new("prod", "m1").unwrap(), UnlockKey::generate().unwrap());
    let create = |at: Location| Keyring::create(at, &me, Protector::unlock_key(&key), &[]);
    let keyring = create(Location::on(disk, "/keys")).unwrap();

    for path in [dir.path(), &dir.path().join("new")] {
        for result in [
            create(path.into()).map(drop),
            Keyring::open(path, &me, LockPolicy::Locked).map(drop),
            Keyring::open_read_only(path, &me, LockPolicy::Locked).map(drop),
            Store::create(path, &keyring, Options::new("raft")).map(drop),
            Store::open(path, &keyring, Options::new("raft")).map(drop),
        ] {
            let Err(Error::Io { source, .. }) = &result else { panic!("{result:?}") };
            assert_eq!(source.kind(), Unsupported);
        }
    }
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}

#[test]
fn memory_is_reported_as_unprotected() {
    let (_key, report) = (UnlockKey::generate().unwrap(), nodeseal::secret::protection());
    assert!(report.locked == 0 && report.ordinary >= 32 && report.refused.len() == 4, "{report}");
}
