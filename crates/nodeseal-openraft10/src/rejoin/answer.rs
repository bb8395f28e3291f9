//! A node that rejoins, as the receiver of the adapter's network.

use std::io;
use std::sync::Arc;

use nodeseal_raft::Transfer;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use openraft::type_config::alias::SnapshotOf;

use super::Rejoin;
use crate::Types;
use crate::network::{Server, answer};

impl<C: Types> Rejoin<C> {
    /// Answers a request in place of [`Manager::answer`](crate::Manager::answer), until [`Rejoin::done`].
    ///
    /// It refuses a request that names another cluster, but raises no alert. It takes one that names none, as from a node of
    /// version 0.2, because it has no members whom it could ask.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::{Rejoin, Types};
    /// # async fn serve<C: Types>(rejoin: std::sync::Arc<Rejoin<C>>, request: &[u8], send: fn(Vec<u8>)) {
    /// send(rejoin.answer(request).await);
    /// # }
    /// ```
    pub async fn answer(self: &Arc<Self>, request: &[u8]) -> Vec<u8> {
        answer(Arc::clone(self), Ok(self.context.clone()), &self.inbox, request, false).await
    }
}

impl<C: Types> Server<C> for Arc<Rejoin<C>> {
    fn id(&self) -> &C::NodeId {
        &self.id
    }

    async fn append(self, request: AppendEntriesRequest<C>) -> io::Result<AppendResult<C>> {
        self.append_entries(request).await.map_err(io::Error::other)
    }

    async fn begin(self) -> io::Result<Transfer> {
        Rejoin::begin(&self).await
    }

    async fn install(
        self,
        vote: C::Vote,
        snapshot: SnapshotOf<C, Transfer>,
    ) -> io::Result<C::Vote> {
        Ok(self.install_full_snapshot(vote, snapshot).await.map_err(io::Error::other)?.vote)
    }
}
