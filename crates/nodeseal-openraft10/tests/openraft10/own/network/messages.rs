//! Requests that are repeated, misread, too many, or those of the fixture. They are built here from `docs/formats.md`.

use nodeseal::cluster::{Labels, Outcome, Request};
use nodeseal::secret::SecretKey;
use nodeseal::store::{Accept, Change, Options};
use nodeseal_openraft10::{ClusterOutcome, Invitation, ManagerError, join};

use super::*;

/// The length of a message's version and id.
const HEAD: usize = 9;
const FAILED: u8 = 0;
const DONE: u8 = 2;
const TICKET: u8 = 3;
const FORWARD: u8 = 7;
const PEER: u8 = 11;

/// Sends a call to the node `to`, without a stamp, and returns the reply's value.
async fn ask(cluster: &Cluster, to: u8, call: &[&[u8]]) -> Vec<u8> {
    send(cluster, to, 1, &[&[to][..], &call.concat()].concat()).await
}

async fn send(cluster: &Cluster, to: u8, version: u8, rest: &[u8]) -> Vec<u8> {
    static IDS: AtomicU64 = AtomicU64::new(0);
    let id = IDS.fetch_add(1, SeqCst).to_le_bytes();
    let reply = cluster.manager(to.into()).answer(&[&[version], &id[..], rest].concat()).await;
    reply.strip_prefix(&[&[1], &id[..]].concat()[..]).unwrap().to_vec()
}

/// Returns the place of the call's tag in a request that has a stamp.
fn tag_in(request: &[u8]) -> usize {
    let (_, rest) =
        postcard::take_from_bytes::<(Vec<&str>, &str, bool, u64)>(&request[HEAD..]).unwrap();
    request.len() - rest.len()
}

fn number(value: u64) -> Vec<u8> {
    postcard::to_stdvec(&value).unwrap()
}

fn from_hex(text: &str) -> Vec<u8> {
    let digits = Vec::from_iter(text.chars().filter_map(|c| u8::try_from(c.to_digit(16)?).ok()));
    digits.chunks(2).map(|pair| pair[0] * 16 + pair[1]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_conversation_of_version_1_goes_as_it_was_written_down() {
    let cluster = Cluster::started(2).await;
    let (mut reply, mut count) = (Vec::new(), 0);
    for line in include_str!("../../../data/network-1/conversation.txt").lines() {
        match line.split_at_checked(1) {
            Some((">", call)) => {
                let (before, after) = call.split_once('T').unwrap_or((call, ""));
                let ticket = if call.contains('T') { reply[1..].to_vec() } else { Vec::new() };
                reply = ask(&cluster, 2, &[&from_hex(before), &ticket, &from_hex(after)]).await;
                while let [1, id @ ..] = &reply[..] {
                    reply = ask(&cluster, 2, &[&[1], id]).await;
                }
            }
            Some(("<", value)) => {
                let expected = from_hex(value);
                let len = if value.ends_with('*') { expected.len() } else { reply.len() };
                assert_eq!(reply[..len], expected, "{line}: {}", String::from_utf8_lossy(&reply));
                count += 1;
            }
            _ => {}
        }
    }
    assert_eq!((count, cluster.nodes[&2].rows.all()), (16, vec!["row".to_owned()]));
    let outcome = Some(Outcome::decode(&[1, 5, 1, 0, 0]).unwrap());
    let written = postcard::to_stdvec(&ClusterOutcome { index: 5, outcome }).unwrap();
    assert_eq!(written, [5, 1, 5, 1, 5, 1, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_conversation_of_version_2_goes_as_it_was_written_down() {
    let key =
        UnlockKey::from_key(SecretKey::init(|key| key.copy_from_slice(&Vec::from_iter(1..=32))));
    let (mut cluster, mut reply, mut count) = (Cluster::empty(2, key), Vec::new(), 0);
    for line in include_str!("../../../data/network-2/conversation.txt").lines() {
        match line.split_at_checked(1) {
            Some(("1", record)) => {
                let store = cluster.nodes[&1].dir.create(Protector::unlock_key(&cluster.key), &[]);
                let mut change = Change::new();
                change.put_meta("raft-seat", &from_hex(record));
                store.unwrap().apply(change).unwrap();
                cluster.start(1).await;
                cluster.manager(1).maintain().await.unwrap();
            }
            Some(("2", record)) => {
                let invitation =
                    Invitation::read(&include_bytes!("../../../data/network-2/invitation.txt")[..]);
                let store = join(&cluster.nodes[&2].dir, invitation.unwrap(), &[]).unwrap();
                assert_eq!(store.meta("raft-seat").unwrap().expose(), from_hex(record));
                drop(store);
                cluster.start(2).await;
            }
            Some((">", call)) => {
                let (before, after) = call.split_once('T').unwrap_or((call, ""));
                let ticket = if call.contains('T') { reply[1..].to_vec() } else { Vec::new() };
                let request = [from_hex(before), ticket, from_hex(after)].concat();
                // The stamp and the receiver's id have eight bytes.
                reply = send(&cluster, request[7], 2, &request).await;
                while let [1, id @ ..] = &reply[..] {
                    reply =
                        send(&cluster, request[7], 2, &[&request[..8], &[1], id].concat()).await;
                }
            }
            Some((kind @ ("<" | "="), value)) => {
                let found = match (kind, &reply[..]) {
                    ("=", [PEER, _, answer @ ..]) => answer,
                    (_, whole) => whole,
                };
                let expected = from_hex(value);
                let is_same = if value.ends_with('*') {
                    found.starts_with(&expected)
                } else {
                    found == expected
                };
                assert!(is_same, "{line}: {reply:02x?}, {}", String::from_utf8_lossy(&reply));
                count += 1;
            }
            _ => {}
        }
    }
    assert_eq!(count, 19);
    cluster.manager(2).barrier().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_for_another_node_of_another_version_or_too_long_is_refused() {
    let cluster = Cluster::started(1).await;
    let hello = [1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0];
    let changed = |at: usize| [&hello[..at], &[3], &hello[at + 1..]].concat();
    let padded = |len: usize| [&hello[..], &vec![0; len - hello.len()]].concat();
    for (request, expected) in [
        (padded(MAX_REQUEST), TICKET),
        (padded(MAX_REQUEST + 1), FAILED),
        (changed(0), FAILED),
        (changed(HEAD), FAILED),
        (hello[..5].to_vec(), FAILED),
    ] {
        assert_eq!(cluster.manager(1).answer(&request).await[HEAD], expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_calls_that_a_node_holds_are_bounded_in_number_and_in_bytes() {
    let cluster = Cluster::started(2).await;
    let part = async |to, of, at: usize, bytes: &[u8]| {
        ask(&cluster, to, &[&[2], &number(of), &number(at as u64), &[0], bytes]).await[0]
    };
    for of in 0..1025 {
        assert_eq!(part(1, of, 0, b"x").await, DONE);
    }
    assert_eq!([part(1, 0, 1, b"x").await, part(1, 1, 1, b"x").await], [FAILED, DONE]);
    assert_eq!(ask(&cluster, 1, &[&[0]]).await[0], FAILED);

    // 136 of them exceed 128 MiB.
    let long = vec![0; 990_000];
    for of in 0..136 {
        assert_eq!(part(2, of, 0, &long).await, DONE);
    }
    assert_eq!([part(2, 0, 1, b"").await, part(2, 1, 1, b"").await], [FAILED, DONE]);
    // And 85 exceed 80 MiB.
    for n in 0..85 {
        assert_eq!(part(2, 200, n * long.len(), &long).await, if n < 84 { DONE } else { FAILED });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_key_command_has_no_effect_also_after_an_election_and_a_restart() {
    let mut cluster = Cluster::of(3).await;
    let worker: nodeseal::id::NodeId = "w1".parse().unwrap();
    *cluster.lines[&1].seen.lock().unwrap() = Some(Vec::new());
    let create = Request::create_node(worker.clone(), Labels::new(), None);
    cluster.manager(2).propose("alice", create).await.unwrap();
    let seen = cluster.lines[&1].seen.lock().unwrap().take().unwrap();
    let seen = Vec::from_iter(seen.into_iter().filter(|it| matches!(it[tag_in(it)], 0 | FORWARD)));
    assert!(seen.iter().any(|it| it[tag_in(it)] == FORWARD));
    cluster.manager(2).propose("alice", Request::remove_node(worker.clone())).await.unwrap();

    let lead = async |cluster: &Cluster, to: u64| {
        until(async || {
            for id in 1..=3 {
                cluster.manager(id).raft().trigger().transfer_leader(to).await.unwrap();
            }
            cluster.manager(to).sync().await.unwrap();
            cluster.manager(to).raft().is_leader()
        })
        .await;
    };
    for round in 0..3 {
        match round {
            0 => {}
            1 => lead(&cluster, 2).await,
            _ => {
                cluster.stop(1).await;
                cluster.start(1).await;
            }
        }
        lead(&cluster, 1).await;
        for request in &seen {
            cluster.manager(1).answer(request).await;
            // As if the node had forgotten its reply.
            let other_id = [&request[..1], &[round; 8], &request[HEAD..]].concat();
            let expected = if request[tag_in(request)] == FORWARD { FAILED } else { TICKET };
            assert_eq!(cluster.manager(1).answer(&other_id).await[HEAD], expected);
        }
        cluster.manager(1).sync().await.unwrap();
        assert!(cluster.manager(1).view().node(&worker).is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_works_behind_a_proxy_that_repeats_every_request() {
    let (cluster, row) = (Cluster::started(2).await, "x".repeat(300_000));
    cluster.lines.values().for_each(|line| line.repeats.store(true, SeqCst));
    let first = cluster.manager(1);
    first.raft().initialize(BTreeMap::from([(1, BasicNode::default())])).await.unwrap();
    cluster.write(&[1], &row).await;
    until(async || {
        first.raft().trigger().snapshot().await.unwrap();
        first.raft().trigger().purge_log(u64::MAX).await.unwrap();
        first.raft().metrics().borrow_watched().purged.is_some()
    })
    .await;
    first.raft().add_learner(2, BasicNode::default(), false).await.unwrap();
    let create = Request::create_node("w1".parse().unwrap(), Labels::new(), None);
    cluster.manager(2).propose("alice", create).await.unwrap();
    cluster.write(&[1], &row).await;
    until(async || cluster.nodes[&2].rows.all() == [&*row; 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_command_waits_for_a_leader_that_it_cannot_reach() {
    let cluster = Cluster::of(3).await;
    cluster.lines[&1].is_cut.store(true, SeqCst);
    let create = || Request::create_node("w1".parse().unwrap(), Labels::new(), None);
    let impatient = cluster.manager(2).with_deadline(Duration::from_millis(200));
    assert!(matches!(
        impatient.propose("alice", create()).await,
        Err(ManagerError::OutcomeUnknown)
    ));
    let manager = cluster.manager(2);
    let proposed = tokio::spawn(async move { manager.propose("alice", create()).await });
    cluster.stop(1).await;
    proposed.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_would_misread_an_entry_refuses_it_and_is_not_ready_until_it_accepts() {
    let (cluster, row) = (Cluster::of(3).await, "x".repeat(2000));
    let node = &cluster.nodes[&3];
    cluster.lines[&3].changes_types.store(true, SeqCst);
    cluster.write(&[1], &row).await;
    until(async || matches!(node.alerts.lock().unwrap()[..], [Alert::EntriesRefused(_)])).await;
    // Heartbeats do not end it.
    sleep(Duration::from_millis(500)).await;
    let health = node.dir.health();
    assert!(!health.is_ready() && !health.needs_restart() && node.rows.all().is_empty());
    // The cause names the variant.
    assert!(cluster.has_problem(3, "entries_refused") && health.to_string().contains("`Add`"));
    cluster.lines[&3].changes_types.store(false, SeqCst);
    until(async || node.dir.health().is_ready() && node.rows.all() == [&*row]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_lost_a_part_of_its_log_rejoins() {
    let mut cluster = Cluster::of(3).await;
    cluster.write(&[1], "before").await;
    cluster.stop(3).await;
    let node = &cluster.nodes[&3];
    nodeseal::fs::Fs::remove(&node.disk, "/raft/store.high-water".as_ref()).unwrap();
    let dir = node.dir.clone().log("raft", || Options::new("raft").accept(Accept::HighWater));
    let key = Way::read_saved(cluster.key.to_text().as_bytes()).unwrap();
    let store = dir.open(&unlock(&dir, Some(key)).await.unwrap()).unwrap();
    assert!(!store.accepted().is_empty());
    let rejoin = Arc::new(Rejoin::new(3, store.clone()).unwrap());
    let vote = [1, 0, 0, 0, 0, 0, 0, 0, 0, 3, 4, 0, 99, 1, 1, 0, 1, 99, 1, 1, 99, 0];
    assert_eq!(rejoin.answer(&vote).await[HEAD], FAILED);
    *cluster.lines[&3].rejoin.lock().unwrap() = Some(rejoin);
    until(async || {
        for manager in [1, 2].map(|id| cluster.manager(id)) {
            manager.raft().trigger().snapshot().await.unwrap();
            manager.raft().trigger().purge_log(u64::MAX).await.unwrap();
        }
        store.accepted().is_empty()
    })
    .await;
    drop((store, cluster.lines[&3].rejoin.lock().unwrap().take()));
    cluster.start(3).await;
    cluster.write(&[1, 2, 3], "after").await;
    until(async || cluster.nodes[&3].rows.all() == ["before", "after"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_without_a_stamp_is_refused_once_all_members_stamp() {
    let cluster = Cluster::of(2).await;
    until(async || cluster.manager(2).view().ids().next().is_some()).await;
    for _ in 0..3 {
        assert_eq!(ask(&cluster, 2, &[&[0]]).await[0], FAILED);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_outlasts_its_request_gets_its_reply() {
    let mut cluster = Cluster::empty(2, UnlockKey::generate().unwrap());
    // No election, and no hand-over, comes between.
    (cluster.config.election_timeout_min, cluster.config.election_timeout_max) = (30_000, 31_000);
    for id in [1, 2] {
        cluster.nodes[&id].dir.create(Protector::unlock_key(&cluster.key), &[]).unwrap();
        cluster.start(id).await;
    }
    cluster.found(2).await;
    let holds_syncs = &cluster.nodes[&2].disk.0.holds_syncs;
    holds_syncs.store(true, SeqCst);
    let release = async {
        sleep(Duration::from_secs(1)).await;
        holds_syncs.store(false, SeqCst);
    };
    let follower = cluster.manager(2);
    assert_eq!(tokio::join!(follower.submit(add("slow")), release).0.unwrap(), "slow");
}
