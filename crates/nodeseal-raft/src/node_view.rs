//! A running node's view of its place. It is public for the adapters.

use std::io;
use std::sync::{Arc, OnceLock, Weak};

use nodeseal::Store;
use nodeseal::cluster::{Cluster, Engine, Replica, Request};
use nodeseal::id::NodeId;

use crate::io_error;
use crate::node_record::NodeRecord;

/// The node's [`NodeRecord`] as it was at the start, and the applied state, which overrules that. It keeps no file open.
#[derive(Debug, Clone, Default)]
pub struct NodeView {
    replica: Weak<Replica<Engine>>,
    record: Arc<NodeRecord>,
    /// The raft id of a node that keeps the cluster's roster.
    id: Arc<OnceLock<String>>,
}

impl NodeView {
    pub(crate) fn new(replica: Weak<Replica<Engine>>, record: NodeRecord) -> Self {
        Self { replica, record: Arc::new(record), id: Arc::default() }
    }

    /// Returns the record that the store had at the start.
    #[must_use]
    pub fn record(&self) -> &NodeRecord {
        &self.record
    }

    /// Makes the maintenance record the cluster's id, and this node's. An engine that never calls this records neither.
    pub fn begin(&self, id: String) {
        self.id.get_or_init(|| id);
    }

    /// Returns the raft id from [`NodeView::begin`].
    #[must_use]
    pub fn id(&self) -> Option<&str> {
        self.id.get().map(String::as_str)
    }

    /// Returns the applied state, which is empty once the node has stopped.
    #[must_use]
    pub fn view(&self) -> Cluster {
        self.replica.upgrade().map(|it| it.view()).unwrap_or_default()
    }

    /// Returns the ids of this node's cluster, if it knows any. `view` comes from [`NodeView::view`].
    #[must_use]
    pub fn clusters(&self, view: &Cluster) -> Vec<String> {
        let applied = Vec::from_iter(view.ids().map(str::to_owned));
        if applied.is_empty() { self.record.clusters.clone() } else { applied }
    }

    /// Returns the request for the cluster's id or for this node's, if one is due. It does not look at other nodes.
    pub(crate) fn due(&self, name: &NodeId, leads: bool) -> io::Result<Option<Request>> {
        let (Some(id), view) = (self.id(), self.view()) else { return Ok(None) };
        if leads && view.ids().next().is_none() {
            let drawn = self.record.clusters.first().cloned().map_or_else(Cluster::new_id, Ok);
            return Ok(Some(Cluster::record_id(&drawn.map_err(io_error)?)));
        }
        let is_due = Cluster::can_record(id) && !view.has_used(id);
        Ok(is_due.then(|| Cluster::record_member(id, Some(name.as_str()))))
    }

    /// Binds the store once the cluster has recorded this node, so that a wrong id at the first start binds nothing.
    pub(crate) fn save(&self, store: &Store) -> nodeseal::Result<()> {
        let (view, name) = (self.view(), store.keyring().identity().node_id());
        let Some(id) = self.id().filter(|id| view.name_of(id) == Some(name.as_str())) else {
            return Ok(());
        };
        let (id, clusters) = (Some(id.to_owned()), self.clusters(&view));
        let record = NodeRecord { id, clusters, founds: None, has_begun: true };
        if NodeRecord::of(store).is_ok_and(|saved| saved == record) {
            Ok(())
        } else {
            record.save(store)
        }
    }
}
