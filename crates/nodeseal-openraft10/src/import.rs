//! Copying a node's log from another storage into a new store.

use std::io::{self, Read};

use nodeseal::Keyring;
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal_raft::{Encoding, Import as Shared};
use openraft::RaftTypeConfig;
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf};

use crate::{Types, convert};

/// An unfinished copy of a stopped node's log into a new store, which does not open until it is finished.
///
/// **Make the old log unopenable before openraft starts on the store.** The old program would vote twice from it, so
/// an [`Export`](crate::Export) is the only way back from then on. [`nodeseal_raft::Import`] has the rules, and the
/// manual's page "Migrating a running cluster" the steps for a cluster. All calls wait for the disk.
///
/// # Examples
///
/// ```
/// # use nodeseal::{Keyring, Store, store::Options};
/// # use nodeseal_openraft10::Types;
/// # use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf};
/// use nodeseal_openraft10::{Encoding, Import};
///
/// # fn start<C: Types>(
/// #     keyring: &Keyring, vote: Option<C::Vote>, [committed, last]: [Option<LogIdOf<C>>; 2],
/// #     meta: SnapshotMetaOf<C>, entries: Vec<C::Entry>,
/// # ) -> std::io::Result<()> {
/// let (options, encoding) = (Options::new("raft"), Encoding::Postcard);
/// if let Some(mut import) = Import::<C>::begin("sealed", keyring, options, encoding, vote, committed, last)? {
///     import.snapshot(&meta, std::fs::File::open("old/snapshot")?)?;
///     import.append(entries)?;
///     import.finish()?;
/// }
/// let store = Store::open("sealed", keyring, Options::new("raft"))?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "the store does not open until the import is finished"]
#[doc(alias = "migrate")]
pub struct Import<C: RaftTypeConfig> {
    shared: Shared<C::NodeId, C::Node, C::D>,
}

impl<C: Types> Import<C> {
    /// Begins an import into a directory of its own, or returns `None` if it has finished before. It also returns `None`
    /// for an empty old log beside a finished store, as on a node that joined or was restored. The last three
    /// arguments are the old log's `read_vote`, `read_committed`, and the `last_log_id` of its `get_log_state`.
    ///
    /// # Errors
    ///
    /// Fails like [`nodeseal_raft::Import::begin`].
    pub fn begin(
        location: impl Into<Location>,
        keyring: &Keyring,
        options: Options<'_>,
        encoding: Encoding,
        vote: Option<C::Vote>,
        committed: Option<LogIdOf<C>>,
        last: Option<LogIdOf<C>>,
    ) -> io::Result<Option<Self>> {
        let vote = vote.as_ref().map(convert::vote::<C>).transpose()?;
        let committed = committed.as_ref().map(convert::log_id::<C>).transpose()?;
        let last = last.as_ref().map(convert::log_id::<C>).transpose()?;
        let begun = Shared::begin(location, keyring, options, encoding, vote, committed, last)?;
        Ok(begun.map(|shared| Self { shared }))
    }

    /// Copies the old snapshot, before any entry. `from` has the bytes that your state machine loads.
    ///
    /// # Errors
    ///
    /// Fails like [`nodeseal_raft::Import::snapshot`], for example if the snapshot has bytes but no log id.
    pub fn snapshot(&mut self, meta: &SnapshotMetaOf<C>, from: impl Read) -> io::Result<()> {
        self.shared.snapshot(&convert::meta::<C>(meta)?, from)
    }

    /// Copies the next entries, and skips those that the snapshot covers.
    ///
    /// # Errors
    ///
    /// Fails like [`nodeseal_raft::Import::append`].
    pub fn append(&mut self, entries: impl IntoIterator<Item = C::Entry>) -> io::Result<()> {
        entries.into_iter().try_for_each(|entry| self.shared.append([convert::stored::<C>(entry)?]))
    }

    /// Checks that the copy is whole, reads it back, and closes the store, which opens from then on.
    ///
    /// # Errors
    ///
    /// Fails like [`nodeseal_raft::Import::finish`].
    pub fn finish(self) -> io::Result<()> {
        self.shared.finish()
    }
}
