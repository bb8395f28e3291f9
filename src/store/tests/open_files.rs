//! Tests of when the store opens its files, and of what it does if one does not open.
#![expect(clippy::unwrap_in_result, reason = "a test says that it failed by panicking")]

use std::sync::{OnceLock, Weak};

use super::faulty::Faulty;
use super::fence::store;
use super::*;

/// Opens the store with a hook that runs before a file is opened for reading or locked by a reader. The hook also
/// gets the store, once that is open.
pub(super) fn watched(
    (disk, keyring): (&SimFs, &Keyring),
    options: Options<'_>,
    hook: impl Fn(&Path, Option<&Inner>) -> io::Result<()> + Send + Sync + 'static,
) -> Result<Store> {
    let (fs, opened) = (Faulty::new(disk), Arc::new(OnceLock::new()));
    let store = Arc::clone(&opened);
    fs.rule(move |op, path| {
        let call = || hook(Path::new(path), store.get().and_then(Weak::upgrade).as_deref());
        matches!(op, "open" | "lock_shared").then(call)?.err().map(|error| error.kind())
    });
    let store = Store::open(fs.place(), keyring, options)?;
    opened.set(Arc::downgrade(&store.inner)).unwrap();
    Ok(store)
}

pub(super) fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}

/// Returns a hook that fails the first `times` calls for files with this extension.
pub(super) fn failing(
    extension: &'static str,
    times: u64,
    kind: io::ErrorKind,
) -> impl Fn(&Path, Option<&Inner>) -> io::Result<()> + Send + Sync {
    let calls = AtomicU64::new(0);
    move |path, _| {
        let fails = has_extension(path, extension) && calls.fetch_add(1, Ordering::Relaxed) < times;
        if fails { Err(kind.into()) } else { Ok(()) }
    }
}

#[test]
fn a_reader_beside_a_writer_tries_three_times_if_files_vanish() {
    let (disk, keyring, _writer, _) = store();
    for (extension, times, kind, expected) in [
        ("wal", 2, io::ErrorKind::NotFound, None),
        ("wal", 3, io::ErrorKind::NotFound, Some(ErrorKind::Busy)),
        // No writer causes these.
        ("wal", 1, io::ErrorKind::Other, Some(ErrorKind::Io)),
        ("lock", 1, io::ErrorKind::PermissionDenied, Some(ErrorKind::Io)),
    ] {
        let hook = failing(extension, times, kind);
        let opened = watched((&disk, &keyring), options().read_only(), hook);
        assert_eq!(opened.err().map(|error| error.kind()), expected, "{extension} {times} {kind}");
    }
}

#[test]
fn an_io_error_is_not_accepted_as_a_lost_high_water_mark() {
    let (disk, keyring, store) = fresh();
    drop(store);
    let hook = failing("high-water", 1, io::ErrorKind::Other);
    let error = watched((&disk, &keyring), options().accept(Accept::HighWater), hook).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Io, "{error}");
}

#[test]
fn a_segment_stays_open_until_it_is_purged() {
    let (disk, keyring, store, _) = store();
    drop(store);
    let opened = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&opened);
    let store = watched((&disk, &keyring), options(), move |_, _| {
        count.fetch_add(1, Ordering::Relaxed);
        Ok(())
    })
    .unwrap();
    all(&store).unwrap();
    let (before, held) = (segments(&disk), store.inner.files.count());
    store.apply(change(|change| change.committed(id(10, 1)).purge(id(10, 1)))).unwrap();
    let removed = before.iter().filter(|path| disk.read_file(path).is_none()).count();
    assert!(removed > 0);
    assert_eq!(store.inner.files.count(), held - removed);
    opened.store(0, Ordering::Relaxed);
    assert_eq!(all(&store).unwrap(), ids(11..=20, 1));
    assert_eq!(opened.load(Ordering::Relaxed), 0);
}

/// The file is already gone, but the index does not yet say where its entries are now.
#[test]
fn a_reader_that_meets_the_removal_of_a_segment_looks_again() {
    let (disk, keyring, store, _) = store();
    drop(store);
    let store = watched((&disk, &keyring), options(), |_, store| {
        let Some(store) = store else { return Ok(()) };
        let mut index = store.index_mut();
        let going = &mut index.segments.values_mut().next().unwrap().going;
        *going = !*going;
        if *going { Err(io::ErrorKind::NotFound.into()) } else { Ok(()) }
    })
    .unwrap();
    assert_eq!(store.entry(1).unwrap().unwrap().0, id(1, 1));
}

#[test]
fn an_interrupted_read_is_repeated_and_a_failed_one_is_not() {
    let (disk, _keyring, store, _) = store();
    store.entry(1).unwrap();
    disk.fail_at(0, io::ErrorKind::Interrupted);
    assert_eq!(store.entry(1).unwrap().unwrap().1.expose(), payload(1, 1));
    disk.fail_at(0, io::ErrorKind::Other);
    assert_eq!(store.entry(1).unwrap_err().kind(), ErrorKind::Io);
}

#[test]
fn a_directory_without_a_log_is_reported_as_missing() {
    let (disk, keyring, store) = fresh();
    drop(store);
    disk.remove(&segments(&disk)[0]).unwrap();
    disk.remove(Path::new("/raft/store.high-water")).unwrap();
    let error = Store::open(place(&disk), &keyring, options()).unwrap_err();
    assert!(matches!(&error, Error::Missing(path) if path == Path::new("/raft")), "{error}");
}
