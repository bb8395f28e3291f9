//! The wrapper without an engine: its starts, its snapshots and its refusals.

use std::io;
use std::path::Path;

use nodeseal::cluster::{Labels, Request};
use nodeseal::fs::{Fs, Loss};
use nodeseal::id::NodeId;
use nodeseal_raft::format::{Entry, LeaderId, LogId, Payload};
use nodeseal_raft::machine::{Application, ClusterCommand, WithKeys};
use nodeseal_raft::{Log, Settings};
use openraft::BasicNode;

use super::rows::{Command, FILE, Rows, add};
use super::*;

pub struct Alone<A> {
    pub log: Log<u64>,
    pub machine: WithKeys<u64, BasicNode, A>,
}

fn entry<D>(index: u64, command: D) -> Entry<u64, BasicNode, D> {
    let id = LogId { leader: LeaderId { term: 1, node: Some(1) }, index };
    Entry { id, payload: Payload::Normal(command) }
}

pub fn put_node(name: &str) -> ClusterCommand {
    ClusterCommand::new("", Request::put_node(NodeId::new(name).unwrap(), Labels::new(), None))
        .unwrap()
}

pub fn log_on(disk: &SimFs) -> Log<u64> {
    Log::new(nodeseal_testkit::open(Arc::new(disk.clone()))).unwrap()
}

impl<A: Application<Command: Clone>> Alone<A> {
    /// Starts, and applies the rest of the log.
    pub async fn start(disk: &SimFs, application: A) -> io::Result<Self> {
        let log = log_on(disk);
        let mut it = Self { machine: WithKeys::start(&log, AUDIT, application).await?, log };
        it.machine.apply(it.log.read(it.next()..).await?).await?;
        Ok(it)
    }

    fn next(&self) -> u64 {
        self.machine.covers().last.as_ref().map_or(1, |last| last.index + 1)
    }

    pub async fn write(&mut self, command: impl Into<A::Command>) -> io::Result<()> {
        let entry = entry(self.next(), command.into());
        self.log.append([entry.clone()], drop).await?;
        self.machine.apply(vec![entry]).await.map(drop)
    }

    /// Builds a snapshot and purges the log.
    pub async fn compact(&mut self) -> io::Result<()> {
        let built = self.machine.snapshot_builder().await.build().await?;
        self.log.purge(built.meta.last.unwrap()).await
    }

    pub async fn snapshot(&self) -> Vec<u8> {
        let snapshot = self.log.snapshots().current::<u64, BasicNode>().await.unwrap().unwrap();
        let mut bytes = Vec::new();
        snapshot.data.load(|from| io::copy(from, &mut bytes).map(move |_| bytes)).await.unwrap()
    }

    pub fn nodes(&self) -> usize {
        self.machine.replica().view().nodes().len()
    }
}

/// Adds a row and a node for each of three names, with a snapshot in between. Counts the pairs that are done.
async fn work(node: &mut Alone<Rows>, done: &mut usize) -> io::Result<()> {
    for name in ["a", "b", "c"] {
        node.write(put_node(name)).await?;
        node.write(add(name)).await?;
        *done += 1;
        if name == "a" {
            node.compact().await?;
        }
    }
    Ok(())
}

async fn worked(disk: &SimFs) -> Alone<Rows> {
    let mut node = Alone::start(disk, Rows::new(disk, true)).await.unwrap();
    work(&mut node, &mut 0).await.unwrap();
    node
}

#[tokio::test]
async fn both_parts_agree_after_a_power_cut_at_any_operation() {
    for (cut, loss) in (0..).zip(Loss::ALL.iter().cycle()) {
        let (disk, mut done) = (SimFs::new(), 0);
        let mut node = Alone::start(&disk, Rows::new(&disk, true)).await.unwrap();
        disk.cut_at(cut);
        let is_whole = work(&mut node, &mut done).await.is_ok();
        let disk = disk.after_power_cut(*loss, cut);
        let rows = Rows::new(&disk, true);
        let (nodes, rows) = (Alone::start(&disk, rows.clone()).await.unwrap().nodes(), rows.all());
        assert_eq!(rows, ["a", "b", "c"][..rows.len().max(done)], "{cut}");
        assert!((rows.len()..=rows.len() + 1).contains(&nodes), "{cut}");
        if is_whole {
            assert!(cut > 20, "the cuts miss the work");
            break;
        }
    }
}

#[tokio::test]
async fn a_state_that_is_behind_is_rebuilt_and_one_that_is_ahead_is_refused() {
    let whole = SimFs::new();
    worked(&whole).await;
    for file in ["", "[1,[]]", r#"[2,["a"]]"#, r#"[4,["a","b"]]"#, r#"[7,["x"]]"#] {
        let (disk, path) = (whole.after_kill(), Path::new(FILE));
        if file.is_empty() { disk.remove(path) } else { disk.write_file(path, file.as_bytes()) }
            .unwrap();
        let rows = Rows::new(&disk, true);
        let nodes = Alone::start(&disk, rows.clone()).await.ok().map(|node| node.nodes());
        let expected = if file.contains('x') { (None, "x") } else { (Some(3), "abc") };
        assert_eq!((nodes, &*rows.all().concat()), expected);
    }
}

#[tokio::test]
async fn no_entry_is_skipped_and_no_snapshot_follows_a_failure() {
    let unknown: ClusterCommand = postcard::from_bytes(&[2, 9, 9]).unwrap();
    for command in [add("fails"), Command::Keys(unknown)] {
        let mut node = worked(&SimFs::new()).await;
        for index in [6, 8] {
            assert!(node.machine.apply(vec![entry(index, add("d"))]).await.is_err());
        }
        node.write(add("d")).await.unwrap();
        assert!(node.write(command).await.is_err());
        assert!(node.compact().await.is_err());
    }
}

#[tokio::test]
async fn a_snapshot_has_the_documented_bytes_and_a_bad_one_replaces_nothing() {
    let mut node = worked(&SimFs::new()).await;
    node.compact().await.unwrap();
    let (state, rows) = (node.machine.replica().view().encode(), br#"["a","b","c"]"#);
    let framed = |version, len: usize| {
        let len = (len as u64).to_le_bytes();
        [b"\xffnodeseal-with-keys\0", &[version][..], &len, state.expose(), rows].concat()
    };
    let (good, len) = (framed(1, state.len()), state.len());
    let mut meta = node.machine.covers().clone();
    meta.last = Some(entry(50, ()).id);
    for bytes in [&framed(2, len), &framed(1, len - 1), &framed(1, usize::MAX), &rows[..], &good] {
        let mut data = node.log.snapshots().begin().await.unwrap();
        data.receive(0, bytes).await.unwrap();
        assert_eq!(node.machine.install(&meta, data).await.is_ok(), bytes == good);
        assert!(node.snapshot().await == good);
    }
}

#[tokio::test]
async fn a_full_disk_under_the_applications_part_only_puts_the_snapshot_off() {
    // A spare gives its space to the snapshot, which then fits.
    for (has_spare, covered) in [(false, 1), (true, 2)] {
        let disk = SimFs::new();
        let options = || Options::new("raft").snapshot_spare(has_spare);
        let (_, store) = nodeseal_testkit::open_with(Arc::new(disk.clone()), "/".as_ref(), options);
        let log = Log::new(store).unwrap();
        let machine = WithKeys::start(&log, AUDIT, Rows::new(&disk, true)).await.unwrap();
        let mut node = Alone { log, machine };
        node.write(add(&"x".repeat(2 << 20))).await.unwrap();
        node.compact().await.unwrap();
        node.write(add("fills the disk")).await.unwrap();
        let built = node.machine.snapshot_builder().await.build().await.unwrap();
        assert_eq!(built.meta.last.unwrap().index, covered);
        node.write(add("b")).await.unwrap();

        let rows = Rows::default();
        Alone::start(&disk.after_power_cut(Loss::Dropped, 0), rows.clone()).await.unwrap();
        assert_eq!(rows.all()[1..], ["fills the disk", "b"]);
    }
}

#[tokio::test]
async fn a_log_whose_snapshots_are_or_were_elsewhere_is_refused() {
    let disk = SimFs::new();
    let store = nodeseal_testkit::open(Arc::new(disk.clone()));
    let log = Log::with(store, Settings::new().snapshots_elsewhere()).unwrap();
    assert!(WithKeys::<u64, (), _>::start(&log, AUDIT, Rows::default()).await.is_err());
    log.append([entry(0, add("a")), entry(1, add("b"))], drop).await.unwrap();
    log.purge(entry(0, ()).id).await.unwrap();
    assert!(Alone::start(&disk.after_kill(), Rows::default()).await.is_err());
}

#[tokio::test]
async fn a_start_replays_no_entry_that_the_snapshot_covers() {
    let disk = SimFs::new();
    let mut node = worked(&disk).await;
    node.machine.snapshot_builder().await.build().await.unwrap();
    node.write(add("d")).await.unwrap();
    let disk = disk.after_kill();
    assert_eq!(Alone::start(&disk, Rows::new(&disk, true)).await.unwrap().nodes(), 3);
}

#[tokio::test]
async fn a_leaders_first_entry_must_be_blank_if_the_engine_says_so() {
    let mut node = worked(&SimFs::new()).await;
    node.machine.expect_blank_first_entries();
    let mut first = entry(node.next(), add("d"));
    first.id.leader.term = 2;
    let refusal = node.machine.apply(vec![first]).await.err();
    assert_eq!(refusal.map(|error| error.kind()), Some(io::ErrorKind::InvalidData));
}
