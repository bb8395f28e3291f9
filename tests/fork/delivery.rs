//! A forked child leaves the files of tasks alone, also when it drops what holds them.

use std::fs;

use nodeseal::delivery::{Assigned, Deliveries, DeliveryError, DeliveryOptions};
use nodeseal::grant::{Assignment, AssignmentChange, Grant, Mode, Position, Scope, Target};
use nodeseal::id::{NodeId, SecretId, TaskId};
use nodeseal::secret::SecretBytes;

use super::alone;
use super::writes::{child_leaves, me, refused};

fn assigned() -> Assigned {
    let node = NodeId::new("m1").unwrap();
    let (secret, task) = (SecretId::new("s1").unwrap(), TaskId::new("t1").unwrap());
    // SAFETY: neither call can fail or touches memory.
    let (uid, gid) = unsafe { (libc::getuid(), libc::getgid()) };
    let target = Target::new("password").unwrap();
    let mode = Mode::new(0o400).unwrap();
    let grant = Grant::new(secret.clone(), 1, target).owned_by(uid, gid).with_mode(mode);
    let payload = SecretBytes::from(&b"hunter2"[..]);
    let changes = vec![
        AssignmentChange::secret(secret, 1, payload),
        AssignmentChange::task(task, vec![grant]),
    ];
    let mut assigned = Assigned::new(node.clone());
    let (scope, position) = (Scope::Complete, Position::default());
    assigned.take(Assignment::new(node, scope, position, changes)).unwrap();
    assigned
}

#[test]
fn a_child_cannot_withdraw_or_deliver() {
    let _alone = alone();
    let dir = tempfile::tempdir().unwrap();
    let deliveries = Deliveries::open(
        dir.path().join("secrets"),
        &me(),
        DeliveryOptions::new().in_place().allow_disk().plain_files(),
    )
    .unwrap();
    let assigned = assigned();
    let task = TaskId::new("t1").unwrap();
    let one = deliveries.deliver(&assigned.task(&task).unwrap()).unwrap();
    let prepared = (deliveries.clone(), one);
    let (_, one) = child_leaves(dir.path(), prepared, |(deliveries, mut one)| {
        let secrets = assigned.task(&task).unwrap();
        let cause = |error| match error {
            DeliveryError::Other(error) => error,
            other => panic!("{other}"),
        };
        refused("deliver", deliveries.deliver(&secrets).map_err(cause));
        refused("recover", deliveries.recover([]));
        refused("update", one.update(&secrets).map_err(cause));
        refused("release", one.release());
        drop(deliveries);
    });
    let (_, one) = child_leaves(dir.path(), (deliveries, one), |(_, one)| drop(one));
    let path = one.path().join("password");
    assert_eq!(fs::read(&path).unwrap(), b"hunter2");
    one.release().unwrap();
    assert!(!path.exists());
}
