//! The caller's side: openraft's calls as messages.

use core::future::Future;
use core::pin::pin;
use std::io;
use std::time::Duration;

use futures_util::future::{Either, select};
use nodeseal::secret::SecretBytes;
use nodeseal_raft::machine::{ClusterCommand, ClusterOutcome};
use nodeseal_raft::{NetworkContext, Transfer};
use openraft::LogIdOptionExt;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::{SnapshotOf, VoteOf};

use super::link::Link;
use super::message::{Call, Reply, length_of, unexpected};
use super::snapshot::Sender;
use super::transport::Transport;
use crate::Types;
use crate::convert::{log_id, stored, to_log_id, to_vote, vote};

/// The time between two looks at whether an append is still wanted.
const LOOK: Duration = Duration::from_millis(100);

/// openraft's client for one node.
#[expect(missing_debug_implementations, reason = "only openraft holds one")]
pub struct Client<C: Types, T: Transport<C>> {
    pub(super) link: Link<C, T>,
    pub(super) context: Option<NetworkContext>,
    /// openraft purges nothing that such a client may still need.
    pub(super) sends_log: bool,
    pub(super) snapshots: Sender,
}

impl<C: Types, T: Transport<C>> Client<C, T> {
    fn context(&self) -> io::Result<NetworkContext> {
        let why = "this `Network` belongs to no node: the type that wraps it must pass `Forward::for_node` on";
        self.context.clone().ok_or_else(|| io::Error::other(why))
    }

    pub(super) async fn forward(
        mut self,
        command: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        self.context()?;
        if command.encoded().is_empty() {
            return Ok(self.link.ask(Call::Sync, &[]).await.and_then(written).unwrap_or(None));
        }
        // Only here is it certain that the command has not arrived. No error of the transport is trusted to say so.
        let Ok(Reply::Ticket(ticket)) = self.link.ask(Call::Hello, &[]).await else {
            return Ok(None);
        };
        let reply = self.link.ask(Call::Forward { ticket }, &[command.encoded()]).await;
        reply.and_then(written).map_err(|error| {
            let why =
                format!("the outcome is unknown, so read the state before you retry: {error}");
            io::Error::new(error.kind(), why)
        })
    }

    async fn append(
        &mut self,
        context: &NetworkContext,
        request: AppendEntriesRequest<C>,
    ) -> io::Result<AppendResult<C>> {
        let mut entries = Vec::new();
        for entry in request.entries {
            let mut bytes = SecretBytes::new();
            context.encode_entry(&stored::<C>(entry)?, &mut bytes)?;
            entries.push((length_of(bytes.expose())?, bytes));
        }
        let tail = Vec::from_iter(entries.iter().flat_map(|(len, bytes)| [len, bytes.expose()]));
        let call = Call::Append {
            vote: vote::<C>(&request.vote)?,
            before: request.prev_log_id.as_ref().map(log_id::<C>).transpose()?,
            committed: request.leader_commit.as_ref().map(log_id::<C>).transpose()?,
        };
        Ok(match self.link.ask(call, &tail).await? {
            Reply::Appended(last) => Ok(last.map(to_log_id::<C>).transpose()?),
            Reply::HigherVote(higher) => Err(AppendError::HigherVote(to_vote::<C>(higher)?)),
            Reply::Conflict(at, hint) => {
                let hint = hint.map(|ids| ids.into_iter().map(to_log_id::<C>).collect());
                let hint = hint.transpose()?.map(ConflictHint::new);
                Err(AppendError::Conflict { log_id: to_log_id::<C>(at)?, hint })
            }
            _ => return Err(unexpected()),
        })
    }

    async fn poll(&mut self, is_trial: bool, it: VoteRequest<C>) -> io::Result<VoteResponse<C>> {
        self.context()?;
        let call = Call::Vote {
            is_trial,
            vote: vote::<C>(&it.vote)?,
            last: it.last_log_id.as_ref().map(log_id::<C>).transpose()?,
            handed_by: it.leadership_transfer_from.as_ref().map(vote::<C>).transpose()?,
        };
        let Reply::Voted { vote, is_granted, last } = self.link.ask(call, &[]).await? else {
            return Err(unexpected());
        };
        let last = last.map(to_log_id::<C>).transpose()?;
        Ok(VoteResponse::new(to_vote::<C>(vote)?, last, is_granted))
    }

    async fn hand_over(&mut self, request: TransferLeaderRequest<C>) -> io::Result<()> {
        self.context()?;
        let call = Call::HandOver {
            from: vote::<C>(request.from_leader())?,
            to: request.to_node_id().clone(),
            last: request.last_log_id().map(log_id::<C>).transpose()?,
        };
        self.link.ask(call, &[]).await.map(drop)
    }
}

/// The limits in `RPCOption` ignore a message's length, and openraft does not enforce them.
impl<C: Types, T: Transport<C>> RaftNetworkV2<C> for Client<C, T> {
    type SnapshotData = Transfer;

    /// Only a failure makes openraft let go of the log. Without one, a slow follower would hold up a purge for good, and a
    /// silent one would keep the store locked after a stop.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C>,
        _: RPCOption,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        let (context, has_entries) = (self.context().map_err(failed)?, !request.entries.is_empty());
        let needs = self.sends_log.then(|| request.prev_log_id.next_index());
        let unwanted = async {
            while !context.has_ended() && !needs.is_some_and(|index| context.has_given_up(index)) {
                C::sleep(LOOK).await;
            }
            Err(io::Error::other("these entries are being purged, or this node is stopping"))
        };
        let appended =
            select(pin!(unwanted), pin!(self.append(&context, request))).await.factor_first().0;
        // A call without entries can pass where one with entries cannot.
        if has_entries || self.sends_log && appended.is_err() {
            context.note_sent(self.link.to(), appended.as_ref().err());
        }
        Ok(appended.map_err(failed)?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<C>,
        _: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        Ok(self.poll(false, request).await.map_err(failed)?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<C>,
        _: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        Ok(self.poll(true, request).await.map_err(failed)?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<C>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        Ok(self.hand_over(request).await.map(Ok).map_err(failed)?)
    }

    async fn full_snapshot(
        &mut self,
        leader: VoteOf<C>,
        snapshot: SnapshotOf<C, Transfer>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let context = self.context().map_err(failed)?;
        let leader = vote::<C>(&leader).map_err(failed)?;
        let sending = self.snapshots.send(&mut self.link, &context, leader, snapshot);
        let sent = match select(pin!(sending), pin!(cancel)).await {
            Either::Left((sent, _)) => sent,
            Either::Right((closed, _)) => return Err(closed.into()),
        };
        context.note_sent(self.link.to(), sent.as_ref().err());
        Ok(SnapshotResponse::new(sent.and_then(to_vote::<C>).map_err(failed)?))
    }
}

fn written<N>(reply: Reply<N>) -> io::Result<Option<ClusterOutcome>> {
    if let Reply::Written(outcome) = reply { Ok(outcome) } else { Err(unexpected()) }
}

/// `Unreachable` makes openraft pause before it tries again.
fn failed<C: Types>(error: io::Error) -> Unreachable<C> {
    Unreachable::new(&error)
}
