//! Stopping a node whose committed entries the leader lacks.

use core::cmp::Ordering;

use openraft::entry::RaftEntry;
use openraft::errors::Fatal;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::RaftStateMachine;
use openraft::vote::RaftVote;
use openraft::{ErrorSubject, ErrorVerb, Raft, StorageError};

use crate::Types;
use crate::convert::log_id;

/// Stops the node if `request` shows that the leader lacks an entry which this node has committed. Call it in the
/// node's server, before `Raft::append_entries`, or for each request of `Raft::stream_append`.
///
/// Nodes diverge only after [`accept_loss`](crate::accept_loss). openraft would keep the node's entries in place of
/// the leader's. Without this call, the adapter notices it later, and not in every case.
///
/// # Errors
///
/// Fails with `Fatal::StorageError` once it has stopped the node: remove the node, and let it join again with an empty
/// store and a new id. Returns another error if openraft had stopped before.
///
/// # Examples
///
/// ```
/// # use openraft::{Raft, errors::RaftError, raft::AppendEntriesRequest, storage::RaftStateMachine};
/// # async fn serve<C: nodeseal_openraft10::Types, S: RaftStateMachine<C>>(raft: Raft<C, S>, request: AppendEntriesRequest<C>)
/// # -> Result<(), RaftError<C>> {
/// nodeseal_openraft10::check_leader(&raft, &request).await?;
/// let reply = raft.append_entries(request).await?;
/// # Ok(())
/// # }
/// ```
pub async fn check_leader<C: Types, S: RaftStateMachine<C>>(
    raft: &Raft<C, S>,
    request: &AppendEntriesRequest<C>,
) -> Result<(), Fatal<C>> {
    let state =
        raft.with_raft_state(|state| (state.vote_ref().clone(), state.local_committed().cloned()));
    let (vote, committed) = state.await?;
    // A former leader may have entries that were never committed.
    let is_current = RaftVote::partial_cmp(&request.vote, &vote).is_some_and(Ordering::is_ge);
    let Some(committed) = committed.filter(|_| is_current) else { return Ok(()) };
    let kept = log_id::<C>(&committed).and_then(|committed| {
        (request.prev_log_id.iter().cloned())
            .chain(request.entries.iter().map(RaftEntry::log_id))
            .try_for_each(|id| committed.check_kept(&log_id::<C>(&id)?))
    });
    let Err(error) = kept else { return Ok(()) };
    // The reason matters more than a failure to stop.
    let _ = raft.shutdown().await;
    Err(StorageError::from_io_error(ErrorSubject::Logs, ErrorVerb::Write, error).into())
}
