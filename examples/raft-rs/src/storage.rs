//! raft's log, votes and snapshots in a sealed store.

use std::error::Error as StdError;
use std::io::{self, Write};
use std::num::NonZeroUsize;

use nodeseal::cluster::{Cluster, Replica};
use nodeseal::seal::{Era, LogId};
use nodeseal::secret::SecretBytes;
use nodeseal::store::Change;
use nodeseal::{Error, Misuse, Result, Store};
use protobuf::{CodedOutputStream, Message, ProtobufResult};
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Ready, Storage, StorageError};

/// The metadata key of the members as of the snapshot, or of the initial members.
const MEMBERS: &str = "members";
/// The number of entries that a snapshot leaves in the log, for followers that are a little behind.
const KEPT: u64 = 20;

/// The [`Storage`] of a raft node. Clones are handles on the same store.
///
/// | raft has | the store has |
/// |---|---|
/// | an entry's term and index | its [`LogId`] |
/// | the hard state's term and vote | the vote |
/// | the hard state's commit index | the last entry that is known to be committed |
/// | the conf state | metadata |
/// | the snapshot | the sealed snapshot |
///
/// raft panics if its storage cannot read, which ends the node's thread.
#[derive(Debug, Clone)]
pub struct SealedStorage {
    store: Store,
}

impl SealedStorage {
    /// Takes a store that only raft uses. `voters` are the first members, the same on every node; a store that
    /// was used before knows its members.
    ///
    /// # Errors
    ///
    /// Returns an error if the store may lack votes or entries ([`Store::accepted`]): the node could vote
    /// twice in a term.
    pub fn new(store: Store, voters: &[u64]) -> Result<Self> {
        if !store.accepted().is_empty() {
            return Err(Misuse::State(
                "the store may lack votes or entries, so this node must not vote: replace it with a \
                 new node under a new id",
            )
            .into());
        }
        if store.meta(MEMBERS).is_none() {
            let first = ConfState { voters: voters.to_vec(), ..ConfState::default() };
            let mut change = Change::new();
            change.put_meta(MEMBERS, &first.write_to_bytes().map_err(stream)?);
            store.apply(change)?;
        }
        Ok(Self { store })
    }

    /// Fills an empty store with the state in a backup. The node `id` then starts as the only member of a new cluster.
    ///
    /// # Errors
    ///
    /// Fails like [`Replica::restore_into`].
    pub fn restore(store: &Store, id: u64, state: &Cluster) -> Result<()> {
        Replica::restore_into(store, state, |index, snapshot, _| {
            let members = ConfState { voters: vec![id], ..ConfState::default() };
            let mut change = Change::new();
            change.put_meta(MEMBERS, &members.write_to_bytes().map_err(stream)?);
            change.vote(&vote(&HardState { term: 1, ..HardState::default() }));
            Ok((snapshot.finish(LogId::new(index, Era::term(1)), &[])?, change))
        })
    }

    /// Persists the state that raft needs before it continues, in one write with one fsync. A snapshot
    /// from the leader is written separately, before the entries that follow it.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::apply`]. The node must then stop.
    pub fn save(&self, ready: &Ready) -> Result<()> {
        let (hard_state, entries) = (ready.hs(), ready.entries());
        if !ready.snapshot().is_empty() {
            self.receive(ready.snapshot(), hard_state)?;
        }
        if hard_state.is_none() && entries.is_empty() {
            return Ok(());
        }
        let mut change = self.store.change();
        if let Some(first) = entries.first() {
            // Another leader's entries, which these replace.
            change.truncate(first.index);
        }
        for entry in entries {
            let id = LogId::new(entry.index, Era::term(entry.term));
            change.try_push(id, |out| encode(entry, out).map_err(stream))?;
        }
        if let Some(hard_state) = hard_state {
            change.vote(&vote(hard_state));
            let new = entries.iter().find(|entry| entry.index == hard_state.commit);
            let new = new.map(|entry| LogId::new(entry.index, Era::term(entry.term)));
            if let Some(committed) = new.or_else(|| self.store.id_at(hard_state.commit)) {
                change.committed(committed);
            }
        }
        let written = self.store.write(change)?;
        // A commit index alone may be lost: raft recovers it.
        if ready.must_sync() { written.wait() } else { Ok(()) }
    }

    /// Replaces the log with a leader's snapshot.
    fn receive(&self, snapshot: &Snapshot, hard_state: Option<&HardState>) -> Result<()> {
        let meta = snapshot.get_metadata();
        let at = LogId::new(meta.index, Era::term(meta.term));
        let mut change = Change::new();
        change.truncate(at.index.saturating_add(1)).purge(at);
        if let Some(hard_state) = hard_state {
            change.vote(&vote(hard_state));
        }
        self.install(at, &snapshot.data, meta.get_conf_state(), change)
    }

    /// Replaces most entries with a snapshot of the application's state. `at` is the last entry that
    /// was applied to the state, `members` are those of that entry, and `change` holds anything else to save.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::install`]. The node must then stop.
    pub fn compact(
        &self,
        at: u64,
        state: &[u8],
        members: &ConfState,
        mut change: Change,
    ) -> Result<()> {
        let id = self
            .store
            .id_at(at)
            .ok_or(Misuse::OutOfBounds("the snapshot's last entry is not in the log"))?;
        if let Some(old) = self.store.id_at(at.saturating_sub(KEPT)) {
            change.purge(old);
        }
        self.install(id, state, members, change)
    }

    fn install(
        &self,
        at: LogId,
        state: &[u8],
        members: &ConfState,
        mut change: Change,
    ) -> Result<()> {
        change.put_meta(MEMBERS, &members.write_to_bytes().map_err(stream)?).urgent();
        let mut snapshot = self.store.write_snapshot()?;
        snapshot.write_all(state).map_err(Error::Stream)?;
        self.store.install(snapshot.finish(at, &[])?, change)
    }

    /// Returns the snapshot's state with the last entry that it covers, if there is a snapshot.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::snapshot`].
    pub fn load(&self) -> Result<Option<(LogId, SecretBytes)>> {
        let Some(mut reader) = self.store.snapshot()? else { return Ok(None) };
        let mut state = SecretBytes::new();
        reader.copy_to(&mut state, NonZeroUsize::MIN)?;
        Ok(Some((reader.info().at, state)))
    }

    /// Returns the members as of the snapshot. Later changes are in the log, and raft applies them again.
    ///
    /// # Errors
    ///
    /// Returns an error if they were written by something else.
    pub fn members(&self) -> Result<ConfState> {
        let members = self.store.meta(MEMBERS).unwrap_or_default();
        decode(members.expose()).map_err(stream)
    }
}

impl Storage for SealedStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let state = self.store.state();
        let mut hard_state = HardState { commit: state.committed.index, ..HardState::default() };
        if let ([term, vote], []) = state.vote.as_chunks() {
            hard_state.term = u64::from_le_bytes(*term);
            hard_state.vote = u64::from_le_bytes(*vote);
        } else if !state.vote.is_empty() {
            return Err(failed(Misuse::State("the vote of another engine")));
        }
        Ok(RaftState::new(hard_state, self.members().map_err(failed)?))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let limit = max_size.into().unwrap_or(u64::MAX);
        let read = self.store.cursor(low..high).and_then(|cursor| {
            cursor.limit_bytes(limit).read(|_, bytes| {
                entries.push(decode(bytes).map_err(stream)?);
                Ok(std::ops::ControlFlow::Continue(()))
            })
        });
        match read {
            Ok(_) => Ok(entries),
            Err(Error::Compacted { .. }) => Err(StorageError::Compacted.into()),
            Err(error) => Err(failed(error)),
        }
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let purged = self.store.state().purged;
        if index == purged.index {
            return Ok(purged.era.get());
        }
        let missing =
            if index < purged.index { StorageError::Compacted } else { StorageError::Unavailable };
        self.store.id_at(index).map(|id| id.era.get()).ok_or_else(|| missing.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.store.state().purged.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.store.state().last.index)
    }

    fn snapshot(&self, request_index: u64, _: u64) -> raft::Result<Snapshot> {
        match self.load().map_err(failed)? {
            Some((at, state)) if at.index >= request_index => {
                let data = state.expose().to_vec().into();
                let mut snapshot = Snapshot { data, ..Snapshot::default() };
                let meta = snapshot.mut_metadata();
                (meta.index, meta.term) = (at.index, at.era.get());
                meta.set_conf_state(self.members().map_err(failed)?);
                Ok(snapshot)
            }
            _ => Err(StorageError::SnapshotTemporarilyUnavailable.into()),
        }
    }
}

/// Writes an entry as protobuf, with either of raft's codecs.
///
/// With `prost-codec`, `write_to_writer` panics, and `write_to_bytes` grows a buffer whose earlier copies cannot be
/// wiped. Fields may come in any order, so the data comes last and goes straight to `out`.
fn encode(entry: &Entry, out: &mut impl Write) -> ProtobufResult<()> {
    /// The tag of `Entry::data`: field 4, with a length.
    const DATA: u8 = (4 << 3) | 2;
    let Entry { entry_type, term, index, sync_log, .. } = *entry;
    let context = entry.context.clone();
    let rest = Entry { entry_type, term, index, context, sync_log, ..Entry::default() };
    let mut head = rest.write_to_bytes()?;
    head.push(DATA);
    let mut length = CodedOutputStream::vec(&mut head);
    length.write_raw_varint64(entry.data.len() as u64)?;
    length.flush()?;
    out.write_all(&head)?;
    Ok(out.write_all(&entry.data)?)
}

/// Reads a message with either of raft's codecs. With `prost-codec`, `parse_from_bytes` panics.
pub(crate) fn decode<M: Message>(bytes: &[u8]) -> ProtobufResult<M> {
    let mut message = M::new();
    message.merge_from_bytes(bytes)?;
    Ok(message)
}

/// The stored form of the vote: the term and the candidate.
fn vote(hard_state: &HardState) -> Vec<u8> {
    [hard_state.term, hard_state.vote].iter().flat_map(|number| number.to_le_bytes()).collect()
}

fn stream(error: impl Into<Box<dyn StdError + Send + Sync>>) -> Error {
    Error::Stream(io::Error::other(error))
}

fn failed(error: impl Into<Error>) -> raft::Error {
    StorageError::Other(Box::new(error.into())).into()
}
