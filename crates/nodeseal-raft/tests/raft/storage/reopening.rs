//! Opening files that this process is still closing.

use std::path::Path;
use std::thread;
use std::time::Duration;

use nodeseal::Error;
use nodeseal::fs::{Fs, RealFs};
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal_raft::machine::AsyncReplica;

use super::*;

fn open(dir: &Path) -> Store {
    nodeseal_testkit::open_in(Arc::new(RealFs::default()), dir, 4096).1
}

/// Drops a handle as late as an engine's task might.
fn drop_soon(handle: impl Send + 'static) {
    thread::spawn(move || {
        thread::sleep(Duration::from_millis(250));
        drop(handle);
    });
}

#[tokio::test]
async fn a_log_opens_right_after_it_was_dropped() {
    let dir = tempfile::tempdir().unwrap();
    for index in 0..20 {
        let log = Log::<u64>::new(open(dir.path())).unwrap();
        assert_eq!(log.ends().await.unwrap().last.map_or(0, |id| id.index + 1), index);
        log.append([entry(index)], drop).await.unwrap();
    }
}

#[test]
fn an_opening_waits_under_any_name_of_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    drop_soon(Log::<u64>::new(open(dir.path())).unwrap());
    let store = open(&dir.path().join("raft/.."));
    let keyring = store.keyring().clone();
    drop_soon(Log::<u64>::new(store).unwrap());
    Store::open(dir.path().join("raft"), &keyring, Options::new("raft")).unwrap();
}

#[tokio::test]
async fn the_audit_file_is_waited_for_too() {
    let dir = tempfile::tempdir().unwrap();
    let (log, audit) = (Log::<u64>::new(open(dir.path())).unwrap(), dir.path().join("audit.log"));
    drop_soon(AsyncReplica::open(&log, &audit).await.unwrap());
    AsyncReplica::open(&log, &audit).await.unwrap();
}

#[test]
fn a_store_that_is_in_use_is_refused_and_no_other_one_is_waited_for() {
    let (disk, dirs) = (SimFs::new(), ["/under-a-log", "/alone"].map(Path::new));
    let [under_a_log, alone] = dirs.map(|dir| {
        disk.create_dir(dir).unwrap();
        let options = || Options::new("raft").prepare_ahead(false);
        nodeseal_testkit::open_with(Arc::new(disk.clone()), dir, options).1
    });
    let _log = Log::<u64>::new(under_a_log.clone()).unwrap();
    let operations = |store: &Store, dir: &Path| {
        let (at, before) =
            (|| Location::on(Arc::new(disk.clone()), dir.join("raft")), disk.operations());
        let refused = Store::open(at(), store.keyring(), Options::new("raft"));
        assert!(matches!(refused, Err(Error::Busy(_))));
        disk.operations() - before
    };
    assert!(operations(&alone, dirs[1]) * 2 < operations(&under_a_log, dirs[0]));
}
