//! Nodes that start again on what their disks kept, on all of it or on a part.

use std::path::Path;

use nodeseal::fs::Loss;
use nodeseal::store::{Accept, Options};
use nodeseal::{Error, Store};
use nodeseal_openraft10::LogStore;
use nodeseal_testkit::corrupt_entry;
use openraft::{RaftMetrics, ReadPolicy, SnapshotPolicy};

use super::super::rows::Sent;
use super::*;

const VOTERS: [u64; 3] = [1, 2, 3];

fn rows(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("row {n}")).collect()
}

impl Cluster {
    fn metrics(&self, id: u64) -> RaftMetrics<Types> {
        self.manager(id).raft().metrics().borrow_watched().clone()
    }

    fn files(&self, id: u64) -> SimFs {
        self.nodes[&id].disk.0.files.after_kill()
    }

    /// A write that is repeated after an election may be there twice.
    fn holds(&self, id: u64, rows: &[String]) -> bool {
        let all = self.nodes[&id].rows.all();
        rows.iter().all(|row| all.contains(row))
    }

    async fn write_everywhere(&self, rows: &[String]) {
        for row in rows {
            self.write(&VOTERS, row).await;
        }
        until(async || VOTERS.iter().all(|id| self.holds(*id, rows))).await;
    }

    async fn leader(&self) -> u64 {
        loop {
            match VOTERS.into_iter().find(|id| self.manager(*id).raft().is_leader()) {
                Some(id) => return id,
                None => until(async || self.manager(1).sync().await.is_ok()).await,
            }
        }
    }

    /// Lets nodes lose power at once. A leader does not hand over.
    async fn cut_power(&mut self, ids: &[u64], loss: Loss, seed: u64) {
        ids.iter().for_each(|id| self.nodes[id].disk.0.files.cut_at(0));
        for &id in ids {
            let manager = self.lines[&id].manager.lock().unwrap().take().unwrap();
            manager.raft().shutdown().await.unwrap();
            let left = self.nodes[&id].disk.0.files.after_power_cut(loss, seed);
            self.nodes.insert(id, Node::on(id, &left));
        }
    }

    /// Opens the log of node 3, which does not run.
    async fn open(&self, options: fn(Options<'_>) -> Options<'_>) -> nodeseal::Result<Store> {
        let dir =
            self.nodes[&3].disk.dir(3, drop).log("raft", move || options(Options::new("raft")));
        let key = Way::read_saved(self.key.to_text().as_bytes()).unwrap();
        dir.open(&unlock(&dir, Some(key)).await.unwrap())
    }

    /// Starts node 3 on what is left of its log, once a snapshot has replaced that.
    async fn bring_back(&mut self) {
        let store = self.open(|it| it.accept(Accept::HighWater).accept(Accept::Corruption));
        let store = store.await.unwrap();
        assert!(LogStore::<Types>::new(store.clone()).is_err(), "it could vote");
        let rejoin = Arc::new(Rejoin::new(3, store.clone()).unwrap());
        *self.lines[&3].rejoin.lock().unwrap() = Some(Arc::clone(&rejoin));
        timeout(Duration::from_secs(120), rejoin.done()).await.unwrap();
        assert_eq!(store.accepted(), []);
        drop((store, rejoin, self.lines[&3].rejoin.lock().unwrap().take()));
        self.start(3).await;
    }
}

/// A client that tries each row once, on the node that leads, until it is told to end.
async fn client(name: usize, lines: Arc<BTreeMap<u64, Line>>, end: Arc<AtomicBool>) -> Sent {
    let mut sent = Sent::default();
    while !end.load(SeqCst) {
        let mut up = lines.values().filter_map(|line| line.manager.lock().unwrap().clone());
        let Some(leader) = up.find(|it| it.raft().is_leader()) else {
            sleep(Duration::from_millis(20)).await;
            continue;
        };
        let row = format!("{} of client {name}", sent.next_row());
        match leader.with_deadline(Duration::from_secs(2)).write(add(&row)).await {
            Ok(Ok(reply)) => sent.acknowledged.push(reply),
            _ => sleep(Duration::from_millis(20)).await,
        }
    }
    sent
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_clients_lose_no_row_through_restarts_and_power_cuts() {
    let mut cluster = Cluster::started(4).await;
    cluster.found(3).await;
    // The caller's own policy takes many snapshots amid the writes.
    cluster.config.snapshot_policy = SnapshotPolicy::LogsSinceLast(60);
    cluster.config.max_in_snapshot_log_to_keep = 5;
    let end = Arc::new(AtomicBool::new(false));
    let clients = [1, 2, 3].map(|n| tokio::spawn(client(n, cluster.lines.clone(), end.clone())));
    let advance = async |cluster: &Cluster| {
        let count = |id| cluster.nodes[&id].rows.all().len();
        let goal = VOTERS.map(count).into_iter().max().unwrap() + 100;
        until(async || VOTERS.map(count).iter().all(|count| *count >= goal)).await;
    };
    for id in VOTERS {
        advance(&cluster).await;
        cluster.stop(id).await;
        cluster.start(id).await;
    }
    for ids in [&[cluster.leader().await][..], &VOTERS] {
        advance(&cluster).await;
        cluster.cut_power(ids, Loss::Dropped, 0).await;
        for id in ids {
            cluster.start(*id).await;
        }
    }
    advance(&cluster).await;
    end.store(true, SeqCst);
    let sent = futures_util::future::try_join_all(clients).await.unwrap();

    // The entries that it would need are gone, so it gets a snapshot.
    until(async || VOTERS.iter().all(|id| cluster.metrics(*id).purged.is_some())).await;
    until(async || {
        let leader = cluster.manager(cluster.leader().await);
        leader.raft().add_learner(4, BasicNode::default(), true).await.is_ok()
    })
    .await;
    for (id, node) in &cluster.nodes {
        until(async || cluster.manager(*id).sync().await.is_ok()).await;
        sent.iter().for_each(|sent| sent.assert_in(&node.rows));
        assert_eq!(node.rows.all(), cluster.nodes[&1].rows.all());
    }
    assert!(cluster.metrics(4).snapshot.is_some(), "entries came, and no snapshot");
    assert!(sent.iter().all(|sent| sent.acknowledged.len() > 20), "too little was written");
}

/// openraft lets a leader that restarts continue to lead its term, without an election, if its vote says so.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for many elections"]
async fn a_leader_that_restarts_reads_what_it_had_acknowledged() {
    let (mut cluster, rows) = (Cluster::of(3).await, rows(6));
    for (n, row) in rows.iter().enumerate() {
        cluster.write(&VOTERS, row).await;
        // Nothing was synced since, so what it knew to be committed is lost.
        let id = cluster.leader().await;
        cluster.cut_power(&[id], Loss::Dropped, n as u64).await;
        cluster.lines.values().for_each(|line| line.rate.store(10_000, SeqCst));
        cluster.start(id).await;
        let node = cluster.manager(id);
        for _ in 0..50 {
            let current = node.raft().ensure_linearizable(ReadPolicy::ReadIndex);
            if matches!(timeout(Duration::from_secs(1), current).await, Ok(Ok(_))) {
                assert!(cluster.holds(id, &rows[..=n]), "a row was acknowledged, and is not read");
            }
            sleep(Duration::from_millis(2)).await;
        }
        cluster.lines.values().for_each(|line| line.rate.store(0, SeqCst));
    }
    cluster.write_everywhere(&rows[..1]).await;
    assert!(VOTERS.iter().all(|id| cluster.holds(*id, &rows)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lost_the_end_of_its_log_comes_back_with_a_snapshot() {
    let (mut cluster, rows) = (Cluster::of(3).await, rows(41));
    cluster.write_everywhere(&rows[..20]).await;
    let earlier = cluster.files(3);
    cluster.write_everywhere(&rows[20..40]).await;
    cluster.stop(3).await;
    let high_water = Path::new("/raft/store.high-water");
    earlier.write_file(high_water, &cluster.files(3).read_file(high_water).unwrap()).unwrap();
    cluster.nodes.insert(3, Node::on(3, &earlier));
    cluster.bring_back().await;
    assert!(cluster.holds(3, &rows[..40]));

    // A majority needs it.
    let (off, other) = if cluster.leader().await == 1 { (1, 2) } else { (2, 1) };
    cluster.cut_power(&[off], Loss::Dropped, 2).await;
    cluster.write(&[other, 3], &rows[40]).await;
    until(async || cluster.holds(other, &rows) && cluster.holds(3, &rows)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_flipped_record_is_refused_accepted_and_healed() {
    let (mut cluster, rows) = (Cluster::of(3).await, rows(41));
    cluster.write_everywhere(&rows[..40]).await;
    let last = cluster.metrics(3).last_log_index.unwrap();
    cluster.stop(3).await;
    let files = cluster.files(3);
    corrupt_entry(&files, &cluster.open(|it| it.read_only()).await.unwrap(), last - 20);

    cluster.nodes.insert(3, Node::on(3, &files.after_kill()));
    let store = cluster.open(|it| it.read_only().accept(Accept::Corruption)).await.unwrap();
    let lost = (last - 39..=last).filter(|index| !matches!(store.entry(*index), Ok(Some(_))));
    assert_eq!(Vec::from_iter(lost), [last - 20], "all others are served");
    cluster.nodes.insert(3, Node::on(3, &files));
    let refused = cluster.open(|it| it).await;
    assert!(matches!(refused, Err(Error::Corrupted { .. })), "{refused:?}");

    cluster.bring_back().await;
    cluster.write_everywhere(&rows[40..]).await;
    let is_same = |id| cluster.nodes[&id].rows.all() == cluster.nodes[&3].rows.all();
    until(async || cluster.holds(3, &rows) && is_same(1) && is_same(2)).await;
}
