//! The requests that a manager makes by itself: to join, to report its keys, and to keep the payloads under a
//! key that was never exposed.

use std::sync::Arc;

use super::Replica;
use crate::cluster::rotation::reseal_after;
use crate::cluster::{Cluster, KeyReport, Request, Unopened};
use crate::error::Result;
use crate::grant::Time;

impl<L> Replica<L> {
    /// Returns the next request that the cluster needs from this manager, and the payloads that could not be
    /// sealed again because they do not open. Without a request nothing is left to do. `leads` says whether the
    /// raft engine leads on this node.
    ///
    /// Behind a raft engine: propose it, wait until this replica has applied it, and call this again. A request
    /// that is refused was overtaken by another manager's. [`Replica::open`] and [`Replica::maintain`] propose the
    /// same ones.
    ///
    /// 1. This node becomes a node of the cluster. One that was removed does so again after a restart: take it out
    ///    of the raft group first.
    /// 2. The cluster gets the lock record of the key file if that is newer, and its first payload key.
    /// 3. It learns which keys this node is on.
    /// 4. The leader replaces an exposed payload key once all managers are locked.
    /// 5. The leader seals all payloads again under the current payload key. Each opening is in the audit file before
    ///    it happens.
    ///
    /// The replica must have applied everything that was committed when it was opened.
    ///
    /// # Errors
    ///
    /// [`Error::Random`](crate::Error::Random) if the system's generator fails, and a lock record's own errors.
    pub fn due(&self, leads: bool) -> Result<(Option<Request>, Vec<Unopened>)> {
        let view = self.view();
        let own = match self.to_join(&view)? {
            None => self.to_report(&view),
            request => request,
        };
        if own.is_some() || !leads {
            return Ok((own, Vec::new()));
        }
        if view.payload_key_is_due() {
            return Ok((Some(view.new_payload_key(true)?), Vec::new()));
        }
        view.reseal(Time::now(), self.keyring.identity().node(), &*self.audit)
    }

    /// Returns the request that follows `last`, which [`Replica::due`] or this call returned, although it has not been
    /// applied yet: the next payloads that are to be sealed again. So the leader can seal some while others are being
    /// committed. Ask [`Replica::due`] once there are none.
    ///
    /// # Errors
    ///
    /// Like [`Replica::due`].
    pub fn due_after(&self, last: &Request) -> Result<Option<Request>> {
        let Request::Reseal { payloads } = last else { return Ok(None) };
        let by = self.keyring.identity().node();
        let next = reseal_after(|| self.view(), payloads.last(), Time::now(), by, &*self.audit);
        Ok(next?.0)
    }

    /// Makes this node a manager of the cluster, and begins the cluster if it is new. Each step is done once.
    pub(super) fn to_join(&self, view: &Cluster) -> Result<Option<Request>> {
        let node = self.keyring.identity().node_id();
        let known = view.node(node);
        let mut order = self.order();
        // Whoever removes the node later means it.
        order.joined |= known.is_some();
        if !order.joined {
            return Ok(Some(Request::JoinNode { node: node.clone() }));
        }
        drop(order);
        if known.is_some_and(|node| node.keys.is_none()) {
            return Ok(self.to_report(view));
        }
        if let Some(request) = self.to_adopt_lock(view)? {
            return Ok(Some(request));
        }
        let begun = view.payload_key().is_some();
        (!begun).then(|| view.new_payload_key(false)).transpose()
    }

    /// Gives the cluster the lock record of the key file if that is newer: in a new cluster, and after a loss
    /// that an operator accepted. The key file would ignore the cluster's next record, or refuse it.
    fn to_adopt_lock(&self, view: &Cluster) -> Result<Option<Request>> {
        let held = self.keyring.lock_record();
        let known = view.lock_record().map(|record| (record.version(), record.leaked()));
        let (version, leaked) = known.unwrap_or_default();
        if held.version() <= version && (known.is_some() || !held.is_locked()) {
            return Ok(None);
        }
        // The cluster takes no leak but a new one: a lost one is declared again.
        let record = if held.leaked() == leaked { held } else { held.renewed()?.with_leak() };
        Ok(Some(Request::SetLock { record: Arc::new(record), rotation: false }))
    }

    /// Tells the cluster of this node's keys, if it does not know.
    fn to_report(&self, view: &Cluster) -> Option<Request> {
        let node = self.keyring.identity().node_id();
        let known = view.node(node)?.keys;
        let report = KeyReport::from(&self.keyring.status());
        // Every write of the key file has another epoch.
        let same = known.is_some_and(|keys| KeyReport { epoch: report.epoch, ..keys } == report);
        (!same).then(|| Request::ReportKeys { node: node.clone(), report })
    }
}
