//! A node that may have forgotten something: which snapshot brings it back, and what a crash leaves.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nodeseal::Store;
use nodeseal::fs::{Fs, Loss, SimFs};
use nodeseal::store::{Accept, Options};
use nodeseal_openraft::{LogStore, Rejoin, accept_loss};
use nodeseal_testkit::open_with;
use openraft::error::{Fatal, InstallSnapshotError, RaftError};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{CommittedLeaderId, Entry, LogId, SnapshotMeta, Vote};

use crate::snapshots::{on, told};
use crate::support::machine::Types;
use crate::support::{entry, log_id, snapshot_meta};

/// The node's last vote that it remembers.
const VOTED: u64 = 7;

fn accepting(disk: &SimFs) -> Store {
    let options = || {
        let options = Options::new("raft").segment_size(4096);
        options.accept(Accept::HighWater).accept(Accept::Snapshot).accept(Accept::Corruption)
    };
    open_with(Arc::new(disk.clone()), Path::new("/"), options).1
}

fn find(disk: &SimFs, what: &str) -> PathBuf {
    let mut paths = disk.paths().into_iter();
    paths.find(|path| path.starts_with("/raft") && path.to_str().unwrap().contains(what)).unwrap()
}

/// Returns the disk of a node with a snapshot up to entry 20 and entries up to 50, of which this is
/// lost.
async fn lost(what: Accept) -> SimFs {
    let disk = SimFs::new();
    let (mut log, store) = on(&disk);
    log.blocking_append((0..=50).map(entry)).await.unwrap();
    log.save_vote(&Vote::new(VOTED, 3)).await.unwrap();
    let build = |out: &mut dyn Write| out.write_all(b"old");
    log.snapshots().build::<Types>(snapshot_meta(20), build).await.unwrap();
    drop((log, store));
    let disk = disk.after_kill();
    match what {
        Accept::HighWater => disk.remove(&find(&disk, "high-water")).unwrap(),
        Accept::Snapshot => {
            ["snap.spare", "snap"].iter().for_each(|name| disk.remove(&find(&disk, name)).unwrap());
        }
        _ => {
            let path = find(&disk, ".wal");
            let mut bytes = disk.read_file(&path).unwrap();
            bytes[1000..2000].fill(0x5a);
            disk.write_file(&path, &bytes).unwrap();
        }
    }
    assert_eq!(accepting(&disk).accepted(), [what]);
    disk.after_kill()
}

/// An entry's id, of the leader of this term.
fn at(term: u64, index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(term, 2), index)
}

async fn append(
    rejoin: &Rejoin<Types>,
    term: u64,
    prev_log_id: Option<LogId<u64>>,
    entries: Vec<Entry<Types>>,
) -> Result<AppendEntriesResponse<u64>, RaftError<u64>> {
    let vote = Vote::new_committed(term, 2);
    rejoin
        .append_entries(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit: None })
        .await
}

/// Sends half of a snapshot.
async fn piece(
    rejoin: &Rejoin<Types>,
    term: u64,
    last: LogId<u64>,
    done: bool,
) -> Result<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
    let (vote, data) = (Vote::new_committed(term, 2), if done { "state" } else { "new " });
    let meta = SnapshotMeta { last_log_id: Some(last), ..snapshot_meta(last.index) };
    let offset = if done { 4 } else { 0 };
    let request = InstallSnapshotRequest { vote, meta, offset, data: data.into(), done };
    rejoin.install_snapshot(request).await
}

/// Returns the term to which the node raises a leader.
async fn raised(rejoin: &Rejoin<Types>) -> u64 {
    match append(rejoin, 1, Some(log_id(50)), Vec::new()).await.unwrap() {
        AppendEntriesResponse::HigherVote(vote) => vote.leader_id.term,
        other => panic!("{other}"),
    }
}

#[tokio::test]
async fn only_a_snapshot_of_a_leader_elected_since_brings_a_node_back() {
    for what in [Accept::HighWater, Accept::Snapshot, Accept::Corruption] {
        let disk = lost(what).await;
        let store = accepting(&disk);
        assert!(LogStore::<Types>::new(store.clone()).is_err());
        let rejoin = Rejoin::<Types>::new(3, store.clone()).unwrap();
        let old = raised(&rejoin).await;
        assert!(old > VOTED + 1000);
        let refused = piece(&rejoin, old, at(old, 100), false).await.unwrap();
        assert_eq!(refused.vote, Vote::new(old, 3));

        let new = old + 1;
        let answer = append(&rejoin, new, None, Vec::new()).await.unwrap();
        assert_eq!(answer, AppendEntriesResponse::Success);
        let answer = append(&rejoin, new, Some(log_id(50)), vec![entry(51)]).await.unwrap();
        assert_eq!(answer, AppendEntriesResponse::Conflict);
        let answer = append(&rejoin, new, None, vec![entry(0)]).await;
        assert_eq!(answer, Err(Fatal::Stopped.into()));
        // It may lack what the node acknowledged.
        let answer = piece(&rejoin, new, log_id(100), false).await;
        assert_eq!(answer, Err(Fatal::Stopped.into()));
        assert_eq!(store.accepted(), [what]);

        for done in [false, true] {
            piece(&rejoin, new, at(new, 100), done).await.unwrap();
        }
        rejoin.done().await;
        drop(rejoin);
        assert_eq!(store.accepted(), []);
        let mut log = LogStore::<Types>::new(store).unwrap();
        assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(at(new, 100)));
        assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(new, 2)));
        let snapshot = log.snapshots().current::<Types>().await.unwrap().unwrap();
        assert_eq!(told(snapshot).await, (100, b"new state".to_vec()));
        log.blocking_append([Entry { log_id: at(new, 101), ..entry(101) }]).await.unwrap();
        // Nothing is left that would have to be accepted.
        on(&disk.after_power_cut(Loss::Dropped, 0));
    }
}

#[tokio::test]
async fn a_crash_leaves_a_node_that_must_not_vote_or_one_that_is_whole() {
    let lost = lost(Accept::HighWater).await;
    let (mut before, mut after) = (0, 0);
    for cut in 0.. {
        let disk = lost.after_kill();
        let rejoin = Rejoin::<Types>::new(3, accepting(&disk)).unwrap();
        let new = raised(&rejoin).await + 1;
        piece(&rejoin, new, at(new, 100), false).await.unwrap();
        disk.cut_at(cut);
        let whole = piece(&rejoin, new, at(new, 100), true).await.is_ok();
        let loss = *Loss::ALL.iter().cycle().nth(usize::try_from(cut).unwrap()).unwrap();
        let store = accepting(&disk.after_power_cut(loss, cut));
        let ends = (store.state().last.index, store.snapshot_at().unwrap().index);
        if store.accepted().is_empty() {
            assert_eq!(ends, (100, 100));
            after += 1;
        } else {
            assert_eq!(ends, (50, 20));
            assert!(!whole, "the leader was told that it is whole");
            before += 1;
        }
        if whole {
            break;
        }
    }
    assert!(before > 0 && after > 0);
}

#[tokio::test]
async fn an_operator_may_accept_the_loss() {
    let store = accepting(&lost(Accept::HighWater).await);
    accept_loss(&store).unwrap();
    Rejoin::<Types>::new(3, store.clone()).unwrap().done().await;
    let mut log = LogStore::<Types>::new(store).unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(log_id(50)));
}
