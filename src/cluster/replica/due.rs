//! The requests that a manager makes by itself: to join, to report its keys, and to keep the payloads under a
//! key that was never exposed.

use super::Replica;
use crate::cluster::keys::MAX_KEYS;
use crate::cluster::rotation::reseal_after;
use crate::cluster::{Cluster, KeyReport, Request, Unopened};
use crate::error::Result;
use crate::time::Time;

impl<L> Replica<L> {
    /// Returns the next request that the cluster needs from this manager, or `None` if nothing is left to do.
    ///
    /// Also returns the payloads that could not be opened for re-sealing. `leads` is `true` if this node is the raft
    /// leader.
    ///
    /// Propose the request, wait until this replica has applied it, and call this again. A refusal means that another
    /// manager's request came first. [`Replica::maintain`] and [`Replica::maintain_with`] do that. The requests are:
    ///
    /// 1. This node joins the cluster. A removed node rejoins after a restart, so remove it from the raft group first.
    /// 2. The cluster adopts the key file's lock record if that is newer, and gets its first payload key.
    /// 3. This node reports its keys.
    /// 4. The leader replaces an exposed payload key once all managers are locked.
    /// 5. The leader re-seals all payloads under the current payload key. Each opening is first recorded in the audit
    ///    file.
    ///
    /// The replica must have applied everything that was committed when it was opened.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Random`](crate::Error::Random) if the system's random number generator fails, and a lock
    /// record's own errors.
    pub fn due(&self, leads: bool) -> Result<(Option<Request>, Vec<Unopened>)> {
        let view = self.view();
        let own = match self.to_join(&view)? {
            None => self.to_report(&view),
            request => request,
        };
        if own.is_some() || !leads {
            return Ok((own, Vec::new()));
        }
        // Re-sealing makes room for the key.
        if view.payload_key_is_due() && view.payload_keys().len() < MAX_KEYS {
            return Ok((Some(view.new_payload_key(true)?), Vec::new()));
        }
        view.reseal(Time::now(), self.keyring.identity().node(), &*self.audit)
    }

    /// Returns the next re-sealing request after `last`, without waiting for `last` to be applied.
    ///
    /// `last` comes from [`Replica::due`] or from this method. This lets the leader seal one batch while another is
    /// being committed. Call [`Replica::due`] once this returns `None`.
    ///
    /// # Errors
    ///
    /// Fails like [`Replica::due`].
    pub fn due_after(&self, last: &Request) -> Result<Option<Request>> {
        let Request::Reseal { payloads } = last else { return Ok(None) };
        let by = self.keyring.identity().node();
        let next = reseal_after(|| self.view(), payloads.last(), Time::now(), by, &*self.audit);
        Ok(next?.0)
    }

    /// Returns the next request that joins this node as a manager or initializes a new cluster. Each step runs once.
    pub(super) fn to_join(&self, view: &Cluster) -> Result<Option<Request>> {
        let node = self.keyring.identity().node_id();
        let known = view.node(node);
        let mut order = self.order();
        // A later removal of the node is deliberate, so do not rejoin.
        order.joined |= known.is_some();
        if !order.joined {
            return Ok(Some(Request::JoinNode { node: node.clone() }));
        }
        drop(order);
        if known.is_some_and(|node| node.keys.is_none()) {
            return Ok(self.to_report(view));
        }
        if let Some(request) = self.to_adopt_lock()? {
            return Ok(Some(request));
        }
        let begun = view.payload_key().is_some();
        (!begun).then(|| view.new_payload_key(false)).transpose()
    }

    /// Returns a request to adopt the key file's lock record if that is newer, as in a new cluster or after an accepted
    /// data loss. Otherwise the key file would ignore or refuse the cluster's next record.
    fn to_adopt_lock(&self) -> Result<Option<Request>> {
        // In this order: against an older view, a record that the key file has just followed would look lost.
        let (held, view) = (self.keyring.lock_record(), self.view());
        view.is_behind(&held).then(|| view.adoption(held)).transpose()
    }

    /// Returns a request that reports this node's keys, unless the cluster's copy is current.
    fn to_report(&self, view: &Cluster) -> Option<Request> {
        let node = self.keyring.identity().node_id();
        let known = view.node(node)?.keys;
        let mut report = KeyReport::from(&self.keyring.status());
        // Only the operator knows which of the two keys they still have, so the node lags until they change it.
        if self.order().conflicting == Some(report.kek_version) {
            report.kek_version = report.kek_version.saturating_sub(1);
        }
        // Ignore the epoch, which changes with every write of the key file.
        let same = known.is_some_and(|keys| KeyReport { epoch: report.epoch, ..keys } == report);
        (!same).then(|| Request::ReportKeys { node: node.clone(), report })
    }
}
