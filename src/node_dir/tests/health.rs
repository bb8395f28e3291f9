//! The problems of a node with a bare store.

use std::cell::RefCell;

use super::*;
use crate::store::tests::faulty::Faulty;

fn problems(dir: &NodeDir) -> Vec<String> {
    kinds_of(&dir.health())
}

/// Returns the kinds that it prints, and checks that its metrics agree.
fn kinds_of(health: &Health) -> Vec<String> {
    let text = health.to_string();
    let mut printed = Vec::from_iter(text.lines().filter_map(|it| Some(it.split_once(':')?.0)));
    printed.dedup();
    let measured = health.samples().filter(|it| it.0 == "nodeseal_problem" && it.2 == 1.0);
    assert_eq!(printed, Vec::from_iter(measured.map(|it| it.1[0].1)));
    assert_eq!(printed.is_empty(), text == "ok");
    printed.into_iter().map(String::from).collect()
}

/// Waits for these problems, and returns whether the node is then ready and whether it needs a restart.
#[track_caller]
fn with(dir: &NodeDir, kinds: &[&str]) -> (bool, bool) {
    let seen = RefCell::new(dir.health());
    until(|| {
        seen.replace(dir.health());
        kinds_of(&seen.borrow()) == kinds
    });
    let health = seen.into_inner();
    (health.is_ready(), health.needs_restart())
}

const READY: (bool, bool) = (true, false);
const WAITS: (bool, bool) = (false, false);
const DEAD: (bool, bool) = (false, true);

/// Returns a node on a disk that a test can break, without a provider or an anchor.
fn faulty() -> (Faulty, NodeDir) {
    let machine = Machine::empty().made();
    let fs = Faulty::new(&machine.disk);
    (fs.clone(), NodeDir { fs: Arc::new(fs), tick: FAST, ..machine.bare() })
}

fn write(store: &Store) -> Result<()> {
    let mut change = Change::new();
    let id = LogId::new(store.state().last.index + 1, Era::term(1));
    change.push(id, |out| out.extend_from_slice(&[7; 1024]))?;
    store.apply(change)
}

#[test]
fn a_node_is_ready_exactly_while_its_started_store_is_held() {
    let machine = Machine::empty();
    let (dir, closed) = (machine.dir(), ["closed"]);
    let probe = dir.clone();
    let created = dir.create(Protector::unlock_key(&key(1)), &[]).unwrap();
    dir.enroll(created.keyring(), "it").unwrap();
    assert_eq!(problems(&probe), closed);
    drop(created);
    for _ in 0..2 {
        let keyring = dir.unlock(None, || false).unwrap();
        assert_eq!((problems(&probe), with(&probe, &closed)), (vec!["closed".into()], WAITS));
        let store = dir.open(&keyring).unwrap();
        assert!(problems(&probe).is_empty() && probe.health().is_ready());
        assert_eq!(problems(&machine.dir()), closed);
        drop(store);
        assert_eq!(problems(&probe), closed);
        assert_eq!(value(&probe, "retiring_deks", ""), None);
    }
}

#[test]
fn a_node_that_waits_for_a_provider_names_it_and_needs_no_restart() {
    let machine = Machine::empty().made();
    let dir = machine.fast();
    let store = start(&dir, None).unwrap();
    dir.alert(Alert::Stopped(ErrorKind::Other.into()));
    assert_eq!(with(&dir, &["raft_stopped"]), DEAD);
    machine.device.fail(Some(down));
    drop(store);
    assert_eq!(with(&dir, &["raft_stopped", "closed"]), DEAD);
    thread::scope(|scope| {
        let (begun, dir) = (Instant::now(), &dir);
        let waiting = scope.spawn(move || dir.unlock(None, || begun.elapsed() < LONG));
        let probes = with(dir, &["closed", "provider_failed"]);
        let can_unlock = value(dir, "provider_can_unlock", "it");
        machine.device.fail(None);
        waiting.join().unwrap().unwrap();
        assert_eq!((probes, can_unlock), (WAITS, Some(0.0)));
    });
    assert_eq!(problems(&dir), ["closed"]);
}

#[test]
fn a_provider_that_was_out_of_reach_is_tested_until_it_returns() {
    let machine = Machine::empty().made();
    // The first tick, with its check, comes after a minute.
    let dir = NodeDir { tick: LONG, ..machine.dir() };
    machine.device.fail(Some(down));
    let _store = start(&dir, Some(1)).unwrap();
    assert_eq!(with(&dir, &["provider_failed"]), READY);
    machine.device.fail(None);
    assert_eq!(with(&dir, &[]), READY);
    assert_eq!(value(&dir, "provider_can_unlock", "it"), Some(1.0));
    assert!(matches!(machine.alerted()[..], [Alert::Drill { .. }]));
    assert_eq!(machine.device.wraps.load(SeqCst), 2, "the enrollment, and the retest's renewal");
}

#[test]
fn a_provider_that_has_refused_or_depends_on_the_boot_waits_for_a_check() {
    let failures: [(bool, fn() -> WayError); 5] = [
        (false, || WayError::Refused("wrong PIN".into())),
        (false, || WayError::Changed("another key".into())),
        (false, || WayError::Wrong),
        (true, || WayError::TimedOut),
        (true, down),
    ];
    for (on_boot, failure) in failures {
        let device = Arc::new(Device { on_boot, ..Device::default() });
        let machine = Machine { device, ..Machine::empty() }.made();
        machine.device.fail(Some(failure));
        let dir = machine.dir();
        let store = start(&dir, Some(1)).unwrap();
        assert_eq!(with(&dir, &["provider_failed"]), READY);
        machine.device.fail(None);
        let calls = machine.device.calls.load(SeqCst);
        dir.retest(&[Arc::new(dir.providers[0].clone())], &|| Some(store.keyring().clone()));
        assert_eq!(machine.device.calls.load(SeqCst), calls);
        assert!(problems(&dir) == ["provider_failed"] && dir.check(store.keyring()));
        assert!(problems(&dir).is_empty());
    }
}

#[test]
fn a_provider_that_hangs_holds_up_no_probe_and_collects_few_threads() {
    let machine = Machine::empty().made();
    machine.device.fail(Some(down));
    let dir = machine.dir();
    let store = start(&dir, Some(1)).unwrap();
    assert_eq!(with(&dir, &["provider_failed"]), READY);
    let (hung, before) = (machine.device.hang(), machine.device.calls.load(SeqCst));
    let all = [Arc::new(dir.providers[0].clone())];
    let asked = || machine.device.calls.load(SeqCst) - before;
    thread::scope(|scope| {
        for _ in 0..40 {
            let calls = asked();
            let retest = scope.spawn(|| dir.retest(&all, &|| Some(store.keyring().clone())));
            until(|| retest.is_finished() || asked() > calls);
        }
        let (hanging, is_ready) = (asked(), dir.health().is_ready());
        drop(hung);
        assert!(is_ready && (2..20).contains(&hanging), "{hanging}");
    });
}

#[test]
fn a_removed_exposed_or_stale_slot_is_a_problem_until_it_is_enrolled() {
    let device = Arc::new(Device { on_boot: true, ..Device::default() });
    let machine = Machine { device, ..Machine::empty() }.made();
    machine.device.is_stale.store(true, SeqCst);
    let dir = machine.dir();
    let store = start(&dir, Some(1)).unwrap();
    let (keyring, can_unlock) = (store.keyring(), || value(&dir, "provider_can_unlock", "it"));
    assert_eq!((with(&dir, &["provider_outdated"]), can_unlock()), (READY, Some(1.0)));
    dir.enroll(keyring, "it").unwrap();
    assert!(problems(&dir).is_empty());

    keyring.remove_slots(|slot| slot.provider.is_some()).unwrap();
    assert_eq!((with(&dir, &["provider_failed"]), can_unlock()), (READY, Some(0.0)));
    dir.enroll(keyring, "it").unwrap();
    assert_eq!(with(&dir, &[]), READY);

    leak(keyring);
    assert!(store.rotation().run(|_| core::ops::ControlFlow::Continue(())).unwrap());
    until(|| value(&dir, "pending_actions", "") == Some(1.0));
    assert_eq!(with(&dir, &["action_pending"]), READY);
    dir.enroll(keyring, "it").unwrap();
    assert_eq!(with(&dir, &[]), READY);
}

#[test]
fn an_anchor_is_a_problem_until_it_is_raised_again() {
    let machine = Machine::empty().made();
    // A provider's renewal needs the anchor too, and would be a second problem.
    let dir = NodeDir { providers: Vec::new(), ..machine.fast() };
    let _store = start(&dir, Some(1)).unwrap();
    machine.counter.is_broken.store(true, SeqCst);
    assert_eq!(with(&dir, &["anchor_failed"]), READY);
    machine.counter.is_broken.store(false, SeqCst);
    assert_eq!(with(&dir, &[]), READY);
}

#[test]
fn a_rotation_is_a_problem_until_it_succeeds() {
    let (fs, dir) = faulty();
    let store = start(&dir, Some(1)).unwrap();
    append(&store, 20);
    let is_log = |path: &str| path.starts_with("/node/raft");
    fs.rule(move |op, path| {
        (op == "create" && is_log(path)).then_some(ErrorKind::PermissionDenied)
    });
    let _ = store.keyring().rotate_dek(crate::key::Reason::Requested).unwrap();
    assert_eq!(with(&dir, &["rotation_failed"]), READY);
    for _ in 0..20 {
        thread::sleep(FAST);
        assert_eq!(problems(&dir), ["rotation_failed"]);
    }
    assert_eq!(value(&dir, "retiring_deks", ""), Some(1.0));
    fs.rule(|_, _| None);
    assert_eq!(with(&dir, &[]), READY);
    until(|| value(&dir, "retiring_deks", "") == Some(0.0));
    assert_eq!(value(&dir, "reseal_remaining_bytes", ""), Some(0.0));
}

#[test]
fn a_lock_that_is_off_is_a_problem_until_it_is_on_again() {
    let (_, dir) = faulty();
    let store = start(&dir, Some(1)).unwrap();
    let keyring = store.keyring();
    let _ = keyring.reconcile(&keyring.lock_record().turned_off().unwrap()).unwrap();
    assert_eq!(with(&dir, &["autolock_off"]), READY);
    let _ = keyring.reconcile(&crate::key::LockRecord::locked(2, &key(2))).unwrap();
    until(|| value(&dir, "problem", "autolock_off") == Some(0.0));
}

#[test]
fn a_healed_file_is_counted_and_is_no_problem() {
    let machine = Machine::empty().made();
    let dir = machine.dir();
    for count in [1.0, 2.0] {
        machine.disk.write_file(KEY_FILE.as_ref(), &[0; 100]).unwrap();
        let _store = start(&dir, None).unwrap();
        assert_eq!((problems(&dir), value(&dir, "healed_files_total", "")), (vec![], Some(count)));
    }
}

#[test]
fn a_full_disk_is_a_problem_until_a_write_succeeds() {
    let (fs, dir) = faulty();
    let store = start(&dir, Some(1)).unwrap();
    fs.fill_up();
    while write(&store).is_ok() {}
    assert_eq!(with(&dir, &["disk_full"]), READY);
    assert!(value(&dir, "store_errors_total", "io") >= Some(1.0));
    fs.make_room();
    write(&store).unwrap();
    assert_eq!(with(&dir, &[]), READY);
}

#[test]
fn a_failed_sync_of_the_log_or_the_key_file_needs_a_restart() {
    for part in ["/node/raft", "/node/keys"] {
        let (fs, dir) = faulty();
        let store = start(&dir, Some(1)).unwrap();
        let fails = move |op: &str, path: &str| op.starts_with("sync") && path.starts_with(part);
        fs.rule(move |op, path| fails(op, path).then_some(ErrorKind::Other));
        write(&store).and_then(|()| store.keyring().attach("name", b"bytes")).unwrap_err();
        assert_eq!(with(&dir, &["write_failed"]), DEAD);
        fs.rule(|_, _| None);
        drop(store);
        assert_eq!(with(&dir, &["write_failed", "closed"]), DEAD);
        let _store = start(&dir, Some(1)).unwrap();
        assert!(problems(&dir).is_empty());
    }
}

#[test]
fn a_node_whose_disk_hangs_answers_and_is_not_ready() {
    for (op, end) in [("write", ".wal"), ("sync", ".wal"), ("sync", "node.keys.tmp")] {
        let (fs, dir) = faulty();
        let dir = NodeDir { patience: 40 * FAST, ..dir };
        let (store, (release, held)) = (start(&dir, Some(1)).unwrap(), channel::<()>());
        fs.before(op, end, move || _ = held.recv());
        thread::scope(|scope| {
            scope.spawn(|| write(&store).and_then(|()| store.keyring().attach("a", b"b")).unwrap());
            let release = release;
            assert_eq!(with(&dir, &["stalled"]), WAITS);
            drop(release);
        });
        until(|| dir.health().is_ready());
    }
}

#[test]
fn a_disk_that_is_always_busy_but_answers_is_no_problem() {
    let (fs, dir) = faulty();
    let store = start(&dir, Some(1)).unwrap();
    let (handles, moved_at) = (store.handles(), || dir.record().look.as_ref().unwrap().moved_at);
    let ((entered, inside), (release, held)) = (channel(), channel::<()>());
    let held = Mutex::new(held);
    fs.rule(move |op, path| {
        if op == "sync" && path.ends_with(".wal") && entered.send(()).is_ok() {
            let _ = held.lock().map(|it| it.recv());
        }
        None
    });
    thread::scope(|scope| {
        let release = release;
        scope.spawn(|| (0..2).for_each(|_| write(&store).unwrap()));
        let [first, second] = [(); 2].map(|()| {
            inside.recv().unwrap();
            dir.look(&store, handles.clone());
            let at = moved_at();
            release.send(()).unwrap();
            at
        });
        assert!(first < second);
    });
}

#[test]
fn the_timers_of_an_earlier_start_change_nothing() {
    let machine = Machine::empty().made();
    let dir = machine.dir();
    let store = start(&dir, None).unwrap();
    let earlier = dir.for_manager();
    drop(store);
    let _store = start(&dir, None).unwrap();
    earlier.alert(Alert::Stopped(ErrorKind::Other.into()));
    earlier.note_leader(false);
    assert!(problems(&dir).is_empty());
}

#[test]
fn a_start_with_the_old_keyring_needs_no_restart_while_it_opens() {
    let (machine, (sender, seen)) = (Machine::empty().made(), channel());
    let (probe, counter) = (machine.bare(), machine.counter.clone());
    let dir = probe.clone().anchor(move |_| {
        sender.send(probe.health().needs_restart()).unwrap();
        Ok(counter.clone())
    });
    let store = start(&dir, Some(1)).unwrap();
    dir.alert(Alert::Stopped(ErrorKind::Other.into()));
    let keyring = store.keyring().clone();
    drop(store);
    assert!(dir.health().needs_restart());
    let _store = dir.open(&keyring).unwrap();
    assert_eq!(seen.try_iter().last(), Some(false));
}

#[test]
fn a_start_that_still_waits_does_not_call_a_running_node_locked() {
    let machine = Machine::empty().made();
    let dir = machine.dir();
    let _store = start(&dir, None).unwrap();
    until(|| value(&dir, "provider_can_unlock", "it") == Some(1.0));
    machine.device.fail(Some(down));
    assert!(matches!(dir.unlock(None, || false), Err(WayError::Gone(_))));
    assert!(problems(&dir).is_empty());
}

#[test]
fn a_file_without_which_the_next_start_fails_is_a_problem_and_is_not_written_again() {
    use crate::fs::Fs;

    for (suffixes, is_needed) in [
        (&["node.keys"][..], true),
        (&["node.keys.spare"], false),
        (&[".snap", ".snap.spare"], true),
        (&[".snap"], false),
        (&[".wal"], true),
        (&["high-water"], true),
    ] {
        let machine = Machine::empty().made();
        let dir = NodeDir { tick: FAST, ..machine.bare() }.rotate_after(None);
        let store = start(&dir, Some(1)).unwrap();
        append(&store, 3);
        let snapshot = store.write_snapshot().unwrap().finish(LogId::new(1, Era::term(1)), b"");
        store.install(snapshot.unwrap(), Change::new()).unwrap();
        let is_named =
            |path: &PathBuf| suffixes.iter().any(|it| path.to_string_lossy().ends_with(it));
        let named = || Vec::from_iter(machine.disk.paths().into_iter().filter(is_named));
        assert!(named().len() >= suffixes.len());
        named().iter().for_each(|path| machine.disk.remove(path).unwrap());
        assert_eq!(store.missing_file().is_some(), is_needed, "{suffixes:?}");
        assert_eq!(with(&dir, if is_needed { &["file_missing"] } else { &[] }), READY);
        assert!(named().is_empty());
        let restarted = NodeDir { fs: Arc::new(machine.disk.after_kill()), ..machine.bare() };
        assert_eq!(start(&restarted, Some(1)).is_err(), is_needed, "{suffixes:?}");
    }
}
