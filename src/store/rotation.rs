//! DEK rotation. Everything that names a retiring DEK is incrementally re-sealed under the active
//! one while the log is in use. A sweep then checks the whole store, and the DEK is dropped. If the
//! DEK was exposed, the snapshot is handled first.
//!
//! Progress is derived from the disk and the key file, so a rotation restarted after a crash skips
//! completed work.

use core::fmt;
use core::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use super::Store;
use crate::error::{Error, Misuse, Result};
use crate::fs;
use crate::keyring::Sweep;

mod count;
mod others;
mod patience;
mod paused;
mod reseal;
mod rewrite;
mod work;

pub(super) use count::Count;
use others::Others;
pub(super) use others::Rotated;
use patience::{Awaited, Next, Patience};
use paused::Paused;
use work::Work;

/// The default number of bytes that a step reads or writes.
const BUDGET: u64 = 256 << 10;
/// The default rate of [`Rotation::run`], in bytes per second.
const RATE: u64 = 16 << 20;

/// The outcome of one step of a [`Rotation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RotationStep {
    /// The step re-sealed entries.
    Resealed {
        /// The number of entries re-sealed.
        entries: u64,
        /// The number of entries in segments that still need rewriting.
        left: u64,
    },
    /// The step copied part of the snapshot under a new content key, or read the copy back, because
    /// the DEK of the snapshot's header was exposed. Or it wrote part of a missing
    /// [spare](super::Options::snapshot_spare).
    Rewritten {
        /// The number of bytes processed.
        bytes: u64,
        /// Bytes that are still to be copied or read back.
        left: u64,
    },
    /// The step counted the DEK references in part of this store or another.
    Counted,
    /// Data sealed under a retiring DEK, or its replacement, is not yet durable, either in this store
    /// or elsewhere. Or [`Rotation::also`] showed data that is not yet re-sealed. Try again.
    Waiting,
    /// Unreferenced DEKs were dropped from the key file. Any pending work follows.
    Dropped,
    /// Only the active DEK is left.
    Done,
}

/// An incremental job that re-seals a store under the keyring's active DEK and drops the other
/// DEKs.
///
/// Each step reads or writes a bounded number of bytes ([`Rotation::budget`]) and makes them
/// durable. Appends continue in the meantime. They wait only while a finished segment is renamed,
/// and once while the current segment is rolled. A dropped rotation can be restarted, and loses
/// only its progress on the current segment or snapshot copy.
///
/// # Several stores
///
/// Run a rotation on each store of the keyring, in any order or at the same time. The one that finds all others
/// re-sealed counts them too, and drops the DEK. Earlier ones fail with [`Misuse::NotShown`], which names what is left.
/// A store that is closed keeps the DEK until it is opened and rotated.
///
/// # Snapshots
///
/// If the DEK of the snapshot's header was not exposed, only the header is re-sealed. If it was
/// exposed, so was the content key in the header, which alone authenticates the snapshot. The
/// snapshot is then copied under a new content key, which doubles its disk usage until the old file
/// is removed. Readers of the old file can continue.
///
/// Until the snapshot is copied or replaced, the DEK is kept and the keys remain
/// [`Protection::Locking`](crate::key::Protection::Locking). A snapshot that is lost or does not
/// open cannot be copied, so the rotation fails until another one is installed.
///
/// # Examples
///
/// ```
/// # use nodeseal::{Identity, Keyring, Protector, UnlockKey, Store, store::Options};
/// # let dir = tempfile::tempdir()?;
/// # let me = Identity::new("prod", "m1")?;
/// # let protector = Protector::unlock_key(&UnlockKey::generate()?);
/// # let keyring = Keyring::create(dir.path().join("keys"), &me, protector, &[])?;
/// # let store = Store::create(dir.path().join("raft"), &keyring, Options::new("raft"))?;
/// use std::ops::ControlFlow;
///
/// use nodeseal::{Reason, store::RotationStep};
///
/// let _ = keyring.rotate_dek(Reason::Age)?; // the run also completes a request that is queued
/// let done = store.rotation().run(|step| {
///     if let RotationStep::Resealed { left, .. } = step {
///         println!("{left} entries to go");
///     }
///     ControlFlow::Continue(())
/// })?;
/// assert!(done && keyring.status().deks.len() == 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// [`Misuse::NotShown`]: crate::Misuse::NotShown
#[doc(alias = "re-encrypt")]
pub struct Rotation {
    store: Store,
    budget: u64,
    rate: u64,
    work: Work,
    also: Option<Also>,
    /// This run has tried to make the reserve and the spare again.
    restocked: bool,
    /// It is `false` on behalf of another store's run, which has the only complete sweep.
    sweeps: bool,
    /// It has the work in place of `work` while that is the copy of a file.
    paused: Option<Arc<Paused>>,
    patience: Patience,
}

type Also = Box<dyn FnMut(&mut Sweep) -> Result<()> + Send>;

impl Store {
    /// Starts or resumes the rotation requested by [`Keyring::rotate_dek`] or by a change of the
    /// unlock key.
    ///
    /// [`Keyring::rotate_dek`]: crate::Keyring::rotate_dek
    #[must_use]
    pub fn rotation(&self) -> Rotation {
        let store = self.clone();
        Rotation {
            store,
            budget: BUDGET,
            rate: RATE,
            work: Work::Nothing,
            also: None,
            restocked: false,
            sweeps: true,
            paused: None,
            patience: Patience::default(),
        }
    }

    /// Returns the number of steps in which any rotation of this store has made progress.
    pub(crate) fn rotation_steps(&self) -> u64 {
        self.inner.rotated.steps.load(Ordering::Relaxed)
    }

    /// Shows the store's entire contents to a [sweep](crate::glossary#sweep) of its keyring in one
    /// call, and marks its keyspace as shown. A read-only store does not mark it, because it cannot
    /// see what another process writes.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] if some data cannot be read, or with [`Error::Io`].
    pub fn show(&self, sweep: &mut Sweep) -> Result<()> {
        self.inner.sync_high_water()?;
        let mut count = Count::new(&self.inner);
        while count.advance(&self.inner, u64::MAX, sweep)? {}
        count.finish(&self.inner, sweep)?;
        if self.inner.next.is_some() {
            sweep.shown_keyspace(self.inner.keyspace.id());
        }
        Ok(())
    }
}

impl Rotation {
    /// Sets the number of bytes that a step reads or writes. The default is 256 KiB. A single
    /// entry, or 64 KiB of a snapshot, is written even if it exceeds the budget.
    #[must_use]
    pub const fn budget(mut self, bytes: u64) -> Self {
        // A step must make progress.
        self.budget = if bytes == 0 { 1 } else { bytes };
        self
    }

    /// Sets the number of bytes per second that [`Rotation::run`] reads or writes. The default is
    /// 16 MiB, and `u64::MAX` removes the limit. Concurrent appends share the disk with the
    /// rotation: see `BENCHMARKS.md` for the cost.
    #[must_use]
    pub const fn rate(mut self, bytes: u64) -> Self {
        self.rate = bytes;
        self
    }

    /// Registers a callback that shows the sweep all other data sealed under the keyring.
    ///
    /// No DEK is dropped until every registered keyspace has been shown. The rotation shows the open
    /// stores itself. Use [`Sweep::see`] and [`Sweep::shown`] for data stored elsewhere. The
    /// callback runs before each drop, and all of that data must be under the active DEK by then.
    ///
    /// If your storage defers its syncs, sync it at the end of the callback, for the reasons that
    /// [`Sweep::finish_after`] gives. The drop then waits for the guards that are still held.
    #[must_use]
    pub fn also(mut self, see: impl FnMut(&mut Sweep) -> Result<()> + Send + 'static) -> Self {
        self.also = Some(Box::new(see));
        self
    }

    /// Runs steps at [`Rotation::rate`] and reports each to `progress`, which may stop the run.
    /// Returns `true` if only the active DEK is left.
    ///
    /// It waits without limit for guards from before its sweep, such as that of a snapshot which is not installed yet,
    /// and for your own data that [`Rotation::also`] shows under a retiring DEK. **Holding such a guard blocks this
    /// call**, until `progress` stops it.
    ///
    /// A rotation that is paused amid a file holds guards too. After two seconds, this call discards that unfinished
    /// copy if its store is re-sealed already, as this one is, or if the calling thread has paused it. The paused rotation
    /// can still be resumed. This call waits for any other one until it is resumed or dropped.
    ///
    /// If `also` shows another open store that nothing has re-sealed for two seconds, this call re-seals it. Meanwhile,
    /// `progress` gets [`RotationStep::Waiting`] only after each of that store's files. Opening that store again, and
    /// the rotations of further stores, wait for the end of the file.
    ///
    /// # Errors
    ///
    /// Fails like [`Rotation::step`], and in these cases. Call it again to continue.
    ///
    /// - [`Misuse::InFlight`] if a guard is still held ten seconds after the scan, unless another store's rotation is
    ///   amid a file. It fails at once, with this store re-sealed, while a guard that was only dropped keeps a retiring
    ///   DEK.
    /// - [`Misuse::NotShown`] if another store keeps the DEK, and is closed, read-only, poisoned, or idle and not shown.
    pub fn run(
        &mut self,
        mut progress: impl FnMut(RotationStep) -> ControlFlow<()>,
    ) -> Result<bool> {
        if self.patience.awaited == Awaited::LastGuards {
            // Each call gets the whole ten seconds.
            self.patience = Patience::default();
        }
        loop {
            let begun = Instant::now();
            let step = self.step()?;
            if progress(step).is_break() || step == RotationStep::Done {
                return Ok(step == RotationStep::Done);
            }
            match step {
                RotationStep::Resealed { .. }
                | RotationStep::Rewritten { .. }
                | RotationStep::Counted => self.pace(begun),
                RotationStep::Waiting if self.store.inner.keyring.shared().has_lingering() => {
                    return Err(Misuse::InFlight.into());
                }
                RotationStep::Waiting => {
                    let others = Others::of(&self.store.inner);
                    match self.patience.next(&others, self.also.is_some())? {
                        Next::Sleep(pause) => thread::sleep(pause),
                        Next::Discard(pause) => {
                            self.store.inner.discard_paused();
                            thread::sleep(pause);
                        }
                        Next::Reseal => {
                            for other in &others.lagging {
                                while self.reseal_other(other)? {
                                    if progress(step).is_break() {
                                        return Ok(false);
                                    }
                                }
                            }
                        }
                    }
                }
                RotationStep::Dropped | RotationStep::Done => {}
            }
        }
    }

    /// Waits for as long as the rate demands of a step.
    fn pace(&self, begun: Instant) {
        let _working = Arc::clone(&self.store.inner.rotated.working);
        thread::sleep(pause(self.budget, self.rate).saturating_sub(begun.elapsed()));
    }

    /// Performs the next step.
    ///
    /// # Errors
    ///
    /// Data that has not been replaced yet is unaffected by an error.
    ///
    /// - [`Misuse::NotShown`] if the store is under the active DEK, but another store is closed
    ///   or not yet re-sealed, or [`Rotation::also`] did not show a keyspace of yours.
    /// - [`Misuse::Orphans`] if that callback showed data under a DEK that the keyring does not hold.
    /// - [`Error::Corrupted`] if corruption keeps the sweep from completing.
    /// - Any error of [`Store::read`], [`Store::snapshot`] or [`Store::apply`].
    ///
    /// [`Misuse::NotShown`]: crate::Misuse::NotShown
    /// [`Misuse::Orphans`]: crate::Misuse::Orphans
    pub fn step(&mut self) -> Result<RotationStep> {
        let _working = Arc::clone(&self.store.inner.rotated.working);
        let work = core::mem::replace(&mut self.work, Work::Nothing);
        let work = self.paused.as_ref().map_or(work, |paused| paused.take());
        self.patience.awaited = Awaited::Guards;
        let step = match self.next(work) {
            Err(Error::Io { source, .. } | Error::Stream(source))
                if fs::is_full(&source) && self.store.inner.give_up_spare() =>
            {
                self.next(Work::Nothing)
            }
            step => step,
        };
        if !matches!(step, Ok(RotationStep::Counted | RotationStep::Waiting) | Err(_)) {
            self.patience = Patience::default();
            self.store.inner.rotated.steps.fetch_add(1, Ordering::Relaxed);
        }
        self.paused = matches!(self.work, Work::Reseal(_) | Work::Rewrite(_)).then(|| {
            let copy = core::mem::replace(&mut self.work, Work::Nothing);
            self.store.inner.rotated.copies.pause(copy)
        });
        step.inspect_err(|e| self.store.inner.stats.failed(e))
    }
}

/// Returns the time that `bytes` take at `rate` bytes per second.
pub(super) fn pause(bytes: u64, rate: u64) -> Duration {
    let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(rate.max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

impl fmt::Debug for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counting = matches!(self.work, Work::Count(..));
        f.debug_struct("Rotation").field("counting", &counting).finish_non_exhaustive()
    }
}
