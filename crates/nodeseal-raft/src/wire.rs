//! What an adapter's network needs of a node: entries travel as its log stores them.

use core::fmt;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nodeseal::Store;
use nodeseal::secret::SecretBytes;

use crate::format::{Encoding, Entry, FormatError, SnapshotMeta, TypeCheck};
use crate::threads::Space;
use crate::{Data, NodeId};

/// The cause for which a node has refused the latest entries that it was sent.
#[derive(Clone, Default)]
pub(crate) struct Refusal(Arc<Mutex<Option<FormatError>>>);

impl Refusal {
    pub(crate) fn cause(&self) -> MutexGuard<'_, Option<FormatError>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A node's encoding, and its news for the network. It keeps no file open. It is public for the adapters.
#[doc(hidden)]
#[derive(Clone)]
pub struct Wire {
    encoding: Encoding,
    check: TypeCheck,
    space: Arc<Space>,
    refusal: Refusal,
}

#[doc(hidden)]
impl Wire {
    pub(crate) fn new(store: &Store, space: Arc<Space>, refusal: Refusal) -> io::Result<Self> {
        Ok(Self { encoding: Encoding::of(store)?, check: TypeCheck::of(store), space, refusal })
    }

    /// Replaces `out` with the entry.
    pub fn encode_entry<N: NodeId, M: Data, D: Data>(
        &self,
        entry: &Entry<N, M, D>,
        out: &mut SecretBytes,
    ) -> io::Result<()> {
        Ok(entry.encode_as(self.encoding, out)?)
    }

    /// Returns a snapshot's metadata as bytes.
    pub fn encode_meta<N: NodeId, M: Data>(
        &self,
        meta: &SnapshotMeta<N, M>,
    ) -> io::Result<Vec<u8>> {
        Ok(meta.encode_as(self.encoding)?)
    }

    /// Decodes an entry. A failure is the node's problem until it has [accepted](Wire::note_accepted) others.
    pub fn decode_entry<N: NodeId, M: Data, D: Data>(
        &self,
        index: u64,
        bytes: &[u8],
    ) -> io::Result<Entry<N, M, D>> {
        Entry::read(index, bytes, self.check).map_err(|error| self.refuse(error))
    }

    /// Like [`Wire::decode_entry`], for a snapshot's metadata.
    pub fn decode_meta<N: NodeId, M: Data>(&self, bytes: &[u8]) -> io::Result<SnapshotMeta<N, M>> {
        SnapshotMeta::read(bytes, self.check).map_err(|error| self.refuse(error))
    }

    /// Records that the node has taken entries or a snapshot.
    pub fn note_accepted(&self) {
        if self.refusal.cause().take().is_some() {
            self.space.poke();
        }
    }

    /// Returns `true` if the entry at `index` is to be purged, which an engine puts off while it sends that entry.
    #[must_use]
    pub fn has_given_up(&self, index: u64) -> bool {
        index < self.space.given_up()
    }

    /// Returns `true` once the node is stopping.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.space.has_ended()
    }

    fn refuse(&self, error: FormatError) -> io::Error {
        if self.refusal.cause().replace(error.clone()).is_none() {
            self.space.poke();
        }
        error.into()
    }
}

/// For an engine that no manager has started: postcard, which every node reads.
impl Default for Wire {
    fn default() -> Self {
        let (space, refusal) = (Arc::new(Space::new()), Refusal::default());
        Self { encoding: Encoding::Postcard, check: TypeCheck::On, space, refusal }
    }
}

impl fmt::Debug for Wire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wire").field("encoding", &self.encoding).finish_non_exhaustive()
    }
}
