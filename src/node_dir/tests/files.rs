//! Files that were healed, and a key file that the next start would refuse.

use super::*;

fn watchful(machine: &Machine) -> NodeDir {
    NodeDir { tick: FAST, ..machine.bare() }.rotate_after(None)
}

fn turn_off(keyring: &Keyring) {
    let _ = keyring.reconcile(&keyring.lock_record().turned_off().unwrap()).unwrap();
}

#[test]
fn a_lock_that_is_turned_off_against_the_policy_is_an_alert_and_no_failed_check() {
    let machine = Machine::empty().made();
    let store = start(&watchful(&machine), Some(1)).unwrap();
    assert!(machine.bare().check(store.keyring()) && machine.alerted().is_empty());
    turn_off(store.keyring());
    assert!(matches!(machine.next_alert(), Alert::Unlocked));

    let operator = Machine::empty();
    assert!(operator.bare().check(store.keyring()));
    assert!(matches!(operator.alerted()[..], [Alert::Unlocked]));
    assert!(store.rotation().run(|_| core::ops::ControlFlow::Continue(())).unwrap());
    drop(store);
    assert!(matches!(start(&machine.bare(), None), Err(WayError::File(Error::ExpectedLocked))));
}

#[test]
fn a_lock_that_is_turned_off_is_no_alert_under_another_policy() {
    for by_the_dir in [true, false] {
        let machine = Machine::empty().made();
        let dir = watchful(&machine);
        let keyring = match by_the_dir {
            true => {
                dir.clone().lock_policy(LockPolicy::Any).unlock(Some(Way::key(key(1))), || false)
            }
            false => Keyring::unlock(dir.at(KEYS), &dir.me, &key(1)).map_err(WayError::File),
        };
        let store = dir.open(&keyring.unwrap()).unwrap();
        turn_off(store.keyring());
        assert!(dir.check(store.keyring()) && machine.alerts.1.recv_timeout(40 * FAST).is_err());
    }
}

fn is_snapshot(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "snap")
}

/// Returns a stopped node with a snapshot, and the snapshot's path.
fn with_snapshot() -> (Machine, PathBuf) {
    let machine = Machine::empty().made();
    let store = start(&machine.bare(), Some(1)).unwrap();
    append(&store, 1);
    let snapshot = store.write_snapshot().unwrap().finish(store.state().last, b"").unwrap();
    store.install(snapshot, Change::new()).unwrap();
    let path = machine.disk.paths().into_iter().find(|it| is_snapshot(it)).unwrap();
    (machine, path)
}

#[track_caller]
fn assert_healed(alerts: &[Alert], damaged: &Path) {
    assert!(
        matches!(alerts, [Alert::Healed { file }] if file == damaged),
        "{damaged:?}: {alerts:?}"
    );
}

#[test]
fn each_healed_file_is_one_alert() {
    let (machine, snapshot) = with_snapshot();
    let spares = [KEY_FILE.as_ref(), &*snapshot].map(|it| fs::with_suffix(it, ".spare"));
    for damaged in [KEY_FILE.into(), snapshot].into_iter().chain(spares) {
        assert!(machine.disk.read_file(&damaged).is_some());
        machine.disk.write_file(&damaged, &[0; 100]).unwrap();
        for _ in 0..2 {
            let _store = start(&watchful(&machine), Some(1)).unwrap();
            thread::sleep(4 * FAST);
        }
        assert_healed(&machine.alerted(), &damaged);
    }
}

#[test]
fn a_healed_key_file_is_reported_by_the_first_call_that_sees_its_keyring() {
    let machine = Machine::empty().made();
    let dir = watchful(&machine);
    machine.disk.write_file(KEY_FILE.as_ref(), &[0; 100]).unwrap();
    drop(dir.unlock(Some(Way::key(key(1))), || false).unwrap());
    assert_healed(&machine.alerted(), KEY_FILE.as_ref());

    machine.disk.write_file(KEY_FILE.as_ref(), &[0; 100]).unwrap();
    let keyring = Keyring::unlock(dir.at(KEYS), &dir.me, &key(1)).unwrap();
    (0..2).for_each(|_| drop(dir.open(&keyring).unwrap()));
    assert_healed(&machine.alerted(), KEY_FILE.as_ref());
}

#[test]
fn a_snapshot_that_is_found_damaged_while_the_node_runs_is_an_alert() {
    let (machine, snapshot) = with_snapshot();
    let store = start(&watchful(&machine), Some(1)).unwrap();
    machine.disk.write_file(&snapshot, &[0; 100]).unwrap();
    store.snapshot().unwrap().unwrap();
    assert_healed(&[machine.next_alert()], &snapshot);
    assert!(machine.alerts.1.recv_timeout(4 * FAST).is_err());
}
