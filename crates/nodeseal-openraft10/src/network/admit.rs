//! Refusing the requests that are not meant for this node.

use core::panic::AssertUnwindSafe;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use nodeseal_raft::{NetworkContext, one_line};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::InstantOf;
use openraft::{Instant, RaftTypeConfig};

use super::message::{Call, Request};
use super::server::Server;
use crate::peer::PeerHandler;

/// The time for which a member's answer lets requests without a stamp in. After half of it, the members are asked again.
const VALID: Duration = Duration::from_secs(10);
/// The least time between two rounds of asking.
const ROUND: Duration = Duration::from_secs(1);
/// A request waits this often, and this long, for a round.
const LOOKS: u32 = 15;
const LOOK: Duration = Duration::from_millis(10);
/// The number of rounds in vain that the links of a member explain, which have missed this node's upgrade.
const ROUTINE: u32 = 2;

/// Returns an error unless the node may take the request.
pub(super) async fn admit<C: RaftTypeConfig>(
    node: &impl Server<C>,
    context: &NetworkContext,
    unstamped: &Unstamped<C>,
    Request { stamp, to, call, .. }: &Request<'_, C::NodeId>,
) -> io::Result<()> {
    let (node_view, me) = (context.node_view(), node.id());
    let own = node_view.clusters(&node_view.view());
    let refuse = |why: String| {
        context.note_refused_request(&why);
        Err(io::Error::other(why))
    };
    if let Some((stamp, ours)) = stamp.as_ref().zip(own.first())
        && !own.iter().any(|id| stamp.clusters.contains(id))
    {
        let (from, theirs) = (one_line(&stamp.from), stamp.clusters.first().map(|it| one_line(it)));
        let why = format!(
            "node {from} of the cluster {} has called node {me} of the cluster {ours}: check the addresses that \
             both clusters have for their members",
            theirs.unwrap_or_default()
        );
        context.note_foreign_request(&why, stamp.has_begun && to == me);
        return refuse(why);
    }
    if to != me {
        return Err(io::Error::other(format!("this is node {me}, not {to}")));
    }
    match (stamp, node.handler()) {
        (Some(stamp), _) if stamp.has_begun && !node_view.record().has_begun && node.is_empty() => {
            refuse(format!(
                "node {} knows that node {me} has held the log, but this directory has none: if the old \
                 directory is lost, remove node {me}, and invite the machine under a new raft id",
                one_line(&stamp.from)
            ))
        }
        (None, Some(handler)) if !own.is_empty() && !matches!(call, Call::Probe) => {
            let Err(rounds) = unstamped.await_member(handler).await else { return Ok(()) };
            let from = call.leader().map_or("a node".to_owned(), |id| format!("node {id}"));
            let why = format!(
                "{from} has called node {me} without naming its cluster, which all members do: it belongs to \
                 another cluster, on an earlier release, or this node does not reach it at its recorded address"
            );
            if rounds <= ROUTINE {
                return Err(io::Error::other(why));
            }
            context.note_foreign_request(&why, false);
            refuse(why)
        }
        _ => Ok(()),
    }
}

/// Whether one of this node's own members sends no stamps, as one of the last release does. A stored answer would
/// outlast a rollback. Clones share it.
pub(crate) struct Unstamped<C: RaftTypeConfig>(Arc<Mutex<Rounds<C>>>);

struct Rounds<C: RaftTypeConfig> {
    /// The end of the last round that has found such a member.
    found: Option<InstantOf<C>>,
    /// The end of the last round.
    ended: Option<InstantOf<C>>,
    is_running: bool,
    /// The number of rounds in a row that have found none.
    in_vain: u32,
}

impl<C: RaftTypeConfig> Unstamped<C> {
    fn rounds(&self) -> MutexGuard<'_, Rounds<C>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits briefly for such a member to answer. Otherwise returns the number of rounds that were in vain.
    async fn await_member(&self, handler: Arc<dyn PeerHandler>) -> Result<(), u32> {
        self.ask(handler);
        for _ in 0..LOOKS {
            let (is_found, is_running) = {
                let rounds = self.rounds();
                (is_within::<C>(rounds.found, VALID), rounds.is_running)
            };
            match (is_found, is_running) {
                (true, _) => return Ok(()),
                (false, true) => C::sleep(LOOK).await,
                (false, false) => break,
            }
        }
        Err(self.rounds().in_vain)
    }

    /// Begins a round if one is due. It runs in the background, because a handshake may outlast any request.
    fn ask(&self, handler: Arc<dyn PeerHandler>) {
        let mut rounds = self.rounds();
        if rounds.is_running
            || is_within::<C>(rounds.found, VALID / 2)
            || is_within::<C>(rounds.ended, ROUND)
        {
            return;
        }
        if !is_within::<C>(rounds.ended, VALID) {
            rounds.in_vain = 0;
        }
        rounds.is_running = true;
        drop(rounds);
        let (shared, round) = (self.clone(), handler.has_unstamped_member());
        drop(C::spawn(async move {
            // A panic is that of the caller's transport.
            let is_found = AssertUnwindSafe(round).catch_unwind().await.unwrap_or(false);
            let (mut rounds, now) = (shared.rounds(), Some(C::now()));
            (rounds.ended, rounds.is_running) = (now, false);
            match is_found {
                true => (rounds.found, rounds.in_vain) = (now, 0),
                false => rounds.in_vain = rounds.in_vain.saturating_add(1),
            }
        }));
    }
}

fn is_within<C: RaftTypeConfig>(at: Option<InstantOf<C>>, time: Duration) -> bool {
    at.is_some_and(|at| at.elapsed() < time)
}

impl<C: RaftTypeConfig> Clone for Unstamped<C> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<C: RaftTypeConfig> Default for Unstamped<C> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Rounds {
            found: None,
            ended: None,
            is_running: false,
            in_vain: 0,
        })))
    }
}
