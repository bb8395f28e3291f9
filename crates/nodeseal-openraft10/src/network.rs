//! openraft's network, on any authenticated way to move bytes.

mod admit;
mod answer;
mod calls;
mod inbox;
mod link;
mod message;
mod pool;
mod running;
mod server;
mod snapshot;
#[cfg(test)]
mod test_types;
mod transport;

use core::fmt;
use std::io;
use std::sync::Arc;

use nodeseal_raft::NetworkContext;
use nodeseal_raft::machine::{ClusterCommand, ClusterOutcome};
use openraft::network::RaftNetworkFactory;

pub(crate) use answer::answer;
use calls::Client;
pub(crate) use inbox::Inbox;
use link::Link;
pub use message::MAX_REQUEST;
use pool::Pool;
pub(crate) use server::Server;
pub use transport::Transport;

use crate::{Forward, Types};

/// openraft's network on your [`Transport`], for [`Manager::open_with`](crate::Manager::open_with) or [`Manager::open`](crate::Manager::open). The other
/// nodes pass its requests to [`Manager::answer`](crate::Manager::answer).
///
/// It forwards key commands, asks for pre-votes, hands the lead over, and sends long entries and snapshots in pieces that
/// leave room for heartbeats. A snapshot's transfer continues where it was after a silence of up to 20 seconds. Entries travel
/// as the log stores them, so a node refuses one that its types would misread.
///
/// Each request names the sender's cluster, and a node refuses the requests of another. That guards against a wrong address. **It is
/// no authentication**: anyone who has seen a request can name the cluster.
///
/// A type that wraps it must pass [`Forward::for_node`] on.
///
/// # Examples
///
/// ```
/// # use nodeseal_openraft10::*;
/// # async fn start<C, T>(transport: T, dir: nodeseal::NodeDir) -> Result<(), Box<dyn std::error::Error>>
/// # where C: Types<D = ClusterCommand, R = ClusterOutcome, NodeId = u64>, T: Transport<C> {
/// let (network, keyring) = (Network::new(transport), unlock(&dir, None).await?);
/// let manager = Manager::<C, _>::open(1, config().into(), network, &dir, keyring).await?;
/// # Ok(()) }
/// ```
pub struct Network<T> {
    transport: Arc<T>,
    context: Option<NetworkContext>,
}

impl<T> Network<T> {
    /// Creates a network. [`Network`] has an example.
    pub fn new(transport: T) -> Self {
        Self { transport: Arc::new(transport), context: None }
    }

    fn client<C: Types>(&self, to: C::NodeId, node: C::Node, sends_log: bool) -> Client<C, T>
    where
        T: Transport<C>,
    {
        let node_view = self.context.as_ref().map(|it| it.node_view().clone()).unwrap_or_default();
        let link = Link::new(Arc::clone(&self.transport), (to, node), node_view);
        Client { link, context: self.context.clone(), sends_log, snapshots: Default::default() }
    }
}

impl<C: Types, T: Transport<C>> RaftNetworkFactory<C> for Network<T> {
    type Network = Client<C, T>;

    async fn new_client(&mut self, to: C::NodeId, node: &C::Node) -> Client<C, T> {
        self.client(to, node.clone(), true)
    }

    async fn new_heartbeat_client(&mut self, to: C::NodeId, node: &C::Node) -> Client<C, T> {
        self.client(to, node.clone(), false)
    }
}

impl<C: Types, T: Transport<C>> Forward<C> for Network<T> {
    async fn forward(
        &self,
        leader: C::NodeId,
        node: C::Node,
        command: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        self.client::<C>(leader, node, false).forward(command).await
    }

    fn for_node(self, context: NetworkContext) -> Self {
        let pool = Pool::<C, T>::new(Arc::clone(&self.transport), context.node_view().clone());
        context.set_client(Arc::new(pool));
        Self { context: Some(context), ..self }
    }
}

impl<T> Clone for Network<T> {
    fn clone(&self) -> Self {
        Self { transport: Arc::clone(&self.transport), context: self.context.clone() }
    }
}

impl<T> fmt::Debug for Network<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network").finish_non_exhaustive()
    }
}
