//! openraft's own suite for storage, and directories that openraft 0.9 wrote.

mod covered;
mod stored;

use std::sync::Arc;

use crate::support::machine::{App, Machine, Several, Single};
use covered::Covered;
use nodeseal::Store;
use nodeseal::fs::RealFs;
use nodeseal_openraft10::LogStore;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

/// A store in a directory.
fn store(dir: &TempDir) -> Store {
    nodeseal_testkit::open_in(Arc::new(RealFs::default()), dir.path(), 4096).1
}

/// Log and snapshots in one store.
struct Together;

impl<C: App> StoreBuilder<C, Covered<C>, Machine<C>, TempDir> for Together {
    async fn build(&self) -> Result<(TempDir, Covered<C>, Machine<C>), StorageError<C>> {
        let dir = tempfile::tempdir().unwrap();
        let log = LogStore::new(store(&dir)).unwrap();
        let machine = Machine::new(log.snapshots()).await.unwrap();
        Ok((dir, Covered(log), machine))
    }
}

/// The snapshots in another store than the log.
struct Apart;

impl<C: App> StoreBuilder<C, LogStore<C>, Machine<C>, (TempDir, TempDir)> for Apart {
    async fn build(
        &self,
    ) -> Result<((TempDir, TempDir), LogStore<C>, Machine<C>), StorageError<C>> {
        let dirs = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let log = LogStore::new(store(&dirs.0)).unwrap();
        let other = LogStore::<C>::new(store(&dirs.1)).unwrap();
        let machine = Machine::new(other.snapshots()).await.unwrap();
        Ok((dirs, log, machine))
    }
}

#[tokio::test]
async fn openrafts_suite_passes() {
    Suite::<Several, _, _, _, _>::test_all(Together).await.unwrap();
}

#[tokio::test]
#[ignore = "slow: openraft's suite sleeps"]
async fn openrafts_suite_passes_with_one_leader_in_each_term() {
    Suite::<Single, _, _, _, _>::test_all(Together).await.unwrap();
}

#[tokio::test]
#[ignore = "slow: openraft's suite sleeps"]
async fn openrafts_suite_passes_with_snapshots_elsewhere() {
    Suite::<Several, _, _, _, _>::test_all(Apart).await.unwrap();
}
