//! Tests of when the store opens its files, and of what it does if one does not open.
#![expect(clippy::unwrap_in_result, reason = "a test says that it failed by panicking")]

use std::ffi::OsString;
use std::sync::{OnceLock, Weak};

use super::fence::store;
use super::*;
use crate::fs::{File, FileId};

type Hook = Box<dyn Fn(&Path, Option<&Inner>) -> io::Result<()> + Send + Sync>;

/// A disk that calls a hook before a file is opened for reading or locked by a reader. The hook
/// also gets the store, once that is open.
pub(super) struct Watched {
    disk: SimFs,
    hook: Hook,
    store: OnceLock<Weak<Inner>>,
}

impl Watched {
    fn call(&self, path: &Path) -> io::Result<()> {
        (self.hook)(path, self.store.get().and_then(Weak::upgrade).as_deref())
    }
}

impl fmt::Debug for Watched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Watched")
    }
}

impl Fs for Watched {
    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.disk.create_new(path)
    }
    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.call(path).and_then(|()| self.disk.open_read(path))
    }
    fn open_write(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.disk.open_write(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir(dir)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.disk.list(dir)
    }
    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.disk.try_lock(path)
    }
    fn try_lock_shared(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.call(path).and_then(|()| self.disk.try_lock_shared(path))
    }
    fn id_of(&self, path: &Path) -> io::Result<Option<FileId>> {
        self.disk.id_of(path)
    }
}

/// Opens the store on a [`Watched`] disk.
pub(super) fn watched(
    (disk, keyring): (&SimFs, &Keyring),
    options: Options<'_>,
    hook: impl Fn(&Path, Option<&Inner>) -> io::Result<()> + Send + Sync + 'static,
) -> Result<Store> {
    let fs = Arc::new(Watched { disk: disk.clone(), hook: Box::new(hook), store: OnceLock::new() });
    let store = Store::open(Location::on(Arc::clone(&fs) as _, "/raft"), keyring, options)?;
    fs.store.set(Arc::downgrade(&store.inner)).unwrap();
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
