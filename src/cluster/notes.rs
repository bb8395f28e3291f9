//! A node's notes beside the replicated state: leaked keys, and a loss of entries.
//!
//! [`Cluster::apply`] neither reads nor writes the notes, and [`Cluster::encode`] omits them, so every release builds
//! the same state from a log. They are derived from the changes that a node sees, and kept in its store's metadata.
//! Merging them is idempotent, so a replay may derive them again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Cluster, Command, Outcome};
use crate::audit::Event;
use crate::crypto::sha256;
use crate::grant::{Incarnation, NodeCard};
use crate::id::NodeId;
use crate::key::{Card, LockRecord, LockSetting};
use crate::store::loss::LastLoss;
use crate::store::{Change, Store};

/// The names in the store's metadata.
const KEYS: &str = "leaked-unlock-keys";
const CARDS: &str = "leaked-node-cards";
const LOSS: &str = "loss";
pub(super) const ANCESTORS: &str = "restored-managers";
const MAX_KEYS: usize = 64;
const MAX_LOSSES: usize = 16;
/// As many as fit in an attachment of a backup's key file.
const MAX_CARDS: usize = 8192;

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Notes {
    keys: Newest<MAX_KEYS>,
    cards: Newest<MAX_CARDS>,
    /// The lock records that the state has had. They are not saved.
    records: Newest<MAX_KEYS>,
    /// For each loss of entries, the first index that may have been used twice.
    lost: BTreeSet<u64>,
    /// The current incarnation began at this index or later.
    begun: u64,
    /// The index of the last command that replaced an unlock key or dropped a payload key.
    pub(super) retired: u64,
    /// The index of the last command that added a payload key.
    pub(super) keyed: u64,
    /// The version of the last lock record that declared a leak and removed a recovery key. It is not saved.
    pub(super) recovery_dropped: u64,
    pub(super) last_loss: LastLoss,
    /// The times at which the managers of the restored backup had joined, by which their other backups are known.
    pub(super) ancestors: Vec<u64>,
    /// The state was salvaged, and lacks entries below its index.
    pub(super) is_partial: bool,
}

/// The newest `MAX` fingerprints, each with the version of the lock record that added it.
#[derive(Clone, Default, PartialEq, Eq)]
struct Newest<const MAX: usize>(BTreeMap<Fingerprint, u32>);

/// A collision only makes an operator replace a good key.
pub(super) type Fingerprint = [u8; 4];

impl<const MAX: usize> Newest<MAX> {
    fn add(&mut self, more: impl Iterator<Item = (Fingerprint, u32)>) {
        for (print, version) in more {
            let known = self.0.entry(print).or_default();
            *known = version.max(*known);
        }
        if self.0.len() > MAX {
            let mut all = Vec::from_iter(core::mem::take(&mut self.0));
            all.sort_unstable_by_key(|&(print, version)| (version, print));
            self.0 = all.into_iter().rev().take(MAX).collect();
        }
    }

    fn read(&mut self, bytes: &[u8]) {
        let entry =
            |&[a, b, c, d, version @ ..]: &[u8; 8]| ([a, b, c, d], u32::from_le_bytes(version));
        self.add(bytes.as_chunks().0.iter().map(entry));
    }

    fn to_bytes(&self) -> Vec<u8> {
        self.0
            .iter()
            .flat_map(|(print, version)| [*print, version.to_le_bytes()])
            .flatten()
            .collect()
    }
}

fn fingerprint(bytes: &[u8]) -> Fingerprint {
    let [a, b, c, d, ..] = sha256::digest(&[bytes]);
    [a, b, c, d]
}

fn of_node(card: &NodeCard) -> Fingerprint {
    fingerprint(card.to_bytes().expose())
}

/// Identifies a change of the unlock keys by its result.
pub(super) fn of_record(record: &LockRecord) -> Fingerprint {
    let mut bytes = record.version().to_le_bytes().to_vec();
    bytes.push(u8::from(record.leaked() == record.version()));
    unlock_cards(record).iter().for_each(|card| bytes.extend_from_slice(&*card.recipient));
    fingerprint(&bytes)
}

/// Returns the cards of the current unlock key and of a pending one.
pub(super) fn unlock_cards(record: &LockRecord) -> Vec<&Card> {
    let LockSetting::On { current, pending, .. } = record.lock() else { return Vec::new() };
    [current].into_iter().chain(pending).map(|holder| &holder.card).collect()
}

impl Notes {
    /// Returns what is known of leaks, as named values. Empty ones are omitted.
    pub(super) fn leaks(&self) -> Vec<(&'static str, Vec<u8>)> {
        let all = [(KEYS, self.keys.to_bytes()), (CARDS, self.cards.to_bytes())];
        all.into_iter().filter(|(_, bytes)| !bytes.is_empty()).collect()
    }

    /// Adds the values of [`Notes::leaks`] that `find` returns.
    pub(super) fn read_leaks(&mut self, find: impl Fn(&str) -> Option<Vec<u8>>) {
        self.keys.read(&find(KEYS).unwrap_or_default());
        self.cards.read(&find(CARDS).unwrap_or_default());
    }

    /// Adds to `change` what `store` lacks, and returns `true` if there was any. The notes must include the store's.
    pub(super) fn save(&self, store: &Store, change: &mut Change) -> bool {
        let mut new = self.leaks();
        new.retain(|(name, bytes)| store.meta(name).is_none_or(|old| old.expose() != bytes));
        for (name, bytes) in &new {
            change.put_meta(name, bytes);
        }
        let is_over = self.first_loss().is_none() && store.meta(LOSS).is_some();
        if is_over {
            change.remove_meta(LOSS);
        }
        is_over || !new.is_empty()
    }

    /// Adds to `change` that entries after the present end of the log may have been lost.
    pub(super) fn save_loss(store: &Store, change: &mut Change) {
        // Only a replay shows which of the earlier ones an incarnation has ended.
        let mut all = store.meta(LOSS).map(|bytes| bytes.expose().to_vec()).unwrap_or_default();
        all.truncate(8 * (MAX_LOSSES - 1));
        all.extend(last_index(store).saturating_add(1).to_le_bytes());
        change.put_meta(LOSS, &all).stamp_loss();
    }

    /// Returns the first index that may have been used twice in this incarnation.
    fn first_loss(&self) -> Option<u64> {
        self.lost.iter().copied().find(|index| *index > self.begun)
    }
}

/// Returns the index of the last entry, or of the snapshot if no entries follow.
pub(super) fn last_index(store: &Store) -> u64 {
    store.state().last.index.max(store.snapshot_at().map_or(0, |at| at.index))
}

/// The part of a state whose changes are noted.
struct Facts {
    applied: u64,
    incarnation: Incarnation,
    lock: Option<Arc<LockRecord>>,
    recovery_exposed: bool,
    oldest_payload_key: Option<u64>,
    newest_payload_key: Option<u64>,
}

impl Cluster {
    /// Returns `true` if this node may have lost entries, and no [incarnation](Cluster::next_incarnation) has begun
    /// since. Nodes that saw the lost entries miss the changes that reuse their indices, including revocations.
    ///
    /// Only a [`Replica`](super::Replica) and its views know this. It is not part of the encoded state.
    #[must_use]
    pub fn needs_next_incarnation(&self) -> bool {
        self.notes.first_loss().is_some()
    }

    /// Returns the last index before those that may have been used twice in this incarnation.
    pub(super) fn lost_after(&self) -> Option<u64> {
        self.notes.first_loss().map(|index| index - 1)
    }

    /// Returns `true` if `card` is that of one of the last 64 unlock keys that were in use at a leak.
    pub(super) fn has_leaked(&self, card: &Card) -> bool {
        self.notes.keys.0.contains_key(&fingerprint(&*card.recipient))
    }

    /// Returns the [lock record](of_record) of that version, if it is among the last 64 that this node has seen.
    pub(super) fn record_seen(&self, version: u64) -> Option<Fingerprint> {
        let seen = self.notes.records.0.iter().find(|(_, seen)| u64::from(**seen) == version);
        seen.map(|(record, _)| *record)
    }

    /// Returns `true` if the current unlock key was in use at a leak.
    pub(super) fn current_key_has_leaked(&self) -> bool {
        self.keys.lock.as_deref().is_some_and(|lock| {
            let declares = lock.leaked() != 0 && lock.leaked() == lock.version();
            declares && lock.has_pending()
                || unlock_cards(lock).first().is_some_and(|card| self.has_leaked(card))
        })
    }

    /// Returns the nodes that still have the card that they had at a leak.
    pub(super) fn leaked_cards(&self) -> Vec<NodeId> {
        let cards = &self.notes.cards.0;
        let leaked = |card: &NodeCard| !cards.is_empty() && cards.contains_key(&of_node(card));
        let nodes = self.nodes.values().filter(|node| node.card.as_ref().is_some_and(leaked));
        nodes.map(|node| node.id.clone()).collect()
    }

    /// Adds the notes in `store`.
    pub(super) fn recall(&mut self, store: &Store) {
        let find = |name: &str| store.meta(name).map(|bytes| bytes.expose().to_vec());
        let notes = Arc::make_mut(&mut self.notes);
        notes.read_leaks(find);
        notes.last_loss = store.last_loss();
        let ancestors = find(ANCESTORS).unwrap_or_default();
        notes.ancestors = ancestors.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        let lost = find(LOSS).unwrap_or_default();
        notes.lost.extend(lost.as_chunks().0.iter().copied().map(u64::from_le_bytes));
    }

    /// Like [`Cluster::apply_audited`], and notes what the command has changed.
    pub(super) fn apply_noting(&mut self, index: u64, command: Command) -> (Outcome, Vec<Event>) {
        let before = self.facts();
        let outcome = self.apply_audited(index, command);
        let after = self.facts();
        self.note(&before, &after, index);
        let keeps = |old: &Arc<LockRecord>| {
            let is_kept = |new: &Arc<LockRecord>| Arc::ptr_eq(old, new) || new.same_current(old);
            !old.is_locked() || after.lock.as_ref().is_some_and(is_kept)
        };
        if !before.lock.as_ref().is_none_or(keeps)
            || before.oldest_payload_key.is_some_and(|key| Some(key) != after.oldest_payload_key)
        {
            Arc::make_mut(&mut self.notes).retired = index;
        }
        if before.newest_payload_key != after.newest_payload_key {
            Arc::make_mut(&mut self.notes).keyed = index;
        }
        outcome
    }

    /// Replaces the state with a later one, and notes what must have happened in between.
    pub(super) fn skip_to(&mut self, mut later: Self) {
        let before = self.facts();
        self.note(&before, &later.facts(), before.applied.saturating_add(1));
        later.notes = Arc::clone(&self.notes);
        *self = later;
    }

    fn facts(&self) -> Facts {
        Facts {
            applied: self.applied,
            incarnation: self.incarnation,
            lock: self.keys.lock.clone(),
            recovery_exposed: self.keys.recovery_exposed,
            oldest_payload_key: self.keys.payload.first().map(|held| held.key.version()),
            newest_payload_key: self.keys.payload.last().map(|held| held.key.version()),
        }
    }

    /// Notes a change that happened at `index` or later. This state's node cards are from before it.
    fn note(&mut self, before: &Facts, after: &Facts, index: u64) {
        if after.incarnation != before.incarnation && before.applied != 0 {
            Arc::make_mut(&mut self.notes).begun = index;
        }
        let off = LockRecord::off(0);
        let [old, new] = [before, after].map(|facts| facts.lock.as_deref().unwrap_or(&off));
        let version = u32::try_from(new.version()).unwrap_or(u32::MAX);
        if new.version() != old.version() {
            Arc::make_mut(&mut self.notes).records.add([(of_record(new), version)].into_iter());
        }
        let declared = new.leaked() > old.leaked();
        if declared {
            let keys = unlock_cards(old).into_iter();
            let keys = keys.map(|card| (fingerprint(&*card.recipient), version));
            let notes = Arc::make_mut(&mut self.notes);
            notes.keys.add(keys);
            if old.has_recovery() && !new.has_recovery() {
                notes.recovery_dropped = new.version();
            }
        }
        // An exposed recovery key has opened every manager until it is removed.
        if declared || before.recovery_exposed && new.leaked() != 0 && !new.same_recovery(old) {
            let cards = self.nodes.values().filter_map(|node| node.card.as_ref());
            Arc::make_mut(&mut self.notes).cards.add(cards.map(|card| (of_node(card), version)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_fingerprints_are_kept_in_whatever_order_they_come() {
        let entry = |n: u8| ([n.wrapping_mul(77); 4], u32::from(n));
        let (mut forward, mut backward) = (Newest::<3>::default(), Newest::<3>::default());
        (1..=9).for_each(|n| forward.add([entry(n)].into_iter()));
        backward.read(&[forward.to_bytes(), vec![1, 2, 3]].concat());
        (1..=9).rev().for_each(|n| backward.add([entry(n)].into_iter()));
        let newest = BTreeMap::from([7, 8, 9].map(entry));
        assert_eq!((forward.0, backward.0), (newest.clone(), newest));
    }
}
