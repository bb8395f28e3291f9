//! Carrying a call of any length to one node, within time limits.

use core::future::Future;
use core::mem;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use nodeseal::secret::SecretBytes;
use nodeseal_raft::node_view::NodeView;
use openraft::Instant;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::InstantOf;

use super::message::{Call, MAX_REQUEST, Reply, Stamp, decode_reply, encode, invalid, new_id};
use super::transport::Transport;
use crate::Types;
use crate::peer::Member;

/// The limit for connecting, with the handshake.
const CONNECT: Duration = Duration::from_secs(3);
/// The limit for a short call. A heartbeat that is lost for so long causes no election yet.
const SHORT: Duration = Duration::from_secs(1);
/// The further limit for a call of [`PIECE`] or more.
const LONG: Duration = Duration::from_secs(4);
/// The first and least length of a call's parts and a snapshot's pieces. It grows while one adds less than [`QUICK`] to a
/// round trip, so that a heartbeat is not late, even behind the pieces for four followers on one slow link.
const PIECE: usize = 16_000;
const QUICK: Duration = Duration::from_millis(200);
/// The pause after which pieces start small again, because the link may have become slower.
const IDLE: Duration = Duration::from_secs(1);
/// The room for what surrounds a piece. A node's id has much less, or no vote could be stored.
const AROUND: usize = 10_000;
/// The least ceiling for a piece, which leaves room for a transport's own encoding within 128 KiB. The failure of a shorter
/// request is not taken for a limit of the route.
const LEAST_CEILING: usize = 64_000;
/// The time after which longer pieces are tried again.
const LOWERED: Duration = Duration::from_secs(60);
/// The time after which a node of an earlier release gets a stamp again, because an idle link would miss its upgrade.
const UNSTAMPED: Duration = Duration::from_secs(2);
/// The limit for a node that answers, but does not finish.
const BUSY: Duration = Duration::from_secs(30);

/// The calls to one node, one at a time.
pub(super) struct Link<C: Types, T: Transport<C>> {
    transport: Arc<T>,
    to: C::NodeId,
    node: C::Node,
    /// The connection of the last call, if that got its reply.
    idle: Option<T::Connection>,
    /// The length that the last piece has earned, and when it did.
    earned: Option<(usize, InstantOf<C>)>,
    /// The greatest length of a piece since a long request has failed, and when it did.
    ceiling: Option<(usize, InstantOf<C>)>,
    /// The time of the quickest short call.
    round_trip: Option<Duration>,
    node_view: NodeView,
    /// When the node could not read a stamp, if it has taken each request since.
    unstamped_since: Option<InstantOf<C>>,
}

impl<C: Types, T: Transport<C>> Link<C, T> {
    pub(super) fn new(transport: Arc<T>, (to, node): Member<C>, node_view: NodeView) -> Self {
        let (idle, earned, ceiling, round_trip) = (None, None, None, None);
        Self {
            transport,
            to,
            node,
            idle,
            earned,
            ceiling,
            round_trip,
            node_view,
            unstamped_since: None,
        }
    }

    pub(super) const fn to(&self) -> &C::NodeId {
        &self.to
    }

    /// Returns the length of the next piece.
    pub(super) fn piece(&self) -> usize {
        self.earned.filter(|(_, at)| at.elapsed() < IDLE).map_or(PIECE, |(len, _)| len)
    }

    fn ceiling(&self) -> usize {
        let lowered = self.ceiling.filter(|(_, at)| at.elapsed() < LOWERED);
        lowered.map_or(MAX_REQUEST - AROUND, |(len, _)| len)
    }

    /// Like [`Link::send`], but a refusal is an error too.
    pub(super) async fn ask(
        &mut self,
        call: Call<C::NodeId>,
        tail: &[&[u8]],
    ) -> io::Result<Reply<C::NodeId>> {
        self.send(call, tail).await?.unless_failed()
    }

    /// Sends a call, and waits for as long as the node says that it works on it.
    pub(super) async fn send(
        &mut self,
        call: Call<C::NodeId>,
        tail: &[&[u8]],
    ) -> io::Result<Reply<C::NodeId>> {
        let mut since = self.unstamped_since.take().filter(|at| at.elapsed() < UNSTAMPED);
        let stamp = if since.is_some() { None } else { self.stamp() };
        let mut reply = self.send_with(stamp.as_ref(), &call, tail).await?;
        if stamp.is_some() && reply.is_too_new() {
            since = Some(C::now());
            reply = self.send_with(None, &call, tail).await?;
        }
        self.unstamped_since = since.filter(|_| !matches!(reply, Reply::Failed(_)));
        Ok(reply)
    }

    /// Returns `None` while this node does not know its cluster.
    fn stamp(&self) -> Option<Stamp> {
        let (from, view) = (self.node_view.id()?.to_owned(), self.node_view.view());
        let clusters = Some(self.node_view.clusters(&view)).filter(|ids| !ids.is_empty())?;
        Some(Stamp { clusters, from, has_begun: view.name_of(&self.to.to_string()).is_some() })
    }

    async fn send_with(
        &mut self,
        stamp: Option<&Stamp>,
        call: &Call<C::NodeId>,
        tail: &[&[u8]],
    ) -> io::Result<Reply<C::NodeId>> {
        // The manager has a deadline for a command and a `PeerRequest`, and openraft cancels a snapshot.
        let may_last = matches!(
            call,
            Call::Sync | Call::Forward { .. } | Call::Install { .. } | Call::Peer { .. }
        );
        let (of, request) = self.request(stamp, call, tail)?;
        let mut reply = self.deliver(stamp, of, request.expose()).await?;
        let late = C::now() + BUSY;
        while let Reply::Working(id) = reply {
            if !may_last && C::now() > late {
                return Err(io::ErrorKind::TimedOut.into());
            }
            let (id, wait) = self.request(stamp, &Call::Wait(id), &[])?;
            reply = self.exchange(id, wait.expose()).await?;
        }
        Ok(reply)
    }

    /// Sends the request `of`, in parts if it is long. What may have been too long for the route is repeated in shorter ones.
    async fn deliver(
        &mut self,
        stamp: Option<&Stamp>,
        of: u64,
        request: &[u8],
    ) -> io::Result<Reply<C::NodeId>> {
        let mut at = 0;
        loop {
            let is_whole = at == 0 && request.len() <= self.piece() + PIECE / 8;
            let end = if is_whole { request.len() } else { request.len().min(at + self.piece()) };
            let is_last = end == request.len();
            let reply = if is_whole {
                self.exchange(of, request).await
            } else {
                let (id, part) =
                    self.request(stamp, &Call::Part { of, at, is_last }, &[&request[at..end]])?;
                self.exchange(id, part.expose()).await
            };
            match reply {
                Ok(Reply::Done) if !is_last => at = end,
                // No error of the transport is trusted to say whether the length was the cause.
                Err(_) if end - at > LEAST_CEILING + PIECE / 8 => {
                    self.ceiling = Some((LEAST_CEILING.max((end - at) / 2), C::now()));
                }
                reply => return reply,
            }
        }
    }

    fn request(
        &self,
        stamp: Option<&Stamp>,
        call: &Call<C::NodeId>,
        tail: &[&[u8]],
    ) -> io::Result<(u64, SecretBytes)> {
        let id = new_id();
        Ok((id, encode(id, stamp, (&self.to, call), tail)?))
    }

    async fn exchange(&mut self, id: u64, request: &[u8]) -> io::Result<Reply<C::NodeId>> {
        // A failure may mean that the link has become slower.
        let (piece, earned, began) = (self.piece(), mem::take(&mut self.earned), C::now());
        let (to, reply) = self.carry(request).await?;
        let (answers, reply) = decode_reply(&reply);
        let reply = reply?;
        if answers != id {
            return Err(invalid("the reply belongs to another call"));
        }
        let took = began.elapsed();
        if request.len() < PIECE / 16 {
            self.round_trip = Some(took.min(self.round_trip.unwrap_or(took)));
        }
        self.earned = match took.saturating_sub(self.round_trip.unwrap_or_default()) {
            _ if request.len() < piece / 2 => earned,
            added if added < QUICK => {
                Some(((request.len() * 2).max(piece).min(self.ceiling()), C::now()))
            }
            added if added < QUICK * 2 => Some((piece, C::now())),
            _ => Some(((piece / 2).max(PIECE), C::now())),
        };
        self.idle = Some(to);
        Ok(reply)
    }

    /// Returns the connection with the reply.
    async fn carry(&mut self, request: &[u8]) -> io::Result<(T::Connection, Vec<u8>)> {
        let quarters = u32::try_from(request.len().min(PIECE) * 4 / PIECE).unwrap_or(4);
        let limit = SHORT + LONG * quarters / 4;
        if let Some(mut to) = self.idle.take() {
            match within::<C, _>(limit, self.transport.call(&mut to, request)).await {
                // A server closes connections that are idle.
                Err(error) if error.kind() != io::ErrorKind::TimedOut => {}
                reply => return Ok((to, reply?)),
            }
        }
        let mut to = within::<C, _>(CONNECT, self.transport.connect(&self.to, &self.node)).await?;
        // A client with a pool connects in its first call.
        let reply = within::<C, _>(limit + CONNECT, self.transport.call(&mut to, request)).await?;
        Ok((to, reply))
    }
}

async fn within<C: Types, T>(
    limit: Duration,
    work: impl Future<Output = io::Result<T>> + Send,
) -> io::Result<T> {
    C::timeout(limit, work).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

#[cfg(test)]
mod tests;
