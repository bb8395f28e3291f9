//! What an adapter's network needs of a node: entries travel as its log stores them.

use core::fmt;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use nodeseal::secret::SecretBytes;

use crate::format::{Encoding, Entry, FormatError, SnapshotMeta, TypeCheck};
use crate::node_record::NodeRecord;
use crate::node_view::NodeView;
use crate::peer_client::PeerClient;
use crate::threads::{Budget, Signals, Threads};
use crate::{Data, NodeId};

/// The most characters that are kept of a text that another node or a transport has written.
const FAILURE: usize = 300;
/// The time for which a request of another cluster counts. A node that keeps calling pauses for less.
const FOREIGN: Duration = Duration::from_secs(10);

/// What a network has told its node.
#[derive(Default)]
pub(crate) struct NetworkNews {
    /// The latest request of another cluster, and why it was refused.
    foreign: Mutex<Option<(Instant, String)>>,
    /// The latest of those whose sender knows this node's raft id as a member's.
    claimed: Mutex<Option<Instant>>,
    refused_request: Mutex<Option<String>>,
    refusal: Mutex<Option<FormatError>>,
    failures: Mutex<BTreeMap<String, String>>,
}

impl NetworkNews {
    /// Returns why this node has refused a request, if it has since the last call.
    pub(crate) fn take_refused_request(&self) -> Option<String> {
        locked(&self.refused_request).take()
    }

    /// Returns why this node has lately refused a request of another cluster, and whether one has taken it for a member.
    pub(crate) fn foreign(&self) -> (Option<String>, bool) {
        let latest = locked(&self.foreign).clone().filter(|(at, _)| at.elapsed() < FOREIGN);
        let is_claimed = locked(&self.claimed).is_some_and(|at| at.elapsed() < FOREIGN);
        (latest.map(|(_, why)| why), is_claimed)
    }

    /// Returns the cause for which this node has refused the latest entries that it was sent.
    pub(crate) fn refusal(&self) -> MutexGuard<'_, Option<FormatError>> {
        locked(&self.refusal)
    }

    /// Returns, by raft id, why the members did not take the latest entries or snapshot that this node has sent them.
    pub(crate) fn failures(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        locked(&self.failures)
    }
}

/// The tie between a node and the adapter's own network: the log's encoding, the node's cluster, news of purges and of the
/// stop, and the network's reports. It keeps no file open. A wrapper of that network only passes it on, as the adapter's
/// `Forward::for_node` shows.
#[derive(Clone)]
pub struct NetworkContext {
    encoding: Encoding,
    check: TypeCheck,
    signals: Arc<Signals>,
    budget: Option<Arc<Budget>>,
    news: Arc<NetworkNews>,
    node_view: NodeView,
    client: Arc<OnceLock<Arc<dyn PeerClient>>>,
}

/// These calls are public for the adapters.
#[doc(hidden)]
impl NetworkContext {
    pub(crate) fn new(
        threads: &Threads,
        news: Arc<NetworkNews>,
        node_view: NodeView,
    ) -> io::Result<Self> {
        Ok(Self {
            encoding: Encoding::of(threads.store())?,
            check: TypeCheck::of(threads.store()),
            signals: Arc::clone(threads.signals()),
            budget: Some(Arc::clone(threads.budget())),
            news,
            node_view,
            client: Arc::default(),
        })
    }

    /// Returns the context of a node that only receives, and has no manager yet.
    #[must_use]
    pub fn without_manager(record: NodeRecord) -> Self {
        let ((signals, news), node_view) = (Default::default(), NodeView::new(Weak::new(), record));
        Self {
            encoding: Encoding::Postcard,
            check: TypeCheck::On,
            signals,
            budget: None,
            news,
            node_view,
            client: Arc::default(),
        }
    }

    /// Returns the node's place in its cluster.
    #[must_use]
    pub const fn node_view(&self) -> &NodeView {
        &self.node_view
    }

    /// Records that the node runs on the adapter's own network, which carries the manager's requests too. So a type that wraps
    /// the network has nothing further to pass on.
    pub fn set_client(&self, client: Arc<dyn PeerClient>) {
        self.client.get_or_init(|| client);
    }

    /// Returns that client. A hand-written network sets none.
    #[must_use]
    pub fn client(&self) -> Option<Arc<dyn PeerClient>> {
        self.client.get().cloned()
    }

    /// Records a request of another cluster, for the node's health. `is_claimed` is `true` if its sender knows this node's raft id
    /// as a member's.
    pub fn note_foreign_request(&self, why: &str, is_claimed: bool) {
        *locked(&self.news.foreign) = Some((Instant::now(), one_line(why)));
        if is_claimed {
            *locked(&self.news.claimed) = Some(Instant::now());
        }
    }

    /// Records why this node has refused a request, for an alert.
    pub fn note_refused_request(&self, why: &str) {
        *locked(&self.news.refused_request) = Some(one_line(why));
    }

    /// Records why `member` did not take entries or a snapshot, or that it did.
    pub fn note_sent(&self, member: &impl fmt::Display, failure: Option<&io::Error>) {
        let mut failures = self.news.failures();
        if let Some(error) = failure {
            failures.insert(member.to_string(), one_line(&error.to_string()));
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

/// Returns a short line, because a transport may quote a whole error page, and a sender chooses its own name.
#[doc(hidden)]
#[must_use]
pub fn one_line(text: &str) -> String {
    text.chars().take(FAILURE).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl fmt::Debug for NetworkContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NetworkContext").field("encoding", &self.encoding).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_members_failure_is_kept_as_a_short_line_until_it_takes_entries() {
        let context = NetworkContext::without_manager(NodeRecord::default());
        let page = io::Error::other("502\n".repeat(1000));
        [2, 3].iter().for_each(|member| context.note_sent(member, Some(&page)));
        context.note_sent(&3, None);
        assert_eq!(*context.news.failures(), [("2".to_owned(), "502 ".repeat(FAILURE / 4))].into());
    }

    #[test]
    fn a_network_learns_of_purges_and_of_the_stop() {
        let mut context = NetworkContext::without_manager(NodeRecord::default());
        let budget = Budget::new(Arc::clone(&context.signals));
        budget.give_up(5);
        context.budget = Some(Arc::new(budget));
        assert_eq!([4, 5].map(|index| context.has_given_up(index)), [true, false]);
        assert!(!context.has_ended());
        context.signals.end();
        assert!(context.has_ended());
    }
}
