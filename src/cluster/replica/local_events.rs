//! The events of an operator's orders that no command carries, so that only this node records them.

use super::{Replica, audit};
use crate::audit::{Action, Sink};
use crate::error::Result;

impl<L> Replica<L> {
    /// Records in this node's audit file that the operator `by` has given an order that hands out secrets or access, such as a
    /// backup or a join token. Call it before you carry that order out. `order` must hold no secret.
    ///
    /// The orders of the adapter for openraft 0.10 do this by themselves.
    ///
    /// # Errors
    ///
    /// Fails if the audit file cannot be written.
    ///
    /// # Examples
    ///
    /// ```
    /// # fn back_up<L>(replica: &nodeseal::cluster::Replica<L>) -> nodeseal::Result<()> {
    /// replica.record_order("alice", "backup /var/backups/m1")?;
    /// replica.backup("/var/backups/m1")?;
    /// # Ok(()) }
    /// ```
    pub fn record_order(&self, by: &str, order: &str) -> Result<()> {
        self.record_local(Action::OrderTaken, by, order.to_owned())
    }

    pub(super) fn record_local(&self, action: Action, by: &str, detail: String) -> Result<()> {
        let mut event = audit::event(&self.keyring, action);
        (event.by, event.detail) = (by.to_owned(), Some(detail));
        self.keyring.shared().with_room(|| self.audit.record(&event))
    }
}
