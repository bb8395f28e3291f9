//! A manager's answers to other nodes.

use std::sync::Arc;
use std::time::Duration;

use nodeseal::cluster::{Cluster, Request, TaskInfo, TaskState};
use nodeseal::grant::NodeProgress;
use nodeseal::id::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::{IDLE, Running};
use crate::authority::{self, Role, pin};
use crate::labels::{Place, Spec};
use crate::messages::{Answer, Ask, Joined, Noted, Work};
use crate::tls::{Caller, Connection, Papers};
use crate::{Result, wire};

/// Nodes that may join at a time.
pub(super) const STRANGERS: usize = 64;
/// The longest messages from a caller without a certificate, and from a worker, in bytes.
const FROM_STRANGER: usize = 4 << 10;
const FROM_WORKER: usize = 1 << 20;
/// The time after which a worker is notified that nothing has changed.
const WAIT: Duration = Duration::from_secs(1);

impl Running {
    /// Answers a node until it closes the connection.
    pub(super) async fn serve(self: Arc<Self>, stream: TcpStream) -> Result<()> {
        let mut connection = self.network.tls.accept(stream).await?;
        while let Some(peer) = connection.peer.as_ref().filter(|peer| self.network.knows(peer)) {
            let bytes = match peer.role {
                Role::Manager => timeout(IDLE, connection.receive()).await??,
                Role::Worker => connection.receive_up_to(FROM_WORKER).await?,
            };
            self.answer(&mut connection, wire::decode(bytes.expose())?).await?;
        }
        // It can only join, is a manager that is locked, or is a worker that has to learn of its removal.
        let max = if connection.peer.is_some() { FROM_WORKER } else { FROM_STRANGER };
        let _place = timeout(WAIT, self.strangers.acquire()).await??;
        let bytes = timeout(WAIT, connection.receive_up_to(max)).await??;
        self.answer(&mut connection, wire::decode(bytes.expose())?).await
    }

    async fn answer(&self, connection: &mut Connection, ask: Ask<'_>) -> Result<()> {
        if let Ask::Join { token, node, public_key, manager } = ask {
            let place = Place { pins: vec![pin(public_key)], leaves: false, manager };
            let admitted = self.admit(token, node, public_key, &place).await;
            let record = self.manager.view().lock_record().cloned();
            let record = record.filter(|_| place.role() == Role::Manager);
            let lock = record.map(|record| record.encode());
            let joined = admitted.map(|(cluster, papers)| Joined {
                cluster,
                papers,
                lock: lock.as_ref().map(|lock| lock.expose()),
            });
            let joined: Answer<_> = joined.map_err(|error| error.to_string());
            return Ok(connection.send(&joined).await?);
        }
        if let (Ask::Peers(message), None) = (&ask, &connection.peer) {
            return Ok(connection.send(&self.answer_peer(None, message).await?).await?);
        }
        // Checked for each message: nodes can be removed while they are connected.
        let caller = connection.peer.clone().filter(|caller| self.network.knows(caller));
        let Some(caller) = caller else {
            let asks = matches!(ask, Ask::Work { .. });
            if asks && self.is_removed(connection.peer.as_ref()).await? {
                connection.send(&Work::Removed).await?;
            }
            return Err("not a node of this cluster".into());
        };
        match (caller.role, ask) {
            (Role::Worker, Ask::Renew) => connection.send(&self.renew(&caller)).await?,
            (Role::Manager, Ask::Raft(request)) if self.has_joined(&caller) => {
                connection.send(&self.manager.answer(request).await).await?;
            }
            // It is being removed, or its key is not known. A write could undo its removal, or have its key pinned.
            (Role::Manager, Ask::Raft(request)) => {
                connection.send(&self.manager.answer_raft_only(request).await).await?;
            }
            // Its own key, not only one that some manager has certified, and known here: shares of others are
            // forgotten.
            (Role::Manager, Ask::Peers(message)) if self.has_joined(&caller) => {
                let answer = self.answer_peer(Some(&caller.node), message).await?;
                connection.send(&answer).await?;
            }
            (Role::Manager, Ask::Keys) => connection.send(&self.keys().await?).await?,
            (Role::Worker, Ask::Work { .. }) if !self.network.tls.is_certified(&caller) => {
                connection.send(&Work::Renew).await?;
            }
            (Role::Worker, Ask::Work { progress, tasks }) => {
                let (node, progress) = (caller.node.parse()?, NodeProgress::decode(progress)?);
                self.give_work(connection, &node, &progress, &tasks).await?;
            }
            (Role::Worker, Ask::Note { task, state }) => {
                connection.send(&self.note(&caller.node.parse()?, task, state).await).await?;
            }
            _ => return Err("the node may not ask this".into()),
        }
        Ok(())
    }

    /// Admits a caller with a valid join token to the cluster, as a node.
    async fn admit(
        &self,
        token: &str,
        node: &str,
        public_key: &[u8],
        place: &Place,
    ) -> Result<(String, Papers)> {
        let refused =
            "the join token is not valid, or no longer valid: get one with `swarm join-token`";
        // Before anything is written for a stranger.
        if !self.authority()?.admits(place.role(), token)? {
            return Err(refused.into());
        }
        let (view, id) = (self.current().await?, authority::check_name(node)?);
        // The token of a replaced authority is not valid, even if this manager does not know the new authority yet.
        let authority = self.newest_authority(&view)?;
        // Nor is that of an authority which is about to be replaced: an evicted manager could join again with it.
        let payload_key = view.payload_key().map_or(0, |key| key.version());
        if !authority.admits(place.role(), token)? || authority.payload_key()? < payload_key {
            return Err(refused.into());
        }
        match view.node(&id) {
            None => drop(self.propose("", Request::create_node(id, place.labels(), None)).await?),
            // The node did not get the answer, and asks again.
            Some(row) if Place::of(&row.labels).as_ref() == Some(place) => {}
            Some(_) => {
                let advice = "choose another name or, if that node is gone for good, run `node rm`";
                return Err(format!("there is a node of this name, {id}: {advice}").into());
            }
        }
        let papers = self.papers(node, place.role(), public_key)?;
        let cluster = self.keyring(|keyring| keyring.identity().cluster().to_owned()).await?;
        Ok((cluster, papers))
    }

    /// Reports whether a manager is known here, with its key.
    fn has_joined(&self, caller: &Caller) -> bool {
        let row = caller.node.parse().ok().and_then(|node| self.manager.view().node(&node));
        let place = row.and_then(|row| Place::of(&row.labels));
        place.is_some_and(|place| !place.leaves && place.pins.contains(&caller.pin))
    }

    /// Reports whether this is a worker that was removed. It may have been down, and still have its secrets.
    async fn is_removed(&self, peer: Option<&Caller>) -> Result<bool> {
        let worker = peer.filter(|peer| peer.role == Role::Worker);
        let Some(worker) = worker else { return Ok(false) };
        // Another worker may have its name by now.
        let place = self.current().await?.node(&worker.node.parse()?);
        let place = place.and_then(|row| Place::of(&row.labels));
        Ok(place.is_none_or(|place| place.leaves || !place.pins.contains(&worker.pin)))
    }

    pub(super) fn papers(&self, node: &str, role: Role, public_key: &[u8]) -> Result<Papers> {
        let authority = self.authority()?;
        let mut roots = authority.roots()?;
        if role == Role::Worker {
            // Managers also accept nodes that missed a change of the authority. Workers trust only its current key.
            roots.truncate(1);
        }
        let chain = authority.certify(node, role, public_key)?;
        Ok(Papers { chain, roots, fresh: authority.fresh()? })
    }

    fn renew(&self, caller: &Caller) -> Answer<Papers> {
        let papers = self.papers(&caller.node, caller.role, &caller.public_key);
        papers.map_err(|error| error.to_string())
    }

    /// Waits until what a worker is to have differs from what it has, and sends it the changes.
    async fn give_work(
        &self,
        connection: &mut Connection,
        node: &NodeId,
        progress: &NodeProgress,
        has: &[&str],
    ) -> Result<()> {
        let until = Instant::now() + WAIT;
        let mut changes = self.manager.raft().metrics();
        let tasks_of = |view: &Cluster| {
            let mut tasks = view.tasks_on(node);
            tasks.retain(|task| task.state.needs_secrets());
            tasks
        };
        let mut applied = None;
        let tasks = loop {
            changes.borrow_and_update();
            if !self.network.leads() {
                let leader =
                    changes.borrow_watched().current_leader.filter(|leader| *leader != self.id);
                let leader = leader.and_then(|leader| self.members().remove(&leader));
                let elsewhere = Work::Elsewhere(leader.map(|leader| leader.address));
                return Ok(connection.send(&elsewhere).await?);
            }
            let view = self.manager.view();
            // Heartbeats change the metrics, too.
            if applied.replace(view.applied()) != Some(view.applied()) {
                // Reads the tasks first: the assignment that is sent with them is then as new, or newer.
                let tasks = tasks_of(&view);
                let position = view.dispatch(node, progress)?.position();
                // Only now: a worker that cannot be served must not get tasks.
                self.lead.saw(node);
                let same = progress.seen == Some(position) && progress.holds;
                if !same || !tasks.iter().map(|task| task.id.as_str()).eq(has.iter().copied()) {
                    break tasks;
                }
            }
            // While a view is held, each change copies what it touches.
            drop(view);
            if !matches!(timeout_at(until, changes.changed()).await, Ok(Ok(()))) {
                // Payloads that were withheld may come now. After a loss, equal positions prove nothing.
                if progress.missing.is_empty() && !self.manager.view().needs_next_incarnation() {
                    return Ok(connection.send(&Work::Nothing).await?);
                }
                break tasks_of(&self.manager.view());
            }
        };
        let (assignment, _) = self.manager.dispatch(node.clone(), progress.clone()).await??;
        let view = self.manager.view();
        let command = |task: TaskInfo| {
            let service = view.service(&task.service)?;
            Some((task.id.to_string(), Spec::of(&service.labels).command))
        };
        let tasks = tasks.into_iter().filter_map(command).collect();
        let assignment = assignment.encode();
        Ok(connection.send(&Work::Assigned { assignment: assignment.expose(), tasks }).await?)
    }

    async fn note(&self, node: &NodeId, task: &str, state: Noted) -> Answer<()> {
        let noted = async {
            let task = task.parse()?;
            let state = match state {
                Noted::Running => TaskState::Running,
                Noted::Complete => TaskState::Complete,
                Noted::Failed => TaskState::Failed,
            };
            // It may have been removed or given up meanwhile.
            match self.current().await?.task(&task) {
                Some(known) if known.node.as_ref() == Some(node) && known.state < state => {
                    let update = Request::update_task(task, None, state);
                    self.propose(node.as_str(), update).await.map(drop)
                }
                _ => Ok(()),
            }
        };
        noted.await.map_err(|error: crate::Error| error.to_string())
    }
}
