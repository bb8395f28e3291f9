//! Sending a snapshot, and resuming that after an interruption.
//!
//! openraft ends its call after an error, and cancels it when the leader falls silent. It then calls the same client again.

use std::io::{self, SeekFrom};

use nodeseal::seal::StreamId;
use nodeseal::secret::SecretBytes;
use nodeseal_raft::format::{LogId, Vote};
use nodeseal_raft::{NetworkContext, Transfer};
use openraft::storage::Snapshot;
use openraft::type_config::alias::SnapshotOf;

use super::link::Link;
use super::message::{Call, Reply, new_id, unexpected};
use super::transport::Transport;
use crate::{Types, convert};

/// The sender of snapshots to one node. It has the transfer that was interrupted, if there is one.
#[derive(Default)]
pub(super) struct Sender(Option<Sending>);

/// The last piece that was sent of a snapshot. It may or may not have arrived.
#[derive(Clone, Copy)]
struct Sending {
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

impl Sender {
    /// Sends a snapshot as the leader with this `vote`, and returns the receiver's.
    pub(super) async fn send<C: Types, T: Transport<C>>(
        &mut self,
        link: &mut Link<C, T>,
        context: &NetworkContext,
        vote: Vote<C::NodeId>,
        Snapshot { meta, mut snapshot }: SnapshotOf<C, Transfer>,
    ) -> io::Result<Vote<C::NodeId>> {
        let (meta, content) = (convert::meta::<C>(&meta)?, snapshot.content_id());
        let interrupted = self.0.filter(|it| it.content == content);
        if interrupted.is_some_and(|it| it.is_installing)
            && let Some(theirs) = installed(link, vote.clone(), meta.last.clone()).await?
        {
            self.0 = None;
            return Ok(theirs);
        }
        let mut next = match interrupted {
            Some(interrupted) => Sending { is_installing: false, ..interrupted },
            None => {
                let (of, meta) = (new_id(), SecretBytes::from(context.encode_meta(&meta)?));
                link.ask(Call::Begin { of }, &[meta.expose()]).await?;
                let len = link.piece();
                Sending { content, of, at: 0, len, is_installing: false, was_refused: false }
            }
        };
        snapshot.seek(SeekFrom::Start(next.at))?;
        let len = loop {
            let piece = read_piece(&mut snapshot, next.len).await?;
            self.0 = Some(next);
            let call = Call::Piece { of: next.of, at: next.at };
            self.unless_refused(link.send(call, &[piece.expose()]).await?)?;
            let end = next.at + piece.len() as u64;
            if piece.len() < next.len {
                break end;
            }
            next = Sending { at: end, len: link.piece(), was_refused: false, ..next };
        };
        self.0 = Some(Sending { is_installing: true, ..next });
        let call = Call::Install { of: next.of, len, vote };
        let reply = self.unless_refused(link.send(call, &[]).await?)?;
        self.0 = None;
        if let Reply::Installed(theirs) = reply { Ok(theirs) } else { Err(unexpected()) }
    }

    /// Gives the transfer up at the second refusal in a row. The first may concern only the parts of one piece.
    fn unless_refused<N>(&mut self, reply: Reply<N>) -> io::Result<Reply<N>> {
        reply.unless_failed().inspect_err(|_| {
            let first = self.0.filter(|it| !it.was_refused);
            self.0 = first.map(|it| Sending { was_refused: true, ..it });
        })
    }
}

/// Returns the receiver's vote, unless it still lacks the log up to `last`. It fails while the installation lasts, which can
/// itself make the leader fall silent: the receiver answers no heartbeat meanwhile.
async fn installed<C: Types, T: Transport<C>>(
    link: &mut Link<C, T>,
    vote: Vote<C::NodeId>,
    last: Option<LogId<C::NodeId>>,
) -> io::Result<Option<Vote<C::NodeId>>> {
    match link.ask(Call::Append { vote: vote.clone(), before: last, committed: None }, &[]).await? {
        Reply::Appended(_) => Ok(Some(vote)),
        Reply::HigherVote(theirs) => Ok(Some(theirs)),
        Reply::Conflict(..) => Ok(None),
        _ => Err(unexpected()),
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
