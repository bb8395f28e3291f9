//! The program that wrote `nodes.tar.xz` with release ad94381. It builds against no other.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;

use nodeseal::cluster::{Cluster, Command, Dates, Labels, Request, Selector};
use nodeseal::grant::{SecretId, Time};
use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, LockRecord, Protector, Store, UnlockKey};
use nodeseal_openraft::{LogStore, SnapshotData, Snapshots};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{
    BasicNode, CommittedLeaderId, Entry, EntryPayload, LogId, Membership, RaftTypeConfig,
    SnapshotMeta, StoredMembership, Vote,
};

openraft::declare_raft_types!(Secrets: D = Command, SnapshotData = SnapshotData);
openraft::declare_raft_types!(Plain: D = String, SnapshotData = SnapshotData);

fn id(term: u64, node: u64, index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(term, node), index)
}

fn members() -> Membership<u64, BasicNode> {
    Membership::new(vec![BTreeSet::from([1, 2, 3])], ())
}

/// Writes a node with these entries. Its snapshot is at `at`, and the log is purged up to `purged`.
async fn node<C>(
    (dir, node, protector): (&str, &str, Protector),
    entries: Vec<Entry<C>>,
    (vote, committed): (Vote<u64>, LogId<u64>),
    snapshot: Option<(LogId<u64>, &[u8], LogId<u64>)>,
) where
    C: RaftTypeConfig<NodeId = u64, Node = BasicNode, Entry = Entry<C>>,
{
    std::fs::create_dir(dir).unwrap();
    let me = Identity::new("prod", node).unwrap();
    let keyring = Keyring::create(format!("{dir}/keys"), &me, protector, &[]).unwrap();
    let options = Options::new("raft").segment_size(8192).prepare_ahead(false);
    let store = Store::create(format!("{dir}/raft"), &keyring, options).unwrap();
    let mut log = LogStore::<C>::new(store.clone()).unwrap();
    log.blocking_append(entries).await.unwrap();
    log.save_committed(Some(committed)).await.unwrap();
    if let Some((at, state, purged)) = snapshot {
        let snapshots = Snapshots::new(store);
        let mut data = snapshots.begin().unwrap();
        data.write_all(state).unwrap();
        let last_membership = StoredMembership::new(Some(id(0, 0, 0)), members());
        let meta =
            SnapshotMeta { last_log_id: Some(at), last_membership, snapshot_id: "old".to_owned() };
        snapshots.install::<C>(&meta, data).unwrap();
        log.purge(purged).await.unwrap();
    }
    log.save_vote(&vote).await.unwrap();
}

async fn secrets() {
    let key = UnlockKey::generate().unwrap();
    std::fs::write("unlock.key", key.to_text().as_bytes()).unwrap();
    let record = Arc::new(LockRecord::locked(1, &key));
    let (mut cluster, mut state) = (Cluster::new(), Vec::new());
    let mut log = vec![
        Entry::<Secrets> { log_id: id(0, 0, 0), payload: EntryPayload::Membership(members()) },
        Entry { log_id: id(1, 1, 1), payload: EntryPayload::Blank },
    ];
    let create = |cluster: &Cluster, name: &str, payload: &str| {
        let secret = SecretId::new(name).unwrap();
        let payload = cluster.payload_key().unwrap().seal(&secret, 1, payload.as_bytes()).unwrap();
        let (labels, dates, selector) = (Labels::new(), Dates::default(), Selector::default());
        Request::CreateSecret {
            secret,
            name: name.to_owned(),
            labels,
            internal: false,
            dates,
            selector,
            payload,
        }
    };
    let command = |request| Command { at: Time::now(), by: "alice".to_owned(), request };
    for index in 2..=9 {
        let request = match index {
            2 => cluster.new_payload_key(false).unwrap(),
            3 => Request::SetLock { record: Arc::clone(&record), rotation: false },
            4 => create(&cluster, "a", "a1"),
            5 => create(&cluster, "b", "b1"),
            6 => create(&cluster, "a", "refused"),
            7 => {
                log.push(Entry { log_id: id(3, 1, 7), payload: EntryPayload::Blank });
                continue;
            }
            8 => {
                let secret = SecretId::new("a").unwrap();
                let payload = cluster.payload_key().unwrap().seal(&secret, 2, b"a2").unwrap();
                Request::AddVersion { secret, number: 2, payload, current: true }
            }
            _ => create(&cluster, "c", "c1"),
        };
        let command = command(request);
        assert_eq!(cluster.apply(index, command.clone()).result.is_ok(), index != 6);
        log.push(Entry {
            log_id: id(if index < 7 { 1 } else { 3 }, 1, index),
            payload: EntryPayload::Normal(command),
        });
        if index == 4 {
            state = cluster.encode().expose().to_vec();
        }
    }
    let of = |name| (name, name, Protector::lock_record(&record));
    // Entry 9 was acknowledged, which no commit mark shows.
    let led = (Vote::new_committed(3, 1), id(3, 1, 8));
    node(of("m1"), log.clone(), led, Some((id(1, 1, 4), &state, id(1, 1, 3)))).await;
    node(of("m2"), log.clone(), led, None).await;
    // A longer log of a leader that lost its term.
    log.truncate(7);
    log.push(Entry { log_id: id(2, 3, 7), payload: EntryPayload::Blank });
    for index in 8..=11 {
        let payload =
            EntryPayload::Normal(command(create(&cluster, &format!("lost{index}"), "lost")));
        log.push(Entry { log_id: id(2, 3, index), payload });
    }
    node(of("m3"), log, (Vote::new(5, 3), id(1, 1, 5)), None).await;
}

async fn plain() {
    let entries = (0..=6).map(|index| match index {
        0 => Entry { log_id: id(0, 0, 0), payload: EntryPayload::Membership(members()) },
        1..=3 => Entry {
            log_id: id(1, 1, index),
            payload: EntryPayload::Normal(format!("data {index}")),
        },
        4 => Entry { log_id: id(2, 2, 4), payload: EntryPayload::Blank },
        5 => Entry { log_id: id(2, 2, 5), payload: EntryPayload::Membership(members()) },
        _ => Entry { log_id: id(2, 2, 6), payload: EntryPayload::Normal("data 6".to_owned()) },
    });
    let (of, snapshot) =
        (("plain", "m1", Protector::none()), Some((id(1, 1, 3), &b"the state"[..], id(1, 1, 2))));
    node::<Plain>(of, entries.collect(), (Vote::new(3, 2), id(2, 2, 5)), snapshot).await;
}

fn main() {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        secrets().await;
        plain().await;
    });
}
