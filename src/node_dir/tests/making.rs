//! The one-time creation.

use super::*;

fn locked() -> Protector {
    Protector::unlock_key(&key(1))
}

#[test]
fn it_changes_nothing_beside_keys_a_log_or_an_audit_file() {
    for kept in ["/node/keys", "/node/raft", "/node/audit.log"] {
        let (whole, machine) = (Machine::empty().made(), Machine::empty());
        whole.disk.write_file(Path::new("/node/audit.log"), b"a line").unwrap();
        for (path, bytes) in whole.files().into_iter().filter(|(path, _)| path.starts_with(kept)) {
            machine.disk.create_dir_all(path.parent().unwrap()).unwrap();
            bytes.inspect(|bytes| machine.disk.write_file(&path, bytes).unwrap());
        }
        let before = machine.files();
        let refused = machine.dir().create(locked(), &[]);
        assert!(matches!(refused, Err(Error::Exists(_))), "{kept}: {refused:?}");
        assert!(machine.files() == before, "{kept}");
    }
}

#[test]
fn the_log_may_be_a_new_volume() {
    let machine = Machine::empty();
    machine.disk.create_dir_all(Path::new("/node/raft/lost+found")).unwrap();
    assert_entries(&start(&machine.made().dir(), None).unwrap(), 0);
}

#[test]
fn it_never_touches_the_anchor_and_alerts_if_the_node_runs_without_it() {
    let machine = Machine::empty();
    let _store = NodeDir { providers: Vec::new(), ..machine.fast() }.create(locked(), &[]).unwrap();
    assert!(matches!(machine.next_alert(), Alert::Anchor(Error::Misuse(_))));
    assert_eq!(machine.counter.calls.load(SeqCst), 0);
}

#[test]
fn a_bad_protector_or_option_makes_nothing() {
    let machine = Machine::empty();
    assert!(matches!(machine.dir().create(Protector::none(), &[]), Err(Error::Misuse(_))));
    let dir = machine.dir().log("raft", || Options::new("raft").segment_size(1));
    assert!(matches!(dir.create(locked(), &[]), Err(Error::Misuse(_))));
    assert!(machine.files().is_empty());
}

#[test]
fn a_node_that_is_not_locked_starts_only_under_its_policy_and_needs_no_provider() {
    let machine = Machine::empty();
    let dir = machine.dir().lock_policy(LockPolicy::Any);
    dir.create(Protector::none(), &[]).unwrap();
    for typed in [None, Some(1)] {
        assert!(matches!(start(&machine.dir(), typed), Err(WayError::File(Error::ExpectedLocked))));
        assert!(dir.check(start(&dir, typed).unwrap().keyring()));
    }
    assert!(machine.alerted().is_empty());
}
