//! Derives the extent of a leak, and the steps that contain it, from the audit files and the state.

use std::path::Path;

use super::Cluster;
use crate::audit_file::{AuditAnchor, AuditKey, FileSink};
use crate::error::{Misuse, Result};
use crate::id::{NodeId, SecretId, TaskId};
use crate::keyring::Keyring;
use crate::time::Time;

mod ledger;
mod locks;
mod methods;
mod plan;

use ledger::Ledger;
pub(super) use locks::lag_detail;

/// Something that leaked, for [`Replica::assess_leak`](super::Replica::assess_leak).
///
/// # Examples
///
/// ```
/// use nodeseal::cluster::Leak;
/// use nodeseal::id::NodeId;
///
/// let leak = Leak::Node(NodeId::new("w1")?);
/// # Ok::<(), nodeseal::Error>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Leak {
    /// The unlock key.
    UnlockKey,
    /// The recovery key, or enough of its shares.
    RecoveryKey,
    /// A copy of the key file.
    KeyFile,
    /// A copy of the disk.
    Disk,
    /// A backup file.
    Backup,
    /// A running node, including its memory. A manager that was since removed would be taken for a worker, so name the
    /// assessing node in its place.
    Node(NodeId),
}

/// One result of [`Replica::assess_leak`](super::Replica::assess_leak): part of the leak's extent, a step that contains
/// it, or a gap in the evidence. Take the steps in the order in which they are listed. Afterward, deliver the
/// changes to the nodes, remove the exposed versions so that no rollback returns to them, and make a new backup.
///
/// # Examples
///
/// ```
/// use nodeseal::cluster::LeakFinding;
///
/// fn is_certain(findings: &[LeakFinding]) -> bool {
///     !findings.iter().any(|finding| matches!(finding, LeakFinding::Unseen(_)))
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeakFinding {
    /// The copies and data that the leak opens, in words. Every assessment begins with this.
    Opens(String),
    /// The leaked keys open the copies of the disk that were made in this period.
    #[non_exhaustive]
    Period {
        /// The beginning, which is the Unix epoch if it is unknown.
        from: Time,
        /// A time by which the keys were replaced, or `None` if they are still in use.
        until: Option<Time>,
    },
    /// A version of a secret that may have been read.
    #[non_exhaustive]
    Secret {
        /// The secret, which may have been removed.
        id: SecretId,
        /// Its name, or its id if the name is not on record.
        name: String,
        /// The version's number.
        version: u64,
    },
    /// Step: lock the cluster.
    Lock,
    /// Step: replace the unlock key, and declare the leak. That also removes the recovery key, so enroll a new one afterward.
    DeclareLeak,
    /// Step: replace the payload key as exposed.
    ReplacePayloadKey,
    /// Step: remove the recovery key, which an earlier leak has left exposed. Enroll a new one afterward.
    ReplaceRecoveryKey,
    /// Step: confirm the pending unlock key.
    ConfirmUnlockKey,
    /// Step: change the unlock key once more and confirm it, because its card is in a log that the old keys open.
    RotateUnlockKey,
    /// Step: stop a task on the compromised node.
    StopTask(TaskId),
    /// Step: remove the compromised node.
    RemoveNode(NodeId),
    /// Step: give the secret of this name a new payload.
    RotateSecret(String),
    /// Step: move a service off the exposed version that it has pinned.
    #[non_exhaustive]
    Unpin {
        /// The service's name.
        service: String,
        /// The secret's name in the service's reference.
        secret: String,
    },
    /// Step: refresh the tasks of the service of this name, which still have an exposed version.
    RefreshTasks(String),
    /// Something that neither the audit files nor the state show, in words. The leak may be larger than reported.
    Unseen(String),
}

/// Assesses a leak with the audit file at `audit`, which must be read after `state` was.
pub(super) fn assess(
    leak: &Leak,
    at: Time,
    state: &Cluster,
    keyring: &Keyring,
    audit: &Path,
    (key, anchor): (AuditKey, Option<AuditAnchor>),
) -> Result<Vec<LeakFinding>> {
    let fs = keyring.shared().fs();
    let history = FileSink::events_on(&*fs, audit, &key, anchor.as_ref(), ledger::ACTIONS)?;
    let begun = history.begun.ok_or(Misuse::State("the audit file is empty"))?;
    let ledger = Ledger::of(history, begun, state, keyring);
    if at > Time::now() {
        return Err(Misuse::State("the time of the leak is in the future").into());
    }
    if at < begun && !ledger.has_lost_lines() && !ledger.is_misdated(at) {
        return Err(Misuse::State("the leak predates the audit file's first record").into());
    }
    let mut found = plan::of(&ledger, leak, at)?;
    found.extend(unseen(&ledger, audit).into_iter().map(LeakFinding::Unseen));
    Ok(found)
}

fn unseen(ledger: &Ledger<'_>, audit: &Path) -> Vec<String> {
    let mut unseen = Vec::new();
    if ledger.deleted > 0 {
        let name = audit.file_name().unwrap_or_default().display();
        unseen.push(format!("{name}.{} and all before it were deleted", ledger.deleted));
    }
    if let Some(restored) = ledger.restored {
        unseen.push(format!(
            "what was before {restored}, when the store was made from a backup: see the audit file of the other store"
        ));
    }
    if let Some(restarted) = ledger.restarted {
        unseen.push(format!(
            "what was before {restarted}, when the audit file was restarted: the earlier files may be forged"
        ));
    }
    if let Some((from, to)) = ledger.went_back {
        unseen.push(format!(
            "which changes came before the leak: the clock went back from {from} to {to}"
        ));
    }
    if let Some(upgraded) = ledger.upgraded {
        unseen.push(format!(
            "the copy that the upgrade at {upgraded} kept: until it was removed, it opened with the key of that time, \
             and had the secrets of that time"
        ));
    }
    if ledger.has_peers || ledger.locks.has_gap {
        let what = "commands that reached this node only in a snapshot, and when the other key files followed: assess \
             the leak on every manager";
        unseen.push(what.to_owned());
    }
    if ledger.record.version() > ledger.keys.kek_version {
        let what = "the last key change is unfinished, so the previous key still opens the store";
        unseen.push(what.to_owned());
    }
    // The keys of this node were examined directly.
    for lag in ledger.state.lagging_nodes().iter().filter(|lag| lag.node != *ledger.node) {
        unseen
            .push(format!("{} has not reported that it follows the last change of keys", lag.node));
    }
    unseen
}

#[cfg(test)]
mod tests;
