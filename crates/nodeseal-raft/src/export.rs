//! Handing a node's log back to a program without nodeseal.

use core::marker::PhantomData;
use core::{fmt, iter};
use std::io::{self, Read};

use nodeseal::keyring::Location;
use nodeseal::store::{Change, Options};
use nodeseal::{Keyring, Store};

use crate::format::{Entry, LogId, Payload, SnapshotMeta, TypeCheck, Vote, parts};
use crate::machine::Application;
use crate::{Data, NodeId, Settings, read, snapshot, state};

/// The plaintext of a stopped [`WithKeys`](crate::machine::WithKeys) node's log, for a program without nodeseal. The
/// openraft adapters have a type of this name for openraft's types.
///
/// Write all four parts to a new directory, as a log that is purged up to the snapshot. The program rebuilds its state
/// from them. All calls wait for the disk.
///
/// **The cluster's own secrets and keys are not exported**, and neither are the keyring's attachments. Once a manager
/// may have proposed a command, export all nodes before any of them starts: a sealed node would send entries that the
/// others cannot read.
///
/// # Examples
///
/// ```
/// # use nodeseal::{Keyring, store::Options};
/// use nodeseal_raft::Export;
///
/// # fn back<Rows: nodeseal_raft::machine::Application>(keyring: &Keyring, mut file: std::fs::File) -> std::io::Result<()> {
/// let export = Export::<u64, (), Rows>::begin("sealed", keyring, Options::new("raft"))?;
/// if let Some((meta, mut state)) = export.snapshot()? {
///     std::io::copy(&mut state, &mut file)?;
/// }
/// for entry in export.entries() {
///     println!("{:?}", entry?.id);
/// }
/// let (vote, committed) = (export.vote(), export.committed());
/// # Ok(())
/// # }
/// ```
pub struct Export<N, M, A> {
    store: Store,
    vote: Vote<N>,
    committed: Option<LogId<N>>,
    types: PhantomData<fn() -> (M, A)>,
}

impl<N: NodeId, M: Data, A: Application> Export<N, M, A> {
    /// Opens the store, checks that all of it can be read, and marks it. From then on it exports again, but **no engine
    /// starts on it**, because the node would vote twice. Repeat an export only until the old program has started: a later
    /// one would undo its votes.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::open`], as it does while the node runs, and like [`Store::apply`]. It marks nothing if the
    /// store has no vote, if it may [lack votes or entries](Store::accepted), or if a part does not read.
    pub fn begin(
        location: impl Into<Location>,
        keyring: &Keyring,
        options: Options<'_>,
    ) -> io::Result<Self> {
        let store = Store::open(location, keyring, options.prepare_ahead(false))?;
        state::check_no_loss(&store)?;
        snapshot::finish_purge::<N>(&store)?;
        let saved = state::of::<N>(&store)?;
        let refused = |why| io::Error::new(io::ErrorKind::InvalidData, why);
        let vote = saved.vote.ok_or_else(|| refused("cannot export a log that has no vote"))?;
        let covered = store.snapshot_at().map(|at| at.index);
        if saved.purged.map(|id| id.index) > covered {
            return Err(refused("cannot export a log whose snapshots are not in its store"));
        }
        let vote = Vote { committed: false, ..vote };
        let mut export = Self { store, vote, committed: None, types: PhantomData };
        if let Some(mut snapshot) = export.store.snapshot()? {
            snapshot.verify()?;
        }
        let mut committed = export.snapshot()?.and_then(|(meta, _)| meta.last);
        for entry in export.entries() {
            if Some(entry?.id) == saved.committed {
                committed.clone_from(&saved.committed);
            }
        }
        export.committed = committed;
        if export.store.meta(state::EXPORTED).is_none() {
            let mut change = Change::new();
            change.put_meta(state::EXPORTED, &[1]).urgent();
            export.store.apply(change)?;
        }
        Ok(export)
    }

    /// Returns the vote, as one that no quorum has granted yet. [`Log::vote`](crate::Log::vote) gives the reason.
    #[must_use]
    pub const fn vote(&self) -> &Vote<N> {
        &self.vote
    }

    /// Returns the last entry that is known to be committed.
    #[must_use]
    pub const fn committed(&self) -> Option<&LogId<N>> {
        self.committed.as_ref()
    }

    /// Returns the snapshot's metadata, and a reader of what [`Application::save`] wrote.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::snapshot`].
    pub fn snapshot(&self) -> io::Result<Option<(SnapshotMeta<N, M>, impl Read)>> {
        let Some((meta, from)) = snapshot::current(&self.store)? else { return Ok(None) };
        Ok(Some((SnapshotMeta::read(&meta, TypeCheck::of(&self.store))?, parts::split(from)?.1)))
    }

    /// Returns the entries after the snapshot, with a blank one in place of each command of the cluster. They are read
    /// 1 MiB at a time.
    ///
    /// # Errors
    ///
    /// An item fails like [`Store::read`], and is then the last.
    pub fn entries(&self) -> impl Iterator<Item = io::Result<Entry<N, M, A::Command>>> {
        let mut next = Some(self.store.snapshot_at().map_or(0, |at| at.index.saturating_add(1)));
        let check = TypeCheck::of(&self.store);
        let decode = move |index, bytes: &[u8]| Entry::read(index, bytes, check);
        let batches = iter::from_fn(move || {
            let limit = Some(Settings::new().read_limit);
            Some(match read::entries(&self.store, next.take()?, u64::MAX, limit, decode) {
                Ok(entries) => {
                    next = entries.last().map(|last| last.id.index + 1);
                    entries.into_iter().map(|entry| Ok(Self::without_keys(entry))).collect()
                }
                Err(error) => vec![Err(error.into())],
            })
        });
        batches.flatten()
    }

    fn without_keys(mut entry: Entry<N, M, A::Command>) -> Entry<N, M, A::Command> {
        if matches!(&entry.payload, Payload::Normal(it) if A::cluster_command(it).is_some()) {
            entry.payload = Payload::Blank;
        }
        entry
    }
}

impl<N, M, A> fmt::Debug for Export<N, M, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Export").field("store", &self.store).finish_non_exhaustive()
    }
}
