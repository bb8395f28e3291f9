//! A manager's connections to the others.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use nodeseal_openraft10::Transport;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;

use super::{IDLE, Manager};
use crate::authority::Role;
use crate::labels::Place;
use crate::messages::{Ask, Member, Types};
use crate::tls::{Caller, Connection, Tls};

/// The time after which a leader that hears from no majority reports that it does not lead.
const ALONE: Duration = Duration::from_secs(1);

/// Connects to the other managers.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) tls: Arc<Tls>,
    /// Set once openraft runs.
    pub(super) manager: Arc<OnceLock<Manager>>,
}

/// Carries the adapter's requests to one of them.
pub(super) struct Link {
    member: Member,
    connection: Connection,
    used: Instant,
}

impl Network {
    /// Reports whether the holder of a certificate is a node of the cluster.
    ///
    /// - A worker has the key that it joined with.
    /// - So has a manager, or the newest authority has certified it: this manager may be behind, and not know a new key
    ///   or a new manager yet. A leader is not behind, and must not send new keys to a thief of the authority.
    /// - A manager that is being removed counts as one until it is out of the raft group, which needs its vote. It
    ///   knows the authority, which is replaced next.
    ///
    /// A manager that was down while another one was evicted knows only the old authority until it has caught up. Until
    /// then, an attacker who has the evicted manager's keys can impersonate a manager to it. If the attacker may be in
    /// the network, let the manager that was down join again as a new one instead.
    pub(super) fn knows(&self, caller: &Caller) -> bool {
        let Some(manager) = self.manager.get() else { return false };
        let row = caller.node.parse().ok().and_then(|node| manager.view().node(&node));
        let certified =
            caller.role == Role::Manager && self.tls.is_certified(caller) && !self.leads();
        let Some(place) = row.and_then(|row| Place::of(&row.labels)) else { return certified };
        let votes = |(id, _): &(u64, String)| manager.raft().voter_ids().any(|voter| voter == *id);
        place.role() == caller.role
            && (!place.leaves || place.manager.as_ref().is_some_and(votes))
            && (certified || place.pins.contains(&caller.pin))
    }

    /// Reports whether this manager leads, and a majority has confirmed that recently.
    pub(super) fn leads(&self) -> bool {
        let Some(manager) = self.manager.get() else { return false };
        let metrics = manager.raft().metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader == Some(metrics.id)
            && (metrics.membership_config.voter_ids().count() == 1
                || metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < ALONE))
    }

    pub(super) async fn connect(&self, member: &Member) -> io::Result<Connection> {
        let connection = self.tls.connect(&member.address, Some(&member.node)).await?;
        match &connection.peer {
            Some(peer) if self.knows(peer) => Ok(connection),
            _ => Err(io::Error::other("the manager's key is not the one that it joined with")),
        }
    }
}

impl Transport<Types> for Network {
    type Connection = Link;

    async fn connect(&self, _: &u64, member: &Member) -> io::Result<Link> {
        let connection = self.connect(member).await?;
        Ok(Link { member: member.clone(), connection, used: Instant::now() })
    }

    async fn call(&self, link: &mut Link, request: &[u8]) -> io::Result<Vec<u8>> {
        // The other manager may have been removed meanwhile, or be about to close the connection.
        let is_known = link.connection.peer.as_ref().is_some_and(|peer| self.knows(peer));
        if !is_known || link.used.elapsed() > IDLE / 2 {
            link.connection = self.connect(&link.member).await?;
        }
        link.used = Instant::now();
        link.connection.ask(&Ask::Raft(request)).await
    }
}
