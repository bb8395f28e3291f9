//! Importing a log whose types need JSON, and exporting it again.

mod encoding;
mod interrupted;
mod refusals;
mod released;

use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex};

use nodeseal::cluster::{Labels, Request};
use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector, Store};
use nodeseal_raft::format::{self, LeaderId, LogId, Membership, Payload, SnapshotMeta, Vote};
use nodeseal_raft::machine::{Application, ClusterCommand, WithKeys};
use nodeseal_raft::{Encoding, Export, Import, Log};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

type Entry = format::Entry<u64, Value, Value>;
type Meta = SnapshotMeta<u64, Value>;

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "op")]
pub enum Command {
    Add { row: String },
    Keys { keys: ClusterCommand },
}

impl From<ClusterCommand> for Command {
    fn from(keys: ClusterCommand) -> Self {
        Self::Keys { keys }
    }
}

/// The rows, one after another.
#[derive(Clone, Default)]
pub struct Rows(Arc<Mutex<String>>);

impl Application for Rows {
    type Command = Command;
    type Reply = ();
    type Snapshot = String;

    fn cluster_command(command: &Command) -> Option<&ClusterCommand> {
        if let Command::Keys { keys } = command { Some(keys) } else { None }
    }

    fn applied(&mut self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    fn apply(&mut self, commands: Vec<(u64, Command)>, _: u64) -> io::Result<Vec<()>> {
        let added = commands.into_iter().map(|(_, command)| match command {
            Command::Add { row } => self.0.lock().unwrap().push_str(&row),
            Command::Keys { .. } => unreachable!(),
        });
        Ok(added.collect())
    }

    fn snapshot(&mut self) -> io::Result<String> {
        Ok(self.0.lock().unwrap().clone())
    }

    fn save(rows: String, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(rows.as_bytes())
    }

    fn load(&mut self, from: &mut dyn Read, _: u64) -> io::Result<()> {
        io::read_to_string(from).map(|rows| *self.0.lock().unwrap() = rows)
    }
}

/// The parts of a log outside nodeseal.
#[derive(Debug, Clone, Default, PartialEq)]
struct Old {
    vote: Option<Vote<u64>>,
    committed: Option<LogId<u64>>,
    last: Option<LogId<u64>>,
    snapshot: Option<(Meta, String)>,
    entries: Vec<Entry>,
}

pub const fn id(term: u64, index: u64) -> LogId<u64> {
    LogId { leader: LeaderId { term, node: Some(1) }, index }
}

fn members() -> Membership<u64, Value> {
    Membership { configs: vec![[1].into()], nodes: [(1, json!({ "zone": "private zone" }))].into() }
}

fn entry(index: u64) -> Entry {
    let add = Payload::Normal(json!({ "op": "Add", "row": format!("private {index};") }));
    Entry {
        id: id(2, index),
        payload: if index == 0 { Payload::Membership(members()) } else { add },
    }
}

fn rows(last: u64) -> String {
    (1..=last).map(|index| format!("private {index};")).collect()
}

fn snapshot(last: u64) -> Option<(Meta, String)> {
    let (membership_at, membership) = (Some(id(2, 0)), members());
    Some((Meta { last: Some(id(2, last)), membership_at, membership, id: "s".into() }, rows(last)))
}

pub fn at(disk: &SimFs, path: &str) -> Location {
    Location::on(Arc::new(disk.clone()), path)
}

fn options() -> Options<'static> {
    Options::new("raft").segment_size(4096).prepare_ahead(false)
}

fn keyring(disk: &SimFs) -> Keyring {
    let me = Identity::new("prod", "m1").unwrap();
    match Keyring::open(at(disk, "/keys"), &me, LockPolicy::Any) {
        Ok(Opened::Unlocked(keyring)) => keyring,
        Ok(Opened::Locked(locked)) => locked.unlock(&released::key()).unwrap(),
        _ => Keyring::create(at(disk, "/keys"), &me, Protector::none(), &[]).unwrap(),
    }
}

/// Opens the store as a program does that knows of no import.
fn store(disk: &SimFs) -> nodeseal::Result<Store> {
    let keyring = keyring(disk);
    match Store::open(at(disk, "/sealed"), &keyring, options()) {
        Err(nodeseal::Error::Missing(_)) => Store::create(at(disk, "/sealed"), &keyring, options()),
        opened => opened,
    }
}

impl Old {
    /// Entries 0 to 9, of which 7 is committed, purged up to the snapshot.
    fn new(covered: Option<u64>) -> Self {
        Self {
            vote: Some(Vote { leader: LeaderId { term: 3, node: Some(2) }, committed: false }),
            committed: Some(id(2, covered.unwrap_or(0).max(7))),
            last: Some(id(2, covered.unwrap_or(0).max(9))),
            snapshot: covered.and_then(snapshot),
            entries: (covered.map_or(0, |last| last + 1)..=9).map(entry).collect(),
        }
    }

    fn begin(
        &self,
        disk: &SimFs,
        keyring: &Keyring,
    ) -> io::Result<Option<Import<u64, Value, Value>>> {
        let Self { vote, committed, last, .. } = self.clone();
        Import::begin(
            at(disk, "/sealed"),
            keyring,
            options(),
            Encoding::Json,
            vote,
            committed,
            last,
        )
    }

    /// Returns `false` if it had finished before.
    fn import_with(&self, disk: &SimFs, keyring: &Keyring) -> io::Result<bool> {
        let Some(mut import) = self.begin(disk, keyring)? else { return Ok(false) };
        if let Some((meta, rows)) = &self.snapshot {
            import.snapshot(meta, rows.as_bytes())?;
        }
        self.entries.chunks(4).try_for_each(|entries| import.append(entries.to_vec()))?;
        import.finish().map(|()| true)
    }

    fn import(&self, disk: &SimFs) -> io::Result<bool> {
        self.import_with(disk, &keyring(disk))
    }

    fn imported(&self) -> SimFs {
        let disk = SimFs::new();
        assert!(self.import(&disk).unwrap());
        disk
    }

    fn export(disk: &SimFs) -> io::Result<Self> {
        let export =
            Export::<u64, Value, Rows>::begin(at(disk, "/sealed"), &keyring(disk), options())?;
        let snapshot =
            export.snapshot()?.map(|(meta, from)| (meta, io::read_to_string(from).unwrap()));
        let entries = Vec::from_iter(export.entries().map(Result::unwrap).map(|entry| Entry {
            id: entry.id,
            payload: serde_json::from_value(json!(entry.payload)).unwrap(),
        }));
        let last = entries.last().map(|it| it.id.clone()).or_else(|| snapshot.clone()?.0.last);
        let (vote, committed) = (Some(export.vote().clone()), export.committed().cloned());
        Ok(Self { vote, committed, last, snapshot, entries })
    }
}

/// Starts a node, and applies its whole log.
async fn start(disk: &SimFs) -> (Log<u64>, WithKeys<u64, Value, Rows>, String) {
    let (log, mut rows) = (Log::new(store(disk).unwrap()).unwrap(), Rows::default());
    let mut machine = WithKeys::start(&log, "/audit.log", rows.clone()).await.unwrap();
    machine.apply(log.read(..).await.unwrap()).await.unwrap();
    (log, machine, rows.snapshot().unwrap())
}

fn assert_no_plaintext(disk: &SimFs) {
    for path in disk.paths() {
        assert!(
            !String::from_utf8_lossy(&disk.read_file(&path).unwrap()).contains("private"),
            "{path:?}"
        );
    }
}

#[tokio::test]
async fn a_log_comes_back_whole_wherever_its_snapshot_and_its_purge_point_are() {
    // The last one stopped before it purged up to a received snapshot.
    for (covered, first) in [
        (None, 0),
        (Some(1), 2),
        (Some(5), 0),
        (Some(5), 3),
        (Some(5), 6),
        (Some(9), 10),
        (Some(12), 4),
    ] {
        let (entries, expected) = ((first..=9).map(entry).collect(), Old::new(covered));
        let old = Old { entries, snapshot: expected.snapshot.clone(), ..Old::new(None) };
        let disk = old.imported();
        assert!(!old.import(&disk).unwrap());
        assert_no_plaintext(&disk);

        let (log, machine, found) = start(&disk.after_kill()).await;
        assert_eq!(found, rows(covered.unwrap_or(0).max(9)));
        assert_eq!(machine.covers().membership, members());
        assert_eq!(
            (log.vote().unwrap(), log.committed().unwrap()),
            (old.vote, expected.committed.clone())
        );
        assert_eq!(log.ends().await.unwrap().purged, covered.map(|index| id(2, index)));
        assert_eq!(Old::export(&disk).unwrap(), expected);
    }
}

#[test]
fn a_log_of_several_batches_and_without_a_commit_mark_comes_back() {
    let mut old = Old { committed: None, ..Old::new(None) };
    for entry in &mut old.entries[1..] {
        entry.payload = Payload::Normal(json!({ "op": "Add", "row": "é".repeat(130_000) }));
    }
    assert_eq!(Old::export(&old.imported()).unwrap(), old);
}

#[tokio::test]
async fn an_export_has_no_keys_and_ends_the_sealed_node() {
    let old = Old::new(Some(5));
    let disk = old.imported();
    let (log, mut machine, _) = start(&disk).await;
    for index in [10, 11] {
        let request =
            Request::put_node(nodeseal::id::NodeId::new("w1").unwrap(), Labels::new(), None);
        let payload = Payload::Normal(Command::from(ClusterCommand::new("", request).unwrap()));
        let entry = format::Entry { id: id(2, index), payload };
        machine.snapshot_builder().await.build().await.unwrap();
        log.append([entry.clone()], drop).await.unwrap();
        machine.apply(vec![entry]).await.unwrap();
    }
    let vote = Vote { leader: id(4, 0).leader, committed: false };
    log.save_vote(Vote { committed: true, ..vote.clone() }).await.unwrap();
    let disk = disk.after_kill();
    // The import stays in the start-up code, also once the old log is removed.
    assert!(!old.import(&disk).unwrap() && !Old::default().import(&disk).unwrap());

    let back = Old::export(&disk).unwrap();
    assert!(Log::<u64>::new(store(&disk).unwrap()).is_err() && old.import(&disk).is_err());
    assert!(nodeseal_raft::Rejoin::new::<u64>(store(&disk).unwrap()).is_err());
    assert_eq!(Old::export(&disk).unwrap(), back);
    assert_eq!(back.entries, [Entry { id: id(2, 11), payload: Payload::Blank }]);
    assert_eq!((back.vote, back.snapshot.unwrap().1), (Some(vote), rows(9)));
}
