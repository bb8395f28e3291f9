//! The rule that a node takes no request of another cluster, and that no member is refused.

use node::Id;
use nodeseal::Alert;

use crate::cluster::{self, EMPTIED};
use crate::report::count;
use crate::settings::settings;

/// The place of a reply's kind, after its version and its id, and the kind of a refusal.
const KIND: usize = 9;
const FAILED: u8 = 0;

/// Judges the reply to a request that has reached the other cluster.
pub fn misdelivered(from: Id, to: Id, reply: &[u8]) {
    ensure!(reply[KIND] == FAILED, Apart, "m{to} has taken a request of m{from}");
    count("misdelivered requests refused");
}

/// Judges the alert of a node that has refused a request.
pub fn refused(id: Id, alert: &Alert) {
    let has_met_strangers =
        settings().has_strangers && !alert.to_string().contains("has held the log");
    ensure!(id > EMPTIED || has_met_strangers, Apart, "m{id} refuses a member: {alert}");
}

/// Judges a node that has run with an empty directory under a member's raft id.
pub fn emptied(id: Id) {
    let status = cluster::running(id).map(|node| node.manager.status());
    let Some(status) = status else { return };
    ensure!(status.members.len() <= 1, Apart, "m{id} has taken the log of its old cluster");
    count("emptied directories refused");
}
