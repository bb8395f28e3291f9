//! Pieces as they come out of a network: again, late, from the beginning, of another snapshot.

use std::io::{self, SeekFrom};

use nodeseal::fs::SimFs;
use nodeseal_openraft::{SnapshotData, Snapshots};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

use crate::snapshots::{content, on, state, told};
use crate::support::machine::Types;
use crate::support::snapshot_meta;
use nodeseal_testkit::Random;

const PIECE: usize = 1000;

/// A model of openraft's receiver, which seeks only if a piece is not at the current offset.
struct Receiver {
    data: SnapshotData,
    offset: u64,
}

impl Receiver {
    async fn begin(snapshots: &Snapshots) -> Self {
        Self { data: snapshots.begin::<Types>().await.unwrap(), offset: 0 }
    }

    async fn receive(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if offset != self.offset {
            self.data.seek(SeekFrom::Start(offset)).await?;
            self.offset = offset;
        }
        self.data.write_all(bytes).await?;
        self.offset += bytes.len() as u64;
        Ok(())
    }

    /// Receives piece `n` of a state.
    async fn piece(&mut self, state: &[u8], n: usize) -> io::Result<()> {
        let piece = state.chunks(PIECE).nth(n).unwrap();
        self.receive((n * PIECE) as u64, piece).await
    }

    async fn finish(mut self, snapshots: &Snapshots) -> io::Result<Vec<u8>> {
        self.data.shutdown().await?;
        let installed = snapshots.install::<Types>(&snapshot_meta(9), self.data).await.unwrap();
        Ok(told(installed).await.1)
    }
}

#[tokio::test]
async fn a_piece_may_come_again_and_a_transfer_may_begin_again() {
    let snapshots = on(&SimFs::new()).0.snapshots();
    let sent = state(1, 5500);
    for order in [
        &[0, 1, 2, 3, 4, 5][..],
        // The reply to one was lost.
        &[0, 0, 1, 2, 2, 2, 3, 4, 5, 5],
        // A longer failure: all again.
        &[0, 1, 2, 0, 1, 2, 3, 4, 5],
        &[0, 1, 2, 3, 4, 5, 0, 1, 2, 3, 4, 5],
        // The network delivered old pieces late.
        &[0, 1, 2, 0, 3, 1, 4, 2, 5],
        &[0, 1, 2, 1, 0, 3, 4, 0, 5],
    ] {
        let mut receiver = Receiver::begin(&snapshots).await;
        for n in order {
            receiver.piece(&sent, *n).await.unwrap();
        }
        assert_eq!(receiver.finish(&snapshots).await.unwrap(), sent, "{order:?}");
    }
}

/// A server cancels a call when its client disconnects, even during a piece.
#[tokio::test]
async fn a_caller_that_gives_up_leaves_no_half_piece() {
    let snapshots = on(&SimFs::new()).0.snapshots();
    let sent = state(1, 200_000);
    let mut receiver = Receiver::begin(&snapshots).await;
    let mut given_up = 0;
    let mut random = Random::new(5);
    for n in 0..200 {
        loop {
            let received = receiver.piece(&sent, n);
            let soon = async {
                for _ in 0..random.below(3) {
                    tokio::task::yield_now().await;
                }
            };
            tokio::select! {
                biased;
                () = soon => given_up += 1,
                received = received => {
                    received.unwrap();
                    break;
                }
            }
        }
    }
    assert!(given_up > 10);
    assert_eq!(receiver.finish(&snapshots).await.unwrap(), sent);
}

#[tokio::test]
async fn a_snapshot_is_read_at_any_position_and_not_written() {
    let snapshots = on(&SimFs::new()).0.snapshots();
    let sent = state(3, 1_000_000);
    let mut data = snapshots.begin::<Types>().await.unwrap();
    data.write_all(&sent).await.unwrap();
    data.shutdown().await.unwrap();
    data.read_u8().await.unwrap_err();
    let installed = snapshots.install::<Types>(&snapshot_meta(9), data).await.unwrap();
    let mut data = *installed.snapshot;
    assert_eq!(data.seek(SeekFrom::End(0)).await.unwrap(), 1_000_000);
    assert_eq!(data.read(&mut [0; 8]).await.unwrap(), 0);
    let mut random = Random::new(4);
    for _ in 0..100 {
        let at = random.below(1_000_000);
        let len = usize::try_from(random.below(1_000_000 - at) / 3).unwrap();
        data.seek(SeekFrom::Start(at)).await.unwrap();
        let mut read = vec![0; len];
        data.read_exact(&mut read).await.unwrap();
        let at = usize::try_from(at).unwrap();
        assert_eq!(read, sent[at..at + len]);
    }
    data.write_all(b"no").await.unwrap_err();
    assert_eq!(content(data).await, sent);
}
