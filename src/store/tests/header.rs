//! A snapshot outlives the log that has its header.

use super::*;

const COPY: &str = "/raft/store.header";

fn with_snapshot() -> (SimFs, Keyring, Store) {
    let (disk, keyring, store) = fresh();
    let at = id(4, 1);
    store.install(take_snapshot(&store, at, b"state"), change(|c| c.purge(at))).unwrap();
    (disk, keyring, store)
}

fn salvage(disk: &SimFs, keyring: &Keyring) -> Result<Store> {
    let losses = [Accept::Corruption, Accept::HighWater, Accept::Floor, Accept::Log];
    Store::open(
        place(disk),
        keyring,
        losses.into_iter().fold(options().read_only(), Options::accept),
    )
}

fn remove_log(disk: &SimFs) {
    segments(disk).iter().for_each(|path| disk.remove(path).unwrap());
}

#[test]
fn a_snapshot_is_salvaged_from_a_log_that_is_zeroed_cut_off_or_gone() {
    let damage: [fn(&mut Vec<u8>); 3] =
        [|bytes| bytes[..512].fill(0), |bytes| bytes.truncate(2000), Vec::clear];
    for reason in [None, Some(Reason::Requested), Some(Reason::Leaked)] {
        let (base, keyring, store) = with_snapshot();
        if let Some(reason) = reason {
            let _ = keyring.rotate_dek(reason).unwrap();
            rotate(&store);
        }
        drop(store);
        assert!(salvage(&base, &keyring).unwrap().accepted().is_empty());
        let expected = Some((id(4, 1), b"state".to_vec()));
        for how in damage {
            let (disk, path) = (base.after_kill(), segments(&base).pop().unwrap());
            let mut bytes = disk.read_file(&path).unwrap();
            how(&mut bytes);
            disk.write_file(&path, &bytes).unwrap();
            assert_eq!(read_snapshot(&salvage(&disk, &keyring).unwrap()).unwrap(), expected);
        }
        remove_log(&base);
        Store::open(place(&base), &keyring, options().read_only()).unwrap_err();
        Store::open(place(&base), &keyring, options().accept(Accept::Log)).unwrap_err();
        let store = salvage(&base, &keyring).unwrap();
        assert_eq!((store.accepted(), all(&store).unwrap()), (vec![Accept::Log], Vec::new()));
        assert_eq!(read_snapshot(&store).unwrap(), expected);
    }
}

#[test]
fn without_the_log_a_snapshot_under_a_leaked_dek_is_not_believed() {
    let (disk, keyring, store) = with_snapshot();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop(store);
    remove_log(&disk);
    assert!(matches!(salvage(&disk, &keyring), Err(Error::Missing(_))));
}

#[test]
fn opening_repairs_the_copy_of_the_header() {
    let (disk, keyring, store) = with_snapshot();
    drop(store);
    let intact = disk.read_file(Path::new(COPY)).unwrap();
    disk.write_file(Path::new(COPY), &intact[..512]).unwrap();
    Store::open(place(&disk), &keyring, options()).unwrap();
    assert_eq!(disk.read_file(Path::new(COPY)), Some(intact));
}
