//! Programs that had a log before the wrapper. `tests/data/5043cca3/README.md` describes the fixture.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use nodeseal::secret::SecretBytes;
use nodeseal_openraft10::{Application, ClusterCommand};
use nodeseal_raft::Json;
use openraft::BasicNode;
use serde::{Deserialize, Serialize};

use super::alone::{Alone, log_on, put_node};
use super::group::Group;
use super::rows::{Rows, add};
use super::*;
use crate::fixture::unpack;

type Map = BTreeMap<String, String>;

/// The first two variants are those of the fixture.
#[derive(Clone, Serialize, Deserialize)]
enum Command<V = String> {
    Put { key: String, value: V },
    Delete { key: String },
    Keys(ClusterCommand),
    PutAll(Json<Map>),
}

impl From<ClusterCommand> for Command {
    fn from(command: ClusterCommand) -> Self {
        Self::Keys(command)
    }
}

/// With `EMBEDDED`, its old snapshots have a replica's state after the map.
#[derive(Default)]
struct Table<const EMBEDDED: bool>(Map);

fn read_map(from: &mut dyn Read) -> io::Result<Map> {
    Ok(Map::deserialize(&mut serde_json::Deserializer::from_reader(from))?)
}

impl<const EMBEDDED: bool> Application for Table<EMBEDDED> {
    type Command = Command;
    type Reply = ();
    type Snapshot = Map;

    fn cluster_command(command: &Command) -> Option<&ClusterCommand> {
        if let Command::Keys(command) = command { Some(command) } else { None }
    }

    fn applied(&mut self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    fn apply(&mut self, commands: Vec<(u64, Command)>, _: u64) -> io::Result<Vec<()>> {
        let applied = commands.into_iter().map(|(_, command)| match command {
            Command::Put { key, value } => drop(self.0.insert(key, value)),
            Command::Delete { key } => drop(self.0.remove(&key)),
            Command::PutAll(rows) => self.0.extend(rows.into_inner()),
            Command::Keys(_) => unreachable!(),
        });
        Ok(applied.collect())
    }

    fn snapshot(&mut self) -> io::Result<Map> {
        Ok(self.0.clone())
    }

    fn save(rows: Map, to: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer(to, &rows)?)
    }

    fn load(&mut self, from: &mut dyn Read, _: u64) -> io::Result<()> {
        read_map(from).map(|rows| self.0 = rows)
    }

    fn embedded_cluster(from: &mut dyn Read) -> io::Result<Option<SecretBytes>> {
        let mut state = SecretBytes::new();
        read_map(from).and_then(|_| io::copy(from, &mut state))?;
        Ok(EMBEDDED.then_some(state))
    }
}

fn rows(numbers: std::ops::Range<u8>) -> Map {
    numbers.map(|n| (format!("k{n}"), format!("v{n}"))).collect()
}

#[tokio::test]
async fn a_log_of_5043cca3_gains_last_variants_and_keeps_its_snapshots_until_it_has_keys() {
    let disk = unpack("5043cca3", "own-machine");
    let changed = log_on(&disk.after_kill()).read::<BasicNode, Command<Json<String>>>(..).await;
    assert_eq!(changed.unwrap_err().kind(), io::ErrorKind::InvalidData);

    let mut node = Alone::start(&disk, Table::<false>::default()).await.unwrap();
    node.compact().await.unwrap();
    assert_eq!(node.snapshot().await, serde_json::to_vec(&rows(1..15)).unwrap());
    node.write(Command::PutAll(Json::new(&rows(15..17)).unwrap())).await.unwrap();
    node.write(put_node("w1")).await.unwrap();

    let mut node = Alone::start(&disk.after_kill(), Table::<false>::default()).await.unwrap();
    node.compact().await.unwrap();
    assert!(node.snapshot().await.ends_with(&serde_json::to_vec(&rows(1..17)).unwrap()));
    assert_eq!(node.nodes(), 1);
}

#[tokio::test]
async fn a_replica_that_was_embedded_by_hand_is_taken_over_or_missed() {
    let disk = SimFs::new();
    let mut node = Alone::start(&disk, Table::<false>::default()).await.unwrap();
    node.write(put_node("w1")).await.unwrap();
    let old = [b"{}", node.machine.replica().view().encode().expose()].concat();
    node.log.snapshots().build(node.machine.covers(), move |to| to.write_all(&old)).await.unwrap();
    node.write(put_node("w2")).await.unwrap();

    assert!(Alone::start(&disk.after_kill(), Table::<false>::default()).await.is_err());
    let node = Alone::start(&disk.after_kill(), Table::<true>::default()).await.unwrap();
    assert_eq!(node.nodes(), 2);
}

#[test]
fn a_lock_record_that_was_replicated_by_hand_is_adopted_through_the_log() {
    in_every_setup(|setup| {
        let mut group = Group::unmaintained(setup, 3);
        let (key, first) = (group.next_key(), group.up[&1].0.lock_record());
        let record = first.with_key(&key).unwrap();
        for id in [1, 2] {
            let _ = group.up[&id].0.reconcile(&record).unwrap();
        }
        // This one is not upgraded yet, and has missed the record.
        group.stop(3);
        assert_eq!(group.do_duties().len(), 1);
        group.start(3);
        group.judge();
    });
}

#[tokio::test]
async fn an_old_snapshot_that_only_points_to_a_state_on_disk_is_replaced() {
    let disk = SimFs::new();
    let mut node = Alone::start(&disk, Rows::new(&disk, true)).await.unwrap();
    node.write(add("a")).await.unwrap();
    node.log.snapshots().build(node.machine.covers(), |to| to.write_all(b"/rows")).await.unwrap();
    let disk = disk.after_kill();
    let node = Alone::start(&disk, Rows::new(&disk, true)).await.unwrap();
    assert_eq!(node.snapshot().await, br#"["a"]"#);
}
