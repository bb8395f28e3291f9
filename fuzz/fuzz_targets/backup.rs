//! A cluster's backup: only the one that was made with the unlock key opens, to the state that it was made of. The same
//! bytes are tried as a store's backup, and as its plaintext.
#![no_main]

use std::io::Write;
use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use nodeseal::cluster::Backup;
use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::store::{Options, StoreBackup};
use nodeseal::{Error, ErrorKind, Keyring, Protector, Store, fuzzing};
use nodeseal_fuzz::fixed;

const MADE: &[u8] = include_bytes!("../corpus/backup/locked");

/// A store that has accepted a plaintext opens again.
fn fill(plaintext: &[u8]) {
    let disk = Arc::new(SimFs::new());
    let at = |dir: &str| Location::on(disk.clone(), dir);
    let options = || Options::new("raft").segment_size(4096).prepare_ahead(false);
    let keyring = Keyring::create(at("/keys"), &fixed::identity(), Protector::none(), &[]);
    let keyring = keyring.expect("an empty disk");
    let store = Store::create(at("/log"), &keyring, options()).expect("an empty disk");
    if fuzzing::fill_store(&store, plaintext).is_ok() {
        let last = store.state().last;
        drop(store);
        let store = Store::open(at("/log"), &keyring, options().verify(|_| {}));
        assert_eq!(store.expect("it was filled").state().last, last);
    }
}

fuzz_target!(|data: &[u8]| {
    fill(data);
    let mut file = tempfile::NamedTempFile::new_in("/dev/shm").expect("a file in memory");
    file.write_all(data).expect("room for it");
    let of_store = StoreBackup::open(file.path());
    assert!(of_store.and_then(|backup| backup.unlock(&fixed::unlock_key())).is_err());
    let opened = Backup::open(file.path()).and_then(|backup| backup.unlock(&fixed::unlock_key()));
    match opened {
        // The stream says where it ends.
        Ok(state) => assert!(data.starts_with(MADE) && state.applied() == 1),
        // Anyone can make one that is not locked.
        Err(Error::ExpectedLocked) => {}
        Err(error) => assert!(
            matches!(error.kind(), ErrorKind::Corrupted | ErrorKind::Unsupported | ErrorKind::Key),
            "{error}"
        ),
    }
});
