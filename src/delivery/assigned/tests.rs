//! Tests of how a node applies assignments and isolates its tasks.

use super::*;
use crate::grant::{Incarnation, Mode, Target};
use crate::secret::SecretBytes;

fn id(name: &str) -> SecretId {
    SecretId::new(name).unwrap()
}

fn task(name: &str) -> TaskId {
    TaskId::new(name).unwrap()
}

fn node() -> NodeId {
    NodeId::new("w1").unwrap()
}

fn grant(secret: &str, version: u64) -> Grant {
    Grant {
        secret: id(secret),
        version,
        target: Target::new(secret).unwrap(),
        uid: 0,
        gid: 0,
        mode: Mode::DEFAULT,
    }
}

fn secret(name: &str, version: u64) -> AssignmentChange {
    let payload = SecretBytes::from(format!("{name} {version}").as_bytes());
    AssignmentChange::Secret { secret: id(name), version, payload }
}

fn gives(name: &str, grants: &[Grant]) -> AssignmentChange {
    AssignmentChange::Task { task: task(name), grants: grants.to_vec() }
}

fn assignment(scope: Scope, sequence: u64, changes: Vec<AssignmentChange>) -> Assignment {
    let position = Position { sequence, ..Position::default() };
    Assignment { node: node(), scope, position, changes }
}

/// A node with two tasks, that share a secret.
fn assigned() -> Assigned {
    let mut assigned = Assigned::new(node());
    let changes = vec![
        secret("a", 1),
        secret("b", 1),
        gives("t1", &[grant("a", 1), grant("b", 1)]),
        gives("t2", &[grant("a", 1)]),
    ];
    let changed = assigned.take(assignment(Scope::Complete, 7, changes)).unwrap();
    assert_eq!(changed, Changed { tasks: vec![task("t1"), task("t2")], gone: vec![] });
    assigned
}

fn sees(
    assigned: &Assigned,
    name: &str,
    secret: &str,
    version: u64,
) -> Result<Vec<u8>, DeliveryError> {
    let secrets = assigned.task(&task(name)).unwrap();
    secrets.get(&id(secret), version).map(|payload| payload.expose().to_vec())
}

/// A restored cluster can reuse a version number for a different payload.
#[test]
fn in_another_incarnation_every_task_is_another() {
    let mut assigned = assigned();
    let payload = SecretBytes::from(b"another".as_slice());
    let changes = vec![
        AssignmentChange::Secret { secret: id("a"), version: 1, payload },
        gives("t2", &[grant("a", 1)]),
    ];
    let mut next = assignment(Scope::Complete, 1, changes);
    next.position.incarnation = Incarnation::new(1, [1; 16]);
    let changed = assigned.take(next).unwrap();
    assert_eq!(changed, Changed { tasks: vec![task("t2")], gone: vec![task("t1")] });
    assert_eq!(sees(&assigned, "t2", "a", 1).unwrap(), b"another");
}

/// swarmkit's TestTaskRestrictedSecretsProvider.
#[test]
fn a_task_sees_what_it_was_granted_and_nothing_else() {
    let assigned = assigned();
    assert_eq!(sees(&assigned, "t1", "b", 1).unwrap(), b"b 1");
    assert_eq!(sees(&assigned, "t2", "a", 1).unwrap(), b"a 1");
    let refused = sees(&assigned, "t2", "b", 1).unwrap_err();
    assert_eq!(refused.to_string(), "task t2 not authorized to access secret b");
    // The error does not reveal whether the secret or version exists.
    for (secret, version) in [("c", 1), ("a", 2)] {
        let refused = sees(&assigned, "t2", secret, version);
        assert!(matches!(refused, Err(DeliveryError::NotGranted { .. })));
    }
    assert!(assigned.task(&task("t3")).is_none());
    let said = format!("{assigned:?} {:?}", assigned.task(&task("t1")));
    assert!(said.contains("t1") && !said.contains("a 1"), "{said}");
}

/// swarmkit's TestWorkerAssign: a complete assignment takes the place of everything.
#[test]
fn a_complete_assignment_replaces_everything() {
    let mut assigned = assigned();
    let changes = vec![
        secret("a", 1),
        gives("t2", &[grant("a", 1)]),
        gives("t3", &[grant("a", 1), grant("b", 1)]),
    ];
    let changed = assigned.take(assignment(Scope::Complete, 9, changes)).unwrap();
    assert_eq!(changed, Changed { tasks: vec![task("t3")], gone: vec![task("t1")] });
    assert_eq!(assigned.sequence(), Some(9));
    assert_eq!(assigned.tasks().len(), 2);
    assert_eq!(sees(&assigned, "t3", "b", 1).unwrap(), b"b 1", "it was here already");
    assigned.clear();
    assert_eq!((assigned.sequence(), assigned.tasks().len()), (None, 0));
    assert!(assigned.payloads.is_empty());
}

/// swarmkit's TestWorkerUpdate: changes remove, replace and add.
#[test]
fn changes_are_made_in_their_order() {
    let mut assigned = assigned();
    let changes = vec![
        secret("a", 2),
        gives("t1", &[grant("a", 2)]),
        AssignmentChange::TaskRemoved { task: task("t2") },
        AssignmentChange::TaskRemoved { task: task("t9") },
        AssignmentChange::SecretRemoved { secret: id("a"), version: 1 },
        AssignmentChange::SecretRemoved { secret: id("b"), version: 1 },
    ];
    let changed = assigned.take(assignment(Scope::Since(7), 8, changes)).unwrap();
    assert_eq!(changed, Changed { tasks: vec![task("t1")], gone: vec![task("t2")] });
    assert_eq!(sees(&assigned, "t1", "a", 2).unwrap(), b"a 2");
    assert!(matches!(sees(&assigned, "t1", "b", 1), Err(DeliveryError::NotGranted { .. })));
    assert_eq!(assigned.payloads.len(), 1, "what no task needs is gone");
}

#[test]
fn a_gap_or_another_nodes_assignment_changes_nothing() {
    let mut assigned = assigned();
    for from in [6, 8] {
        let changes = vec![AssignmentChange::TaskRemoved { task: task("t1") }];
        let refused = assigned.take(assignment(Scope::Since(from), 9, changes)).unwrap_err();
        assert!(matches!(refused, DeliveryError::Gap { at: Some(7), .. }), "{refused}");
    }
    let other = NodeId::new("w2").unwrap();
    let complete = Assignment { node: other, ..assignment(Scope::Complete, 9, Vec::new()) };
    assert!(matches!(
        assigned.take(complete),
        Err(DeliveryError::Other(Error::OtherIdentity { .. }))
    ));
    assert_eq!((assigned.sequence(), assigned.tasks().len()), (Some(7), 2));
    let mut fresh = Assigned::new(node());
    let changes = fresh.take(assignment(Scope::Since(7), 8, Vec::new()));
    assert!(matches!(changes, Err(DeliveryError::Gap { at: None, from: 7 })));
}

/// A manager withholds what it cannot record or open, and sends it later.
#[test]
fn a_task_whose_payload_comes_later_is_named_again() {
    let mut assigned = assigned();
    assert!(assigned.missing().is_empty());
    let changes = vec![gives("t1", &[grant("a", 1), grant("c", 1)]), gives("t3", &[grant("c", 1)])];
    let changed = assigned.take(assignment(Scope::Since(7), 8, changes)).unwrap();
    assert_eq!(changed.tasks, [task("t1"), task("t3")]);
    assert_eq!(assigned.missing(), [(id("c"), 1)]);
    assert!(matches!(sees(&assigned, "t3", "c", 1), Err(DeliveryError::NotAssigned { .. })));
    assert_eq!(assigned.progress().missing, [(id("c"), 1)]);

    let changed = assigned.take(assignment(Scope::Since(8), 8, vec![secret("c", 1)])).unwrap();
    assert_eq!(changed, Changed { tasks: vec![task("t1"), task("t3")], gone: vec![] });
    assert_eq!(sees(&assigned, "t3", "c", 1).unwrap(), b"c 1");
    assert!(assigned.missing().is_empty());

    // A complete assignment without a payload leaves the one that there is.
    let changes = vec![secret("b", 1), gives("t1", &[grant("a", 1), grant("b", 1)])];
    assigned.take(assignment(Scope::Complete, 9, changes)).unwrap();
    assert_eq!(sees(&assigned, "t1", "a", 1).unwrap(), b"a 1");
    assert_eq!((assigned.missing(), assigned.payloads.len()), (vec![], 2));
}
