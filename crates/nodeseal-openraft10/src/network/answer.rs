//! The receiver's side.

use core::future::poll_fn;
use core::pin::pin;
use core::task::{Context, Poll};
use std::io;
use std::time::Duration;

use futures_util::future::ready;
use futures_util::{FutureExt, TryFutureExt};
use nodeseal::secret::SecretBytes;
use nodeseal_raft::NetworkContext;
use nodeseal_raft::format::{LogId, Vote};
use nodeseal_raft::machine::ClusterCommand;
use nodeseal_raft::peer_client::PeerError;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest};
use openraft::storage::Snapshot;
use openraft::type_config::TypeConfigExt;
use serde::Deserialize;
use serde::de::value::{BytesDeserializer, Error as SerdeError};

use super::admit::admit;
use super::inbox::{Held, Inbox, Work};
use super::message::{
    Call, MAX_CALL, MAX_ENTRIES, MAX_REQUEST, Reply, Request, Stamp, decode_request, head, invalid,
    new_id, take_entry,
};
use super::server::Server;
use crate::Types;
use crate::convert::{loaded, log_id, to_log_id, to_meta, to_vote, vote};

/// The time after which a call is answered with [`Reply::Working`], so that its caller can tell slow work from a silent link.
const WORK: Duration = Duration::from_millis(300);

/// Returns the reply of `node` to `request`.
pub(crate) async fn answer<C: Types>(
    node: impl Server<C>,
    context: io::Result<NetworkContext>,
    inbox: &Inbox<C>,
    request: &[u8],
    is_raft_only: bool,
) -> Vec<u8> {
    let (id, call) = decode_request::<C::NodeId>(request);
    let is_final = call.as_ref().is_ok_and(|it| it.call.is_final());
    if let Some(again) = is_final.then(|| inbox.replied(id)).flatten() {
        return again;
    }
    let reply = async {
        if request.len() > MAX_REQUEST {
            return Err(invalid("the request is too long"));
        }
        let receiver = Receiver { node, context: context?, inbox: inbox.clone(), is_raft_only };
        head(id, &receiver.reply(call?).await?)
    };
    match reply.await {
        Ok(reply) => {
            if is_final {
                inbox.note_reply(id, &reply);
            }
            reply
        }
        Err(error) => head(id, &Reply::<()>::Failed(error.to_string())).unwrap_or_default(),
    }
}

struct Receiver<C: Types, S> {
    node: S,
    context: NetworkContext,
    inbox: Inbox<C>,
    /// The caller may neither write nor send a `PeerRequest`.
    is_raft_only: bool,
}

impl<C: Types, S: Server<C>> Receiver<C, S> {
    async fn reply(self, request: Request<'_, C::NodeId>) -> io::Result<Reply<C::NodeId>> {
        admit(&self.node, &self.context, &self.inbox.unstamped, &request).await?;
        let Request { stamp, call, tail, .. } = request;
        // The leader sends no heartbeat while one is in flight, so a slow disk would cause an election.
        let is_heartbeat = matches!(call, Call::Append { .. }) && tail.is_empty();
        let keep = self.keeper();
        let (mut work, len) = match call {
            Call::Wait(id) => match self.inbox.take(id) {
                Some(Held::Work(work, len)) => (work, len),
                _ => return Err(gone()),
            },
            Call::Part { of, at, is_last } => {
                let whole = self.join(of, at, tail)?;
                if !is_last {
                    keep(of, Held::Parts(whole));
                    return Ok(Reply::Done);
                }
                let Request { call, tail, .. } = decode_request(whole.expose()).1?;
                (self.begin(stamp, call, tail)?, tail.len())
            }
            call => (self.begin(stamp, call, tail)?, tail.len()),
        };
        match C::timeout(WORK, &mut work).await {
            Ok(reply) => reply,
            Err(_) if is_heartbeat => Err(busy()),
            Err(_) => {
                let id = new_id();
                keep(id, Held::Work(work, len));
                Ok(Reply::Working(id))
            }
        }
    }

    fn keeper(&self) -> impl FnOnce(u64, Held<C>) + Send + use<C, S> {
        let (inbox, context) = (self.inbox.clone(), self.context.clone());
        move |id, held| inbox.keep(id, held, move || context.has_ended())
    }

    /// Returns the parts of a request so far. The last one may have been repeated.
    fn join(&self, of: u64, at: usize, part: &[u8]) -> io::Result<SecretBytes> {
        let mut whole = match self.inbox.take(of) {
            Some(Held::Parts(whole)) if at <= whole.len() => whole,
            _ if at == 0 => SecretBytes::new(),
            _ => return Err(gone()),
        };
        if at + part.len() > MAX_CALL {
            return Err(invalid("the request is too long"));
        }
        whole.resize(at);
        whole.extend_from_slice(part);
        Ok(whole)
    }

    /// Reads a call, and returns the work on it.
    fn begin(
        self,
        stamp: Option<Stamp>,
        call: Call<C::NodeId>,
        tail: &[u8],
    ) -> io::Result<Work<C::NodeId>> {
        let to_id = |id: Option<_>| id.map(to_log_id::<C>).transpose();
        let former =
            || stamp.as_ref().map(|it| it.from.clone()).filter(|id| self.node.has_removed(id));
        let keep = self.keeper();
        Ok(match call {
            Call::Wait(_) | Call::Part { .. } => return Err(invalid("a part holds another part")),
            // Or it would report its keys again, and every later key change would wait for it.
            Call::Hello | Call::Prepare | Call::Sync | Call::Forward { .. }
                if self.is_raft_only || former().is_some() =>
            {
                return Err(PeerError::Removed.into());
            }
            Call::Peer { .. } if self.is_raft_only => return Err(PeerError::Removed.into()),
            // The caller then sends its command later.
            Call::Hello | Call::Prepare if self.inbox.is_crowded() => return Err(busy()),
            Call::Prepare if self.context.has_ended() => {
                return Err(io::Error::other("the node has stopped"));
            }
            Call::Hello | Call::Prepare => {
                let ticket = new_id();
                keep(ticket, Held::Ticket);
                ready(Ok(Reply::Ticket(ticket))).boxed()
            }
            Call::Append { vote, before, committed } => {
                let request = self.read_append(vote, before, committed, tail)?;
                self.append(request).boxed()
            }
            Call::Vote { is_trial, vote, last, handed_by } => {
                let request = VoteRequest {
                    vote: to_vote::<C>(vote)?,
                    last_log_id: to_id(last)?,
                    leadership_transfer_from: handed_by.map(to_vote::<C>).transpose()?,
                };
                self.vote(is_trial, request).boxed()
            }
            Call::HandOver { from, to, last } => {
                let request = TransferLeaderRequest::new(to_vote::<C>(from)?, to, to_id(last)?);
                self.node.take_over(request).map_ok(|()| Reply::Done).boxed()
            }
            Call::Sync => self.node.write(ClusterCommand::default()).map_ok(Reply::Written).boxed(),
            Call::Forward { ticket } => {
                self.use_up(ticket)?;
                let command =
                    ClusterCommand::deserialize(BytesDeserializer::<SerdeError>::new(tail));
                self.node.write(command.map_err(io::Error::other)?).map_ok(Reply::Written).boxed()
            }
            Call::Probe => {
                let node_view = self.context.node_view();
                let stamps = !node_view.clusters(&node_view.view()).is_empty();
                ready(Ok(Reply::Probed { stamps })).boxed()
            }
            Call::Peer { ticket } => {
                ticket.map_or(Ok(()), |ticket| self.use_up(ticket))?;
                let handler =
                    self.node.handler().ok_or_else(|| io::Error::other("the node is rejoining"))?;
                handler.serve(tail.into(), former()).map_ok(Reply::Peer).boxed()
            }
            Call::Begin { of } => {
                let meta = to_meta::<C>(self.context.decode_meta(tail)?)?;
                Box::pin(async move {
                    keep(of, Held::Snapshot(Box::new((meta, self.node.begin().await?))));
                    Ok(Reply::Done)
                })
            }
            Call::Piece { of, at } => {
                let piece = SecretBytes::from(tail);
                poll_fn(move |waker| self.poll_piece(waker, of, at, piece.expose())).boxed()
            }
            Call::Install { of, len, vote: leader } => {
                let Some(Held::Snapshot(held)) = self.inbox.take(of) else { return Err(gone()) };
                let ((meta, mut snapshot), leader) = (*held, to_vote::<C>(leader)?);
                Box::pin(async move {
                    snapshot.finish(len).await?;
                    let theirs =
                        self.node.install(leader.clone(), Snapshot { meta, snapshot }).await?;
                    if theirs == leader {
                        self.context.note_accepted();
                    }
                    Ok(Reply::Installed(vote::<C>(&theirs)?))
                })
            }
        })
    }

    /// Tickets are in memory alone, so no restart or election can bring a used one back.
    fn use_up(&self, ticket: u64) -> io::Result<()> {
        match self.inbox.take(ticket) {
            Some(Held::Ticket) => Ok(()),
            _ => Err(invalid("the request has arrived before, or too late")),
        }
    }

    /// Returns the snapshot to the inbox after each poll, so that it outlasts a call that its sender has given up.
    fn poll_piece(
        &self,
        waker: &mut Context<'_>,
        of: u64,
        at: u64,
        piece: &[u8],
    ) -> Poll<io::Result<Reply<C::NodeId>>> {
        let Some(Held::Snapshot(mut held)) = self.inbox.take(of) else {
            return Poll::Ready(Err(gone()));
        };
        let received = pin!(held.1.receive(at, piece)).poll(waker)?;
        self.keeper()(of, Held::Snapshot(held));
        received.map(|()| Ok(Reply::Done))
    }

    fn read_append(
        &self,
        leader: Vote<C::NodeId>,
        before: Option<LogId<C::NodeId>>,
        committed: Option<LogId<C::NodeId>>,
        mut tail: &[u8],
    ) -> io::Result<AppendEntriesRequest<C>> {
        let (mut entries, mut last) = (Vec::new(), before.as_ref().map(|id| id.index));
        while !tail.is_empty() {
            let index = last.map_or(Some(0), |last| last.checked_add(1));
            let index = index.filter(|_| entries.len() < MAX_ENTRIES);
            let index = index.ok_or_else(|| invalid("the call has too many entries"))?;
            entries.push(loaded::<C>(self.context.decode_entry(index, take_entry(&mut tail)?)?)?);
            last = Some(index);
        }
        Ok(AppendEntriesRequest {
            vote: to_vote::<C>(leader)?,
            prev_log_id: before.map(to_log_id::<C>).transpose()?,
            entries,
            leader_commit: committed.map(to_log_id::<C>).transpose()?,
        })
    }

    async fn append(self, request: AppendEntriesRequest<C>) -> io::Result<Reply<C::NodeId>> {
        let has_entries = !request.entries.is_empty();
        Ok(match self.node.append(request).await? {
            Ok(last) => {
                if has_entries {
                    self.context.note_accepted();
                }
                Reply::Appended(last.as_ref().map(log_id::<C>).transpose()?)
            }
            Err(AppendError::HigherVote(higher)) => Reply::HigherVote(vote::<C>(&higher)?),
            Err(AppendError::Conflict { log_id: at, hint }) => {
                let hint = hint.map(|it| it.log_ids.iter().map(log_id::<C>).collect());
                Reply::Conflict(log_id::<C>(&at)?, hint.transpose()?)
            }
        })
    }

    async fn vote(self, is_trial: bool, request: VoteRequest<C>) -> io::Result<Reply<C::NodeId>> {
        let voted = self.node.vote(is_trial, request).await?;
        let last = voted.last_log_id.as_ref().map(log_id::<C>).transpose()?;
        Ok(Reply::Voted { vote: vote::<C>(&voted.vote)?, is_granted: voted.vote_granted, last })
    }
}

fn gone() -> io::Error {
    invalid("the node does not have what came before this request")
}

fn busy() -> io::Error {
    io::Error::other("the node is busy")
}
