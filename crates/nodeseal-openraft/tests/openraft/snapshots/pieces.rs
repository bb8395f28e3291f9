//! Pieces as they come out of a network: again, late, from the beginning, of another snapshot.

#[path = "../../../../../tests/adapters/resent.rs"]
mod resent;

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
