//! What an adapter's network needs of a node: entries travel as its log stores them.

use core::fmt;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nodeseal::secret::SecretBytes;

use crate::format::{Encoding, Entry, FormatError, SnapshotMeta, TypeCheck};
use crate::threads::{Budget, Signals, Threads};
use crate::{Data, NodeId};

/// The most characters that are kept of a transport's error.
const FAILURE: usize = 300;

/// What a network has told its node.
#[derive(Default)]
pub(crate) struct NetworkNews {
    /// The adapter's own network has taken the context.
    is_bound: AtomicBool,
    refusal: Mutex<Option<FormatError>>,
    failures: Mutex<BTreeMap<String, String>>,
}

impl NetworkNews {
    /// Returns the cause for which this node has refused the latest entries that it was sent.
    pub(crate) fn refusal(&self) -> MutexGuard<'_, Option<FormatError>> {
        self.refusal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns, by raft id, why the members did not take the latest entries or snapshot that this node has sent them.
    pub(crate) fn failures(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The tie between a node and the adapter's own network: the log's encoding, news of purges and of the stop, and the
/// network's reports. It keeps no file open. A wrapper of that network only passes it on, as the adapter's
/// `Forward::for_node` shows.
#[derive(Clone)]
pub struct NetworkContext {
    encoding: Encoding,
    check: TypeCheck,
    signals: Arc<Signals>,
    budget: Option<Arc<Budget>>,
    news: Arc<NetworkNews>,
}

/// These calls are public for the adapters.
#[doc(hidden)]
impl NetworkContext {
    pub(crate) fn new(threads: &Threads, news: Arc<NetworkNews>) -> io::Result<Self> {
        Ok(Self {
            encoding: Encoding::of(threads.store())?,
            check: TypeCheck::of(threads.store()),
            signals: Arc::clone(threads.signals()),
            budget: Some(Arc::clone(threads.budget())),
            news,
        })
    }

    /// Returns the context of a node that only receives, and has no manager yet.
    #[must_use]
    pub fn without_manager() -> Self {
        let (signals, news) = Default::default();
        Self { encoding: Encoding::Postcard, check: TypeCheck::On, signals, budget: None, news }
    }

    /// Records that the node runs on the adapter's own network.
    pub fn note_bound(&self) {
        self.news.is_bound.store(true, SeqCst);
    }

    /// Returns `true` after [`NetworkContext::note_bound`].
    #[must_use]
    pub fn is_bound(&self) -> bool {
        self.news.is_bound.load(SeqCst)
    }

    /// Records why `member` did not take entries or a snapshot, or that it did.
    pub fn note_sent(&self, member: &impl fmt::Display, failure: Option<&io::Error>) {
        let mut failures = self.news.failures();
        if let Some(error) = failure {
            // A transport may quote a whole error page.
            let why = error.to_string().replace(char::is_control, " ");
            failures.insert(member.to_string(), why.chars().take(FAILURE).collect());
        } else if !failures.is_empty() {
            failures.remove(&member.to_string());
        }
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

    /// Decodes an entry. A failure is the node's problem until it has [accepted](NetworkContext::note_accepted) others.
    pub fn decode_entry<N: NodeId, M: Data, D: Data>(
        &self,
        index: u64,
        bytes: &[u8],
    ) -> io::Result<Entry<N, M, D>> {
        Entry::read(index, bytes, self.check).map_err(|error| self.refuse(error))
    }

    /// Like [`NetworkContext::decode_entry`], for a snapshot's metadata.
    pub fn decode_meta<N: NodeId, M: Data>(&self, bytes: &[u8]) -> io::Result<SnapshotMeta<N, M>> {
        SnapshotMeta::read(bytes, self.check).map_err(|error| self.refuse(error))
    }

    /// Records that the node has taken entries or a snapshot.
    pub fn note_accepted(&self) {
        if self.news.refusal().take().is_some() {
            self.signals.poke();
        }
    }

    /// Returns `true` if the entry at `index` is to be purged, which an engine puts off while it sends that entry.
    #[must_use]
    pub fn has_given_up(&self, index: u64) -> bool {
        self.budget.as_ref().is_some_and(|budget| index < budget.given_up())
    }

    /// Returns `true` once the node is stopping.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.signals.has_ended()
    }

    fn refuse(&self, error: FormatError) -> io::Error {
        if self.news.refusal().replace(error.clone()).is_none() {
            self.signals.poke();
        }
        error.into()
    }
}

impl fmt::Debug for NetworkContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NetworkContext").field("encoding", &self.encoding).finish_non_exhaustive()
    }
}
