//! Locks that another thread of this process will release, perhaps after their owner's `drop` has returned.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::Fs;
use crate::error::{Error, Misuse, Result};

/// The longest wait, which allows for a few slow syncs. The lock may really be in use.
const PATIENCE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(2);

/// The paths of such locks.
static MARKED: OnceLock<Mutex<Vec<PathBuf>>> = OnceLock::new();

fn marked() -> Option<MutexGuard<'static, Vec<PathBuf>>> {
    MARKED.get().map(|all| all.lock().unwrap_or_else(PoisonError::into_inner))
}

/// The mark of one lock file. Its owner drops it after the lock.
#[derive(Default)]
pub(crate) struct Closing(OnceLock<PathBuf>);

impl Closing {
    /// Makes [`At::lock`](super::at::At::lock) wait for the lock `path` until this is dropped.
    pub(crate) fn mark(&self, path: PathBuf) {
        MARKED.get_or_init(Mutex::default);
        if let (Ok(()), Some(mut all)) = (self.0.set(path.clone()), marked()) {
            all.push(path);
        }
    }
}

impl Drop for Closing {
    fn drop(&mut self) {
        if let Some(path) = self.0.get()
            && let Some(mut all) = marked()
            && let Some(at) = all.iter().position(|other| other == path)
        {
            all.swap_remove(at);
        }
    }
}

/// Returns `true` if the lock file `path` is marked, under this name or another.
pub(super) fn is_marked(fs: &dyn Fs, path: &Path) -> bool {
    let mut all = marked().map(|all| all.clone()).unwrap_or_default();
    all.retain(|other| other.file_name() == path.file_name());
    let id = |path| fs.id_of(path).ok().flatten();
    all.iter().any(|other| other == path)
        || all.iter().filter_map(|other| id(other)).any(|other| id(path) == Some(other))
}

/// Repeats `take` for a short time, while it finds a lock or a keyspace in use that `is_closing`.
pub(crate) fn outlast<T>(is_closing: impl Fn() -> bool, take: impl Fn() -> Result<T>) -> Result<T> {
    let mut begun = None;
    loop {
        match take() {
            Err(Error::Busy(_) | Error::Misuse(Misuse::KeyspaceOpen(_))) => {}
            taken => return taken,
        }
        if !is_closing() || begun.get_or_insert_with(Instant::now).elapsed() > PATIENCE {
            // It may have been released, with its mark, since the last attempt.
            return take();
        }
        thread::sleep(PAUSE);
    }
}
