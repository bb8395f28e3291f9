//! Reading: limited in bytes, and beside changes.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};

use nodeseal::fs::SimFs;
use nodeseal::store::Change;
use nodeseal::{Error, Store};
use nodeseal_raft::format::{self, Payload};
use nodeseal_raft::{Log, Settings};
use nodeseal_testkit::{Hooked, Operation};

use crate::storage::{Entry, append, id, on, with};

fn new(settings: Settings) -> Log<u64> {
    with(&SimFs::new(), settings).0
}

fn entry(term: u64, index: u64, len: usize) -> Entry {
    Entry { id: id(term, index), payload: Payload::Normal("v".repeat(len)) }
}

async fn limited(log: &Log<u64>, start: u64, end: u64) -> Vec<u64> {
    let entries = log.read_for_follower::<String, String>(start, end).await.unwrap();
    entries.iter().map(|entry| entry.id.index).collect()
}

#[tokio::test]
async fn a_read_for_a_follower_is_limited_in_bytes() {
    let log = new(Settings::new().read_limit(NonZeroUsize::new(10_000).unwrap()));
    let lens = [1000, 1000, 1000, 50_000, 9000, 2000, 100];
    let entries = lens.iter().zip(0..).map(|(len, index)| entry(1, index, *len));
    append(&log, entries).await.unwrap();
    assert_eq!(limited(&log, 0, 7).await, [0, 1, 2]);
    assert_eq!(limited(&log, 3, 7).await, [3], "one at least");
    assert_eq!(limited(&log, 4, 7).await, [4]);
    assert_eq!(limited(&log, 5, 7).await, [5, 6]);
    assert_eq!(limited(&log, 0, 2).await, [0, 1]);
    assert_eq!(limited(&log, 2, 2).await, [0_u64; 0]);
    // A read that is not limited returns all.
    assert_eq!(log.read::<String, String>(..).await.unwrap().len(), 7);
}

/// The link carries 20 entries in time. A transport may read several messages ahead before it learns of a timeout.
#[tokio::test]
async fn a_reader_shrinks_a_message_that_is_read_again_and_then_recovers() {
    let log = new(Settings::new());
    append(&log, (0..3000).map(|index| entry(1, index, 1000))).await.unwrap();
    let most = limited(&log, 0, 3000).await.len();
    for ahead in [0, 30] {
        let (reader, mut repeats) = (log.reader(), 0);
        loop {
            let mut next = limited(&reader, 0, 3000).await.len() as u64;
            if next <= 20 {
                break;
            }
            for _ in 0..ahead {
                next += limited(&reader, next, 3000).await.len() as u64;
            }
            repeats += 1;
            assert!(repeats < 10, "{ahead}");
        }
        assert_eq!(limited(&log.reader(), 0, 3000).await.len(), most, "another follower");
        for start in 1..150 {
            limited(&reader, start, start + 1).await;
        }
        assert_eq!(limited(&reader, 150, 3000).await.len(), most);
    }
}

#[tokio::test]
async fn a_read_for_a_follower_begins_where_it_is_to_begin_or_is_empty() {
    let log = new(Settings::new().snapshots_elsewhere());
    append(&log, (0..20).map(|index| entry(1, index, 10))).await.unwrap();
    log.purge(id(1, 9)).await.unwrap();
    assert_eq!(limited(&log, 5, 15).await, [0_u64; 0], "a hole for the follower");
    assert_eq!(limited(&log, 10, 12).await, [10, 11]);
    assert_eq!(limited(&log, 30, 40).await, [0_u64; 0]);
    // This one may leave out what was purged.
    assert_eq!(log.read::<String, String>(5..12).await.unwrap().len(), 2);
}

/// Action that runs during a read, once, as if another thread were faster.
type During = Arc<Mutex<Option<Box<dyn FnOnce() + Send>>>>;

/// A log whose disk does something during the next read, and which is longer than what is read at once.
async fn disturbed() -> (Log<u64>, Store, During) {
    let during = During::default();
    let hook = Arc::clone(&during);
    let fs = Hooked::new(move |operation| {
        let disturb = (operation == Operation::Read).then(|| hook.lock().unwrap().take());
        if let Some(disturb) = disturb.flatten() {
            disturb();
        }
    });
    let store = nodeseal_testkit::open(Arc::new(fs));
    let settings = Settings::new().snapshots_elsewhere();
    let log = || Log::with(store.clone(), settings.clone()).unwrap();
    append(&log(), (0..100).map(|index| entry(1, index, 10_000))).await.unwrap();
    // This one has no entry in memory.
    (log(), store, during)
}

async fn read(log: &Log<u64>) -> Vec<(u64, u64)> {
    let entries = log.read::<String, String>(0..100).await.unwrap();
    entries.iter().map(|entry| (entry.id.leader.term, entry.id.index)).collect()
}

#[tokio::test]
async fn a_read_that_a_truncation_overtakes_is_of_the_new_log() {
    let (log, store, during) = disturbed().await;
    *during.lock().unwrap() = Some(Box::new(move || {
        let mut change = Change::new();
        change.truncate(10);
        for index in 10..90 {
            let entry = entry(2, index, 10_000);
            let place = entry.id.sealed().unwrap();
            let pushed = change.try_push(place, |out| Ok::<_, Error>(entry.encode(out)?));
            pushed.unwrap();
        }
        store.apply(change).unwrap();
    }));
    let mut expected: Vec<_> = (0..10).map(|index| (1, index)).collect();
    expected.extend((10..90).map(|index| (2, index)));
    assert_eq!(read(&log).await, expected);
    assert!(during.lock().unwrap().is_none());
}

#[tokio::test]
async fn a_read_that_a_purge_overtakes_has_no_gap() {
    let (log, store, during) = disturbed().await;
    *during.lock().unwrap() = Some(Box::new(move || {
        let mut change = Change::new();
        let place = store.id_at(70).unwrap();
        change.committed(place).purge(place);
        store.apply(change).unwrap();
    }));
    assert_eq!(read(&log).await, (71..100).map(|index| (1, index)).collect::<Vec<_>>());
    assert!(during.lock().unwrap().is_none());
    assert_eq!(limited(&log, 60, 80).await, [0_u64; 0]);
}

#[tokio::test]
async fn what_could_not_be_read_back_is_not_stored() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Sparse {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<u8>,
    }
    let (log, store) = on(&SimFs::new());
    for (index, value) in [(1, Some(7)), (2, None)] {
        let payload = Payload::<u64, (), _>::Normal(Sparse { value });
        let appended = log.append([format::Entry { id: id(1, index), payload }], drop).await;
        assert_eq!(appended.is_ok(), value.is_some());
    }
    assert_eq!(store.state().last.index, 1);

    let nodes = [(1, Sparse { value: None }), (2, Sparse { value: None })].into();
    let membership = format::Membership { configs: Vec::new(), nodes };
    let (last, id) = (Some(id(1, 1)), String::new());
    let meta = format::SnapshotMeta { last, membership_at: None, membership, id };
    assert!(log.snapshots().build(&meta, |_| Ok(())).await.is_err());
    assert_eq!(store.snapshot_at(), None);
}
