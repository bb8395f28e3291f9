//! The store of a node, on any disk.

use std::path::Path;
use std::sync::Arc;

use nodeseal::fs::{Fs, SimFs};
use nodeseal::keyring::Location;
use nodeseal::secret::SecretKey;
use nodeseal::store::Options;
use nodeseal::{Error, Identity, Keyring, LockPolicy, Opened, Protector, Store, UnlockKey};

/// Opens the store of a node on a disk, or creates it, with segments that a few entries fill.
pub fn open(fs: Arc<dyn Fs>) -> Store {
    open_in(fs, Path::new("/"), 4096).1
}

/// Opens the store of a node below a directory, or creates it.
pub fn open_in(fs: Arc<dyn Fs>, dir: &Path, segment_size: u64) -> (Keyring, Store) {
    open_with(fs, dir, || Options::new("raft").segment_size(segment_size))
}

/// Like [`open_in`], with any options.
pub fn open_with<'a>(
    fs: Arc<dyn Fs>,
    dir: &Path,
    options: impl Fn() -> Options<'a>,
) -> (Keyring, Store) {
    let at = |name| Location::on(Arc::clone(&fs), dir.join(name));
    let me = Identity::new("prod", "m1").unwrap();
    let key = UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(3)));
    let keyring = match Keyring::open(at("keys"), &me, LockPolicy::Locked) {
        Ok(Opened::Locked(locked)) => locked.unlock(&key).unwrap(),
        Ok(Opened::Unlocked(_)) => panic!("not locked"),
        Err(Error::Missing(_)) => {
            Keyring::create(at("keys"), &me, Protector::unlock_key(&key), &[]).unwrap()
        }
        Err(error) => panic!("{error}"),
    };
    let store = match Store::open(at("raft"), &keyring, options()) {
        // The node was created, and its store was not.
        Err(Error::Missing(_)) => Store::create(at("raft"), &keyring, options()).unwrap(),
        store => store.unwrap(),
    };
    (keyring, store)
}

/// Flips one bit in the sealed record of entry `index` on `disk`, which is a copy of the disk of `store`.
///
/// # Panics
///
/// Panics if the store or the disk does not have the entry.
pub fn corrupt_entry(disk: &SimFs, store: &Store, index: u64) {
    // An entry's frame has its index and era, then 8 bytes, then the record.
    let head = [index, store.id_at(index).unwrap().era.get()].map(u64::to_le_bytes).concat();
    let mut found = false;
    for path in disk.paths() {
        let mut bytes = disk.read_file(&path).unwrap();
        if let Some(at) = bytes.windows(head.len()).position(|bytes| bytes == head) {
            bytes[at + 66] ^= 1;
            disk.write_file(&path, &bytes).unwrap();
            found = true;
        }
    }
    assert!(found, "the disk does not have entry {index}");
}
