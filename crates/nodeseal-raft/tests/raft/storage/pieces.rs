//! Pieces as they come out of a network: again, late, from the beginning, of another snapshot.

#[path = "../../../../../tests/adapters/resent.rs"]
mod resent;

use std::future::poll_fn;
use std::io;

use nodeseal::fs::SimFs;
use nodeseal_raft::{Snapshots, Transfer};
use nodeseal_testkit::Random;

use crate::storage::{end, meta, on, state, told};

const PIECE: usize = 1000;

struct Receiver {
    data: Transfer,
}

impl Receiver {
    async fn begin(snapshots: &Snapshots) -> Self {
        Self { data: snapshots.begin().await.unwrap() }
    }

    async fn receive(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.data.receive(at, bytes).await
    }

    async fn flush(&mut self) -> io::Result<()> {
        poll_fn(|context| self.data.poll_flush(context)).await
    }

    /// Receives piece `n` of a state.
    async fn piece(&mut self, state: &[u8], n: usize) -> io::Result<()> {
        let piece = state.chunks(PIECE).nth(n).unwrap();
        self.receive((n * PIECE) as u64, piece).await
    }

    async fn finish(mut self, snapshots: &Snapshots) -> io::Result<Vec<u8>> {
        end(&mut self.data).await?;
        let installed = snapshots.install(&meta(9), self.data).await.unwrap();
        Ok(told(installed).await.1)
    }
}

#[tokio::test]
async fn a_transfer_that_begins_again_with_other_bytes_replaces_the_first() {
    let snapshots = on(&SimFs::new()).0.snapshots();
    let (first, mut second) = (state(1, 5500), state(1, 4500));
    second[2500] ^= 1;
    let mut receiver = Receiver::begin(&snapshots).await;
    for n in 0..5 {
        receiver.piece(&first, n).await.unwrap();
    }
    // The first pieces are the same, the third is not: that shows with the next one, and
    // everything must come again.
    let mut failed = None;
    for n in 0..5 {
        failed = failed.or(receiver.piece(&second, n).await.err().map(|_| n));
    }
    assert_eq!(failed, Some(3));
    for n in 0..5 {
        receiver.piece(&second, n).await.unwrap();
    }
    assert_eq!(receiver.finish(&snapshots).await.unwrap(), second);
}

#[tokio::test]
async fn a_piece_after_a_missing_one_is_refused_and_the_rest_may_still_come() {
    let snapshots = on(&SimFs::new()).0.snapshots();
    let sent = state(1, 5500);
    let mut receiver = Receiver::begin(&snapshots).await;
    receiver.piece(&sent, 0).await.unwrap();
    receiver.piece(&sent, 2).await.unwrap_err();
    for n in 1..=5 {
        receiver.piece(&sent, n).await.unwrap();
    }
    assert_eq!(receiver.finish(&snapshots).await.unwrap(), sent);
}

#[tokio::test]
async fn a_snapshot_that_ends_before_what_was_written_is_refused() {
    let snapshots = on(&SimFs::new()).0.snapshots();
    let sent = state(1, 5500);
    let mut receiver = Receiver::begin(&snapshots).await;
    for n in 0..5 {
        receiver.piece(&sent, n).await.unwrap();
    }
    // A shorter one of the same id, whose last piece is this.
    receiver.piece(&sent, 1).await.unwrap();
    receiver.finish(&snapshots).await.unwrap_err();
    assert!(snapshots.current::<u64, String>().await.unwrap().is_none());
}

#[tokio::test]
async fn after_a_write_that_failed_the_snapshot_begins_again() {
    let disk = SimFs::new();
    let snapshots = on(&disk).0.snapshots();
    // Each piece is written at once if it is longer than what the stream seals at once.
    let sent = state(1, 300_000);
    let before = disk.paths();
    let mut receiver = Receiver::begin(&snapshots).await;
    receiver.receive(0, &sent[..100_000]).await.unwrap();
    receiver.flush().await.unwrap();
    disk.fail_at(0, io::ErrorKind::StorageFull);
    receiver.receive(100_000, &sent[100_000..200_000]).await.unwrap();
    receiver.receive(200_000, &sent[200_000..]).await.unwrap_err();
    assert_eq!(disk.paths(), before, "the space is free again");
    receiver.receive(200_000, &sent[200_000..]).await.unwrap_err();
    for (n, piece) in sent.chunks(100_000).enumerate() {
        receiver.receive(n as u64 * 100_000, piece).await.unwrap();
    }
    assert_eq!(receiver.finish(&snapshots).await.unwrap(), sent);
}

#[tokio::test]
async fn any_order_gives_the_snapshot_or_an_error() {
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let snapshots = on(&SimFs::new()).0.snapshots();
        let states = [state(1, 3500), state(2, 3500), state(1, 2500)];
        let mut receiver = Receiver::begin(&snapshots).await;
        // Pieces of any of them, then one transfer, which begins again when it is refused.
        for _ in 0..random.below(12) {
            let from = random.choose(&states).clone();
            let n = usize::try_from(random.below(3)).unwrap();
            let _ = receiver.piece(&from, n).await;
        }
        let sent = random.choose(&states).clone();
        let pieces = sent.len().div_ceil(PIECE);
        let mut tries = 0;
        let (mut n, mut whole) = (0, false);
        while !whole {
            match receiver.piece(&sent, n).await {
                Ok(()) => n += 1,
                Err(_) => (n, tries) = (0, tries + 1),
            }
            if n == pieces {
                whole = receiver.flush().await.is_ok();
                let end = end(&mut receiver.data).await;
                if end.is_err() {
                    // An engine drops it then, and the next transfer has a new one.
                    (receiver, n, whole, tries) =
                        (Receiver::begin(&snapshots).await, 0, false, tries + 1);
                }
            }
            assert!(tries < 5, "seed {seed}");
        }
        assert_eq!(receiver.finish(&snapshots).await.unwrap(), sent, "seed {seed}");
    }
}

#[tokio::test]
async fn a_transfer_is_finished_only_at_the_senders_length() {
    let snapshots = on(&SimFs::new()).0.snapshots();
    let sent = state(1, 2500);
    let mut receiver = Receiver::begin(&snapshots).await;
    for n in [0, 1, 2] {
        receiver.data.finish(2500).await.unwrap_err();
        receiver.piece(&sent, n).await.unwrap();
    }
    // A late duplicate.
    receiver.piece(&sent, 1).await.unwrap();
    receiver.data.finish(2500).await.unwrap();
    assert_eq!(told(snapshots.install(&meta(9), receiver.data).await.unwrap()).await.1, sent);
}
