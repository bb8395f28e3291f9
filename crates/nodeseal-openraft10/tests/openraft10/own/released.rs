//! Opens what the wrapper of release 73893b2a stored. `tests/data/73893b2a/README.md` describes the fixture.

mod sealed_rows;

use nodeseal::cluster::{Cluster, KeyIntent};
use nodeseal::id::NodeId;
use nodeseal::secret::SecretKey;
use nodeseal_raft::Log;
use nodeseal_raft::format::{Entry, Payload};
use nodeseal_raft::machine::WithKeys;
use openraft::BasicNode;

use super::group::Group;
use super::restore::open;
use super::rows::{Command, Rows};
use super::*;
use crate::fixture::unpack;

const SETUP: Setup = Setup { is_nine: false, is_on_disk: false };
/// The snapshot has the first two.
const ROWS: [&str; 4] = ["a", "b", "c", "\"d\"\né"];

fn key(byte: u8) -> Arc<UnlockKey> {
    Arc::new(UnlockKey::from_key(SecretKey::init(|key| key.fill(byte))))
}

fn released() -> SimFs {
    unpack("73893b2a", "with-keys")
}

fn workers(cluster: &Cluster) -> [bool; 2] {
    ["w1", "w2"]
        .map(|name| cluster.nodes().iter().any(|node| node.id == NodeId::new(name).unwrap()))
}

fn assert_whole(group: &mut Group) {
    assert_eq!(workers(&group.on(1, |node| node.synced())), [true, true]);
    assert_eq!(group.up[&1].1.all(), ROWS);
    group.sent.acknowledged = ROWS.map(String::from).into();
}

#[tokio::test]
async fn the_snapshot_has_both_parts_and_the_log_has_the_rest() {
    let (disk, rows) = (released(), Rows::default());
    let log = Log::<u64>::new(store(&disk, &unlock(&disk, 1, &key(3)).unwrap())).unwrap();
    let mut machine = WithKeys::start(&log, AUDIT, rows.clone()).await.unwrap();
    assert_eq!(rows.all(), ROWS[..2]);
    assert_eq!(workers(&machine.replica().view()), [true, false]);

    let next = machine.covers().last.as_ref().unwrap().index + 1;
    let entries: Vec<Entry<u64, BasicNode, Command>> = log.read(next..).await.unwrap();
    assert!(entries.iter().any(|entry| matches!(entry.payload, Payload::Membership(_))));
    machine.apply(entries).await.unwrap();
    assert_eq!(rows.all(), ROWS);
    assert_eq!(workers(&machine.replica().view()), [true, true]);
}

#[test]
fn the_node_starts_and_finishes_its_rotation() {
    let mut group = Group::of(SETUP);
    group.keys = vec![key(3), key(4)];
    group.disks.insert(1, released());
    assert!(group.keys.iter().all(|key| group.opened_by(key) == [1]));
    group.start(1);
    assert_whole(&mut group);

    group.change(&KeyIntent::confirm(&key(4)));
    assert_eq!(group.do_duties(), ["unreported-raft-id.2".to_owned()].into());
    // Only the stored membership makes the leader replicate to this learner.
    group.create(2, Protector::unlock_key(&key(4)));
    group.stop(1);
    group.start(1);
    group.write();
    group.judge();
}

#[test]
fn the_backup_has_its_attachments_and_restores_under_a_new_key() {
    for byte in [3, 4] {
        let backup = open(&released(), &key(byte));
        assert_eq!(backup.keyring().attachment("tls-key").unwrap().expose(), b"private TLS key 1");
        let audit_key = unlock(&released(), 1, &key(3)).unwrap().attachment("audit-key").unwrap();
        assert_eq!(backup.keyring().attachment("audit-key").unwrap().expose(), audit_key.expose());

        let (mut group, disk) = (Group::of(SETUP), SimFs::new());
        group.keys = vec![key(3), key(4), key(5)];
        let home = |protector| (create(&disk, 1, protector), Rows::default());
        let (store, _) = group.engine.restore(backup, Some(&key(5)), 1, &home).unwrap();
        group.run(1, store, disk);
        assert_whole(&mut group);
        group.write();
        group.judge();
    }
}
