//! A log has no hole, and a purge needs the snapshot that covers it.

use std::io;
use std::time::Duration;

use nodeseal::Store;
use nodeseal::fs::{Loss, SimFs};
use nodeseal::seal::LogId as SealedId;
use nodeseal_raft::{Settings, Snapshots, Transfer};

use crate::storage::{append, end, entry, id, meta, on, with};

fn indices(store: &Store) -> Vec<u64> {
    (0..200).filter(|index| store.id_at(*index).is_some()).collect()
}

async fn received(snapshots: &Snapshots) -> Transfer {
    let mut data = snapshots.begin().await.unwrap();
    data.receive(0, b"the state").await.unwrap();
    end(&mut data).await.unwrap();
    data
}

#[tokio::test]
async fn a_hole_is_an_error_and_changes_nothing() {
    let (log, store) = on(&SimFs::new());
    append(&log, (1..=10).map(entry)).await.unwrap();
    assert!(append(&log, [entry(15)]).await.is_err());
    assert_eq!(indices(&store), (1..=10).collect::<Vec<_>>());
    assert_eq!(store.state().purged, SealedId::START);
    append(&log, [entry(11)]).await.unwrap();
    assert_eq!(log.ends().await.unwrap().last, Some(id(1, 11)));
}

#[tokio::test]
async fn an_empty_log_may_begin_anywhere() {
    let (log, store) = on(&SimFs::new());
    append(&log, [entry(7), entry(8)]).await.unwrap();
    assert_eq!(indices(&store), [7, 8]);
}

#[tokio::test]
async fn a_purge_waits_for_the_snapshot_that_openraft_has_not_installed_yet() {
    let disk = SimFs::new();
    let (log, store) = on(&disk);
    append(&log, (0..=50).map(entry)).await.unwrap();
    let data = received(&log.snapshots()).await;
    // An engine's order: the purge does not wait for the installation.
    log.purge(id(1, 100)).await.unwrap();
    assert_eq!(log.ends().await.unwrap().last, Some(id(1, 100)));
    assert!(log.read::<String, String>(0..200).await.unwrap().is_empty());

    // A crash now: neither the snapshot nor what it covers must be missing.
    let crashed = disk.after_power_cut(Loss::Dropped, 0);
    let (found, of_crashed) = on(&crashed);
    assert_eq!(indices(&of_crashed), (0..=50).collect::<Vec<_>>());
    assert_eq!(found.ends().await.unwrap().last, Some(id(1, 50)));

    // An entry after the snapshot waits for it.
    let appending = log.clone();
    let waiting = tokio::spawn(async move { append(&appending, [entry(101)]).await });
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(!waiting.is_finished());
    }
    log.snapshots().install(&meta(100), data).await.unwrap();
    waiting.await.unwrap().unwrap();
    assert_eq!(indices(&store), [101]);
    let (_, of_crashed) = on(&disk.after_power_cut(Loss::Dropped, 0));
    assert_eq!(indices(&of_crashed), [101]);
    assert_eq!(of_crashed.snapshot().unwrap().unwrap().info().at.index, 100);
}

#[tokio::test]
async fn an_entry_behind_a_snapshot_that_does_not_come_is_refused() {
    let (log, store) = on(&SimFs::new());
    append(&log, (0..=50).map(entry)).await.unwrap();
    let data = received(&log.snapshots()).await;
    log.purge(id(1, 100)).await.unwrap();
    let appending = log.clone();
    let waiting = tokio::spawn(async move { append(&appending, [entry(101)]).await });
    drop(data);
    waiting.await.unwrap().unwrap_err();
    assert_eq!(indices(&store), (0..=50).collect::<Vec<_>>());
}

#[tokio::test]
async fn an_entry_behind_a_snapshot_whose_installation_fails_is_refused() {
    let disk = SimFs::new();
    let (log, store) = on(&disk);
    append(&log, (0..=50).map(entry)).await.unwrap();
    let snapshots = log.snapshots();
    // Another transfer was given up, and is still there.
    let _other = received(&snapshots).await;
    let data = received(&snapshots).await;
    log.purge(id(1, 100)).await.unwrap();
    let appending = log.clone();
    let waiting = tokio::spawn(async move { append(&appending, [entry(101)]).await });
    // It waits by then.
    tokio::time::sleep(Duration::from_millis(20)).await;
    disk.fail_at(0, io::ErrorKind::StorageFull);
    assert!(snapshots.install(&meta(100), data).await.is_err());
    let patience = Duration::from_secs(60);
    let appended = tokio::time::timeout(patience, waiting).await;
    assert!(appended.expect("it waits for ever").unwrap().is_err());
    // One that comes later is refused too.
    let appended = tokio::time::timeout(patience, append(&log, [entry(101)])).await;
    assert!(appended.expect("it waits for ever").is_err());
    assert_eq!(indices(&store), (0..=50).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_log_whose_snapshots_are_elsewhere_is_purged_at_once() {
    // The setting is needed only by a state machine that has asked for the store's snapshots.
    for is_declared in [false, true] {
        let start = |disk: &SimFs| {
            if !is_declared {
                return on(disk);
            }
            let (log, store) = with(disk, Settings::new().snapshots_elsewhere());
            drop(log.snapshots());
            (log, store)
        };
        let disk = SimFs::new();
        let (log, store) = start(&disk);
        append(&log, (0..=50).map(entry)).await.unwrap();
        log.purge(id(1, 20)).await.unwrap();
        assert_eq!(indices(&store), (21..=50).collect::<Vec<_>>());
        log.purge(id(1, 20)).await.unwrap();
        log.purge(id(1, 100)).await.unwrap();
        assert_eq!(indices(&store), [0_u64; 0]);
        append(&log, [entry(101)]).await.unwrap();
        let (log, _) = start(&disk.after_power_cut(Loss::Dropped, 0));
        let state = log.ends().await.unwrap();
        assert_eq!(state.purged, Some(id(1, 100)));
        assert_eq!(state.last, Some(id(1, 101)));
    }
}

/// The log ends with an entry that was never committed, of a later term than the snapshot.
#[tokio::test]
async fn a_purge_that_a_crash_kept_from_its_snapshot_is_done_at_the_start() {
    let disk = SimFs::new();
    let (log, _) = on(&disk);
    let mut stale = entry(50);
    stale.id = id(5, 50);
    append(&log, (0..50).map(entry).chain([stale])).await.unwrap();
    let data = received(&log.snapshots()).await;
    log.snapshots().install(&meta(100), data).await.unwrap();

    let (log, store) = on(&disk.after_power_cut(Loss::Dropped, 0));
    let ends = log.ends().await.unwrap();
    assert_eq!((ends.purged, ends.last), (Some(id(1, 100)), Some(id(1, 100))));
    append(&log, [entry(101)]).await.unwrap();
    assert_eq!(indices(&store), [101]);
}

/// The leader sent its snapshot again while the first one was being installed.
#[tokio::test]
async fn a_rejoining_log_is_replaced_only_once() {
    let (log, store) = on(&SimFs::new());
    let rejoin = nodeseal_raft::Rejoin::new::<u64>(store).unwrap();
    let last = id(rejoin.check_term(1).unwrap_err() + 1, 100);
    let mut covers = meta(100);
    covers.last = Some(last.clone());
    for is_first in [true, false] {
        let data = received(&log.snapshots()).await;
        let vote = nodeseal_raft::format::Vote { leader: last.leader.clone(), committed: true };
        assert_eq!(rejoin.replace_log(vote, &covers, data, || ()).await.is_ok(), is_first);
    }
}
