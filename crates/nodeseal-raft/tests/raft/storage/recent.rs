//! The entries that stay in memory until they are applied. The oracle is a new `Log`, which has only the disk.

use std::ops::{ControlFlow, Range};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc;
use std::task::{Context, Waker};
use std::thread;
use std::time::Duration;

use nodeseal::fs::Fault;
use nodeseal_testkit::{Hooked, Operation};

use super::*;

struct Watched {
    log: Log<u64>,
    store: Store,
    has_read: Arc<AtomicBool>,
    fails_syncs: Arc<AtomicBool>,
}

fn entries(term: u64, indices: Range<u64>, len: usize) -> Vec<Entry> {
    let payload = |index| Payload::Normal(format!("{term} {index}") + &"v".repeat(len));
    indices.map(|index| Entry { id: id(term, index), payload: payload(index) }).collect()
}

impl Watched {
    /// Has the entries 0 to 9.
    async fn new(settings: Settings) -> Self {
        let (has_read, fails_syncs) = <(Arc<AtomicBool>, Arc<AtomicBool>)>::default();
        let (read, fails, disk) = (has_read.clone(), fails_syncs.clone(), SimFs::new());
        let faulty = disk.clone();
        let mut fs = Hooked::new(move |operation| match operation {
            Operation::Read => read.store(true, SeqCst),
            Operation::Sync if fails.load(SeqCst) => faulty.inject(0, Fault::Broken),
            _ => {}
        });
        fs.disk = disk;
        let store = nodeseal_testkit::open(Arc::new(fs));
        let log = Log::with(store.clone(), settings).unwrap();
        append(&log, entries(1, 0..10, 0)).await.unwrap();
        Self { log, store, has_read, fails_syncs }
    }

    fn other(&self) -> Log<u64> {
        Log::with(self.store.clone(), Settings::new().snapshots_elsewhere()).unwrap()
    }

    async fn is_in_memory(&self, index: u64) -> bool {
        self.has_read.store(false, SeqCst);
        let found: Vec<Entry> = self.log.read_for_follower(index, index + 1).await.unwrap();
        !found.is_empty() && !self.has_read.load(SeqCst)
    }

    async fn assert_like_the_disk(&self) {
        let other = self.other();
        for (from, end) in (0..13).flat_map(|from| (from..13).map(move |end| (from, end))) {
            let found: Option<Vec<Entry>> = self.log.read_for_follower(from, end).await.ok();
            assert_eq!(found, other.read_for_follower(from, end).await.ok(), "{from}..{end}");
        }
    }
}

#[tokio::test]
async fn an_entry_stays_until_a_read_has_passed_it() {
    let it = Watched::new(Settings::new()).await;
    it.assert_like_the_disk().await;
    assert!(it.is_in_memory(0).await);
    assert_eq!(it.log.read(2..5).await.unwrap(), entries(1, 2..5, 0));
    assert!(!it.has_read.load(SeqCst));
    for index in 0..10 {
        assert_eq!(it.is_in_memory(index).await, index >= 5);
    }
    it.assert_like_the_disk().await;
}

#[tokio::test]
async fn at_most_a_mebibyte_stays_however_small_the_entries_are() {
    for (len, count, batch) in [(100_000, 30, 1), (100_000, 30, 30), (0, 10_000, 1000)] {
        let it = Watched::new(Settings::new()).await;
        let all = entries(1, 10..10 + count, len);
        for batch in all.chunks(batch) {
            append(&it.log, batch.to_vec()).await.unwrap();
        }
        let mut size = 0;
        for index in 10..10 + count {
            size += usize::from(it.is_in_memory(index).await) * (len + 200);
        }
        assert!((1 << 19..=1 << 20).contains(&size), "{size}");
        assert!(it.log.read(10..).await.unwrap() == all);
    }
}

#[tokio::test]
async fn a_truncation_or_a_purge_shows_at_once_also_through_another_log() {
    for is_own in [true, false] {
        let it = Watched::new(Settings::new().snapshots_elsewhere()).await;
        let log = if is_own { it.log.clone() } else { it.other() };
        log.purge(id(1, 2)).await.unwrap();
        it.assert_like_the_disk().await;
        log.truncate(6).await.unwrap();
        it.assert_like_the_disk().await;
        // One batch with two leaders.
        let new = [entries(2, 6..7, 20_000), entries(3, 7..9, 20_000)].concat();
        append(&log, new.clone()).await.unwrap();
        it.assert_like_the_disk().await;
        assert_eq!(it.store.id_at(8), id(3, 8).sealed().ok());
        assert!(it.log.read(6..9).await.unwrap() == new);
    }
}

#[tokio::test]
async fn a_snapshot_of_another_history_leaves_no_entry() {
    let it = Watched::new(Settings::new()).await;
    let mut data = it.log.snapshots().begin().await.unwrap();
    data.receive(0, b"state").await.unwrap();
    let meta = Meta { last: Some(id(2, 5)), ..meta(5) };
    it.log.snapshots().install(&meta, data).await.unwrap();
    it.assert_like_the_disk().await;
    assert_eq!(it.log.read::<String, String>(6..10).await.unwrap(), []);
}

#[tokio::test]
async fn a_refused_append_and_a_failed_sync_show_nothing_that_the_store_lacks() {
    let it = Watched::new(Settings::new()).await;
    assert!(append(&it.log, entries(1, 9..11, 7)).await.is_err());
    it.assert_like_the_disk().await;
    it.fails_syncs.store(true, SeqCst);
    for index in [10, 11] {
        assert!(append(&it.log, entries(1, index..index + 1, 0)).await.is_err());
        it.assert_like_the_disk().await;
    }
}

#[tokio::test]
async fn no_poll_waits_for_a_rename_of_a_rotation() {
    let (stalled, stalls) = mpsc::channel();
    let finished = stalled.clone();
    let fs = Hooked::new(move |operation| {
        if matches!(operation, Operation::Name) && thread::current().name() == Some("rotation") {
            let (resume, resumed) = mpsc::channel();
            stalled.send(Some(resume)).unwrap();
            // This ends the deadlock of a poll that does wait.
            let _ = resumed.recv_timeout(Duration::from_secs(30));
        }
    });
    let (keyring, store) = nodeseal_testkit::open_in(Arc::new(fs), "/".as_ref(), 4096);
    let log = Log::new(store.clone()).unwrap();
    append(&log, entries(1, 0..10, 0)).await.unwrap();
    log.save_committed(Some(id(1, 5))).await.unwrap();
    let _ = keyring.rotate_dek(nodeseal::Reason::Requested).unwrap();
    let rotation = thread::Builder::new().name("rotation".into()).spawn(move || {
        let done = store.rotation().run(|_| ControlFlow::Continue(()));
        finished.send(None).unwrap();
        done
    });
    let mut context = Context::from_waker(Waker::noop());
    while let Some(resume) = stalls.recv().unwrap() {
        let _ = pin!(log.read_for_follower::<String, String>(0, 10)).poll(&mut context);
        let _ = pin!(log.save_committed(Some(id(1, 6)))).poll(&mut context);
        resume.send(()).expect("a poll has waited for the disk");
    }
    assert!(rotation.unwrap().join().unwrap().unwrap());
}
