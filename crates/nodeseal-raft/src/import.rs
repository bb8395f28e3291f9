//! Copying a node's log from another storage into a new store.

use core::marker::PhantomData;
use core::{fmt, mem};
use std::io::{self, Read, Write};

use nodeseal::keyring::Location;
use nodeseal::secret::SecretBytes;
use nodeseal::store::{Change, Options};
use nodeseal::{Error, Keyring, Misuse, Store};

use crate::format::{Encoding, Entry, HardState, LogId, SnapshotMeta, Vote};
use crate::log::Encoder;
use crate::snapshot::{self, Counted};
use crate::{Data, NodeId, read, state};

/// The name in a store's metadata of the vote and the last id that its source had.
const IMPORTED: &str = "raft-imported";
/// The bytes that are written at a time.
const BATCH: usize = 1 << 20;

/// An unfinished copy of a stopped node's log into a new [`Store`]. The openraft adapters have a type of this name for
/// openraft's types.
///
/// Pass it the snapshot if there is one, then the entries, and finish it. Until then the store does not open. After an
/// error or a crash, begin again. All calls wait for the disk.
///
/// **Make the old log unopenable before the engine starts on the store.** The old program would vote twice from it, so
/// an [`Export`](crate::Export) is the only way back from then on. The manual's page "Migrating a running cluster" has
/// the steps for a cluster.
///
/// # Examples
///
/// ```
/// # use nodeseal::{Identity, Keyring, Protector, Store, store::Options};
/// use nodeseal_raft::format::{Entry, LeaderId, LogId, Membership, Payload, Vote};
/// use nodeseal_raft::{Encoding, Import, Log};
///
/// # let temp = tempfile::tempdir()?;
/// # let keyring = Keyring::create(temp.path(), &Identity::new("prod", "m1")?, Protector::none(), &[])?;
/// # let (dir, leader) = (temp.path().join("sealed"), LeaderId { term: 1, node: Some(7_u64) });
/// # let id = LogId { leader: leader.clone(), index: 0 };
/// # let (vote, committed, last) = (Some(Vote { leader, committed: false }), None, Some(id.clone()));
/// # let alone = Membership { configs: vec![[7].into()], nodes: [(7, ())].into() };
/// # let old_entries = [Entry::<_, _, String> { id, payload: Payload::Membership(alone) }];
/// let (options, encoding) = (Options::new("raft"), Encoding::Postcard);
/// if let Some(mut import) = Import::begin(&dir, &keyring, options, encoding, vote, committed, last)? {
///     import.append(old_entries)?;
///     import.finish()?;
/// }
/// let log = Log::<u64>::new(Store::open(&dir, &keyring, Options::new("raft"))?)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "the store does not open until the import is finished"]
#[doc(alias = "migrate")]
pub struct Import<N, M, D> {
    /// A call that fails does not put it back.
    store: Option<Store>,
    encoding: Encoding,
    /// The state that the store gets. It is purged up to the snapshot.
    state: HardState<N>,
    /// The source's last entry.
    last: LogId<N>,
    /// The last entry that the copy has or covers.
    end: Option<LogId<N>>,
    batch: Change,
    batch_len: usize,
    types: PhantomData<fn(M, D)>,
}

impl<N: NodeId, M: Data, D: Data> Import<N, M, D> {
    /// Begins an import into a directory of its own, and removes what an interrupted one left there. Returns `None` if
    /// there is nothing to import: this source's import has finished there, or the directory has a finished store and
    /// the source has no vote and no entry, as on a node that joined or was restored. It cannot see whether such a
    /// source has a snapshot.
    ///
    /// `vote`, `committed` and `last` are the source's. `committed` is `None` if it does not save that. `last` is its last
    /// entry, even if that was purged.
    ///
    /// # Errors
    ///
    /// In other cases, fails with `InvalidInput`, and writes no log, if:
    ///
    /// - the source has no vote or no entry, or its vote is older than its last entry;
    /// - the directory has other files, or a store that no import made;
    /// - the keyring's store of this name is lost or elsewhere;
    /// - the source's vote or last entry has changed since the import finished. If the store's has too, the kind is
    ///   `InvalidData`, and the node must be replaced.
    ///
    /// Also fails if the store was exported, and like [`Store::open`] and [`Store::create`].
    pub fn begin(
        location: impl Into<Location>,
        keyring: &Keyring,
        options: Options<'_>,
        encoding: Encoding,
        vote: Option<Vote<N>>,
        committed: Option<LogId<N>>,
        last: Option<LogId<N>>,
    ) -> io::Result<Option<Self>> {
        let (location, options) = (location.into(), options.prepare_ahead(false));
        let source = source_of(&vote, &last)?;
        if Store::is_at(&location)? {
            let store = Store::open(location, keyring, options)?;
            state::check_not_exported(&store)?;
            return match store.meta(IMPORTED) {
                _ if vote.is_none() && last.is_none() => Ok(None),
                Some(it) if it.expose() == source => Ok(None),
                Some(it) => Err(changed_source::<N>(&store, it.expose())?),
                None => Err(refused(
                    "the old log is not empty, and the directory has a store that no import made: \
                     check both paths. Keep that store if the node has run on it. If it has not, \
                     import into a new directory with a new keyring",
                )),
            };
        }
        let Some((vote, last)) = vote.zip(last) else {
            return Err(refused(
                "the old log has no vote or no entry: check its path, or let the old program \
                 catch up with its leader. A node that has never been a member joins without an \
                 import",
            ));
        };
        if vote.leader.term < last.leader.term {
            return Err(refused("the vote is older than the last entry: pass the log's last vote"));
        }
        let store = Store::create_unfinished(location, keyring, options).map_err(unfit_target)?;
        encoding.record(&store)?;
        let mut batch = Change::new();
        batch.put_meta(IMPORTED, &source);
        let (store, state) = (Some(store), HardState { vote: Some(vote), committed, purged: None });
        let types = PhantomData;
        Ok(Some(Self { store, encoding, state, last, end: None, batch, batch_len: 0, types }))
    }

    /// Copies the source's snapshot from `from`, in constant memory. One with neither a log id nor bytes is ignored.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidInput` after an entry or another snapshot, or if the snapshot has no bytes or no voter. It
    /// also refuses bytes without a log id, which have no place in the new log: let the old state machine build a new
    /// snapshot first. Also fails like `from`, [`SnapshotMeta::encode`] and [`Store::install`].
    pub fn snapshot(&mut self, meta: &SnapshotMeta<N, M>, mut from: impl Read) -> io::Result<()> {
        let Some(last) = &meta.last else {
            return check_empty(from).inspect_err(|_| self.store = None);
        };
        let store = self.take()?;
        if self.end.is_some() {
            return Err(refused("pass one snapshot, before the entries"));
        }
        if meta.membership.configs.iter().flatten().next().is_none() {
            return Err(refused("the snapshot names no voter: pass the membership that it covers"));
        }
        let (at, meta) = snapshot::place(meta, self.encoding)?;
        let (mut to, mut block) =
            (Counted { to: store.write_snapshot()?, len: 0 }, SecretBytes::new());
        // `io::copy` would leave plaintext in its buffer.
        block.resize(BATCH);
        loop {
            match from.read(block.expose_mut()) {
                Ok(0) => break,
                Ok(len) => {
                    to.write_all(block.expose().get(..len).ok_or(io::ErrorKind::InvalidData)?)?
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if to.len == 0 {
            // openraft 0.9 seeks before it reads, so a state machine may return a reader that is at its end.
            return Err(refused("the snapshot has no bytes: rewind its reader"));
        }
        let mut change = Change::new();
        change.purge(at);
        store.install(snapshot::finish(at, &meta, (to.to, to.len))?, change)?;
        (self.state.purged, self.end) = (Some(last.clone()), Some(last.clone()));
        self.store = Some(store);
        Ok(())
    }

    /// Copies the source's next entries, including those that are not committed. Entries that the snapshot covers are
    /// skipped. Without a snapshot, the first one has the index 0.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidInput` if an entry is missing or repeated, or is of another history than the one before it or
    /// the snapshot. Also fails like [`Log::append`](crate::Log::append).
    pub fn append(&mut self, entries: impl IntoIterator<Item = Entry<N, M, D>>) -> io::Result<()> {
        let (store, mut encoder) = (self.take()?, Encoder::new(self.encoding));
        for entry in entries {
            if self.is_covered(&entry.id)? {
                continue;
            }
            self.check_next(&entry.id)?;
            let (_, bytes) = encoder.push(&mut self.batch, &entry).map_err(|error| {
                io::Error::new(
                    error.kind(),
                    format!("cannot import entry {}: {error}", entry.id.index),
                )
            })?;
            self.end = Some(entry.id);
            self.batch_len += bytes.len();
            if self.batch_len >= BATCH {
                store.apply(mem::replace(&mut self.batch, store.change()))?;
                self.batch_len = 0;
            }
        }
        self.store = Some(store);
        Ok(())
    }

    /// Checks that the copy is whole, reads it back, and closes the store, which opens from then on.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidInput` if an earlier call has failed, if the copy does not end at the source's last entry, or
    /// if it lacks the committed one. Also fails like [`Store::apply`] and [`Store::read`].
    pub fn finish(mut self) -> io::Result<()> {
        let store = self.take()?;
        // A node that stops before it purges up to a received snapshot has a log that ends earlier.
        let is_in_snapshot = self.end == self.state.purged && self.is_covered(&self.last)?;
        if self.end.as_ref() != Some(&self.last) && !is_in_snapshot {
            return Err(refused(format_args!(
                "the copy does not end at the old log's last entry, {}: stop the old program, and \
                 pass its snapshot and all its entries",
                self.last.index
            )));
        }
        store.apply(mem::take(&mut self.batch))?;
        let mut change = Change::new();
        match &self.state.committed {
            Some(id) if !self.is_covered(id)? => {
                if store.id_at(id.index) != Some(id.sealed()?) {
                    return Err(conflict(id));
                }
                change.committed(id.sealed()?);
            }
            _ => self.state.committed.clone_from(&self.state.purged),
        }
        change.vote(&self.state.encode()?);
        store.apply(change)?;
        // Reading authenticates each entry at its place. The snapshot was read back when it was written.
        store.read(.., |_, _| Ok::<_, Error>(()))?;
        Ok(store.mark_finished()?)
    }

    /// Returns `true` if the snapshot covers the index of `id`. Fails if it ends there with another entry.
    fn is_covered(&self, id: &LogId<N>) -> io::Result<bool> {
        let Some(covered) = &self.state.purged else { return Ok(false) };
        covered.check_kept(id).map_err(|_| conflict(id))?;
        Ok(id.index <= covered.index)
    }

    fn check_next(&self, id: &LogId<N>) -> io::Result<()> {
        let next = self.end.as_ref().map_or(0, |end| end.index.saturating_add(1));
        if id.index != next {
            return Err(refused(format_args!(
                "entry {} came in place of entry {next}: pass each entry once, in order. If that one \
                 was purged, let the old state machine build a snapshot, and pass that first",
                id.index
            )));
        }
        match &self.end {
            Some(end) if id.leader.term < end.leader.term => Err(conflict(id)),
            _ => Ok(()),
        }
    }

    fn take(&mut self) -> io::Result<Store> {
        self.store.take().ok_or_else(|| refused("an earlier step has failed: begin again"))
    }
}

/// Fails if a snapshot without a log id has bytes. Some programs store a restored state in that way.
fn check_empty(from: impl Read) -> io::Result<()> {
    match io::copy(&mut from.take(1), &mut io::sink())? {
        0 => Ok(()),
        _ => Err(refused(
            "the snapshot has bytes but no log id, so its state would be lost: let the old state \
             machine build a new snapshot, and pass that. Omit this one only if its state is empty",
        )),
    }
}

fn source_of<N: NodeId>(vote: &Option<Vote<N>>, last: &Option<LogId<N>>) -> io::Result<Vec<u8>> {
    postcard::to_stdvec(&(1_u8, vote, last)).map_err(io::Error::other)
}

/// Returns the refusal of a source that has run again. Its advice depends on whether the store has run too.
fn changed_source<N: NodeId>(store: &Store, imported: &[u8]) -> io::Result<io::Error> {
    let HardState { vote, purged, .. } = state::of::<N>(store)?;
    let last =
        read::entries(store, store.state().last.index, u64::MAX, None, LogId::of_entry)?.pop();
    Ok(if source_of(&vote, &last.or(purged))? == imported {
        refused(
            "the old log has changed since it was imported, and the sealed one has not: import it \
             into a new directory with a new keyring, and remove the present ones",
        )
    } else {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "cannot import: both logs have changed since the import, so the node may have voted \
             twice. If the old log's path is right, replace the node with an empty one under a new \
             raft id",
        )
    })
}

fn unfit_target(error: Error) -> io::Error {
    match error {
        Error::Exists(dir) => refused(format_args!(
            "{} has other files: give the store a directory of its own",
            dir.display()
        )),
        // Its advice, to forget that store, would let the node vote twice.
        Error::Misuse(Misuse::KeyspaceRegistered(_)) => refused(
            "the keyring has a store of this name, which is not at this path. If that is lost, \
             replace the node with an empty one under a new raft id",
        ),
        error => error.into(),
    }
}

fn conflict<N>(id: &LogId<N>) -> io::Error {
    refused(format_args!(
        "the parts of the old log disagree about entry {}: read all of them from one stopped node, \
         after the old program has caught up with its leader",
        id.index
    ))
}

fn refused(why: impl fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("cannot import: {why}"))
}

impl<N: fmt::Debug, M, D> fmt::Debug for Import<N, M, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Import")
            .field("store", &self.store)
            .field("end", &self.end)
            .finish_non_exhaustive()
    }
}
