//! The operator's outstanding duties.

use core::fmt;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use super::{Cluster, Replica, audit};
use crate::cluster::notes::{Notes, unlock_cards};
use crate::cluster::{KeyReport, UnlockKeyTask};
use crate::id::NodeId;
use crate::key::Protection;
use crate::keyring::{Exposed, Keyring, Status};
use crate::store::{Change, Store};

/// A step that an operator has to take after a lock, a leak or a loss. [`Replica::duties`] lists them.
///
/// `Display` gives the operator's text, with the order that ends the duty. If your program has commands of its own, `{:#}` leaves
/// that order out.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
#[doc(alias = "pending action")]
pub enum Duty {
    /// The audit file lacks events. Reopen the replica, or [restart the file](Replica::restart_audit) if that fails.
    RepairAudit,
    /// Entries may have been lost. Repeat the revocations among them, then propose [`Cluster::next_incarnation`].
    BeginIncarnation,
    /// An unlock key that has leaked is in use again. Declare a leak, with a new key.
    DeclareLeak,
    /// Confirm the pending unlock key. Until then, the previous one opens every manager too.
    ConfirmUnlockKey,
    /// This manager has maintenance to do. One from a raft adapter's `open` or `open_with` does it by itself. Otherwise call `maintain`.
    Maintain,
    /// Replace an attachment or a slot of this manager's own.
    ///
    /// Data that an attachment encrypts is unreadable once that is replaced, so first rebuild it under another key.
    ///
    /// An old attachment, such as a TLS key, still works wherever it is trusted. Revoke it there and close its connections
    /// before the last change of the unlock key, or its thief can command the cluster and read the new keys. Nothing checks that.
    Replace(Exposed),
    /// Replace the cluster's recovery key, which is exposed and opens every manager. Remove it now, because that exposes
    /// the slots and attachments again. [`Duty::EnrollRecoveryKey`] then asks for a new one.
    ReplaceRecoveryKey,
    /// Change the unlock key. Those who could read a manager's log or key file can forge key files for this one.
    ///
    /// It also follows a change that began while a manager had not followed the previous one. That manager may store the new
    /// lock record under a DEK that an old key opens. Rotate once all managers have caught up.
    ChangeUnlockKey,
    /// These other managers are silent: they have not reported since the latest key change. One that runs does so within
    /// a minute, so start those that are down. After a leak, new secrets are sealed under the leaked payload key until then.
    ///
    /// If a manager is gone for good, remove it from the raft group, and [evict](crate::cluster::KeyIntent::evict) it. Two
    /// cases need no eviction:
    ///
    /// - The node never held the log, like a learner with a wrong address, or its disk was erased. Remove it from the raft
    ///   group, and propose [`Request::remove_node`](crate::cluster::Request::remove_node) with the name in this duty.
    /// - A new node has taken its name, under a new raft id. If the old disk may still be read, declare a leak.
    AwaitManagers(Vec<NodeId>),
    /// Give these nodes new node keys. Their cards have leaked, with which a relay can forge assignments.
    ReplaceNodeKeys(Vec<NodeId>),
    /// The cluster has had a recovery key, and has none, as after a leak or a restore under a new key.
    /// [Enroll](crate::cluster::KeyIntent::enroll_recovery) one, or [decline](crate::cluster::KeyIntent::decline_recovery).
    /// This duty is always the last.
    EnrollRecoveryKey,
    /// The audit file or its end mark was moved or emptied, so the next opening would fail. Move it back, or
    /// [restart the file](Replica::restart_audit).
    RestoreAudit,
    /// These other managers have followed the latest key change, but have duties of their own left. Do those. If one is gone
    /// for good, see [`Duty::AwaitManagers`].
    AwaitActions(Vec<NodeId>),
    /// Make this many bytes free on the disk of this directory, which holds the manager's log or its application's database.
    /// The manager needs them to rebuild the [rows](crate::keyring::RowKeys) after a leak, which it then does by itself. It keeps
    /// serving meanwhile. Only a raft adapter's `Manager::duties` lists it.
    MakeRoom(u64, PathBuf),
}

impl Duty {
    /// Returns the operator's order that ends this duty. It is public for the raft adapters.
    #[doc(hidden)]
    #[must_use]
    pub const fn order(&self) -> Option<&'static str> {
        Some(match self {
            Self::ConfirmUnlockKey => "confirm NEW_KEY",
            Self::ChangeUnlockKey => "rotate NEW_KEY",
            Self::BeginIncarnation => "next-incarnation",
            Self::DeclareLeak => "leak NEW_KEY",
            Self::ReplaceRecoveryKey => "drop-recovery KEY",
            Self::EnrollRecoveryKey => "enroll-recovery CARD KEY",
            _ => return None,
        })
    }

    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (text, nodes): (_, &[NodeId]) = match self {
            Self::RepairAudit => (
                "the audit file lacks events: restart the node, or start a new audit file if that fails",
                &[],
            ),
            Self::RestoreAudit => (
                "the audit file was moved or emptied, so the next start would fail: move it back, or stop the \
                 node and run `nodeseal audit restart` on its directory",
                &[],
            ),
            Self::BeginIncarnation => (
                "entries may have been lost: repeat their revocations, then begin the next incarnation",
                &[],
            ),
            Self::DeclareLeak => {
                ("a leaked unlock key is in use: declare a leak with a new key", &[])
            }
            Self::ConfirmUnlockKey => ("confirm the pending unlock key", &[]),
            Self::ReplaceRecoveryKey => ("remove the recovery key, which is exposed", &[]),
            Self::EnrollRecoveryKey => (
                "the cluster has had a recovery key, and has none: when no other action is pending, \
                 enroll a new one, or decline",
                &[],
            ),
            Self::Maintain => (
                "wait for this node's maintenance of its keys; if that lasts, the program is not running it",
                &[],
            ),
            Self::AwaitManagers(nodes) => (
                "these nodes have not reported since the latest key change, so start any that are down, \
                 and remove only one that is gone for good:",
                nodes,
            ),
            Self::AwaitActions(nodes) => (
                "these nodes have followed the key change, so do their own pending actions:",
                nodes,
            ),
            Self::ChangeUnlockKey => ("change the unlock key once more", &[]),
            Self::MakeRoom(bytes, dir) => {
                return write!(
                    f,
                    "the rebuild of the database waits for space: make {} MiB free on the disk of {dir:?}",
                    bytes.div_ceil(1 << 20)
                );
            }
            Self::Replace(Exposed::Attachment(name)) => {
                return write!(
                    f,
                    "the attachment {name} was exposed: if it encrypts data, first rebuild that data under \
                     another key, or it becomes unreadable; then let the program replace it, and \
                     before the last rotation of the unlock key, revoke the old one wherever it is trusted \
                     and close its connections"
                );
            }
            Self::Replace(exposed) => return write!(f, "the {exposed:#}"),
            Self::ReplaceNodeKeys(nodes) => ("replace the node keys whose cards leaked:", nodes),
        };
        f.write_str(text)?;
        nodes.iter().try_for_each(|node| write!(f, " {node}"))
    }
}

impl fmt::Display for Duty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.describe(f)?;
        let order = self.order().filter(|_| !f.alternate());
        order.iter().try_for_each(|order| write!(f, " [order: {order}]"))
    }
}

impl<L> Replica<L> {
    /// Returns what the operator still has to do, as far as this manager knows. `store` holds the log.
    ///
    /// Do the first, let the managers run their maintenance, and ask again: one duty can bring another. The work is
    /// done when the list is empty on every manager. A manager that joined from a snapshot after a leak does not know
    /// which node cards have leaked. Unlike a raft adapter's `Manager::duties`, this call does not know of a
    /// member that has never reported its keys.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::cluster::{Duty, Replica, Request};
    /// # use nodeseal::{Identity, Keyring, LockRecord, Protector, Store, UnlockKey, store::Options};
    /// # let dir = tempfile::tempdir()?;
    /// # let keyring = Keyring::create(dir.path(), &Identity::new("prod", "m1")?, Protector::none(), &[])?;
    /// # let store = Store::create(dir.path().join("log"), &keyring, Options::new("cluster"))?;
    /// # let replica = Replica::open(store, dir.path().join("audit.log"))?;
    /// # let first_lock = Request::set_lock(LockRecord::locked(1, &UnlockKey::generate()?));
    ///
    /// replica.propose("alice", first_lock)?.result?;
    /// assert_eq!(replica.duties(replica.store()), [Duty::Maintain]);
    /// replica.maintain()?;
    /// assert_eq!(replica.duties(replica.store()), [Duty::ChangeUnlockKey]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn duties(&self, store: &Store) -> Vec<Duty> {
        let repair = self.order().poisoned.then_some(Duty::RepairAudit);
        let restore = self.audit.is_displaced().then_some(Duty::RestoreAudit);
        repair.or(restore).into_iter().chain(self.view_with(store).duties(&self.keyring)).collect()
    }

    /// Returns a view that has the notes in `store`.
    pub(in crate::cluster) fn view_with(&self, store: &Store) -> Cluster {
        let mut cluster = self.cluster_mut();
        cluster.recall(store);
        cluster.clone()
    }

    /// Adds the notes that `store` lacks to `change`, and returns `true` if there are any.
    pub(super) fn save_notes(&self, store: &Store, change: &mut Change) -> bool {
        let new = self.view_with(store).notes.save(store, change);
        let is_lost = self.restarted.swap(false, Ordering::AcqRel);
        if is_lost {
            Notes::save_loss(store, change);
        }
        new || is_lost
    }
}

impl Cluster {
    /// Like [`Replica::duties`], for a state from [`Replica::read`] and the keys of its manager.
    #[must_use]
    pub fn duties(&self, keyring: &Keyring) -> Vec<Duty> {
        let (keys, me) = (keyring.status(), keyring.identity().node_id());
        let lock = self.keys.lock.as_deref();
        let is_locked = lock.is_some_and(|lock| lock.is_locked());
        // Without a lock everything is exposed, and so would any replacement be.
        let exposed = if is_locked { keys.exposed() } else { Vec::new() };
        let task = self.unlock_key_task();
        let is_pending = task == Some(UnlockKeyTask::Confirm);
        let newest = lock.and_then(|lock| unlock_cards(lock).pop());

        // The key file has followed a lost record with the version of this one.
        let held = keyring.lock_record();
        let conflicts = lock.is_some_and(|lock| {
            is_locked && lock.version() == held.version() && !lock.same_current(&held)
        });
        let is_followed = lock.is_none_or(|lock| lock.version() <= held.version());
        let is_exposed = is_followed && exposed.contains(&Exposed::UnlockKey);
        let is_stuck = !is_pending && (is_exposed || conflicts);

        let [silent, busy] = self.awaited(me, is_locked);
        let first = [
            (self.needs_next_incarnation(), Duty::BeginIncarnation),
            (newest.is_some_and(|card| self.has_leaked(card)), Duty::DeclareLeak),
            (is_pending, Duty::ConfirmUnlockKey),
        ];
        let maintain =
            [(!is_followed || !conflicts && self.needs_maintenance(me, &keys), Duty::Maintain)];
        let own = exposed.into_iter().filter(|exposed| match exposed {
            Exposed::Dek(_) | Exposed::UnlockKey | Exposed::Rows => false,
            Exposed::Attachment(_) => is_callers_attachment(exposed),
            Exposed::RecoveryKey => is_followed && !self.keys.recovery_exposed,
            Exposed::Passphrases(_) | Exposed::Provider(_) | Exposed::EarlierDeks => true,
        });
        // The removal of an exposed recovery key exposes slots and attachments again, so they follow it.
        let (before, after): (Vec<_>, _) =
            own.partition(|exposed| is_stuck || *exposed == Exposed::EarlierDeks);
        let replace = |own: Vec<_>| own.into_iter().map(|own| (true, Duty::Replace(own)));
        let recovery = [
            (is_stuck, Duty::ChangeUnlockKey),
            (self.keys.recovery_exposed, Duty::ReplaceRecoveryKey),
        ];
        let cards = self.leaked_cards();
        // These wait until this manager, like every other, is clean.
        let last = [
            (!is_stuck && task == Some(UnlockKeyTask::Change), Duty::ChangeUnlockKey),
            (!silent.is_empty(), Duty::AwaitManagers(silent)),
            (!busy.is_empty(), Duty::AwaitActions(busy)),
            (!cards.is_empty(), Duty::ReplaceNodeKeys(cards)),
            (self.lost_recovery_key().is_some(), Duty::EnrollRecoveryKey),
        ];
        let all = first
            .into_iter()
            .chain(maintain)
            .chain(replace(before))
            .chain(recovery)
            .chain(replace(after))
            .chain(last);
        all.filter_map(|(is_due, duty)| is_due.then_some(duty)).collect()
    }

    /// Returns the other managers that are silent, and those that lag for another reason than the cluster's recovery key.
    fn awaited(&self, me: &NodeId, is_locked: bool) -> [Vec<NodeId>; 2] {
        let wanted = self.keys.lock.as_ref().map_or(0, |lock| lock.version());
        let [mut silent, mut busy] = [Vec::new(), Vec::new()];
        for node in self.nodes.values().filter(|node| node.id != *me) {
            let Some(keys) = node.keys else { continue };
            if keys.kek_version < wanted {
                silent.push(node.id.clone());
            } else if is_locked && (!keys.locked || keys.exposed && !self.keys.recovery_exposed) {
                busy.push(node.id.clone());
            }
        }
        [silent, busy]
    }

    /// Returns `true` if a leak was declared, and a key that it has exposed is still in use. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    #[must_use]
    pub fn has_open_leak(&self) -> bool {
        let lock = self.keys.lock.as_ref().filter(|lock| lock.is_locked());
        let leaked = lock.map_or(0, |lock| lock.leaked());
        let mut reports = self.nodes.values().filter_map(|node| node.keys);
        leaked > 0
            && (self.keys.lock_exposed
                || self.keys.recovery_exposed
                || self.payload_keys().iter().any(|key| key.exposed)
                || !self.leaked_cards().is_empty()
                || reports.any(|keys| keys.exposed || keys.kek_version < leaked))
    }

    fn needs_maintenance(&self, me: &NodeId, keys: &Status) -> bool {
        let report = KeyReport::from(keys);
        let is_reported = |known| KeyReport { epoch: report.epoch, ..known } == report;
        let audit_key = Exposed::Attachment(audit::KEY.to_owned());
        keys.deks.len() > 1
            || keys.rows_exposed
            || keys.protection != Protection::Clear && keys.exposed().contains(&audit_key)
            || self.nodes.get(me).is_some_and(|me| !me.keys.is_some_and(is_reported))
            || self.payload_key_is_due()
            || self.keys.payload.len() != 1
    }
}

/// Returns `true` for an attachment that the maintenance does not replace.
fn is_callers_attachment(exposed: &Exposed) -> bool {
    matches!(exposed, Exposed::Attachment(name) if name != audit::KEY)
}
