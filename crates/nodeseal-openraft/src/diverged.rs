//! Stopping a node whose committed entries the leader lacks.

use openraft::error::Fatal;
use openraft::raft::AppendEntriesRequest;
use openraft::{Raft, RaftLogId, RaftTypeConfig, StorageError, StorageIOError};

use crate::convert::log_id;

/// Stops the node if `request` shows that the leader lacks an entry which this node has committed. Call it in the
/// node's server, before `Raft::append_entries`.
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
/// # use openraft::{Raft, RaftTypeConfig, error::RaftError, raft::AppendEntriesRequest};
/// # async fn serve<C: RaftTypeConfig>(raft: Raft<C>, request: AppendEntriesRequest<C>) -> Result<(), RaftError<C::NodeId>> {
/// nodeseal_openraft::check_leader(&raft, &request).await?;
/// let reply = raft.append_entries(request).await?;
/// # Ok(())
/// # }
/// ```
pub async fn check_leader<C: RaftTypeConfig>(
    raft: &Raft<C>,
    request: &AppendEntriesRequest<C>,
) -> Result<(), Fatal<C::NodeId>> {
    let state = raft.with_raft_state(|state| (state.vote_ref().clone(), state.committed.clone()));
    let (vote, committed) = state.await?;
    // A former leader may have entries that were never committed.
    let Some(committed) = committed.filter(|_| request.vote >= vote) else { return Ok(()) };
    let committed = log_id(&committed);
    let kept = (request.prev_log_id.iter())
        .chain(request.entries.iter().map(RaftLogId::get_log_id))
        .try_for_each(|id| committed.check_kept(&log_id(id)));
    let Err(error) = kept else { return Ok(()) };
    // The reason matters more than a failure to stop.
    let _ = raft.shutdown().await;
    Err(StorageError::from(StorageIOError::write_logs(&error)).into())
}
