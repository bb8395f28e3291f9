//! The part of the network that the program supplies.

use core::future::Future;
use std::io;

use openraft::RaftTypeConfig;

/// Your way to another node, such as an HTTP route, a gRPC method or frames on a TLS stream.
///
/// **Requests hold keys in plaintext, and control the cluster.** Encrypt them, authenticate both sides, and take them only
/// from nodes.
///
/// [`Network`](crate::Network) limits the time of both methods, to three seconds for connecting, and to one to five for a call,
/// by its length. A connection's first call has three more. It drops a connection after an error or an abandoned call,
/// and opens separate ones for entries, heartbeats and snapshots. A proxy may repeat a request: that writes nothing
/// twice, although it can fail the call.
///
/// # Examples
///
/// ```
/// # use std::io;
/// # use nodeseal_openraft10::{Transport, Types};
/// # use openraft::BasicNode;
/// # struct Https;
/// # impl Https { async fn post(&self, _: &str, _: &[u8]) -> io::Result<Vec<u8>> { Ok(Vec::new()) } }
/// impl<C: Types<Node = BasicNode>> Transport<C> for Https {
///     type Connection = String; // the client has a pool of its own
///
///     async fn connect(&self, _: &C::NodeId, node: &BasicNode) -> io::Result<String> {
///         Ok(format!("https://{}/raft", node.addr))
///     }
///
///     async fn call(&self, url: &mut String, request: &[u8]) -> io::Result<Vec<u8>> {
///         self.post(url, request).await
///     }
/// }
/// ```
pub trait Transport<C: RaftTypeConfig>: Send + Sync + 'static {
    /// What carries one call at a time: a stream, or a URL if your client has a pool of its own.
    type Connection: Send + Sync + 'static;

    /// Connects to the node `id`.
    ///
    /// # Errors
    ///
    /// Returns any error if the node cannot be reached.
    fn connect(
        &self,
        id: &C::NodeId,
        node: &C::Node,
    ) -> impl Future<Output = io::Result<Self::Connection>> + Send;

    /// Sends `request`, and returns what [`Manager::answer`](crate::Manager::answer) has returned there. A request has at most
    /// [`MAX_REQUEST`](crate::MAX_REQUEST) bytes, and the route must take at least 128 KiB. A reply holds no secret, and is short unless it lists the many nodes that a
    /// change concerns.
    ///
    /// # Errors
    ///
    /// Returns any error if there is no reply, as after an HTTP status that is not a success. A leader that commits nothing shows
    /// the error's text to the operator, so keep credentials and the request's bytes out of it.
    fn call(
        &self,
        to: &mut Self::Connection,
        request: &[u8],
    ) -> impl Future<Output = io::Result<Vec<u8>>> + Send;
}
