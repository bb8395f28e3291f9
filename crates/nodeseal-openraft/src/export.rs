//! Handing a node's log back to a program without nodeseal.

use core::fmt;
use std::io::{self, Read};

use nodeseal::Keyring;
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal_raft::Export as Shared;
use nodeseal_raft::machine::Application;
use openraft::{LogId, RaftTypeConfig, SnapshotMeta, Vote};

use crate::convert::{to_log_id, to_meta, to_vote};
use crate::entry::loaded;

/// The plaintext of a stopped [`WithKeys`](crate::WithKeys) node's log, for a program without nodeseal.
///
/// Write all four parts to a new directory, as a log that is purged up to the snapshot. **The cluster's own secrets and
/// keys are not exported.** [`nodeseal_raft::Export`] has the rules. All calls wait for the disk.
///
/// # Examples
///
/// ```
/// # use nodeseal::{Keyring, store::Options};
/// use nodeseal_openraft::{Application, Export};
///
/// # fn back<C: openraft::RaftTypeConfig, Rows: Application<Command = C::D>>(
/// #     keyring: &Keyring, mut file: std::fs::File, append: fn(C::Entry),
/// # ) -> std::io::Result<()> {
/// let export = Export::<C, Rows>::begin("sealed", keyring, Options::new("raft"))?;
/// if let Some((meta, mut state)) = export.snapshot()? {
///     std::io::copy(&mut state, &mut file)?;
/// }
/// for entry in export.entries() {
///     append(entry?);
/// }
/// let (vote, committed) = (export.vote()?, export.committed()?);
/// # Ok(())
/// # }
/// ```
pub struct Export<C: RaftTypeConfig, A> {
    shared: Shared<C::NodeId, C::Node, A>,
}

impl<C: RaftTypeConfig, A: Application<Command = C::D>> Export<C, A> {
    /// Opens the store, checks that all of it can be read, and marks it. From then on it exports again, but **the node
    /// no longer starts on it**. Repeat an export only until the old program has started: a later one would undo its votes.
    ///
    /// # Errors
    ///
    /// Fails like [`nodeseal_raft::Export::begin`].
    pub fn begin(
        location: impl Into<Location>,
        keyring: &Keyring,
        options: Options<'_>,
    ) -> io::Result<Self> {
        Ok(Self { shared: Shared::begin(location, keyring, options)? })
    }

    /// Returns the vote, as one that no quorum has granted yet. A former leader then needs an election.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidData` if the store was written with another kind of leader ids.
    pub fn vote(&self) -> io::Result<Vote<C::NodeId>> {
        to_vote(self.shared.vote().clone())
    }

    /// Returns the last entry that is known to be committed.
    ///
    /// # Errors
    ///
    /// Fails like [`Export::vote`].
    pub fn committed(&self) -> io::Result<Option<LogId<C::NodeId>>> {
        self.shared.committed().cloned().map(to_log_id).transpose()
    }

    /// Returns the snapshot's metadata, and a reader of what [`Application::save`] wrote.
    ///
    /// # Errors
    ///
    /// Fails like [`nodeseal_raft::Export::snapshot`] and [`Export::vote`].
    #[allow(clippy::type_complexity, reason = "a pair")]
    pub fn snapshot(&self) -> io::Result<Option<(SnapshotMeta<C::NodeId, C::Node>, impl Read)>> {
        self.shared.snapshot()?.map(|(meta, from)| Ok((to_meta(meta)?, from))).transpose()
    }

    /// Returns the entries after the snapshot, with a blank one in place of each command of the cluster.
    ///
    /// # Errors
    ///
    /// An item fails like [`nodeseal_raft::Export::entries`] and [`Export::vote`].
    pub fn entries(&self) -> impl Iterator<Item = io::Result<C::Entry>> {
        self.shared.entries().map(|entry| loaded::<C>(entry?))
    }
}

impl<C: RaftTypeConfig, A> fmt::Debug for Export<C, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared.fmt(f)
    }
}
