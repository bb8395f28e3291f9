//! A replica whose log belongs to an engine.

use super::*;

#[test]
fn an_engine_applies_what_it_has_committed() {
    let disk = SimFs::new();
    let single = create(&disk, Protector::none()).unwrap();
    skip_snapshot(&single);
    add(&single, "a").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let keyring = Keyring::create(dir.path(), &me(), Protector::none(), &[]).unwrap();
    let audit = dir.path().join("audit.log");
    let apply = |replica: &Replica<Engine>| {
        single.store().read(1.., |id, entry| replica.apply(id.index, entry).map(drop)).unwrap();
        replica.follow_lock().unwrap();
    };
    let replica = Replica::with_engine(&keyring, &audit, None, 0).unwrap();
    apply(&replica);
    let state = replica.view().encode();
    assert_eq!(state.expose(), single.view().encode().expose());
    let anchor = replica.audit().anchor();
    drop(replica);

    let last = single.store().state().last.index;
    let older = Replica::with_engine(&keyring, &audit, Some(&anchor), last - 1);
    assert!(matches!(older, Err(Error::RolledBack { what: "log", .. })));
    // The engine begins with its log again, or with a snapshot: no event comes twice.
    let replica = Replica::with_engine(&keyring, &audit, Some(&anchor), last).unwrap();
    apply(&replica);
    drop(replica);
    let replica = Replica::with_engine(&keyring, &audit, Some(&anchor), last).unwrap();
    replica.install(state.expose()).unwrap();
    let older = replica.install(Cluster::new().encode().expose());
    assert!(matches!(older, Err(Error::Misuse(Misuse::NotIncreasing { .. }))));
    assert_eq!(replica.audit().anchor(), anchor);
    assert_eq!(names(&replica.view()), ["a"]);
    let key = AuditKey::from_bytes(keyring.attachment("audit-key").unwrap().expose()).unwrap();
    assert_eq!(FileSink::verify(&audit, &key, Some(&anchor)).unwrap().lines, anchor.lines());
    assert!(matches!(replica.apply(9, b"\x01"), Err(Error::Corrupted { .. })));
}

/// The key was stored unencrypted until the cluster was locked. Replacing it needs no restart.
#[test]
fn behind_an_engine_an_exposed_audit_key_is_replaced_too() {
    let dir = tempfile::tempdir().unwrap();
    let keyring = Keyring::create(dir.path(), &me(), Protector::none(), &[]).unwrap();
    let replica = Replica::with_engine(&keyring, dir.path().join("audit.log"), None, 0).unwrap();
    let exposed = || keyring.status().attachments;
    assert_eq!(exposed(), [("audit-key".to_owned(), true)]);
    let lock = Request::set_lock(LockRecord::locked(1, &key(1)));
    let command = Command::new(Time::from_seconds(1), "alice", lock);
    assert_eq!(replica.apply(1, command.encode().expose()).unwrap().result, Ok(()));
    replica.follow_lock().unwrap();
    assert_eq!(exposed(), [("audit-key".to_owned(), false)]);
    // This includes a leak that no lock record declares.
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    assert_eq!(exposed(), [("audit-key".to_owned(), true)]);
    replica.follow_lock().unwrap();
    assert_eq!(exposed(), [("audit-key".to_owned(), false)]);
}

#[test]
fn behind_an_engine_each_manager_says_what_the_cluster_needs() {
    let disks = [SimFs::new(), SimFs::new()];
    let names = ["m1", "m2"].map(|name| Identity::new("prod", name).unwrap());
    let managers = [0, 1].map(|at| {
        let (disk, name) = (&disks[at], &names[at]);
        let protector = Protector::unlock_key(&key(1));
        let keyring = Keyring::create(self::at(disk, "/keys"), name, protector, &[]).unwrap();
        Replica::with_engine(&keyring, AUDIT, None, 0).unwrap()
    });
    let mut index = 0;
    settle(&managers, &mut index);
    let view = managers[0].view();
    assert!(view.lock_record().unwrap().is_for(&key(1)));
    assert_eq!(view.payload_keys().len(), 1);
    assert!(names.iter().all(|name| view.node(name.node_id()).unwrap().keys.unwrap().locked));

    // A node that was removed does not come back by itself.
    let remove = Request::RemoveNode { node: names[1].node_id().clone() };
    let remove = Command::new(Time::from_seconds(2), "alice", remove).encode();
    index += 1;
    for manager in &managers {
        manager.apply(index, remove.expose()).unwrap().result.unwrap();
    }
    settle(&managers, &mut index);
    assert!(managers[1].view().node(names[1].node_id()).is_none());
    assert_eq!(managers[0].view().encode().expose(), managers[1].view().encode().expose());
}
