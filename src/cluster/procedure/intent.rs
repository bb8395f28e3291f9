//! The changes of the keys that an operator can ask for.

use core::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::guard::{current, pending, recovery};
use super::refusal::KeyRefusal;
use crate::cluster::PayloadKey;
use crate::cluster::notes::Fingerprint;
use crate::crypto::verdict;
use crate::error::Result;
use crate::id::NodeId;
use crate::key::{Card, Credential, CredentialRef, LockRecord, RecoveryCard, UnlockKey};
use crate::keyring::SlotStatus;

/// A change of the cluster's keys. [`Replica::change_keys`](crate::cluster::Replica::change_keys) makes it, and so does
/// [`Replica::next_step`](crate::cluster::Replica::next_step) behind a raft engine.
///
/// An intent names a result. Repeating it with the same keys resumes an interrupted change, and changes nothing after a
/// complete one. Generate a new unlock key for each change, and have the operator save it first.
/// The last 64 keys that the cluster has retired are refused.
///
/// Another change may follow before this one has finished. This one then succeeds if its key is still current or
/// pending, and ends with [`KeyRefusal::Superseded`] if another key has replaced it. Only the same value or a clone
/// can tell, so after a restart, check the lock record before you repeat a change that others may have overtaken.
///
/// A change that takes a key away demands `held`, a key that the operator has presented, and is refused unless that one
/// stays. A passphrase does not count, because it opens only one node.
///
/// # Examples
///
/// See [`Replica::change_keys`](crate::cluster::Replica::change_keys).
#[derive(Clone)]
#[must_use = "an intent changes nothing until a replica carries it out"]
pub struct KeyIntent(Arc<Goal>);

type Slots = dyn Fn(&SlotStatus) -> bool + Send + Sync;

pub(super) enum Goal {
    Lock(NewKey),
    Unlock,
    Rotate { new: NewKey, replaces: bool },
    Confirm(NewKey),
    Withdraw(Held),
    Leak { new: NewKey, slots: Option<Box<Slots>> },
    EnrollRecovery { card: RecoveryCard, held: Held },
    DropRecovery(Held),
    DeclineRecovery,
    // The state shows by `payload_key` that this eviction has replaced the previous one.
    Evict { node: NodeId, is_member: bool, new: Option<NewKey>, payload_key: PayloadKey },
}

impl Goal {
    /// Returns the unlock key that the change brings or confirms.
    pub(super) const fn new_key(&self) -> Option<&NewKey> {
        match self {
            Self::Lock(new) | Self::Confirm(new) => Some(new),
            Self::Rotate { new, .. } | Self::Leak { new, .. } => Some(new),
            Self::Evict { new, .. } => new.as_ref(),
            Self::Unlock | Self::Withdraw(_) | Self::DeclineRecovery => None,
            Self::EnrollRecovery { .. } | Self::DropRecovery(_) => None,
        }
    }
}

impl KeyIntent {
    /// Locks a cluster that is not locked.
    pub fn lock(new: &UnlockKey) -> Self {
        Self::of(Goal::Lock(NewKey::of(new)))
    }

    /// Turns the lock off, and removes the recovery key. Anyone who can read a manager's disk then has every secret.
    ///
    /// It is refused with [`KeyRefusal::MustStayLocked`] on a node whose [`NodeDir`](crate::NodeDir) demands a lock, as it
    /// does by default.
    pub fn remove_lock() -> Self {
        Self::of(Goal::Unlock)
    }

    /// Adds a pending unlock key. Both keys open the managers until it is [confirmed](Self::confirm) or
    /// [withdrawn](Self::withdraw). This is refused while another key is pending.
    pub fn rotate(new: &UnlockKey) -> Self {
        Self::of(Goal::Rotate { new: NewKey::of(new), replaces: false })
    }

    /// Like [`KeyIntent::rotate`], but replaces a key that is pending.
    pub fn replace_pending(new: &UnlockKey) -> Self {
        Self::of(Goal::Rotate { new: NewKey::of(new), replaces: true })
    }

    /// Makes the pending unlock key the only one, for an operator who has typed it.
    pub fn confirm(typed: &UnlockKey) -> Self {
        Self::of(Goal::Confirm(NewKey::of(typed)))
    }

    /// Drops the pending unlock key. `held` is the current unlock key or the recovery key.
    pub fn withdraw(held: &dyn Credential) -> Self {
        Self::of(Goal::Withdraw(Held::of(held)))
    }

    /// Declares a leak, and makes `new` the cluster's only key at once: a pending key and the recovery key are removed. Every
    /// manager replaces its DEK, and the payload key follows when all of them have.
    ///
    /// This node's passphrases and providers stay, and open the new keys. If the attacker could have added one, use
    /// [`KeyIntent::slot_leak`].
    ///
    /// The cluster's current key gets [`KeyRefusal::KeyInUse`], and changes nothing. The exception is a repetition: a leak
    /// with that key is the last change of the keys. **A repetition declares nothing new**, so a further leak needs another key.
    /// After any later change, only this value or a clone can be repeated.
    pub fn leak(new: &UnlockKey) -> Self {
        Self::of(Goal::Leak { new: NewKey::of(new), slots: None })
    }

    /// Like [`KeyIntent::leak`], for a leaked passphrase, provider or recovery key of this node. The slots that `which`
    /// selects are [removed](crate::Keyring::remove_slots) first, so that they never open the new keys.
    ///
    /// If other managers have slots for the same secret, remove those beforehand. If the leak was already declared with
    /// `new` and a selected slot is left, this ends with [`KeyRefusal::KeyInUse`]: repeat it with another key.
    pub fn slot_leak(
        new: &UnlockKey,
        which: impl Fn(&SlotStatus) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self::of(Goal::Leak { new: NewKey::of(new), slots: Some(Box::new(which)) })
    }

    /// Enrolls a recovery key. `held` is the current or the pending unlock key. While another key is enrolled and not
    /// exposed, this is refused with [`KeyRefusal::HasRecoveryKey`].
    ///
    /// The key is enrolled only while no manager uses an exposed DEK or attachment, so repeat this after
    /// [`KeyRefusal::Lagging`]. An exposed recovery key is removed first, and every manager must then follow that too.
    /// [`Duty::EnrollRecoveryKey`] is listed in between.
    ///
    /// [`Duty::EnrollRecoveryKey`]: crate::cluster::Duty::EnrollRecoveryKey
    pub fn enroll_recovery(card: &RecoveryCard, held: &dyn Credential) -> Self {
        Self::of(Goal::EnrollRecovery { card: card.clone(), held: Held::of(held) })
    }

    /// Removes the recovery key. `held` is the current or the pending unlock key.
    ///
    /// A duty then asks for a new one, until you [enroll](Self::enroll_recovery) or [decline](Self::decline_recovery) it.
    pub fn drop_recovery(held: &dyn Credential) -> Self {
        Self::of(Goal::DropRecovery(Held::of(held)))
    }

    /// Ends [`Duty::EnrollRecoveryKey`](crate::cluster::Duty::EnrollRecoveryKey) without a new recovery key. **If the unlock
    /// key is then lost, so is the data.** The duty returns if a later recovery key is lost. Without the duty, this changes
    /// nothing.
    pub fn decline_recovery() -> Self {
        Self::of(Goal::DeclineRecovery)
    }

    /// Removes a manager with its tasks, and replaces the keys that it knew: declares a [leak](Self::leak) with `new`,
    /// and adds a payload key. `new` is `None` if the cluster is not locked.
    ///
    /// `group` lists the nodes that the raft engine replicates to, learners included. The eviction is refused until
    /// `node` has left it. With a raft adapter's `WithKeys`, it can stay empty, because the manager checks the group itself.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Random`](crate::Error::Random) if the system's random number generator fails.
    pub fn evict(node: &NodeId, new: Option<&UnlockKey>, group: &[NodeId]) -> Result<Self> {
        Ok(Self::of(Goal::Evict {
            node: node.clone(),
            is_member: group.contains(node),
            new: new.map(NewKey::of),
            payload_key: PayloadKey::generate(0)?,
        }))
    }

    /// Returns the node of an eviction, which `nodeseal-raft` compares with the engine's members.
    #[doc(hidden)]
    #[must_use]
    pub fn evicted(&self) -> Option<&NodeId> {
        if let Goal::Evict { node, .. } = self.goal() { Some(node) } else { None }
    }

    fn of(goal: Goal) -> Self {
        Self(Arc::new(goal))
    }

    pub(super) fn goal(&self) -> &Goal {
        &self.0
    }

    /// Returns the unlock key that the change brings or confirms.
    pub(in crate::cluster) fn new_key(&self) -> Option<UnlockKey> {
        self.goal().new_key().map(|new| UnlockKey::from_key(new.key.secret().duplicate()))
    }

    /// Returns the selection of this node's slots that must go before the first request.
    pub(in crate::cluster) fn leaked_slots(&self) -> Option<&Slots> {
        match self.goal() {
            Goal::Leak { slots, .. } => slots.as_deref(),
            _ => None,
        }
    }
}

impl fmt::Debug for KeyIntent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let goal = match self.goal() {
            Goal::Lock(_) => "lock",
            Goal::Unlock => "unlock",
            Goal::Rotate { .. } => "rotate",
            Goal::Confirm(_) => "confirm",
            Goal::Withdraw(_) => "withdraw",
            Goal::Leak { .. } => "leak",
            Goal::EnrollRecovery { .. } => "enroll recovery",
            Goal::DropRecovery(_) => "drop recovery",
            Goal::DeclineRecovery => "decline recovery",
            Goal::Evict { .. } => "evict",
        };
        write!(f, "KeyIntent({goal})")
    }
}

/// An unlock key with its card, which is slow to derive.
pub(super) struct NewKey {
    pub(super) key: UnlockKey,
    pub(super) card: Card,
    proposed: Mutex<Option<Proposed>>,
}

/// A lock record that a change has proposed.
#[derive(Clone, Copy)]
pub(super) struct Proposed {
    pub(super) version: u64,
    /// The version of its last leak.
    pub(super) leaked: u64,
    pub(super) record: Fingerprint,
}

impl NewKey {
    fn of(key: &UnlockKey) -> Self {
        let card = Card::of_unlock_key(key.secret());
        Self {
            key: UnlockKey::from_key(key.secret().duplicate()),
            card,
            proposed: Mutex::default(),
        }
    }

    /// Returns the lock record that the change has last proposed for this key.
    pub(super) fn proposed(&self) -> MutexGuard<'_, Option<Proposed>> {
        self.proposed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is(&self, card: Option<&Card>) -> bool {
        card.is_some_and(|card| verdict::public(card.same(&self.card)))
    }
}

/// The card of a key that the operator has presented. A passphrase has none.
pub(super) struct Held(Option<Card>);

impl Held {
    fn of(held: &dyn Credential) -> Self {
        Self(match held.secret() {
            CredentialRef::UnlockKey(key) => Some(Card::of_unlock_key(key.secret())),
            CredentialRef::RecoveryKey(key) => Some(Card::of_recovery_key(key.secret())),
            CredentialRef::Passphrase(_) => None,
        })
    }

    /// Refuses unless this is one of the keys of `record` that a change keeps.
    pub(super) fn is_among(
        &self,
        record: &LockRecord,
        kept: [Option<&Card>; 2],
    ) -> Result<(), KeyRefusal> {
        let is = |card: Option<&Card>| {
            card.zip(self.0.as_ref()).is_some_and(|(card, held)| verdict::public(card.same(held)))
        };
        if kept.into_iter().any(is) {
            Ok(())
        } else if [current(record), pending(record), recovery(record)].into_iter().any(is) {
            Err(KeyRefusal::Strands)
        } else {
            Err(KeyRefusal::WrongKey)
        }
    }
}
