//! Opening a store.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use super::accept::{Accept, Accepted};
use super::buffer_pool::Spare;
use super::change::Change;
use super::fence::Standing;
use super::file_cache::Files;
use super::format::{self, Extra, Meta, SnapshotHeader};
use super::high_water::HighWater;
use super::options::{Options, VerifyProgress};
use super::path_check::Named;
use super::preallocate::Next;
use super::queue::Queue;
use super::replay::{self, Damage, Found, Reading};
use super::settle::{settle, settle_replaced};
use super::stats::Counters;
use super::sync::Synced;
use super::view::View;
use super::write::LogWriter;
use super::{Inner, Store, names, read_only};
use crate::error::{Error, Place, Result};
use crate::fs::{self, Fs, Lock};
use crate::keyring::{Follower, Following, Keyring, Keyspace, Location};
use crate::process::Process;
use crate::seal::{Cells, LogId, LogState, StreamId};
use crate::secret::SecretBytes;
use crate::wal::{self, Appender, RESERVE};

/// A store directory that was examined and is either intact or accepted as it is.
pub(super) struct Looked {
    pub(super) found: Found,
    state: LogState,
    extra: Extra,
    meta: Meta,
    /// The sequence number was raised past the highest known one, and no state records that yet.
    raised: bool,
    standing: Standing,
    /// The overrides that were needed.
    needed: Accepted,
    /// The epoch of the key file that the state was sealed with.
    epoch: u64,
}

type Verify<'a> = Option<Box<dyn FnMut(VerifyProgress) + Send + 'a>>;

impl Store {
    /// Opens the store in a directory.
    ///
    /// The log must have no gaps and must end where its state cell says. Neither the log nor the
    /// key file may be older than its last known version. Writes that never became durable are
    /// truncated. The rest is made durable before anything relies on it, by rewriting the last
    /// segment: to a copy, or in place if there is no space for one.
    ///
    /// # Errors
    ///
    /// - [`Error::Missing`] if there is no log, or its high-water mark or snapshot is missing.
    /// - [`Error::UnknownKeyspace`] if the log exists but its name is not registered.
    /// - [`Error::UnknownDek`] if the keyring does not hold the store's keys.
    /// - [`Error::RolledBack`] if the log, key file, metadata or snapshot was rolled back.
    /// - [`Error::Damaged`], with the location, for corruption or a segment from another keyspace.
    /// - [`Error::Busy`], [`Misuse::KeyspaceOpen`](crate::Misuse::KeyspaceOpen),
    ///   [`Error::Unauthentic`], [`Error::Unsupported`] or [`Error::Io`].
    ///
    /// See [`Options::accept`] for the checks that an operator can override.
    pub fn open(
        location: impl Into<Location>,
        keyring: &Keyring,
        mut options: Options<'_>,
    ) -> Result<Self> {
        options.check()?;
        let (fs, dir) = location.into().into_parts();
        if options.read_only {
            return read_only::open((fs, dir), keyring, options);
        }
        let lock = lock(&*fs, &dir)?;
        let claim = keyring.claim(&options.name)?;
        let _opening = keyring.shared().opening(&options.name);
        let keyspace = claim.open().map_err(|e| missing_or(e, &*fs, &dir))?;
        let (changes, exposures) = (keyring.shared().changes(), keyring.shared().exposures());
        let mut looked = look(&*fs, &dir, &keyspace, &options, false)?;
        // Creation may have been interrupted before it recorded its completion.
        keyspace.set_made()?;
        // Before anything is sealed, which may reserve uses in the key file.
        let behind = looked.epoch < keyring.shared().epoch();
        // A rescue removes nothing.
        let tidy = options.accept.is_empty();
        if tidy {
            remove_temps(&*fs, &dir)?;
        }
        let sequence = looked.state.sequence;
        let cut_short = looked.needed.has(Accept::HighWater) || looked.needed.has(Accept::Floor);
        settle_replaced(&*fs, &dir, &mut looked.found)?;
        let out = settle(&*fs, &dir, &mut looked.found, cut_short)?;
        let high_water = HighWater::settle_found(&*fs, &dir, &keyspace.cells(), sequence)?;
        let verify = options.verify.take();
        let lock = (Some(lock), false);
        let leftovers = core::mem::take(&mut looked.found.leftovers);
        let standing = looked.standing;
        let keys = (keyring, keyspace);
        let inner = Inner::new((fs, dir), lock, keys, &options, (out, Some(high_water)), looked)?;
        if standing == Standing::Behind {
            inner.hold()?.begin_again()?;
        }
        if tidy {
            inner.remove_leftovers(&leftovers)?;
        } else {
            inner.temps.store(names::first_free(&*inner.fs, &inner.dir)?, Ordering::Relaxed);
        }
        let store = Self::opened(inner, verify, &options)?;
        if store.inner.keyspace.fence().is_some() {
            // Opening needs no space: the next write of the key file leaves the fence out.
            unless_full(keyring.shared().pass_fence(store.inner.keyspace.id()))?;
        }
        store.follow_keys(exposures)?;
        // The store was not notified of key changes in the meantime. The overrides are already
        // recorded in a state.
        let behind = behind && store.state().sequence == sequence;
        if behind || keyring.shared().changes() != changes {
            // This must not require free space either: the next change will record it.
            unless_full(store.inner.record())?;
        }
        Ok(store)
    }

    /// Subscribes the log to key changes. `exposures` is the exposure count from when the store was
    /// examined.
    pub(super) fn follow_keys(&self, exposures: u64) -> Result<()> {
        let (inner, keys) = (&self.inner, self.inner.keyring.shared());
        let store: Arc<dyn Follower> = Arc::clone(inner) as _;
        keys.follow(Following {
            keyspace: inner.keyspace.id(),
            durable: inner.view.durable_elsewhere(),
            store: Arc::downgrade(&store),
        })?;
        // The store's contents were not hashed for that exposure.
        if keys.exposures() == exposures { Ok(()) } else { inner.hold()?.begin_again() }
    }

    /// Checks the snapshot, verifies every entry if requested, and records the overrides.
    pub(super) fn opened(inner: Inner, verify: Verify<'_>, options: &Options<'_>) -> Result<Self> {
        let mut store = Self { inner: Arc::new(inner) };
        let mut needed = store.inner.view.seen().accepted;
        match store.check_snapshot(verify.is_some()) {
            Err(error) if options.accept.has(Accept::Snapshot) && is_lost(&error) => {
                needed.add(Accept::Snapshot);
            }
            checked => checked?,
        }
        if let Some(progress) = verify {
            let skip = options.accept.has(Accept::Damage);
            let lost = store.verify(progress, options.threads, skip)?;
            if !lost.is_empty() {
                needed.add(Accept::Damage);
            }
            if let Some(inner) = Arc::get_mut(&mut store.inner) {
                inner.damages.extend(lost);
            }
        }
        store.inner.keep_accepted(needed)?;
        Ok(store)
    }
}

impl Looked {
    /// Describes a new store that has only its initial state.
    pub(super) fn empty(state: LogState, epoch: u64) -> Self {
        Self {
            found: Found::default(),
            state,
            extra: Extra::default(),
            meta: Meta::new(),
            needed: Accepted::default(),
            raised: false,
            standing: Standing::Clean,
            epoch,
        }
    }

    /// Returns the snapshot that the state names, and its header, if the log has it.
    pub(super) fn snapshot(&self) -> Option<(StreamId, Option<SnapshotHeader>)> {
        self.state.snapshot.map(|id| (id, self.found.snapshot.clone()))
    }
}

/// Reads a store's directory and checks it against its state cell. Changes nothing.
pub(super) fn look(
    fs: &dyn Fs,
    dir: &Path,
    keyspace: &Keyspace,
    options: &Options<'_>,
    beside: bool,
) -> Result<Looked> {
    let cells = keyspace.cells();
    let mut needed = Accepted::default();
    let trusted = |dek| !keyspace.shared().is_exposed_unlike_active(dek);
    let fence = keyspace.fence();
    let reached = match HighWater::read_under(fs, dir, &cells, trusted) {
        Err(Error::Exposed(_)) if fence.is_some() => fence.map_or(0, |fence| fence.sequence),
        Err(Error::Exposed(_)) if options.accept.has(Accept::Fence) => {
            needed.add(Accept::Fence);
            // Ignore its value, or the store would adopt the attacker's number.
            0
        }
        Err(error) if is_lost(&error) && names::segments(fs, dir)?.is_empty() => {
            return Err(match error {
                Error::Missing(_) => Error::Missing(dir.to_owned()),
                other => other,
            });
        }
        Err(error) if is_lost(&error) => {
            // A foreign store is a more useful error than a high-water mark that does not open.
            for segment in names::segments(fs, dir)? {
                replay::hold_to_keyspace(fs, &segment.path, keyspace.id())?;
            }
            if !options.accept.has(Accept::HighWater) {
                return Err(error);
            }
            needed.add(Accept::HighWater);
            0
        }
        read => read?,
    };
    let committed = |sealed: &[u8]| match cells.open_state(sealed) {
        Ok(state) if state.committed != LogId::START => state.committed.index.saturating_add(1),
        _ => 0,
    };
    let known = [(reached, Accept::HighWater), (keyspace.floor(), Accept::Floor)];
    let reached = reached.max(keyspace.floor());
    let accept = options.accept.has(Accept::Damage);
    let log = keyspace.log();
    let authentic = |id: LogId, prev, sealed: &[u8]| {
        let mut record = SecretBytes::from(sealed);
        let after = LogId { era: prev, ..LogId::START };
        log.open_batch(after, &mut [(id, record.expose_mut())]).is_ok()
    };
    let reading = Reading {
        keyspace: keyspace.id(),
        reached,
        accept,
        beside,
        committed: &committed,
        authentic: &authentic,
    };
    let mut found = replay::replay(fs, dir, &reading)?;
    if found.index.segments.is_empty() {
        return Err(Error::Missing(dir.to_owned()));
    }
    let (mut state, mut extra, sealed_at) = found.state(&cells)?;
    found.hold_to(&state, options, known, &mut needed)?;
    let epoch = options.not_before.unwrap_or_default().epoch;
    let key_file = keyspace.shared().epoch();
    if key_file < epoch {
        return Err(Error::RolledBack { what: "key file", found: key_file, expected: epoch });
    }
    found.hold_to_chain(&extra);
    let meta = found.metadata(&cells, options, &mut extra)?;
    if !found.damages.is_empty() && !accept {
        return Err(first(&found.damages));
    }
    found.trim_to(&state, &reading)?;
    if !found.damages.is_empty() {
        needed.add(Accept::Damage);
    }
    let standing =
        found.hold_to_fence((fs, dir), keyspace, (&state, &extra), options, &mut needed)?;
    let raised = state.sequence < reached;
    if raised {
        let torn = found.torn.take();
        found.damages.extend(torn);
        // Monotonic values must stay monotonic after a rescue.
        state.sequence = reached;
    }
    let covered = extra.snapshot_at.index;
    if state.snapshot.is_some() && covered < state.purged.index {
        let expected = state.purged.index;
        return Err(Error::RolledBack { what: "snapshot", found: covered, expected });
    }
    if state.committed.index > state.last.index {
        return Err(Error::damaged("the log ends before its commit index").in_file(dir));
    }
    Ok(Looked { found, state, extra, meta, raised, standing, needed, epoch: sealed_at })
}

/// Ignores a disk-full error.
fn unless_full(done: Result<()>) -> Result<()> {
    let full = |error: &Error| matches!(error, Error::Io { source, .. } if fs::is_full(source));
    match done {
        Err(Error::Unrecorded { source, .. }) if full(&source) => Ok(()),
        Err(error) if full(&error) => Ok(()),
        done => done,
    }
}

/// Returns `true` if the error indicates missing or altered data rather than a system failure.
const fn is_lost(error: &Error) -> bool {
    matches!(
        error,
        Error::Missing(_)
            | Error::Damaged { .. }
            | Error::Unauthentic
            | Error::UnknownDek(_)
            | Error::RolledBack { .. }
            | Error::Unsupported { .. }
    )
}

fn first(damages: &[Damage]) -> Error {
    match damages.first() {
        Some(Damage { what, place }) => Error::Damaged { what, place: place.clone() },
        None => Error::damaged("nothing"),
    }
}

impl Found {
    /// Opens the state cell of the last change: the state, and the epoch of the key file that it was
    /// sealed with.
    fn state(&mut self, cells: &Cells) -> Result<(LogState, Extra, u64)> {
        if self.state.is_empty() {
            return Err(match self.torn.take() {
                Some(damage) => Error::Damaged { what: damage.what, place: damage.place },
                None => Error::damaged("a log without a state cell"),
            });
        }
        let (state, epoch) = cells.open_state_at(&self.state)?;
        let (state, extra) = format::without_extra(state)?;
        if state.sequence != self.sequence {
            return Err(Error::damaged("the state cell has the wrong sequence number"));
        }
        Ok((state, extra, epoch))
    }

    /// Refuses a log that ends too early.
    fn hold_to(
        &mut self,
        state: &LogState,
        options: &Options<'_>,
        known: [(u64, Accept); 2],
        needed: &mut Accepted,
    ) -> Result<()> {
        let rolled_back =
            |expected| Err(Error::RolledBack { what: "log", found: state.sequence, expected });
        let anchored = options.not_before.unwrap_or_default().sequence;
        if state.sequence < anchored {
            return rolled_back(anchored);
        }
        for (sequence, accept) in known {
            if state.sequence >= sequence {
                continue;
            }
            if !options.accept.has(accept) {
                return match self.torn.take() {
                    Some(Damage { what, place }) => Err(Error::Damaged { what, place }),
                    None => rolled_back(sequence),
                };
            }
            needed.add(accept);
        }
        Ok(())
    }

    /// Records corruption if the last segment's records do not match its state cell.
    fn hold_to_chain(&mut self, extra: &Extra) {
        if self.damages.is_empty() && self.heads.chain() != extra.chain {
            let path = self.last_path().unwrap_or_default();
            self.damages.push(Damage::in_file("the records differ from those written", &path));
        }
    }

    /// Opens the metadata.
    fn metadata(
        &mut self,
        cells: &Cells,
        options: &Options<'_>,
        extra: &mut Extra,
    ) -> Result<Meta> {
        let found = self.meta.as_ref().map_or(0, |(sequence, _)| *sequence);
        if found != extra.meta {
            if self.damages.is_empty() || !options.accept.has(Accept::Damage) {
                return Err(Error::RolledBack { what: "metadata", found, expected: extra.meta });
            }
            extra.meta = 0;
            let what = "the metadata is lost";
            self.damages.push(Damage { what, place: Place::default() });
            return Ok(Meta::new());
        }
        match &self.meta {
            Some((sequence, sealed)) => super::frames::open_meta(cells, *sequence, sealed),
            None => Ok(Meta::new()),
        }
    }
}

impl Inner {
    pub(super) fn new(
        (fs, dir): (Arc<dyn Fs>, PathBuf),
        (lock, beside): (Option<Box<dyn Lock>>, bool),
        (keyring, keyspace): (&Keyring, Keyspace),
        options: &Options<'_>,
        (out, high_water): (Appender, Option<HighWater>),
        looked: Looked,
    ) -> Result<Self> {
        let Looked { found, state, mut extra, meta, needed, raised, .. } = looked;
        let size = options.segment_size.saturating_add(RESERVE);
        let next = || Next::new(Arc::clone(&fs), &dir, size, options.prepare_ahead);
        let next = (!options.read_only).then(next);
        let named = Named::new(&*fs, &dir)?;
        let synced = Synced {
            sequence: state.sequence,
            high_water,
            named,
            in_flight: Vec::new(),
            replaced: Vec::new(),
        };
        let before = extra.accepted;
        extra.accepted = before.union(needed);
        let unsaved = raised || extra.accepted != before;
        let writer = LogWriter {
            out,
            segment: found.last,
            named: found.named,
            snapshot: found.snapshot.filter(|_| state.snapshot.is_some()),
            snapshot_file: found.snapshot_file,
            state,
            extra,
            heads: found.heads,
            meta,
            in_flight: Vec::new(),
            replaced: Vec::new(),
            unsaved,
        };
        Ok(Self {
            fs,
            dir,
            name: options.name.clone(),
            keyring: keyring.clone(),
            log: keyspace.log(),
            cells: keyspace.cells(),
            streams: keyspace.streams(),
            keyspace,
            segment_size: options.segment_size,
            next,
            beside,
            process: Process::current(),
            damages: found.damages,
            synced: Mutex::new(synced),
            view: View::of(&writer),
            writer: Mutex::new(writer),
            index: RwLock::new(found.index),
            names: Mutex::new(()),
            files: Files::default(),
            spare: Spare::default(),
            queue: Arc::new(Queue::new(Arc::clone(keyring.shared().pools()))),
            poisoned: AtomicBool::new(false),
            temps: AtomicU64::new(0),
            stats: Counters::default(),
            _lock: lock,
        })
    }

    /// Removes segments that do not count, and files of snapshots that were replaced.
    fn remove_leftovers(&self, segments: &[PathBuf]) -> Result<()> {
        self.remove_old_snapshots()?;
        segments.iter().try_for_each(|path| fs::remove_if_there(&*self.fs, path))
    }

    /// Records any new overrides in the log.
    fn keep_accepted(&self, needed: Accepted) -> Result<()> {
        let unsaved = {
            let mut writer = self.writer();
            let before = writer.extra.accepted;
            writer.extra.accepted = before.union(needed);
            self.view.show(&writer, false, false);
            writer.unsaved || writer.extra.accepted != before
        };
        if unsaved && self.next.is_some() {
            let sequence = self.write(Change::new(), None)?;
            self.sync_keeping(sequence)?;
        }
        Ok(())
    }
}

pub(super) fn lock(fs: &dyn Fs, dir: &Path) -> Result<Box<dyn Lock>> {
    fs.at(&dir.join("store.lock")).lock()
}

/// Returns the error of a name that is not registered, unless there is no log either.
pub(super) fn missing_or(error: Error, fs: &dyn Fs, dir: &Path) -> Error {
    match names::segments(fs, dir) {
        Ok(segments) if segments.is_empty() => Error::Missing(dir.to_owned()),
        Ok(_) => error,
        Err(missing) => missing,
    }
}

pub(super) fn remove_temps(fs: &dyn Fs, dir: &Path) -> Result<()> {
    for file in wal::list(fs, dir)?.1 {
        if names::is_temp(&file) {
            fs::remove_if_there(fs, &file)?;
        }
    }
    Ok(())
}
