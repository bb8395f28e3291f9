//! The caller's side: openraft's calls as messages.

use core::future::Future;
use core::pin::pin;
use std::io;
use std::time::Duration;

use futures_util::future::{Either, select};
use nodeseal::secret::SecretBytes;
use nodeseal_raft::machine::{ClusterCommand, ClusterOutcome};
use nodeseal_raft::{Transfer, Wire};
use openraft::LogIdOptionExt;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::{SnapshotOf, VoteOf};

use super::link::Link;
use super::message::{Call, Reply, invalid, length_of, new_id};
use super::transport::Transport;
use crate::Types;
use crate::convert::{self, log_id, stored, to_log_id, to_vote, vote};

/// The time between two looks at whether an append is still wanted.
const LOOK: Duration = Duration::from_millis(100);

/// openraft's client for one node.
#[expect(missing_debug_implementations, reason = "only openraft holds one")]
pub struct Client<C: Types, T: Transport<C>> {
    pub(super) link: Link<C, T>,
    pub(super) wire: Wire,
    /// openraft purges nothing that such a client may still need.
    pub(super) sends_log: bool,
}

impl<C: Types, T: Transport<C>> Client<C, T> {
    pub(super) async fn forward(
        mut self,
        command: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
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

    async fn append(&mut self, request: AppendEntriesRequest<C>) -> io::Result<AppendResult<C>> {
        let mut entries = Vec::new();
        for entry in request.entries {
            let mut bytes = SecretBytes::new();
            self.wire.encode_entry(&stored::<C>(entry)?, &mut bytes)?;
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
        let call = Call::HandOver {
            from: vote::<C>(request.from_leader())?,
            to: request.to_node_id().clone(),
            last: request.last_log_id().map(log_id::<C>).transpose()?,
        };
        self.link.ask(call, &[]).await.map(drop)
    }

    async fn send_snapshot(
        &mut self,
        leader: VoteOf<C>,
        Snapshot { meta, mut snapshot }: SnapshotOf<C, Transfer>,
    ) -> io::Result<SnapshotResponse<C>> {
        let meta = SecretBytes::from(self.wire.encode_meta(&convert::meta::<C>(&meta)?)?);
        let (of, mut at, mut is_last) = (new_id(), 0, false);
        self.link.ask(Call::Begin { of }, &[meta.expose()]).await?;
        while !is_last {
            let (mut piece, mut len) = (SecretBytes::from(vec![0; self.link.piece()]), 0);
            while len < piece.len() && !is_last {
                let count = snapshot.read(&mut piece.expose_mut()[len..]).await?;
                (len, is_last) = (len + count, count == 0);
            }
            self.link.ask(Call::Piece { of, at }, &[&piece.expose()[..len]]).await?;
            at += len as u64;
        }
        let install = Call::Install { of, len: at, vote: vote::<C>(&leader)? };
        match self.link.ask(install, &[]).await? {
            Reply::Installed(vote) => Ok(SnapshotResponse::new(to_vote::<C>(vote)?)),
            _ => Err(unexpected()),
        }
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
        let (wire, needs) =
            (self.wire.clone(), self.sends_log.then(|| request.prev_log_id.next_index()));
        let unwanted = async {
            while !wire.has_ended() && !needs.is_some_and(|index| wire.has_given_up(index)) {
                C::sleep(LOOK).await;
            }
            Err(io::Error::other("these entries are being purged, or this node is stopping"))
        };
        let appended = select(pin!(unwanted), pin!(self.append(request))).await.factor_first().0;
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
        vote: VoteOf<C>,
        snapshot: SnapshotOf<C, Transfer>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        match select(pin!(self.send_snapshot(vote, snapshot)), pin!(cancel)).await {
            Either::Left((sent, _)) => Ok(sent.map_err(failed)?),
            Either::Right((closed, _)) => Err(closed.into()),
        }
    }
}

fn written<N>(reply: Reply<N>) -> io::Result<Option<ClusterOutcome>> {
    if let Reply::Written(outcome) = reply { Ok(outcome) } else { Err(unexpected()) }
}

/// `Unreachable` makes openraft pause before it tries again.
fn failed<C: Types>(error: io::Error) -> Unreachable<C> {
    Unreachable::new(&error)
}

fn unexpected() -> io::Error {
    invalid("the reply does not fit the call")
}
