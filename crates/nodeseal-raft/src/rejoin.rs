//! A member that may have forgotten votes that it granted and entries that it acknowledged.
//!
//! The engine does not run on its log, so nothing can make it vote. A snapshot from the leader makes it
//! a member again, but not every snapshot is safe: an old one can lack entries that the node
//! acknowledged, and a candidate may still hold a vote that the node forgot. The node therefore
//! first raises the term beyond every term in which it can have voted. The next leader is elected
//! without it, and commits its own entries without it. A snapshot that covers one of those covers
//! everything that was committed before, and the leader's term outdates every forgotten vote.

use core::fmt;
use std::io;
use std::sync::{Arc, Mutex, OnceLock};

use nodeseal::Store;
use nodeseal::cluster::Replica;
use nodeseal::store::Change;

use crate::format::{HardState, LogId, SnapshotMeta, Vote};
use crate::node_record::NodeRecord;
use crate::threads::Threads;
use crate::{Data, NodeId, Snapshots, Transfer, state};

/// More terms than elections can put a leader behind. The rejoin of another node adds as many.
pub(crate) const AHEAD: u64 = 1_000_000;

/// The rules that decide which leader and snapshot can readmit a node whose store was opened with
/// [`Options::accept`](nodeseal::store::Options::accept).
///
/// An adapter answers the leader's messages with this type instead of the engine, and rejects vote
/// requests with an error:
///
/// - Every message goes through [`Rejoin::check_term`] first.
/// - The node has no entries to confirm: the leader must find that it has to send a snapshot.
/// - A snapshot that [`Rejoin::takes`] is received and given to [`Rejoin::replace_log`].
///
/// The term is raised from that of the first leader that the node hears. If another node has rejoined since this one's
/// last remembered vote, first restart any node that was cut off then: it may still lead in a much earlier term.
pub struct Rejoin {
    /// The term of the last vote that the node remembers.
    voted: u64,
    /// The term to which the node raises the cluster.
    raised: OnceLock<u64>,
    /// The log was replaced. Locked while that is being done.
    replaced: Arc<Mutex<bool>>,
    threads: Threads,
}

impl Rejoin {
    /// Wraps the store of a node whose ids have type `N`.
    ///
    /// # Errors
    ///
    /// Returns an error if the store holds a vote of another format, or was exported.
    pub fn new<N: NodeId>(store: Store) -> io::Result<Self> {
        state::check_not_exported(&store)?;
        let vote = state::of::<N>(&store)?.vote;
        let voted = vote.map_or(0, |vote| vote.leader.term);
        Ok(Self {
            voted,
            raised: OnceLock::new(),
            replaced: Arc::default(),
            threads: Threads::new(store),
        })
    }

    /// Checks that the leader of `term` was elected without this node.
    ///
    /// # Errors
    ///
    /// Returns the term to answer with if it was not: the leader steps down, and the cluster elects a new one
    /// in a later term.
    pub fn check_term(&self, term: u64) -> Result<(), u64> {
        let raised = *self.raised.get_or_init(|| term.max(self.voted).saturating_add(AHEAD));
        if term > raised { Ok(()) } else { Err(raised) }
    }

    /// Returns `true` if a snapshot up to `last` covers everything that the node may have
    /// acknowledged.
    #[must_use]
    pub fn takes<N>(&self, last: &LogId<N>) -> bool {
        self.raised.get().is_some_and(|raised| last.leader.term > *raised)
    }

    /// Starts receiving a snapshot.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails.
    pub async fn begin(&self) -> io::Result<Transfer> {
        Snapshots::new(self.threads.clone()).begin().await
    }

    /// Replaces the log with a received snapshot, lets the node follow the leader of `vote`, and clears
    /// [`Store::accepted`], all in one change. Calls `then` once that is durable, even if the caller has given
    /// up.
    ///
    /// # Errors
    ///
    /// Returns an error if [`Rejoin::takes`] rejects the snapshot, or if the log was already replaced. Otherwise fails
    /// like [`Snapshots::install`].
    pub async fn replace_log<N: NodeId, M: Data>(
        &self,
        vote: Vote<N>,
        meta: &SnapshotMeta<N, M>,
        data: Transfer,
        then: impl FnOnce() + Send + 'static,
    ) -> io::Result<()> {
        let Some(at) = meta.last.as_ref().filter(|last| self.takes(last)) else {
            return Err(io::Error::other(
                "the snapshot may lack entries that the node acknowledged",
            ));
        };
        let state =
            HardState { vote: Some(vote), committed: Some(at.clone()), purged: Some(at.clone()) };
        let mut change = Change::new();
        change.purge(at.sealed()?).clear_accepted().vote(&state.encode()?);
        Snapshots::new(self.threads.clone())
            .replace_log(meta, data, change, Arc::clone(&self.replaced), then)
            .await
    }
}

/// Lets a node vote again although it may have forgotten votes and entries.
///
/// Use this for a cluster's only voter, or when the other nodes do not form a majority. Anything
/// the node has forgotten may then be lost for the whole cluster, even if it was acknowledged.
///
/// Restart the other nodes first: one of them may still lead with a vote that this node has forgotten. The
/// call waits for the disk.
///
/// A node that has committed entries that the new leader lacks stops with an error if its server calls the adapter's
/// `check_leader`. Remove it, and let it join again with an empty store and a new id. Without that call, a node that is
/// not running now may diverge unnoticed, so replace those too.
///
/// Once the cluster runs again, repeat the revocations that were lost, then propose
/// `Cluster::next_incarnation`. Otherwise workers that saw the lost entries miss later changes. Until then,
/// [`Replica::duties`] lists that on this node.
///
/// # Errors
///
/// Fails like [`Store::apply`].
pub fn accept_loss(store: &Store) -> Result<(), nodeseal::Error> {
    let mut change = Change::new();
    Replica::note_loss(store, change.clear_accepted());
    // The cluster's id may be among the lost entries, and an empty log is now no mistake.
    let id = NodeRecord::of(store).map_err(nodeseal::Error::Stream)?.id;
    NodeRecord { id, has_begun: true, ..NodeRecord::default() }.put(&mut change)?;
    store.apply(change)
}

impl fmt::Debug for Rejoin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rejoin")
            .field("voted", &self.voted)
            .field("raised", &self.raised)
            .finish_non_exhaustive()
    }
}
