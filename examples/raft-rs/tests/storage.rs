//! The storage below a follower of raft, to which the test speaks as its leaders do, on a disk that loses its power.
#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    reason = "a test says that it failed by panicking"
)]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::secret::SecretKey;
use nodeseal::store::{Change, Options};
use nodeseal::{Identity, Keyring, Protector, Store, UnlockKey};
use nodeseal_example_raft_rs::storage::SealedStorage;
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType, Snapshot};
use raft::{Config, Error, GetEntriesContext, RawNode, Storage, StorageError};

const VOTERS: [u64; 3] = [1, 2, 3];

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn key() -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(3)))
}

fn at(disk: &SimFs, dir: &str) -> Location {
    Location::on(Arc::new(disk.clone()), dir)
}

fn options<'a>() -> Options<'a> {
    Options::new("raft").segment_size(4096).prepare_ahead(false)
}

fn new_disk() -> SimFs {
    let disk = SimFs::new();
    let keyring = Keyring::create(at(&disk, "/keys"), &me(), Protector::unlock_key(&key()), &[]);
    let store = Store::create(at(&disk, "/raft"), &keyring.unwrap(), options()).unwrap();
    SealedStorage::new(store, &VOTERS).unwrap();
    disk
}

fn open(disk: &SimFs) -> SealedStorage {
    let keyring = Keyring::unlock(at(disk, "/keys"), &me(), &key()).unwrap();
    let store = Store::open(at(disk, "/raft"), &keyring, options()).unwrap();
    SealedStorage::new(store, &[]).unwrap()
}

struct Follower {
    raft: RawNode<SealedStorage>,
    storage: SealedStorage,
}

impl Follower {
    fn start(disk: &SimFs) -> Self {
        let storage = open(disk);
        let applied = storage.load().unwrap().map_or(0, |(at, _)| at.index);
        let config = Config { applied, ..Config::new(1) };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        Self { raft: RawNode::new(&config, storage.clone(), &logger).unwrap(), storage }
    }

    /// Hears messages, and stores at once what follows from them. Returns its replies.
    fn hear(&mut self, messages: &[Message]) -> nodeseal::Result<Vec<Message>> {
        for message in messages {
            self.raft.step(message.clone()).unwrap();
        }
        let mut replies = Vec::new();
        while self.raft.has_ready() {
            let mut ready = self.raft.ready();
            self.storage.save(&ready)?;
            replies.extend(ready.take_persisted_messages());
            self.raft.advance(ready);
            self.raft.advance_apply();
        }
        Ok(replies)
    }
}

fn message(kind: MessageType, from: u64, term: u64) -> Message {
    let mut message = Message { from, to: 1, term, ..Message::default() };
    message.set_msg_type(kind);
    message
}

/// Entries of the leader `from` behind the entry `(index, log_term)`; with each its text.
fn append(from: u64, term: u64, behind: (u64, u64), texts: &[&str], commit: u64) -> Message {
    let entries = texts.iter().zip(behind.0 + 1..).map(|(text, index)| {
        let data = text.as_bytes().to_vec().into();
        Entry { term, index, data, ..Entry::default() }
    });
    let (index, log_term) = behind;
    let entries = entries.collect::<Vec<_>>().into();
    let kind = message(MessageType::MsgAppend, from, term);
    Message { index, log_term, entries, commit, ..kind }
}

fn snapshot(from: u64, term: u64, at: (u64, u64), state: &str) -> Message {
    let mut snapshot = Snapshot { data: state.as_bytes().to_vec().into(), ..Snapshot::default() };
    let meta = snapshot.mut_metadata();
    (meta.index, meta.term) = at;
    meta.set_conf_state(ConfState { voters: VOTERS.to_vec(), ..ConfState::default() });
    let mut message = message(MessageType::MsgSnapshot, from, term);
    message.set_snapshot(snapshot);
    message
}

/// A leader's messages, with one write per line: entries, a vote, another leader's entries in the
/// place of some, a commit index, a snapshot, and entries behind it.
fn script() -> Vec<Vec<Message>> {
    let mut vote = message(MessageType::MsgRequestVote, 3, 2);
    (vote.index, vote.log_term) = (3, 1);
    let mut heartbeat = message(MessageType::MsgHeartbeat, 3, 3);
    heartbeat.commit = 3;
    vec![
        vec![append(2, 1, (0, 0), &["a", "b", "c"], 1)],
        vec![vote],
        vec![append(3, 3, (1, 1), &["B", "C"], 1)],
        vec![heartbeat],
        vec![snapshot(3, 3, (10, 3), "a state")],
        vec![append(3, 3, (10, 3), &["k", "l"], 11)],
    ]
}

/// Term and vote, the last entry before the log, the entries, and the snapshot's state.
type Seen = ((u64, u64), (u64, u64), Vec<(u64, String)>, Option<String>);

fn see(storage: &SealedStorage) -> Seen {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let (first, end) = (storage.first_index().unwrap(), storage.last_index().unwrap() + 1);
    let entries = storage.entries(first, end, None, GetEntriesContext::empty(false)).unwrap();
    assert!(entries.iter().map(|entry| entry.index).eq(first..end));
    let hard_state = storage.initial_state().unwrap().hard_state;
    let before = (first - 1, storage.term(first - 1).unwrap());
    let entries = entries.iter().map(|entry| (entry.term, text(&entry.data))).collect();
    let state = storage.load().unwrap().map(|(_, state)| text(state.expose()));
    ((hard_state.term, hard_state.vote), before, entries, state)
}

/// Returns the state after each step of the script, starting with the empty one.
fn steps() -> Vec<Seen> {
    let disk = new_disk();
    let mut seen = vec![see(&open(&disk))];
    for messages in script() {
        // Started again before each step.
        let mut follower = Follower::start(&disk);
        assert!(!follower.hear(&messages).unwrap().is_empty());
        let now = see(&follower.storage);
        drop(follower);
        assert_eq!(see(&open(&disk)), now);
        seen.push(now);
    }
    seen
}

#[test]
fn a_restart_finds_each_kind_of_change() {
    let entries = |texts: &[(u64, &str)]| -> Vec<_> {
        texts.iter().map(|(term, text)| (*term, (*text).to_owned())).collect()
    };
    let abc = entries(&[(1, "a"), (1, "b"), (1, "c")]);
    let replaced = entries(&[(1, "a"), (3, "B"), (3, "C")]);
    let state = || Some("a state".to_owned());
    assert_eq!(
        steps(),
        [
            ((0, 0), (0, 0), vec![], None),
            ((1, 0), (0, 0), abc.clone(), None),
            ((2, 3), (0, 0), abc, None),
            ((3, 0), (0, 0), replaced.clone(), None),
            ((3, 0), (0, 0), replaced, None),
            ((3, 0), (10, 3), vec![], state()),
            ((3, 0), (10, 3), entries(&[(3, "k"), (3, "l")]), state()),
        ]
    );
}

/// Whatever was the disk's last operation, and whatever it makes of what was not synced, the node has what it told its
/// leaders, or one of the steps that follow.
#[test]
fn no_power_cut_takes_back_what_a_reply_told() {
    let steps = steps();
    let mut script = script();
    // The snapshot comes together with the entries behind it.
    let behind = script.pop().unwrap();
    script.last_mut().unwrap().extend(behind);
    let done = [0, 1, 2, 3, 4, 6];
    let base = new_disk();
    let run = |disk: &SimFs| {
        let (mut follower, mut replied) = (Follower::start(disk), 0);
        for messages in &script {
            // raft panics if it cannot read.
            let heard = catch_unwind(AssertUnwindSafe(|| follower.hear(messages)));
            if !matches!(heard, Ok(Ok(_))) {
                break;
            }
            replied += 1;
        }
        replied
    };
    let whole = base.after_kill();
    let starting = base.after_kill();
    drop(Follower::start(&starting));
    assert_eq!(run(&whole), script.len());
    let mut found = [0; 7];
    for cut in starting.operations()..whole.operations() {
        let disk = base.after_kill();
        disk.cut_at(cut);
        let replied = run(&disk);
        for (name, disk) in disk.power_cuts(0..4) {
            let seen = see(&open(&disk));
            let step = steps.iter().rposition(|step| *step == seen);
            let step = step.unwrap_or_else(|| panic!("cut {cut}, {name}: {seen:?}"));
            assert!(step >= done[replied], "cut {cut}, {name}: {step} after {replied} replies");
            found[step] += 1;
            Follower::start(&disk).hear(&script[script.len() - 1]).unwrap();
        }
    }
    // The commit index changes nothing that is seen here.
    assert!([0, 1, 2, 4, 5, 6].iter().all(|step| found[*step] > 0), "{found:?}");
}

#[test]
fn a_snapshot_of_its_own_takes_the_place_of_old_entries() {
    let disk = new_disk();
    let mut follower = Follower::start(&disk);
    follower.hear(&[append(2, 1, (0, 0), &["text"; 40], 40)]).unwrap();
    let members = follower.storage.members().unwrap();
    follower.storage.compact(30, b"a state", &members, Change::new()).unwrap();
    drop(follower);

    let storage = open(&disk);
    assert_eq!((storage.first_index().unwrap(), storage.last_index().unwrap()), (11, 40));
    assert_eq!(storage.term(10).unwrap(), 1);
    let is = |error: Error, expected: StorageError| assert_eq!(error, Error::Store(expected));
    is(storage.term(9).unwrap_err(), StorageError::Compacted);
    is(storage.term(41).unwrap_err(), StorageError::Unavailable);
    let entries = |low, max| storage.entries(low, 41, max, GetEntriesContext::empty(false));
    is(entries(10, None).unwrap_err(), StorageError::Compacted);
    assert_eq!(entries(11, None).unwrap().len(), 30);
    assert_eq!(entries(11, Some(0)).unwrap().len(), 1);
    let sent = storage.snapshot(30, 2).unwrap();
    assert_eq!((sent.get_metadata().index, &sent.data[..]), (30, &b"a state"[..]));
    assert_eq!(sent.get_metadata().get_conf_state().voters, VOTERS);
    is(storage.snapshot(31, 2).unwrap_err(), StorageError::SnapshotTemporarilyUnavailable);
    drop(storage);
    Follower::start(&disk).hear(&[append(2, 1, (40, 1), &["more"], 41)]).unwrap();
}

#[test]
fn an_entry_keeps_every_field_at_any_length() {
    for len in [0, 1, 127, 128, 20_000] {
        let (disk, mut message) = (new_disk(), append(2, 3, (0, 0), &[&"x".repeat(len)], 0));
        let entry = &mut message.entries[0];
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        (entry.context, entry.sync_log) = (b"context".as_slice().into(), true);
        let sent = [entry.clone()];
        Follower::start(&disk).hear(&[message]).unwrap();
        assert_eq!(open(&disk).entries(1, 2, None, GetEntriesContext::empty(false)).unwrap(), sent);
    }
}
