//! What the leaders of releases sent, and what their clusters stored. The READMEs in `tests/data` describe the fixtures.

use std::path::Path;

use nodeseal::secret::SecretKey;
use nodeseal_openraft10::{Invitation, MemberError, MemberRefusal, join};

use super::*;
use crate::fixture::unpack;

/// The length of a message's version and id.
const HEAD: usize = 9;
const WAIT: u8 = 1;
const WORKING: u8 = 1;

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|key| key.fill(byte)))
}

/// Returns the final reply. A slow machine needs calls that the release did not.
async fn answer(manager: &Manager, request: &[u8]) -> Vec<u8> {
    static WAITS: AtomicU64 = AtomicU64::new(1);
    let mut reply = manager.answer(request).await;
    while let [WORKING, number @ ..] = &reply[HEAD..] {
        let id = WAITS.fetch_add(1, SeqCst).to_le_bytes();
        reply = manager.answer(&[&[1], &id[..], &[2, WAIT], number].concat()).await;
    }
    reply
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_answers_a_released_leader_as_the_release_did_and_gets_its_state() {
    let (key, node) = (key(5), Node::on(2, &SimFs::new()));
    node.dir.create(Protector::unlock_key(&key), &[]).unwrap();
    let lines = Arc::new([1, 2].map(|id| (id, Line::default())).into());
    let mut cluster = Cluster { lines, nodes: [(2, node)].into(), key, config: config() };
    cluster.start(2).await;

    let (sent, manager) = (unpack("3a447242", "network"), cluster.manager(2));
    let read = |n: usize, what| sent.read_file(Path::new(&format!("/{n}.{what}")));
    for (n, request) in (0..).map_while(|n| Some((n, read(n, "request")?))) {
        let reply = answer(&manager, &request).await;
        assert_eq!(reply[HEAD..], read(n, "reply").unwrap()[HEAD..], "{n}");
    }
    until(async || cluster.nodes[&2].rows.all() == ["a", "b", "c", "\"d\"\né", "e"]).await;
    let view = manager.view();
    assert!(["w1", "w2"].iter().all(|name| view.node(&name.parse().unwrap()).is_some()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_joins_with_an_invitation_of_0_3_and_follows_that_leader() {
    /// The offset of the kind of call, in this cluster's requests of version 2.
    const CALL: usize = 47;
    /// A manager's request, whose answer depends on the other nodes and on the time.
    const OF_MANAGER: u8 = 13;

    let (sent, mut cluster) = (unpack("cb857bb4", "network"), Cluster::empty(4, key(3)));
    let invitation = sent.read_file(Path::new("/invitation.txt")).unwrap();
    join(&cluster.nodes[&4].dir, Invitation::read(&invitation[..]).unwrap(), &[]).unwrap();
    cluster.start(4).await;

    let manager = cluster.manager(4);
    let read = |n: usize, what| sent.read_file(Path::new(&format!("/{n}.{what}")));
    for (n, request) in (0..).map_while(|n| Some((n, read(n, "request")?))) {
        let released = read(n, "reply").unwrap();
        if request[CALL] == WAIT || released[HEAD] == WORKING {
            continue;
        }
        let reply = answer(&manager, &request).await;
        let end = if request[CALL] == OF_MANAGER { HEAD + 1 } else { released.len() };
        assert_eq!(reply.get(HEAD..end), Some(&released[HEAD..end]), "{n}");
    }
    until(async || cluster.nodes[&4].rows.all() == ["a", "\"b\"\né", "c"]).await;
    assert_eq!(manager.view().roster().count(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_0_3_keeps_its_rows_and_its_members_records() {
    let mut cluster = Cluster::empty(2, key(3));
    for id in [1, 2] {
        cluster.nodes.insert(id, Node::on(id, &unpack("cb857bb4", &format!("node-{id}"))));
        cluster.start(id).await;
    }
    cluster.settle().await;
    for id in [1, 2] {
        let manager = cluster.manager(id);
        assert_eq!(cluster.nodes[&id].rows.all(), ["a", "\"b\"\né"]);
        let view = manager.view();
        assert!(view.roster().eq([("1", "m1"), ("2", "m2"), ("3", "m3")]));
        let invited = manager.invite(3).await;
        assert!(matches!(invited, Err(MemberError::Refused(MemberRefusal::UsedId))));
    }
}
