//! Opens what release 964e6d2f stored and sent. `tests/data/964e6d2f/README.md` describes the fixtures.

#[path = "../../../../tests/adapters/secrets.rs"]
mod secrets;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, mpsc};

use nodeseal::cluster::{Command, ObjectKind, Refusal};
use nodeseal::fs::SimFs;
use nodeseal::id::SecretId;
use nodeseal_raft::format::{Entry, LeaderId, LogId, Membership, Payload, SnapshotMeta, Vote};
use nodeseal_raft::machine::{AsyncReplica, ClusterCommand, ClusterOutcome, Machine};
use nodeseal_raft::{Data, Ends, Log, Settings};

use self::secrets::{AUDIT, assert_secrets, create, created};
use crate::fixture::unpack;

fn log(disk: &SimFs, settings: Settings) -> Log<u64> {
    Log::with(nodeseal_testkit::open(Arc::new(disk.clone())), settings).unwrap()
}

fn id(term: u64, node: u64, index: u64) -> LogId<u64> {
    LogId { leader: LeaderId { term, node: Some(node) }, index }
}

fn members(configs: &[&[u64]], nodes: u64) -> Membership<u64, String> {
    let configs = configs.iter().map(|voters| BTreeSet::from_iter(voters.iter().copied()));
    let nodes = (1..=nodes).map(|node| (node, format!("node-{node}")));
    Membership { configs: configs.collect(), nodes: nodes.collect() }
}

fn meta() -> SnapshotMeta<u64, String> {
    let (last, membership_at) = (Some(id(1, 1, 5)), Some(id(1, 1, 4)));
    SnapshotMeta { last, membership_at, membership: members(&[&[1]], 2), id: String::new() }
}

/// Checks the vote, the ends and the entries. The first entry 9 was truncated.
async fn assert_log<D: Data>(log: &Log<u64>, text: fn(D) -> String) {
    let vote = Vote { leader: LeaderId { term: 4, node: Some(2) }, committed: false };
    assert_eq!(log.vote().unwrap(), Some(vote));
    assert_eq!(log.committed().unwrap(), Some(id(3, 1, 9)));
    let ends = Ends { purged: Some(id(1, 1, 3)), last: Some(id(3, 1, 10)) };
    assert_eq!(log.ends().await.unwrap(), ends);
    let found = log.read(..).await.unwrap().into_iter().map(|entry| match entry.payload {
        Payload::Blank => (entry.id, Payload::Blank),
        Payload::Membership(members) => (entry.id, Payload::Membership(members)),
        Payload::Normal(data) => (entry.id, Payload::Normal(text(data))),
    });
    let expected = [
        (id(1, 1, 4), Payload::Membership(members(&[&[1]], 2))),
        (id(1, 1, 5), Payload::Normal("create b".to_owned())),
        (id(2, 2, 6), Payload::Blank),
        (id(2, 2, 7), Payload::Membership(members(&[&[1], &[1, 2]], 3))),
        (id(2, 2, 8), Payload::Normal("rotate a".to_owned())),
        (id(3, 1, 9), Payload::Blank),
        (id(3, 1, 10), Payload::Normal("create c".to_owned())),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

async fn append<D: Data>(log: &Log<u64>, entry: Entry<u64, String, D>) {
    let (sender, durable) = mpsc::channel();
    log.append([entry], move |done| drop(sender.send(done))).await.unwrap();
    durable.recv().unwrap().unwrap();
}

/// Starts the state machine, and applies the entries after its snapshot.
async fn start(log: &Log<u64>) -> Machine<u64, String> {
    let mut machine = Machine::start(log, AUDIT).await.unwrap();
    let next = machine.covers().last.as_ref().unwrap().index + 1;
    machine.apply(log.read(next..).await.unwrap()).await.unwrap();
    machine
}

#[tokio::test]
async fn a_log_with_a_state_machine_opens_and_continues() {
    let disk = unpack("964e6d2f", "machine");
    let log = log(&disk, Settings::new());
    assert_log(&log, |data: ClusterCommand| Command::decode(data.encoded()).unwrap().by).await;
    assert_eq!(log.snapshots().current().await.unwrap().unwrap().meta, meta());
    let mut machine = start(&log).await;
    assert_secrets(machine.replica(), &[("a", "a2"), ("b", "b1"), ("c", "c1")]).await;

    let payload = Payload::Normal(create(machine.replica(), "d"));
    let entry = Entry { id: id(4, 2, 11), payload };
    append(&log, entry.clone()).await;
    machine.apply([entry]).await.unwrap();
    machine.snapshot_builder().build().await.unwrap();
    log.purge(id(2, 2, 8)).await.unwrap();

    let disk = disk.after_kill();
    let log = self::log(&disk, Settings::new());
    let machine = start(&log).await;
    let all = &[("a", "a2"), ("b", "b1"), ("c", "c1"), ("d", "later")];
    assert_secrets(machine.replica(), all).await;
    assert_eq!(machine.covers().membership, members(&[&[1], &[1, 2]], 3));
    assert_eq!(log.ends().await.unwrap().purged, Some(id(2, 2, 8)));
    assert_eq!(created(&disk), 4);
}

#[tokio::test]
async fn a_log_with_its_snapshots_elsewhere_opens_and_continues() {
    let (disk, settings) = (unpack("964e6d2f", "elsewhere"), Settings::new().snapshots_elsewhere());
    let log = log(&disk, settings.clone());
    assert_log::<String>(&log, |text| text).await;

    let entry = Entry { id: id(4, 2, 10), payload: Payload::Normal("later".to_owned()) };
    log.truncate(10).await.unwrap();
    append(&log, entry.clone()).await;
    log.purge(id(3, 1, 9)).await.unwrap();
    assert_eq!(self::log(&disk.after_kill(), settings).read(..).await.unwrap(), [entry]);
}

#[tokio::test]
async fn a_snapshot_that_was_sent_is_installed() {
    let sent = unpack("964e6d2f", "sent");
    let read = |name| sent.read_file(Path::new(name)).unwrap();
    assert_eq!(SnapshotMeta::decode(&read("/meta")).unwrap(), meta());
    assert_eq!(postcard::from_bytes(&read("/meta.postcard")), Ok(meta()));

    let (disk, data) = (SimFs::new(), read("/snapshot"));
    let log = log(&disk, Settings::new());
    let mut machine = Machine::start(&log, AUDIT).await.unwrap();
    let mut transfer = machine.snapshots().begin().await.unwrap();
    for (at, piece) in (0..).step_by(100).zip(data.chunks(100)) {
        transfer.receive(at, piece).await.unwrap();
    }
    transfer.finish(data.len() as u64).await.unwrap();
    machine.install(&meta(), transfer).await.unwrap();

    let machine = start(&self::log(&disk.after_kill(), Settings::new())).await;
    assert_eq!(*machine.covers(), meta());
    assert_secrets(machine.replica(), &[("a", "a1"), ("b", "b1")]).await;
}

#[test]
fn a_forwarded_command_and_its_replies_deserialize() {
    let bytes = unpack("964e6d2f", "sent").read_file(Path::new("/forwarded.postcard")).unwrap();
    let (command, [blank, done, refused]): (ClusterCommand, [ClusterOutcome; 3]) =
        postcard::from_bytes(&bytes).unwrap();
    command.check().unwrap();
    assert_eq!(Command::decode(command.encoded()).unwrap().by, "create b");
    assert_eq!(blank, ClusterOutcome { index: 6, outcome: None });
    let outcome = done.outcome.unwrap();
    assert_eq!((done.index, outcome.result), (5, Ok(())));
    assert_eq!(outcome.events[0].secret, SecretId::new("b").ok());
    let exists = Refusal::Exists { kind: ObjectKind::Secret, name: "b".to_owned() };
    assert_eq!(refused.outcome.unwrap().result, Err(exists));
}
