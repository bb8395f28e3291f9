//! A store survives damage to either copy of its snapshot.

use super::faulty::{BROKEN, Faulty, io_kind};
use super::*;
use crate::fs::Loss;

const STATE: [u8; 3000] = [7; 3000];

type Damage = fn(&mut Vec<u8>);

/// No bytes stand for no file.
const DAMAGE: [Damage; 7] = [
    |bytes| bytes[5000] ^= 1,
    |bytes| bytes[3] ^= 1,
    |bytes| bytes[2000] ^= 1,
    |bytes| bytes[4608..5120].fill(0),
    |bytes| bytes.truncate(4500),
    |bytes| bytes.push(0),
    Vec::clear,
];

fn damage(disk: &SimFs, path: &Path, how: Damage) {
    let mut bytes = disk.read_file(path).unwrap();
    how(&mut bytes);
    if bytes.is_empty() { disk.remove(path) } else { disk.write_file(path, &bytes) }.unwrap();
}

fn install(store: &Store, index: u64, state: &[u8]) {
    let at = id(index, 1);
    store.install(take_snapshot(store, at, state), change(|c| c.purge(at))).unwrap();
}

fn files(store: &Store) -> [PathBuf; 2] {
    let id = store.state().snapshot.unwrap();
    ["snap", "snap.spare"].map(|end| PathBuf::from(format!("/raft/{id}.{end}")))
}

fn reported(store: &Store) -> Vec<PathBuf> {
    store.healed().into_iter().filter_map(|damage| damage.location.file).collect()
}

fn state(store: &Store) -> Vec<u8> {
    read_snapshot(store).unwrap().unwrap().1
}

/// Checks that the installed snapshot has two equal files, and that nothing is left of any other.
fn assert_both(disk: &SimFs, store: &Store) {
    let mut found = disk.paths();
    found.retain(|path| path.to_str().unwrap().contains(".snap") || names::is_temp(path));
    assert_eq!(found, files(store));
    assert!(disk.read_file(&found[0]) == disk.read_file(&found[1]));
}

fn with_snapshot() -> (SimFs, Keyring, Store) {
    let (disk, keyring, store) = fresh();
    install(&store, 4, &STATE);
    (disk, keyring, store)
}

#[test]
fn either_file_of_a_snapshot_stands_in_for_the_other_and_repairs_it() {
    for leaked in [false, true] {
        let (base, keyring, store) = with_snapshot();
        if leaked {
            let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
        }
        let paths = files(&store);
        drop(store);
        let intact = base.read_file(&paths[0]);
        for (path, how) in paths.iter().flat_map(|path| DAMAGE.map(|how| (path, how))) {
            let disk = base.after_kill();
            damage(&disk, path, how);
            let damaged = disk.read_file(path);
            let is_reported = damaged.is_some() || *path == paths[0];
            let expected: Vec<_> = is_reported.then(|| path.clone()).into_iter().collect();
            let inspected = Store::inspect(place(&disk), Some(&keyring), &options(), |_| {});
            assert!(inspected.unwrap().refusal.is_none());
            for options in [options().read_only(), options().accept(Accept::Snapshot), options()] {
                assert!(disk.read_file(path) == damaged, "only a plain open repairs");
                let store = Store::open(place(&disk), &keyring, options).unwrap();
                assert!(state(&store) == STATE && store.accepted().is_empty());
                assert_eq!(reported(&store), expected);
            }
            let disk = disk.after_power_cut(Loss::Dropped, 0);
            assert!(paths.iter().all(|path| disk.read_file(path) == intact));
        }
    }
}

#[test]
fn a_snapshot_with_both_files_damaged_is_named() {
    let (disk, keyring, store) = with_snapshot();
    let paths = files(&store);
    drop(store);
    paths.iter().for_each(|path| damage(&disk, path, DAMAGE[0]));
    let open = |options| Store::open(place(&disk), &keyring, options);
    let mut reader = open(options()).unwrap().snapshot().unwrap().unwrap();
    assert!(matches!(reader.verify(), Err(Error::Unauthentic)));
    let error = open(options().verify(|_| {})).map(drop);
    let Err(Error::Corrupted { location, .. }) = error else { panic!("{error:?}") };
    assert_eq!(location.file.as_ref(), Some(&paths[0]));
}

#[test]
fn a_file_that_the_disk_cannot_read_is_replaced() {
    let (disk, _keyring, store) = with_snapshot();
    let (fs, [first, _]) = (Faulty::new(&disk.after_kill()), files(&store));
    fs.fail("open", ".snap", 0, BROKEN);
    let store = fs.open(options()).unwrap();
    assert_eq!(reported(&store), [first]);
    assert_both(&fs.disk, &store);
}

#[test]
fn the_spare_of_an_older_snapshot_does_not_stand_in() {
    let (disk, keyring, store) = with_snapshot();
    let [_, old] = files(&store);
    let bytes = disk.read_file(&old).unwrap();
    install(&store, 5, &[8; 3000]);
    assert_both(&disk, &store);
    let [first, spare] = files(&store);
    drop(store);
    disk.remove(&first).unwrap();
    [&old, &spare].iter().for_each(|path| disk.write_file(path, &bytes).unwrap());
    let opened = Store::open(place(&disk), &keyring, options());
    assert!(matches!(opened, Err(Error::Missing(path)) if path == first));
    assert_eq!(disk.read_file(&old), None);
}

#[test]
fn a_leak_rekeys_both_files_even_if_one_was_damaged_while_the_store_was_open() {
    for (n, early, restarts) in
        [(0, true, true), (0, true, false), (0, false, false), (1, true, true)]
    {
        let (mut disk, keyring, mut store) = with_snapshot();
        let old = files(&store);
        early.then(|| damage(&disk, &old[n], DAMAGE[0]));
        let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
        if !early {
            damage(&disk, &old[n], DAMAGE[0]);
            store.rotation().step().unwrap_err();
        }
        if restarts {
            disk = disk.after_kill();
            store = reopen(&disk).unwrap().1;
        }
        rotate(&store);
        assert_eq!(reported(&store), [old[n].clone()]);
        assert_ne!(files(&store), old);
        let disk = disk.after_power_cut(Loss::Dropped, 0);
        assert_both(&disk, &store);
        damage(&disk, &files(&store)[0], DAMAGE[0]);
        assert!(state(&reopen(&disk).unwrap().1) == STATE);
    }
}

#[test]
fn a_repair_can_be_cut_short_anywhere() {
    let (base, keyring, store) = with_snapshot();
    let [first, _] = files(&store);
    drop(store);
    damage(&base, &first, DAMAGE[0]);
    for cut in 0.. {
        let disk = base.after_kill();
        disk.cut_at(cut);
        let opened = Store::open(place(&disk), &keyring, options()).is_ok();
        for (loss, disk) in disk.power_cuts(0..1) {
            let store = Store::open(place(&disk), &keyring, options()).unwrap();
            assert!(state(&store) == STATE, "{cut}, {loss}");
            assert_both(&disk, &store);
        }
        if opened {
            break;
        }
    }
}

/// Returns a store on a full disk, where only the spare has space to give.
fn full() -> (Faulty, Keyring, Store) {
    let (fs, keyring, store) = Faulty::fresh();
    install(&store, 4, &vec![7; 100_000]);
    store.inner.free_reserve(u64::MAX);
    fs.fill_up();
    (fs, keyring, store)
}

#[test]
fn on_a_full_disk_the_spare_gives_way_and_is_made_up_later() {
    let calls: [fn(&Keyring, &Store); 3] = [
        |_, store| store.apply(entries(5..=200, 1)).unwrap(),
        |_, store| install(store, 5, &vec![7; 99_000]),
        |keyring, _| assert!(keyring.rotate_dek(Reason::Leaked).is_ok()),
    ];
    for call in calls {
        let (fs, keyring, store) = full();
        call(&keyring, &store);
        let disk = fs.disk.after_kill();
        assert_both(&disk, &reopen(&disk).unwrap().1);
    }
    let (fs, _keyring, store) = full();
    store.apply(entries(5..=200, 1)).unwrap();
    rotate(&store);
    assert_eq!(fs.disk.read_file(&files(&store)[1]), None);
    fs.make_room();
    rotate(&store);
    assert_both(&fs.disk, &store);
}

#[test]
fn a_full_disk_does_not_take_the_only_intact_file() {
    let (fs, _keyring, store) = full();
    damage(&fs.disk, &files(&store)[0], DAMAGE[0]);
    store.apply(entries(5..=200, 1)).unwrap_err();
    assert!(state(&store) == vec![7; 100_000]);
}

#[test]
fn a_store_that_opted_out_gets_its_spare_when_it_opts_in() {
    let disk = SimFs::new();
    let keyring = new_keyring(&disk);
    let store = Store::create(place(&disk), &keyring, options().snapshot_spare(false)).unwrap();
    install(&store, 4, &STATE);
    rotate(&store);
    assert_eq!(disk.read_file(&files(&store)[1]), None);
    drop(store);
    assert_both(&disk, &Store::open(place(&disk), &keyring, options()).unwrap());
}

#[test]
fn a_spare_gets_its_name_only_when_it_is_whole() {
    let (fs, _keyring, store) = full();
    store.apply(entries(5..=200, 1)).unwrap();
    fs.make_room();
    assert!(store.inner.begin_spare());
    assert_eq!(store.inner.advance_spare(1).unwrap().0, 64 << 10);
    assert_eq!(fs.disk.read_file(&files(&store)[1]), None);
    assert_eq!(store.inner.advance_spare(1).unwrap().1, 0);
    assert_both(&fs.disk, &store);
}

#[test]
fn a_spare_that_may_not_be_read_is_not_reported_as_lost() {
    let (fs, _keyring, store) = full();
    damage(&fs.disk, &files(&store)[0], DAMAGE[0]);
    let denied = io::ErrorKind::PermissionDenied;
    fs.fail("open", ".spare", 0, denied);
    let current = store.inner.current().unwrap().unwrap();
    assert_eq!(io_kind(store.inner.choose(&current, None)), Some(denied));
}

#[test]
fn no_part_of_a_damaged_snapshot_is_believed_after_a_leak() {
    let (disk, keyring, store) = with_snapshot();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    files(&store).iter().for_each(|path| damage(&disk, path, DAMAGE[0]));
    store.rotation().step().unwrap_err();
    (0..2).for_each(|_| assert!(store.snapshot().is_err()));
}

#[test]
fn a_store_that_opted_out_after_a_leak_still_reads_the_file_that_was_hashed() {
    let (disk, keyring, store) = with_snapshot();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    damage(&disk, &files(&store)[0], DAMAGE[0]);
    drop(store);
    let store = Store::open(place(&disk), &keyring, options().snapshot_spare(false)).unwrap();
    (0..2).for_each(|_| assert!(state(&store) == STATE));
}

#[test]
fn a_salvage_of_a_whole_store_does_not_need_the_spare() {
    let (disk, _keyring, _store) = with_snapshot();
    let fs = Faulty::new(&disk.after_kill());
    fs.rule(|_, path| path.ends_with(".spare").then_some(io::ErrorKind::PermissionDenied));
    assert!(state(&fs.open(options().read_only().accept(Accept::Corruption)).unwrap()) == STATE);
}
