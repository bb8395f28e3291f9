//! The stores that are open on a keyring: what they record of its changes, and what it records of them.
//!
//! A rolled-back key file looks like any other. Its epoch must therefore be recorded elsewhere, at the time of the
//! change rather than at the store's next write.

use core::any::Any;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{self, ThreadId};

use super::anchor::Held;
use super::registry::{Fence, KeyspaceId};
use crate::error::Result;

/// A store that is open.
pub(crate) trait Follower: Any + Send + Sync {
    /// Makes the epoch of the key file durable. No lock of the keyring is held.
    fn record(&self) -> Result<()>;

    /// Makes all that is written durable, which releases its guards.
    fn sync_written(&self) -> Result<()>;

    /// Hashes the files that do not change any more, so that nobody waits for that in
    /// [`Follower::quiesce`]. `hashed` keeps the snapshot's id between calls. Returns `true` if it met a new one.
    fn hash_ahead(&self, hashed: &mut Option<[u8; 16]>) -> Result<bool>;

    /// Makes everything durable and holds back every change of the log until the result is dropped.
    fn quiesce(&self) -> Result<Box<dyn Quiet + '_>>;

    /// Removes the file that is prepared for the next segment, and frees up to `bytes` of what the last one has
    /// preallocated. Returns `false` if there was neither.
    fn free_space(&self, bytes: u64) -> bool;
}

/// A store in which nothing changes.
pub(crate) trait Quiet {
    /// Returns the fence over the store's current contents.
    fn fence(&self) -> Fence;

    /// Binds the current contents under the DEK that is active now, and lets changes continue.
    fn resume(self: Box<Self>) -> Result<()>;
}

/// The keyring's reference to an open store.
#[derive(Clone)]
pub(crate) struct Following {
    pub(crate) name: String,
    pub(crate) keyspace: KeyspaceId,
    /// The sequence up to which it is durable.
    pub(crate) durable: Weak<AtomicU64>,
    pub(crate) store: Weak<dyn Follower>,
    /// Held while another store's rotation has a handle of this one, which may be the last.
    pub(crate) visited: Arc<Mutex<()>>,
}

impl Following {
    /// Runs `call` on the store, unless it was closed. No lock of the keyring is held.
    pub(crate) fn visit<T>(&self, call: impl FnOnce(&dyn Follower) -> T) -> Option<T> {
        let _visited = self.visited.lock().unwrap_or_else(PoisonError::into_inner);
        self.store.upgrade().map(|store| call(&*store))
    }
}

#[derive(Default)]
pub(super) struct Followers {
    all: Mutex<Vec<Following>>,
    /// The anchor, which also records the epoch of the key file.
    anchor: Mutex<Option<Held>>,
    /// A change was made that not all of them have recorded.
    behind: AtomicBool,
    /// The number of changes, and of those that exposed a DEK.
    changes: AtomicU64,
    exposures: AtomicU64,
    /// Held for a change and until it is recorded: a caller who finds nothing to record must not return
    /// before that, and no store may begin to follow in between.
    changing: Mutex<()>,
    openings: Mutex<Openings>,
    opened: Condvar,
}

/// The stores that are being opened or created.
#[derive(Default)]
struct Openings {
    /// Each with the thread that opens it.
    names: Vec<(String, ThreadId)>,
    /// The number of openings that have ended.
    ended: u64,
}

/// A store that is being opened or created: it follows, or has failed, when this is dropped.
pub(crate) struct Opening<'a> {
    followers: &'a Followers,
    name: String,
}

impl Drop for Opening<'_> {
    fn drop(&mut self) {
        let mut openings = self.followers.lock_openings();
        let at = openings.names.iter().position(|(name, _)| *name == self.name);
        at.map(|at| openings.names.swap_remove(at));
        openings.ended += 1;
        drop(openings);
        self.followers.opened.notify_all();
    }
}

impl Followers {
    pub(super) fn changing(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_openings(&self) -> MutexGuard<'_, Openings> {
        self.openings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn opening(&self, name: &str) -> Opening<'_> {
        self.lock_openings().names.push((name.to_owned(), thread::current().id()));
        Opening { followers: self, name: name.to_owned() }
    }

    /// Returns the number of openings that have ended.
    pub(super) fn openings(&self) -> u64 {
        self.lock_openings().ended
    }

    /// Waits until more than `before` openings have ended; `false` if one of `names` is not being opened, or
    /// by this thread.
    pub(super) fn wait_for(&self, names: &[String], before: u64) -> bool {
        let me = thread::current().id();
        let mut openings = self.lock_openings();
        while openings.ended == before {
            let by_another = |name| openings.names.iter().any(|(one, by)| one == name && *by != me);
            if !names.iter().all(by_another) {
                return false;
            }
            openings = self.opened.wait(openings).unwrap_or_else(PoisonError::into_inner);
        }
        true
    }

    pub(super) fn all(&self) -> MutexGuard<'_, Vec<Following>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, following: Following) {
        let mut all = self.all();
        all.retain(|one| one.store.strong_count() != 0);
        all.push(following);
    }

    /// Returns the stores that are open.
    pub(super) fn open(&self) -> Vec<(KeyspaceId, Arc<dyn Follower>)> {
        let all = self.all();
        all.iter().filter_map(|one| Some((one.keyspace, one.store.upgrade()?))).collect()
    }

    /// Calls [`Follower::free_space`] on each of them.
    pub(super) fn free_space(&self, bytes: u64) -> bool {
        self.open().iter().filter(|(_, one)| one.free_space(bytes)).count() != 0
    }

    /// Returns the sequence up to which each of them is durable. Waits for none of them.
    pub(super) fn floors(&self) -> Vec<(KeyspaceId, u64)> {
        let floor =
            |one: &Following| Some((one.keyspace, one.durable.upgrade()?.load(Ordering::Acquire)));
        self.all().iter().filter_map(floor).collect()
    }

    pub(super) fn changed(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
        self.behind.store(true, Ordering::Release);
    }

    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    pub(super) fn exposed(&self) {
        self.exposures.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn exposures(&self) -> u64 {
        self.exposures.load(Ordering::Acquire)
    }

    pub(super) fn anchor(&self) -> MutexGuard<'_, Option<Held>> {
        self.anchor.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Raises the anchor, if there is one.
    pub(super) fn raise_anchor(&self, epoch: u64) -> Result<()> {
        let anchor = self.anchor().clone();
        anchor.map_or(Ok(()), |anchor| anchor.raise(epoch))
    }

    /// Has every follower record the key file's `epoch`, including changes that an earlier call failed to record. A
    /// failure does not stop the others, and the first error is returned.
    pub(super) fn tell(&self, epoch: u64) -> Result<()> {
        if !self.behind.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let told = self.open().iter().map(|(_, one)| one.record()).fold(Ok(()), Result::and);
        let raised = told.and(self.raise_anchor(epoch));
        raised.inspect_err(|_| self.behind.store(true, Ordering::Release))
    }
}
