//! A file system that fails operations by their kind and file name, and that can run out of space.
#![expect(clippy::unwrap_in_result, reason = "a test says that it failed by panicking")]

use super::*;
use crate::fs::testing::forward;
use crate::fs::{File, FileId};
use crate::length::wide;

pub(super) const FULL: io::ErrorKind = io::ErrorKind::StorageFull;
pub(super) const BROKEN: io::ErrorKind = io::ErrorKind::Other;

/// A callback that gets each operation with the file's current path, and may fail it.
type Rule = Arc<dyn Fn(&str, &str) -> Option<io::ErrorKind> + Send + Sync>;

/// A [`SimFs`] behind a rule and a size limit.
#[derive(Clone)]
pub(crate) struct Faulty {
    pub(super) disk: SimFs,
    rule: Arc<Mutex<Option<Rule>>>,
    limit: Arc<Mutex<Option<u64>>>,
}

impl Faulty {
    pub(crate) fn new(disk: &SimFs) -> Self {
        Self { disk: disk.clone(), rule: Arc::default(), limit: Arc::default() }
    }

    /// Creates keys and an empty store.
    pub(super) fn fresh() -> (Self, Keyring, Store) {
        let fs = Self::new(&SimFs::new());
        let keyring = new_keyring(&fs.disk);
        let store = Store::create(fs.place(), &keyring, options()).unwrap();
        (fs, keyring, store)
    }

    pub(super) fn place(&self) -> Location {
        Location::on(Arc::new(self.clone()), "/raft")
    }

    /// Opens the keyring so that the rules apply to the key file too.
    pub(super) fn keyring(&self) -> Keyring {
        let keys = Location::on(Arc::new(self.clone()), "/keys");
        let Ok(Opened::Locked(locked)) = Keyring::open(keys, &me("m1"), LockPolicy::Locked) else {
            panic!("not locked")
        };
        locked.unlock(&unlock_key()).unwrap()
    }

    pub(super) fn open(&self, options: Options<'_>) -> Result<Store> {
        Store::open(self.place(), &open_keyring(&self.disk)?, options)
    }

    pub(crate) fn rule(
        &self,
        rule: impl Fn(&str, &str) -> Option<io::ErrorKind> + Send + Sync + 'static,
    ) {
        *self.rule.lock().unwrap() = Some(Arc::new(rule));
    }

    /// Fails the `n`th `op` on a path that ends with `end`, where 0 is the next one.
    pub(super) fn fail(&self, op: &'static str, end: &'static str, n: u64, kind: io::ErrorKind) {
        let seen = AtomicU64::new(0);
        self.rule(move |now, path| {
            (now == op && path.ends_with(end) && seen.fetch_add(1, Ordering::Relaxed) == n)
                .then_some(kind)
        });
    }

    /// Runs `call` before the next `op` on a path that ends with `end`, as another thread might.
    pub(crate) fn before(
        &self,
        op: &'static str,
        end: &'static str,
        call: impl FnOnce() + Send + 'static,
    ) {
        let call = Mutex::new(Some(call));
        self.rule(move |now, path| {
            let call = call.lock().unwrap().take_if(|_| now == op && path.ends_with(end))?;
            call();
            None
        });
    }

    /// Fails the first `op` after a file has replaced the segment `path`.
    pub(super) fn fail_once_replaced(&self, path: &Path, op: &'static str, kind: io::ErrorKind) {
        let (segment, replaced) = (path.to_owned(), AtomicBool::new(false));
        self.rule(move |now, path| {
            replaced.fetch_or(now == "rename" && Path::new(path) == segment, Ordering::Relaxed);
            (now == op && replaced.swap(false, Ordering::Relaxed)).then_some(kind)
        });
    }

    /// Leaves no free space but what is freed from now on.
    pub(crate) fn fill_up(&self) {
        *self.limit.lock().unwrap() = Some(self.used());
    }

    pub(crate) fn make_room(&self) {
        *self.limit.lock().unwrap() = None;
    }

    fn used(&self) -> u64 {
        self.disk.paths().iter().map(|path| size(&self.disk, path)).sum()
    }

    fn ask(&self, op: &str, path: &Path) -> io::Result<()> {
        let rule = self.rule.lock().unwrap().clone();
        rule.and_then(|rule| rule(op, path.to_str()?)).map_or(Ok(()), |kind| Err(kind.into()))
    }

    fn wrap(&self, file: Box<dyn File>) -> Box<dyn File> {
        Box::new(FaultyFile { file, fs: self.clone() })
    }
}

pub(super) fn size(disk: &SimFs, path: &Path) -> u64 {
    disk.open_read(path).unwrap().len().unwrap()
}

/// Returns the kind of the I/O error, or `None` for success. Panics for any other error.
pub(super) fn io_kind<T>(result: Result<T>) -> Option<io::ErrorKind> {
    match result.err()? {
        Error::Io { source, .. } => Some(source.kind()),
        Error::Unrecorded { source, .. } => io_kind::<()>(Err(*source)),
        other => panic!("not an I/O error: {other}"),
    }
}

impl fmt::Debug for Faulty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Faulty")
    }
}

impl Fs for Faulty {
    forward!(disk: remove, create_dir, list, available, try_lock, id_of);

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.ask("create", path)?;
        self.disk.create_new(path).map(|file| self.wrap(file))
    }
    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.ask("open", path)?;
        self.disk.open_read(path)
    }
    fn open_write(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.disk.open_write(path).map(|file| self.wrap(file))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.ask("rename", to)?;
        self.disk.rename(from, to)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.ask("sync_dir", dir)?;
        self.disk.sync_dir(dir)
    }
    fn try_lock_shared(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.ask("lock_shared", path)?;
        self.disk.try_lock_shared(path)
    }
}

#[derive(Debug)]
struct FaultyFile {
    file: Box<dyn File>,
    fs: Faulty,
}

impl FaultyFile {
    fn ask(&self, op: &str) -> io::Result<()> {
        let (disk, id) = (&self.fs.disk, self.file.id()?);
        let path = disk.paths().into_iter().find(|path| disk.id_of(path).ok() == Some(id));
        self.fs.ask(op, &path.unwrap_or_default())
    }

    fn reach(&self, len: u64) -> io::Result<()> {
        let Some(limit) = *self.fs.limit.lock().unwrap() else { return Ok(()) };
        let more = len.saturating_sub(self.file.len()?);
        if self.fs.used() + more > limit { Err(FULL.into()) } else { Ok(()) }
    }
}

impl File for FaultyFile {
    fn id(&self) -> io::Result<Option<FileId>> {
        self.file.id()
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.ask("write")?;
        self.reach(offset + wide(buf.len()))?;
        self.file.write_all_at(buf, offset)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.reach(len)?;
        self.file.set_len(len)
    }
    fn drop_cache(&self) -> io::Result<()> {
        self.ask("drop_cache")?;
        self.file.drop_cache()
    }
    fn sync(&self) -> io::Result<()> {
        self.ask("sync")?;
        self.file.sync()
    }
}
