//! Serving other managers' requests.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use futures_util::stream::{FuturesUnordered, StreamExt};
use nodeseal::NodeDir;
use nodeseal::secret::SecretBytes;
use nodeseal_raft::address;
use nodeseal_raft::manager::Consensus;
use nodeseal_raft::membership::{About, Process};
use nodeseal_raft::peer_client::{PeerClient, PeerError};
use openraft::storage::RaftStateMachine;
use openraft::type_config::alias::LogIdOf;

use super::submit::Attempt;
use super::{ClusterTypes, Forward, Manager, Removal};
use crate::peer::{Answer, PeerHandler, PeerRequest, TOO_NEW};
use crate::{MemberError, Types, convert};

/// The time for which [`PeerRequest::About`] waits for its entry.
const APPLYING: Duration = Duration::from_secs(1);

impl<C: ClusterTypes, F: Forward<C> + Clone + 'static, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Lets the manager send and serve requests, and initializes the cluster of a founder.
    pub(super) async fn connected(
        mut self,
        client: Option<Arc<dyn PeerClient>>,
        dir: &NodeDir,
    ) -> io::Result<Self> {
        (self.peers.client, self.peers.dir) = (client, Some(dir.clone()));
        let (raft, stored) = (self.raft(), self.node_view().record().founds.as_ref());
        // openraft's metrics are empty until it has answered once.
        let is_initialized = raft.is_initialized().await.map_err(io::Error::other)?;
        if let Some(stored) = stored.filter(|_| !is_initialized) {
            let alone = BTreeMap::<C::NodeId, C::Node>::from([address::decode(stored)?]);
            raft.initialize(alone).await.map_err(io::Error::other)?;
        }
        Ok(self.with_handler())
    }

    pub(super) fn with_handler(mut self) -> Self {
        self.peers.handler = Some(Arc::new(self.clone()));
        self
    }
}

impl<C: ClusterTypes, F: Forward<C> + 'static, S: RaftStateMachine<C>> PeerHandler
    for Manager<C, F, S>
{
    fn serve(
        self: Arc<Self>,
        bytes: SecretBytes,
        former: Option<String>,
    ) -> BoxFuture<'static, io::Result<Vec<u8>>> {
        Box::pin(async move {
            let is_allowed = |request: &PeerRequest<C::NodeId>| {
                let is_own = |caller| matches!(request, PeerRequest::Remove { id, .. } if id.to_string() == caller);
                former.as_deref().is_none_or(is_own)
            };
            let answer = match postcard::take_from_bytes(bytes.expose()) {
                Ok((request, _)) if !is_allowed(&request) => {
                    return Err(PeerError::Removed.into());
                }
                Ok((request, rest)) => self.attend(request, rest).await?,
                Err(_) => Answer::Declined(TOO_NEW.to_owned()),
            };
            postcard::to_stdvec(&answer).map_err(io::Error::other)
        })
    }

    fn has_unstamped_member(self: Arc<Self>) -> BoxFuture<'static, bool> {
        // A hand-written network cannot tell.
        let Some(client) = self.peers.client.clone() else { return Box::pin(ready(true)) };
        let others = Vec::from_iter(
            self.others().into_iter().flat_map(|(id, node)| address::encode(id, node)),
        );
        Box::pin(async move {
            let probes = FuturesUnordered::from_iter(others.iter().map(|to| client.probe(to)));
            probes.any(|stamps| ready(matches!(stamps, Ok(false)))).await
        })
    }
}

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    async fn attend(&self, request: PeerRequest<C::NodeId>, rest: &[u8]) -> io::Result<Answer> {
        let declined = |error: io::Error| Answer::Declined(error.to_string());
        Ok(match request {
            PeerRequest::Write => {
                let command = self.shared.decode_own(rest).and_then(|it| self.shared.check_own(it));
                match command {
                    Ok(command) => match self.write_here(command, rest.len()).await? {
                        Attempt::Written(index, _) => Answer::Index(index),
                        Attempt::Not => Answer::Later,
                    },
                    Err(error) => declined(error),
                }
            }
            PeerRequest::About(index) => Answer::About(self.about(index).await?),
            PeerRequest::Identify => Answer::Process(self.process().await?),
            PeerRequest::Reach(member) => match self.client()?.probe(&member).await {
                Ok(_) => Answer::Done,
                Err(error) => declined(error.into()),
            },
            // A node's own removal would be sent on.
            PeerRequest::Remove { id, .. } if id == *self.raft().node_id() => {
                Answer::Declined("a node does not remove itself".to_owned())
            }
            PeerRequest::Remove { by, id } => {
                match self.remove(&by, id, Removal::default()).await {
                    Ok(_) => Answer::Done,
                    Err(MemberError::Refused(it)) if it.is_of_first_version() => {
                        Answer::Refused(it)
                    }
                    Err(MemberError::Refused(refusal)) => Answer::Declined(refusal.to_string()),
                    Err(MemberError::Unfinished(error)) => Answer::Declined(error.to_string()),
                }
            }
            PeerRequest::Status(index) => {
                Answer::Status(serde_json::to_string(&self.status(index).await)?)
            }
            PeerRequest::Provide(order) => {
                self.provide_here(order).await.map_or_else(declined, Answer::Provided)
            }
            PeerRequest::ReadIndex | PeerRequest::Change { .. } => {
                let has_begun = AtomicBool::new(false);
                match self.as_leader(&request, &has_begun).await? {
                    // The caller asks again after an error too, but does not take it for a request without effect.
                    Answer::Later if has_begun.into_inner() => {
                        return Err(io::Error::other("the node has lost the lead amid the change"));
                    }
                    answer => answer,
                }
            }
        })
    }

    pub(super) async fn process(&self) -> io::Result<Process> {
        // openraft's metrics may lag behind what the node has acknowledged.
        let last = self.raft().with_raft_state(|state| state.log_ids.last().cloned()).await;
        Ok(Process {
            instance: self.peers.instance,
            last: last.map_err(io::Error::other)?.as_ref().map(position::<C>).transpose()?,
            has_lost_entries: self.shared.engine().has_lost_entries(),
        })
    }

    async fn about(&self, index: Option<u64>) -> io::Result<About> {
        let applied =
            self.raft().wait(Some(APPLYING)).applied_index_at_least(index, "it is asked").await;
        // This waits for a write of the key file.
        let lock_version = self.run(|replica| replica.keyring().lock_record().version()).await?;
        Ok(About {
            name: self.keyring().identity().node_id().to_string(),
            lock_version,
            has_other_log: self.metrics().last_log_index.is_some()
                && self.node_view().clusters(&self.view()).is_empty(),
            has_applied: applied.is_ok_and(|now| now.running_state.is_ok()),
        })
    }
}

/// Returns an entry's term and index.
pub(super) fn position<C: Types>(id: &LogIdOf<C>) -> io::Result<(u64, u64)> {
    Ok((convert::leader::<C>(&id.leader_id)?.term, id.index))
}
