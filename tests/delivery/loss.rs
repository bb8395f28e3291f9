//! A node that has seen entries which its manager then lost.

use std::path::Path;
use std::process::Command;

use nodeseal::cluster::{Labels, NewSecret, NotDispatched, Replica, Request, TaskState};
use nodeseal::delivery::Assigned;
use nodeseal::grant::Reference;
use nodeseal::id::{SecretId, ServiceId};
use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector, Store};

use crate::support::{node, on_disk, task_id};

fn store(dir: &Path, manager: &Identity) -> Store {
    let opened = Keyring::open(dir.join("keys"), manager, LockPolicy::Any).unwrap();
    let Opened::Unlocked(keyring) = opened else { panic!("it is not locked") };
    Store::open(dir.join("log"), &keyring, Options::new("cluster")).unwrap()
}

#[test]
fn a_revocation_at_a_reused_index_reaches_the_node() {
    let (dir, manager) = (on_disk(), Identity::new("prod", "m1").unwrap());
    let (newer, older) = (dir.path().join("newer"), dir.path().join("older"));
    let keyring = Keyring::create(newer.join("keys"), &manager, Protector::none(), &[]).unwrap();
    let log = Store::create(newer.join("log"), &keyring, Options::new("cluster")).unwrap();
    let replica = Replica::open(log, newer.join("audit.log")).unwrap();
    let propose = |on: &Replica, request| on.propose("ops", request).unwrap().result.unwrap();
    let (secret, web) = (SecretId::new("s1").unwrap(), ServiceId::new("web").unwrap());
    let key = replica.view().payload_key().unwrap();
    propose(&replica, key.create_secret(NewSecret::new(secret.clone(), "db"), b"x").unwrap());
    let references = vec![Reference::new(secret, "db").unwrap()];
    propose(&replica, Request::create_service(web.clone(), "web", Labels::new(), references));
    propose(&replica, Request::put_node(node(), Labels::new(), None));
    let run =
        |task| Request::create_task(task_id(task), web.clone(), Some(node()), TaskState::Assigned);
    propose(&replica, run("revoked"));
    assert!(Command::new("cp").arg("-a").arg(&newer).arg(&older).status().unwrap().success());
    propose(&replica, run("lost"));
    let mut assigned = Assigned::new(node());
    let poll = |from: &Replica, assigned: &mut Assigned| {
        let (assignment, _) = from.dispatch(&node(), &assigned.progress())?;
        assigned.take(assignment).unwrap();
        Ok::<_, NotDispatched>(assigned.tasks().map(ToString::to_string).collect::<Vec<_>>())
    };
    assert_eq!(poll(&replica, &mut assigned).unwrap(), ["lost", "revoked"]);

    let audit = older.join("audit.log");
    let (replica, _) = Replica::restart_audit(store(&older, &manager), audit, "ops").unwrap();
    assert_eq!(poll(&replica, &mut assigned), Err(NotDispatched::Lost));
    propose(&replica, Request::remove_task(task_id("revoked")));
    let dispatch = replica.view().dispatch(&node(), &assigned.progress()).unwrap();
    assert_eq!(Some(dispatch.position()), assigned.progress().seen, "the index is reused");
    assert!(dispatch.needs_next_incarnation() && dispatch.is_empty());
    assert_eq!(poll(&replica, &mut assigned).unwrap(), ["lost"]);

    propose(&replica, replica.view().next_incarnation().unwrap());
    assert!(poll(&replica, &mut assigned).unwrap().is_empty());
    let dispatch = replica.view().dispatch(&node(), &assigned.progress()).unwrap();
    assert!(!dispatch.needs_next_incarnation());
}
