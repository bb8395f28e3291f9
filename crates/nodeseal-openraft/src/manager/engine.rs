//! Writing commands through openraft, on this node or on the leader.

use core::future::Future;
use std::io;
use std::time::Duration;

use nodeseal_raft::format::{LeaderId, Vote};
use nodeseal_raft::machine::{ClusterCommand, ClusterOutcome};
use nodeseal_raft::manager::{Consensus, Marks, Terms, Written, silence_limit};
use openraft::error::{ClientWriteError, RaftError};
use openraft::{AsyncRuntime, Instant, LogId, LogIdOptionExt, Raft, RaftTypeConfig};

use super::ClusterTypes;
use crate::convert;

/// A transport that forwards commands to the leader, which openraft's network traits do not cover.
///
/// Commands contain payload keys. Send them, like openraft's messages, over mutually authenticated, encrypted
/// connections, and accept calls from current managers only.
pub trait Forward<C: RaftTypeConfig>: Send + Sync {
    /// Sends `command` to the node `leader`, whose server passes it to [`write_as_leader`], and returns the reply.
    ///
    /// Return `None` only if the command was definitely not written, for example because the node
    /// is unreachable. It is then sent again.
    ///
    /// # Errors
    ///
    /// Returns an error if the command may have been written, as when the connection ends before the reply.
    fn forward(
        &self,
        leader: C::NodeId,
        node: C::Node,
        command: ClusterCommand,
    ) -> impl Future<Output = io::Result<Option<ClusterOutcome>>> + Send;
}

/// A node's openraft, with its way to the leader.
#[derive(Clone)]
pub(super) struct Openraft<C: RaftTypeConfig, F> {
    pub(super) raft: Raft<C>,
    pub(super) network: F,
}

impl<C: ClusterTypes, F: Forward<C>> Consensus for Openraft<C, F> {
    async fn write(&self, command: ClusterCommand) -> io::Result<Written> {
        match write(&self.raft, command.clone()).await? {
            (Written::Not, Some((leader, node))) => {
                let reply = self.network.forward(leader, node, command).await?;
                Ok(reply.map_or(Written::Not, Written::Applied))
            }
            (written, _) => Ok(written),
        }
    }

    async fn applied(&self, index: u64) -> io::Result<()> {
        let here = self.raft.wait(None);
        let applied = here.applied_index_at_least(Some(index), "it is applied here").await;
        applied.map(drop).map_err(io::Error::other)
    }

    async fn leads(&self) -> io::Result<bool> {
        Ok(led(&self.raft).await?.1)
    }

    async fn compact(&self, index: u64) -> io::Result<()> {
        let covered = self.raft.metrics().borrow().snapshot.as_ref().map(|last| last.index);
        let begun = match covered {
            Some(last) if last >= index => self.raft.trigger().purge_log(last).await,
            _ => self.raft.trigger().snapshot().await,
        };
        begun.map_err(io::Error::other)
    }

    fn members(&self) -> Option<(String, Vec<String>)> {
        let metrics = self.raft.metrics().borrow().clone();
        let all = metrics.membership_config.membership().nodes().map(|(id, _)| id.to_string());
        Some((metrics.id.to_string(), all.collect()))
    }

    fn leader(&self) -> Option<String> {
        self.raft.metrics().borrow().current_leader.as_ref().map(ToString::to_string)
    }

    async fn has_leader(&self, running_for: Duration) -> bool {
        let voted = self.raft.with_raft_state(|state| state.vote_last_modified()).await;
        let (metrics, config) = (self.raft.metrics().borrow().clone(), self.raft.config());
        // A leader that has lost its majority stays the leader, and a learner never gives its leader up.
        let silence = match metrics.current_leader {
            None => None,
            Some(leader) if leader != metrics.id => voted.ok().flatten().map(|at| at.elapsed()),
            Some(_) => metrics.millis_since_quorum_ack.map(Duration::from_millis),
        };
        let beats = config.enable_heartbeat && config.enable_tick;
        let limit = silence_limit(running_for, beats.then_some(config.election_timeout_max));
        silence.is_some_and(|silence| silence < limit)
    }

    async fn committed(&self) -> Option<u64> {
        let committed = self.raft.with_raft_state(|state| {
            let last = state.committed.as_ref()?;
            (last.leader_id.term == state.vote_ref().leader_id.term).then_some(last.index)
        });
        committed.await.ok()?
    }

    fn marks(&self) -> Option<Marks> {
        let watched = self.raft.metrics();
        let it = watched.borrow();
        let matched = it.replication.as_ref();
        let term = |id: &Option<LogId<C::NodeId>>| id.as_ref().map_or(0, |id| id.leader_id.term);
        Some(Marks {
            purged: it.purged.next_index(),
            covered: it.snapshot.next_index(),
            applied: it.last_applied.next_index(),
            end: it.last_log_index.map_or(0, |last| last + 1),
            everywhere: matched.and_then(|all| all.values().map(LogIdOptionExt::next_index).min()),
            progress: None,
            terms: Terms {
                purged: term(&it.purged),
                covered: term(&it.snapshot),
                applied: term(&it.last_applied),
            },
        })
    }

    async fn purge(&self, index: u64) {
        let _ = self.raft.trigger().purge_log(index).await;
    }

    async fn sleep(&self, time: Duration) {
        C::AsyncRuntime::sleep(time).await;
    }
}

/// Writes a command that a manager [forwarded](Forward::forward). Returns `None` if this node is
/// not the leader.
///
/// Accept only commands from current managers, received over a mutually authenticated, encrypted
/// connection.
///
/// # Errors
///
/// Returns an error if this version of nodeseal cannot apply the command, which is then not
/// written. Also returns one if openraft has stopped, or lost leadership before the command was
/// committed: it may have been written.
pub async fn write_as_leader<C: ClusterTypes>(
    raft: &Raft<C>,
    command: ClusterCommand,
) -> io::Result<Option<ClusterOutcome>> {
    write(raft, command.forwarded()?).await?.0.reply()
}

/// Also returns the leader, if it is another node and is known.
async fn write<C: ClusterTypes>(
    raft: &Raft<C>,
    command: ClusterCommand,
) -> io::Result<(Written, Option<(C::NodeId, C::Node)>)> {
    let before = led(raft).await?;
    match C::client_write(raft, command.into()).await {
        Ok(written) => {
            let outcome = written.data.into();
            let outcome = outcome.ok_or_else(|| io::Error::other("the reply has no outcome"))?;
            Ok((Written::Applied(outcome), None))
        }
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
            // openraft also returns this for an entry that it wrote as the leader and removed
            // later. Another node may still have that entry.
            let never_led = !before.1 && led(raft).await? == before;
            let written = if never_led { Written::Not } else { Written::Unknown };
            Ok((written, to.leader_id.zip(to.leader_node)))
        }
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Returns for whom this node voted last, and whether it leads itself. openraft's metrics lag after
/// that.
async fn led<C: RaftTypeConfig>(raft: &Raft<C>) -> io::Result<(LeaderId<C::NodeId>, bool)> {
    let vote = raft.with_raft_state(|state| convert::vote(state.vote_ref())).await;
    let Vote { leader, committed } = vote.map_err(io::Error::other)?;
    let leads = committed && leader.node.as_ref() == Some(&raft.metrics().borrow().id);
    Ok((leader, leads))
}
