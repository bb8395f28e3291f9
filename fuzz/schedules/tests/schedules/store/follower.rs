//! A follower: each new leader truncates its log, and the last one replaces it by a snapshot.

use core::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::io::Write;
use std::thread;

use nodeseal::fs::Loss;
use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, RotationStep};
use nodeseal::{Error, Keyring, Reason, Store, UnlockKey};

use super::{Node, options, payload};
use crate::{at, below, explore, me, one_of, together};

/// For each term, the first entry that its leader sends, and the last.
const LEADERS: [(u64, u64); 5] = [(1, 4), (5, 8), (3, 6), (6, 7), (21, 22)];
/// The term whose leader sends a snapshot.
const LAST: u64 = 5;

struct Follower {
    node: Node,
    next_key: UnlockKey,
    /// The last term whose change was acknowledged.
    term: AtomicU64,
}

/// Returns the entries that the log holds in `term`.
fn log_in(term: u64) -> Vec<LogId> {
    let mut log = Vec::<LogId>::new();
    for (term, (first, last)) in (1..=term).zip(LEADERS) {
        log.retain(|id| id.index < first && term != LAST);
        log.extend((first..=last).map(|index| LogId::new(index, Era::term(term))));
    }
    log
}

fn entries(store: &Store) -> Result<Vec<LogId>, Error> {
    let mut found = Vec::new();
    store.read(.., |id, plaintext| {
        assert_eq!(plaintext, payload(id.index));
        found.push(id);
        Ok::<_, Error>(())
    })?;
    Ok(found)
}

impl Follower {
    fn new() -> Self {
        Self { node: Node::new(), next_key: UnlockKey::generate().unwrap(), term: 1.into() }
    }

    fn follow(&self) {
        let store = &self.node.store;
        for (term, (first, last)) in (1..).zip(LEADERS).skip(1) {
            let mut change = Change::new();
            change.vote(&[term as u8]).put_meta("term", &[term as u8]);
            for index in first..=last {
                let id = LogId::new(index, Era::term(term));
                change.push(id, |out| out.extend_from_slice(&payload(index))).unwrap();
            }
            if term == LAST {
                let covered = LogId::new(first - 1, Era::term(term));
                let mut writer = store.write_snapshot().unwrap();
                writer.write_all(&payload(covered.index)).unwrap();
                change.purge(covered);
                store.install(writer.finish(covered, b"").unwrap(), change).unwrap();
            } else {
                change.truncate(first);
                store.apply(change).unwrap();
            }
            self.term.store(term, SeqCst);
        }
    }

    /// A read sees the log of one term, or fails because the log has changed.
    fn read(&self) {
        for _ in 0..3 {
            (0..below(100)).for_each(|_| thread::yield_now());
            let promised = self.term.load(SeqCst);
            match entries(&self.node.store) {
                Err(Error::Truncated { .. } | Error::Compacted { .. }) => {}
                found => {
                    let found = found.unwrap();
                    let whole = (promised..=LAST).any(|term| found == log_in(term));
                    assert!(whole || found.is_empty(), "{found:?}");
                }
            }
        }
    }

    fn rotate(&self) {
        let reason = one_of(&[Reason::Requested, Reason::Leaked]);
        let _ = self.node.store.keyring().rotate_dek(reason).unwrap();
        self.reseal();
    }

    fn reseal(&self) {
        let mut rotation = self.node.store.rotation().budget(600);
        loop {
            match rotation.step().unwrap() {
                RotationStep::Done => return,
                RotationStep::Waiting => thread::yield_now(),
                RotationStep::Dropped => self.cut_power(),
                _ => {}
            }
        }
    }

    fn change_key(&self) {
        let keyring = self.node.store.keyring();
        let record = keyring.lock_record().with_key(&self.next_key).unwrap();
        let _ =
            keyring.reconcile(&if below(2) == 0 { record.with_leak() } else { record }).unwrap();
        self.reseal();
    }

    /// The vote, the metadata and the entries are those of one term.
    fn cut_power(&self) {
        let promised = self.term.load(SeqCst);
        let disk = self.node.disk.after_power_cut(one_of(Loss::ALL), below(1000));
        let unlock = |key| Keyring::unlock(at(&disk, "/keys"), &me(), key);
        let keyring = unlock(&self.node.key).or_else(|_| unlock(&self.next_key)).unwrap();
        let store = Store::open(at(&disk, "/raft"), &keyring, options("raft")).unwrap();
        let vote = store.state().vote;
        assert_eq!(store.meta("term").map_or(Vec::new(), |term| term.expose().to_vec()), vote);
        let term = vote.first().map_or(1, |term| u64::from(*term));
        assert!(term >= promised);
        assert_eq!(store.snapshot().unwrap().is_some(), term == LAST);
        let found = entries(&store).unwrap();
        // The snapshot may be installed without the entries that follow it.
        let partial = term == LAST && promised < LAST && found.is_empty();
        assert!(found == log_in(term) || partial, "{found:?} in term {term}");
    }

    fn cut_power_later(&self) {
        (0..below(800)).for_each(|_| thread::yield_now());
        self.cut_power();
    }
}

fn check(threads: &'static [fn(&Follower)]) {
    explore(move || together(Follower::new(), threads).cut_power());
}

#[test]
fn truncations_run_beside_a_rotation_and_reads() {
    check(&[Follower::follow, Follower::rotate, Follower::read, Follower::cut_power_later]);
}

#[test]
fn the_unlock_key_changes_beside_truncations() {
    check(&[Follower::follow, Follower::change_key, Follower::rotate, Follower::cut_power_later]);
}
