//! The encoded entries between their append and their apply, so that reading them takes no other thread.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use nodeseal::Store;
use nodeseal::seal::LogId;
use nodeseal::secret::SecretBytes;

/// The most bytes that are kept, with their overhead.
const MOST: usize = 1 << 20;
/// An upper bound on what an entry takes besides its bytes: two allocations, and its part of a half-empty node.
const OVERHEAD: usize = 256;

type Kept = (LogId, Arc<SecretBytes>);

/// The latest entries, by index. Each is wiped when it is removed.
#[derive(Default)]
pub(super) struct Recent {
    entries: BTreeMap<u64, Kept>,
    size: usize,
}

impl Recent {
    /// Copies an entry of a batch, if there is room.
    pub(super) fn push(&mut self, id: LogId, bytes: &[u8]) {
        if self.size + bytes.len() + OVERHEAD <= MOST {
            self.insert((id, Arc::new(bytes.into())));
        }
    }

    /// Takes a batch that the store has accepted, and makes room for it.
    pub(super) fn keep(&mut self, batch: Self) {
        while self.size + batch.size > MOST {
            self.pop();
        }
        batch.entries.into_values().for_each(|kept| self.insert(kept));
    }

    /// Removes the entries before `end`.
    pub(super) fn forget(&mut self, end: u64) {
        while self.entries.first_key_value().is_some_and(|(index, _)| *index < end) {
            self.pop();
        }
    }

    /// Returns all of `range`, if it has at most `limit` bytes. The store must still hold entries
    /// with those very ids, so a snapshot cannot make the result stale.
    pub(super) fn get(&self, store: &Store, range: Range<u64>, limit: usize) -> Option<Vec<Kept>> {
        let holds = |(id, _): &&Kept| store.try_id_at(id.index) == Some(*id);
        let found: Option<Vec<_>> =
            range.map(|index| self.entries.get(&index).filter(holds).cloned()).collect();
        found.filter(|all| all.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() <= limit)
    }

    fn insert(&mut self, kept: Kept) {
        self.size += size(&kept);
        self.size -= self.entries.insert(kept.0.index, kept).as_ref().map_or(0, size);
    }

    fn pop(&mut self) {
        self.size -= self.entries.pop_first().map_or(self.size, |(_, kept)| size(&kept));
    }
}

fn size((_, bytes): &Kept) -> usize {
    bytes.len() + OVERHEAD
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use nodeseal::fs::SimFs;

    use crate::format::{Entry, LeaderId, LogId, Payload};
    use crate::{Log, Settings};

    fn id(term: u64, index: u64) -> LogId<u64> {
        LogId { leader: LeaderId { term, node: None }, index }
    }

    #[tokio::test]
    async fn no_entry_stays_in_memory_that_the_log_has_dropped() {
        // A purge with another leader's id also drops what follows it.
        for purge in [None, Some(id(1, 2)), Some(id(2, 2))] {
            let store = nodeseal_testkit::open(Arc::new(SimFs::new()));
            let log = Log::with(store.clone(), Settings::new().snapshots_elsewhere()).unwrap();
            let entry = |index| Entry::<_, (), _> { id: id(1, index), payload: Payload::Normal(7) };
            log.append((0..6).map(entry), drop).await.unwrap();
            assert_eq!(log.recent().entries.len(), 6);
            match purge {
                Some(id) => log.purge(id).await.unwrap(),
                None => log.truncate(3).await.unwrap(),
            }
            assert!(log.recent().entries.keys().all(|index| store.id_at(*index).is_some()));
        }
    }
}
