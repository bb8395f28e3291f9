//! Sending a snapshot, and resuming that after an interruption.
//!
//! openraft ends its call after an error, and cancels it when the leader falls silent. It then calls the same client again.

use std::io::{self, SeekFrom};

use nodeseal::seal::StreamId;
use nodeseal::secret::SecretBytes;
use nodeseal_raft::{NetworkContext, Transfer};
use openraft::raft::SnapshotResponse;
use openraft::storage::Snapshot;
use openraft::type_config::alias::{SnapshotOf, VoteOf};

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
}

impl<C: Types, T: Transport<C>> Client<C, T> {
    pub(super) async fn send_snapshot(
        &mut self,
        context: &NetworkContext,
        leader: VoteOf<C>,
        Snapshot { meta, mut snapshot }: SnapshotOf<C, Transfer>,
    ) -> io::Result<SnapshotResponse<C>> {
        let content = snapshot.content_id();
        let mut next = match self.sending.filter(|it| it.content == content) {
            Some(interrupted) => interrupted,
            None => {
                let meta = SecretBytes::from(context.encode_meta(&convert::meta::<C>(&meta)?)?);
                let of = new_id();
                self.ask_in_transfer(Call::Begin { of }, meta.expose()).await?;
                Sending { content, of, at: 0, len: self.link.piece() }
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
            next = Sending { at: end, len: self.link.piece(), ..next };
        };
        let install = Call::Install { of: next.of, len, vote: vote::<C>(&leader)? };
        let reply = self.ask_in_transfer(install, &[]).await?;
        self.sending = None;
        let Reply::Installed(vote) = reply else { return Err(unexpected()) };
        Ok(SnapshotResponse::new(to_vote::<C>(vote)?))
    }

    /// After a refusal, the receiver no longer has the transfer, so the next one starts again.
    async fn ask_in_transfer(
        &mut self,
        call: Call<C::NodeId>,
        tail: &[u8],
    ) -> io::Result<Reply<C::NodeId>> {
        let reply = self.link.send(call, &[tail]).await?;
        reply.unless_failed().inspect_err(|_| self.sending = None)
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
