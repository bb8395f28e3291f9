//! A key file that is older than the log, accepted for reading.

use super::*;
use crate::error::Misuse;

#[test]
fn an_older_key_file_is_accepted_only_for_reading() {
    let (disk, keyring, store) = fresh();
    let path = Path::new("/keys/node.keys");
    let older = disk.read_file(path).unwrap();
    let accepting = || options().accept(Accept::OlderKeyFile);
    store.apply(entries(1..=9, 1)).unwrap();
    keyring.attach("tls", b"pem").unwrap();
    store.apply(entries(10..=20, 1)).unwrap();
    let state = keyring.keyspace("own").unwrap().cells().seal_state(&Default::default()).unwrap();
    drop(store);
    assert_eq!(
        Store::open(place(&disk), &keyring, accepting().read_only()).unwrap().accepted(),
        []
    );
    let own = keyring.keyspace_to_read("own").unwrap().cells().salvage_state(state.bytes());
    assert!(matches!(own, Err(Error::Misuse(Misuse::State(_)))));
    drop((state, keyring));

    disk.write_file(path, &older).unwrap();
    let files = || disk.paths().iter().map(|path| disk.read_file(path)).collect::<Vec<_>>();
    let (keyring, before) = (open_keyring(&disk).unwrap(), files());
    let refused = Store::open(place(&disk), &keyring, options().read_only());
    assert!(matches!(refused, Err(Error::RolledBack { what: "key file", .. })));
    let refused = Store::open(place(&disk), &keyring, accepting());
    assert!(matches!(refused, Err(Error::Misuse(Misuse::State(_)))));
    let store = Store::open(place(&disk), &keyring, accepting().read_only()).unwrap();
    assert_eq!((all(&store).unwrap().len(), store.accepted()), (20, vec![Accept::OlderKeyFile]));
    store.apply(entries(21..=21, 1)).unwrap_err();
    assert!(files() == before);
}

#[test]
fn an_engines_state_cell_opens_under_an_older_key_file_that_is_read_only() {
    let disk = SimFs::new();
    let (keyring, path) = (new_keyring(&disk), Path::new("/keys/node.keys"));
    let cells = keyring.keyspace("own").unwrap().cells();
    let older = disk.read_file(path).unwrap();
    keyring.attach("tls", b"pem").unwrap();
    let state = LogState { last: id(7, 1), ..Default::default() };
    let sealed = cells.seal_state(&state).unwrap().bytes().to_vec();
    disk.write_file(path, &older).unwrap();
    let opened = Keyring::open_read_only(keys(&disk), &me("m1"), LockPolicy::Locked).unwrap();
    let Opened::Locked(locked) = opened else { panic!("not locked") };
    let cells = locked.unlock(&unlock_key()).unwrap().keyspace("own").unwrap().cells();
    assert!(matches!(cells.open_state(&sealed), Err(Error::RolledBack { .. })));
    assert_eq!(cells.salvage_state(&sealed).unwrap(), state);
}
