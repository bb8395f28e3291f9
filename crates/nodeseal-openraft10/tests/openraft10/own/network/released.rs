//! The requests that a leader of release 3a447242 sent. `tests/data/3a447242/README.md` describes the fixture.

use std::path::Path;

use nodeseal::secret::SecretKey;

use super::*;
use crate::fixture::unpack;

/// The length of a message's version and id.
const HEAD: usize = 9;
const WAIT: u8 = 1;
const WORKING: u8 = 1;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_answers_a_released_leader_as_the_release_did_and_gets_its_state() {
    let key = UnlockKey::from_key(SecretKey::init(|key| key.fill(5)));
    let node = Node::on(2, &SimFs::new());
    node.dir.create(Protector::unlock_key(&key), &[]).unwrap();
    let lines = Arc::new([1, 2].map(|id| (id, Line::default())).into());
    let mut cluster = Cluster { lines, nodes: [(2, node)].into(), key, config: config() };
    cluster.start(2).await;

    let (sent, manager) = (unpack("3a447242", "network"), cluster.manager(2));
    let read = |n: usize, what| sent.read_file(Path::new(&format!("/{n}.{what}")));
    let mut waits = 0_u64;
    for (n, request) in (0..).map_while(|n| Some((n, read(n, "request")?))) {
        let mut reply = manager.answer(&request).await;
        // A slow machine needs calls that the release did not.
        while let [WORKING, number @ ..] = &reply[HEAD..] {
            waits += 1;
            let wait = [&[1], &waits.to_le_bytes()[..], &[2, WAIT], number].concat();
            reply = manager.answer(&wait).await;
        }
        assert_eq!(reply[HEAD..], read(n, "reply").unwrap()[HEAD..], "{n}");
    }
    until(async || cluster.nodes[&2].rows.all() == ["a", "b", "c", "\"d\"\né", "e"]).await;
    let view = manager.view();
    assert!(["w1", "w2"].iter().all(|name| view.node(&name.parse().unwrap()).is_some()));
}
