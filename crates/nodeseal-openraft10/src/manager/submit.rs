//! Writing one of the application's commands from any node.

use core::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use nodeseal_raft::machine::Reply;
use nodeseal_raft::manager::Consensus;
use nodeseal_raft::membership::Wait;
use nodeseal_raft::peer_client::PeerError;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;

use super::ask::PAUSE;
use super::{ClusterTypes, Forward, Manager};
use crate::Types;
use crate::peer::{Answer, Member, PeerRequest};
use crate::replies::Replies;

/// An error from [`Manager::submit`], which has an example. It says whether the command was written.
#[derive(Debug)]
pub enum SubmitError {
    /// Nothing was written, and nothing will be, so you may submit the command again.
    ///
    /// The kind is `InvalidInput` for a command that is refused, and `TimedOut` if no leader took it before the deadline. It is
    /// `Unsupported` on a follower whose leader runs version 0.2, or whose network is hand-written. The text then names the leader.
    NotWritten(io::Error),
    /// The command was written at this index of the log, but this node has no reply for it. A snapshot has replaced the entry, or
    /// the node has stopped or fallen behind before it applied the entry.
    NoReply {
        /// The entry's index.
        index: u64,
    },
    /// The command may have reached a leader, so it may be applied, even after a read has missed it. Submit it again only if
    /// applying it twice does no harm, as when your state machine remembers an id in each command.
    OutcomeUnknown(io::Error),
}

/// The known outcome of one attempt.
pub(super) enum Attempt<R> {
    /// It has the entry's index, and the reply.
    Written(u64, Option<R>),
    Not,
}

/// What a call knows if it is ended at any moment.
#[derive(Default)]
struct Progress {
    /// A request may have arrived, and its outcome is not known to be none.
    is_sent: AtomicBool,
    written_at: Option<u64>,
    /// Why the latest attempt did not reach the leader.
    hindrance: Option<String>,
}

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Writes one of your application's own commands from any node, and returns its reply once this node has applied it. The
    /// command is applied at most once, even if the network repeats a request.
    ///
    /// It waits out an election or a nearly full disk, until the [deadline](Manager::with_deadline). It refuses the same commands as
    /// [`Manager::write`]. If you drop the future, the command may still be applied.
    ///
    /// The reply does not travel: it is the one that this node's state machine gives. So while a call waits, a follower keeps the
    /// replies to all later entries, up to 65,536 of them.
    ///
    /// # Errors
    ///
    /// Returns a [`SubmitError`], which says whether the command was written. A node that has stopped or was removed fails at once.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::*;
    /// # async fn put<C, F, S>(manager: Manager<C, F, S>, command: C::D)
    /// # where C: ClusterTypes<R = Reply<String>>, F: Forward<C>, S: openraft::storage::RaftStateMachine<C> {
    /// match manager.submit(command).await {
    ///     Ok(reply) => println!("{reply}"),
    ///     Err(SubmitError::NotWritten(why)) => println!("it is safe to try again: {why}"),
    ///     Err(SubmitError::NoReply { .. }) => println!("it is written"),
    ///     Err(SubmitError::OutcomeUnknown(why)) => println!("it may still be applied: {why}"),
    /// }
    /// # }
    /// ```
    pub async fn submit<R>(&self, command: C::D) -> Result<R, SubmitError>
    where
        C: Types<R = Reply<R>>,
    {
        let (command, entry) = self.shared.encode_own(command).map_err(SubmitError::NotWritten)?;
        let mut progress = Progress::default();
        let attempts =
            async { Ok(self.submit_until_done(command, entry.expose(), &mut progress).await) };
        let error = match self.shared.in_time(Box::pin(attempts)).await {
            Ok(Ok((index, reply))) => {
                return reply.and_then(Reply::into_own).ok_or(SubmitError::NoReply { index });
            }
            Ok(Err(error)) => error,
            Err(_) => {
                let late = format!("either the leader lacks disk space, or {}", Wait::Leader);
                let why = progress.hindrance.map_or(late.clone(), |last| {
                    format!("{late}; the last attempt has failed at {last}")
                });
                io::Error::new(io::ErrorKind::TimedOut, why)
            }
        };
        Err(match progress.written_at {
            Some(index) => SubmitError::NoReply { index },
            None if progress.is_sent.load(SeqCst) => SubmitError::OutcomeUnknown(error),
            None => SubmitError::NotWritten(error),
        })
    }

    pub(super) fn with_replies(mut self, replies: Replies<C::R>) -> Self {
        self.peers.replies = replies;
        self
    }

    async fn submit_until_done(
        &self,
        command: C::D,
        entry: &[u8],
        progress: &mut Progress,
    ) -> io::Result<(u64, Option<C::R>)> {
        let mut command = Some(command);
        loop {
            if let Err(fatal) = self.raft().metrics().borrow_watched().running_state.clone() {
                return Err(io::Error::other(format!("this node has stopped: {fatal}")));
            }
            self.shared.check_membership()?;
            let attempt = match self.leader() {
                Some(leader) => self.write_elsewhere(leader, entry, progress).await?,
                None if self.raft().is_leader() => {
                    let command =
                        command.take().map_or_else(|| self.shared.decode_own(entry), Ok)?;
                    progress.is_sent.store(true, SeqCst);
                    self.write_here(command, entry.len()).await?
                }
                None => Attempt::Not,
            };
            if let Attempt::Written(index, reply) = attempt {
                return Ok((index, reply));
            }
            progress.is_sent.store(false, SeqCst);
            C::sleep(PAUSE).await;
        }
    }

    /// Proposes a checked command of `len` bytes. After an error, it may have been written.
    pub(super) async fn write_here(&self, command: C::D, len: usize) -> io::Result<Attempt<C::R>> {
        let is_running = self.raft().metrics().borrow_watched().running_state.is_ok();
        let Some(_admitted) = self.shared.try_admit(len).filter(|_| is_running) else {
            return Ok(Attempt::Not);
        };
        match self.raft().client_write(command).await {
            Ok(written) => Ok(Attempt::Written(written.log_id.index, Some(written.data))),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Ok(Attempt::Not),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    async fn write_elsewhere(
        &self,
        leader: Member<C>,
        entry: &[u8],
        progress: &mut Progress,
    ) -> io::Result<Attempt<C::R>> {
        let (id, keeper) = (leader.0.clone(), self.peers.replies.keep());
        match self.send(leader, &PeerRequest::Write, entry, Some(&progress.is_sent)).await {
            Ok(Answer::Index(index)) => {
                progress.written_at = Some(index);
                self.shared.engine().applied(index).await?;
                Ok(Attempt::Written(index, keeper.take(index)))
            }
            Ok(Answer::Later) => Ok(Attempt::Not),
            Ok(answer @ Answer::Declined(_)) => {
                progress.is_sent.store(false, SeqCst);
                let why = format!("the leader {id} refuses the command: {}", answer.into_error());
                Err(io::Error::new(io::ErrorKind::InvalidInput, why))
            }
            Ok(answer) => Err(answer.into_error().into()),
            Err(error) if progress.is_sent.load(SeqCst) => Err(error.into()),
            Err(error @ (PeerError::EarlierRelease(_) | PeerError::NoNetwork)) => {
                let why = format!("write on the leader, node {id}, because {error}");
                Err(io::Error::new(io::ErrorKind::Unsupported, why))
            }
            Err(error @ PeerError::Removed) => Err(error.into()),
            Err(error) => {
                progress.hindrance = Some(format!("node {id}: {error}"));
                Ok(Attempt::Not)
            }
        }
    }
}

impl fmt::Display for SubmitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotWritten(why) => write!(f, "nothing was written: {why}"),
            Self::NoReply { index } => write!(
                f,
                "the command was written at index {index}, but this node has no reply for it, so read the state"
            ),
            Self::OutcomeUnknown(why) => {
                write!(f, "the outcome is unknown, and the command may still be applied: {why}")
            }
        }
    }
}

impl core::error::Error for SubmitError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::NotWritten(why) | Self::OutcomeUnknown(why) => why.source(),
            Self::NoReply { .. } => None,
        }
    }
}
