//! The life cycle of a secret in a cluster: creation, grant, assignment, rotation task by task, and a refused removal.
//!
//! `cargo run --release --features cluster --example cluster`

use std::error::Error;

use nodeseal::cluster::{Labels, NewSecret, Replica, Request, TaskState};
use nodeseal::grant::{AssignmentChange, NodeProgress, Reference};
use nodeseal::id::{NodeId, SecretId, ServiceId, TaskId};
use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, Protector, Store, UnlockKey};

fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let me = Identity::new("prod", "m1")?;
    let protector = Protector::unlock_key(&UnlockKey::generate()?);
    let keyring = Keyring::create(dir.path().join("keys"), &me, protector, &[])?;
    let store = Store::create(dir.path().join("log"), &keyring, Options::new("cluster"))?;
    let audit = dir.path().join("audit.log");
    let replica = Replica::open(store, &audit)?;
    let propose = |request| replica.propose("alice", request);

    let (secret, service) = (SecretId::random()?, ServiceId::random()?);
    let (task, node) = (TaskId::random()?, NodeId::new("w1")?);

    // Restrict the secret to nodes in the zone "pci", regardless of what developers grant.
    let mut new = NewSecret::new(secret.clone(), "db_password");
    new.selector.nodes.insert("zone".to_owned(), Some("pci".to_owned()));
    let key = replica.view().payload_key().ok_or("no payload key")?;
    propose(key.create_secret(new, b"correct horse")?)?.result?;
    let labels = Labels::from([("zone".to_owned(), "pci".to_owned())]);
    propose(Request::create_node(node.clone(), labels, None))?.result?;
    propose(Request::create_service(
        service.clone(),
        "web",
        Labels::new(),
        vec![Reference::new(secret.clone(), "db_password")?],
    ))?
    .result?;
    let started = propose(Request::create_task(
        task,
        service.clone(),
        Some(node.clone()),
        TaskState::Assigned,
    ))?;
    assert_eq!(started.to_notify.first(), Some(&node));
    deliver(&replica, &node)?;

    // A new version: running tasks keep theirs until each is refreshed or replaced.
    propose(key.add_version(&secret, 2, b"battery staple", true)?)?.result?;
    for behind in replica.view().tasks_behind(&service) {
        propose(Request::refresh_task(behind))?.result?;
    }
    deliver(&replica, &node)?;

    // A secret that is in use cannot be removed.
    match propose(Request::remove_secret(secret))?.result {
        Err(refusal) => println!("{refusal}"),
        Ok(()) => return Err("the secret was removed while in use".into()),
    }
    replica.close()?;
    println!("{}", std::fs::read_to_string(audit)?);
    Ok(())
}

/// Prints what a notified node gets.
fn deliver(replica: &Replica, node: &NodeId) -> Result<(), Box<dyn Error>> {
    let shown = NodeProgress::default(); // This node has received nothing yet.
    let (assignment, unopened) = replica.dispatch(node, &shown)?;
    unopened.iter().for_each(|payload| eprintln!("{payload}"));
    for change in assignment.changes {
        if let AssignmentChange::Task { task, grants, .. } = change {
            for grant in grants {
                println!("{task}: {} is version {}", grant.target, grant.version);
            }
        }
    }
    Ok(())
}
