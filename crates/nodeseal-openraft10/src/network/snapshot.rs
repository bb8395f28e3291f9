//! Sending a snapshot, and resuming that after an interruption.
//!
//! openraft ends its call after an error, and cancels it when the leader falls silent. It then calls the same client again.

use std::io::{self, SeekFrom};

use nodeseal::seal::StreamId;
use nodeseal::secret::SecretBytes;
use nodeseal_raft::{NetworkContext, Transfer};
use openraft::raft::{AppendEntriesRequest, AppendError, SnapshotResponse};
use openraft::storage::Snapshot;
use openraft::type_config::alias::{LogIdOf, SnapshotOf, VoteOf};

use super::calls::{Client, unexpected};
use super::message::{Call, Reply, new_id};
use super::transport::Transport;
use crate::Types;
use crate::convert::{self, to_vote, vote};

/// The last piece that was sent of a snapshot. It may or may not have arrived.
#[derive(Clone, Copy)]
pub(super) struct Sending {
    /// Two snapshots up to one entry can differ, so the metadata does not identify one.
    content: Option<StreamId>,
    /// The transfer's id.
    of: u64,
    at: u64,
    /// The receiver takes a repeated piece only with the same length.
    len: usize,
    /// The call to install the snapshot has followed.
    is_installing: bool,
    was_refused: bool,
}

impl<C: Types, T: Transport<C>> Client<C, T> {
    pub(super) async fn send_snapshot(
        &mut self,
        context: &NetworkContext,
        leader: VoteOf<C>,
        Snapshot { meta, mut snapshot }: SnapshotOf<C, Transfer>,
    ) -> io::Result<SnapshotResponse<C>> {
        let content = snapshot.content_id();
        let interrupted = self.sending.filter(|it| it.content == content);
        if interrupted.is_some_and(|it| it.is_installing)
            && let Some(theirs) = self.installed(context, &leader, meta.last_log_id.clone()).await?
        {
            self.sending = None;
            return Ok(SnapshotResponse::new(theirs));
        }
        let mut next = match interrupted {
            Some(interrupted) => Sending { is_installing: false, ..interrupted },
            None => {
                let meta = SecretBytes::from(context.encode_meta(&convert::meta::<C>(&meta)?)?);
                let of = new_id();
                self.link.ask(Call::Begin { of }, &[meta.expose()]).await?;
                let len = self.link.piece();
                Sending { content, of, at: 0, len, is_installing: false, was_refused: false }
            }
        };
        snapshot.seek(SeekFrom::Start(next.at))?;
        let len = loop {
            let piece = read_piece(&mut snapshot, next.len).await?;
            self.sending = Some(next);
            self.ask_in_transfer(Call::Piece { of: next.of, at: next.at }, piece.expose()).await?;
            let end = next.at + piece.len() as u64;
            if piece.len() < next.len {
                break end;
            }
            next = Sending { at: end, len: self.link.piece(), was_refused: false, ..next };
        };
        self.sending = Some(Sending { is_installing: true, ..next });
        let install = Call::Install { of: next.of, len, vote: vote::<C>(&leader)? };
        let reply = self.ask_in_transfer(install, &[]).await?;
        self.sending = None;
        let Reply::Installed(vote) = reply else { return Err(unexpected()) };
        Ok(SnapshotResponse::new(to_vote::<C>(vote)?))
    }

    /// Returns the receiver's vote, unless it still lacks the log up to `last`. It fails while the installation lasts, which can
    /// itself make the leader fall silent: the receiver answers no heartbeat meanwhile.
    async fn installed(
        &mut self,
        context: &NetworkContext,
        leader: &VoteOf<C>,
        last: Option<LogIdOf<C>>,
    ) -> io::Result<Option<VoteOf<C>>> {
        let question = AppendEntriesRequest {
            vote: leader.clone(),
            prev_log_id: last,
            entries: Vec::new(),
            leader_commit: None,
        };
        Ok(match self.append(context, question).await? {
            Ok(_) => Some(leader.clone()),
            Err(AppendError::HigherVote(theirs)) => Some(theirs),
            Err(AppendError::Conflict { .. }) => None,
        })
    }

    /// Gives the transfer up at the second refusal in a row. The first may concern only the parts of one piece.
    async fn ask_in_transfer(
        &mut self,
        call: Call<C::NodeId>,
        tail: &[u8],
    ) -> io::Result<Reply<C::NodeId>> {
        let reply = self.link.send(call, &[tail]).await?;
        reply.unless_failed().inspect_err(|_| {
            let first = self.sending.filter(|it| !it.was_refused);
            self.sending = first.map(|it| Sending { was_refused: true, ..it });
        })
    }
}

/// Reads `len` bytes, or fewer at the snapshot's end.
async fn read_piece(snapshot: &mut Transfer, len: usize) -> io::Result<SecretBytes> {
    let (mut piece, mut filled) = (SecretBytes::from(vec![0; len]), 0);
    while let count @ 1.. = snapshot.read(&mut piece.expose_mut()[filled..]).await? {
        filled += count;
    }
    piece.resize(filled);
    Ok(piece)
}
