//! No sweep drops the DEK of a row that a power cut would bring back.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, Options, Rotation, RotationStep};
use nodeseal::{DekId, Store};

use super::*;

type Left = nodeseal::Result<Vec<(DekId, u64)>>;

fn finish_synced(node: &Node, sweep: &mut Sweep) -> Left {
    sweep.finish_after(|| {
        node.sync();
        Ok(())
    })
}

fn is_in_flight<T>(result: &nodeseal::Result<T>) -> bool {
    matches!(result, Err(Error::Misuse(Misuse::InFlight)))
}

#[test]
fn an_unsynced_replacement_keeps_the_old_dek_until_it_is_durable() {
    for replace in [|node: &Node| node.overwrite(b"second"), Node::reseal] {
        let node = Node::rotated();
        replace(&node);
        let mut sweep = node.scan();
        let refused = sweep.finish_after(|| Ok(()));
        assert_eq!(node.lost(), 0);
        assert!(is_in_flight(&refused));

        node.sync();
        // The scan cannot have seen this write, so its guard does not count.
        node.put(0, b"third");
        assert_eq!(sweep.finish_after(|| Ok(())).unwrap(), []);
        assert_eq!((node.lost(), node.deks()), (0, 1));
    }
}

#[test]
fn a_guard_counts_across_writes_of_the_key_file_and_other_sweeps() {
    let node = Node::rotated();
    let mut sweep = node.keyring.sweep().unwrap();
    let mut other = node.keyring.sweep().unwrap();
    node.overwrite(b"second");
    node.keyring.attach("tls", b"key").unwrap();
    assert_eq!(node.keyring.rotate_dek(Reason::UnlockKeyChanged).unwrap(), RotateDek::Rotated);
    for sweep in [&mut sweep, &mut other] {
        node.show(sweep);
        let refused = sweep.finish_after(|| Ok(()));
        assert_eq!(node.lost(), 0);
        assert!(is_in_flight(&refused));
    }
}

#[test]
fn a_scan_that_continues_after_a_refusal_waits_for_later_guards() {
    let node = Node::rotated();
    node.put(ROWS, b"another row");
    let mut sweep = node.keyring.sweep().unwrap();
    sweep.shown("db");
    assert!(is_in_flight(&sweep.finish_after(|| Ok(()))));
    node.sync();
    node.overwrite(b"second");
    node.show(&mut sweep);
    assert!(is_in_flight(&sweep.finish_after(|| Ok(()))));
    assert_eq!(node.lost(), 0);
}

#[test]
fn the_sync_covers_deletes_and_replacements_without_guards() {
    let delete = |node: &Node| node.database.lock().unwrap().visible.clear();
    let unguarded = |node: &Node| {
        node.overwrite(b"second");
        node.database.lock().unwrap().guards.clear();
    };
    for change in [delete, unguarded] {
        let node = Node::rotated();
        change(&node);
        let left = node.scan().finish_after(|| {
            assert_eq!(node.lost(), 0, "the drop came before the sync");
            node.sync();
            Ok(())
        });
        assert_eq!((node.lost(), left.unwrap(), node.deks()), (0, vec![], 1));
    }
}

#[test]
fn after_a_failed_sync_a_sweep_drops_nothing() {
    let node = Node::rotated();
    node.database.lock().unwrap().visible.clear();
    let mut sweep = node.scan();
    let failed = sweep.finish_after(|| Err("the disk failed".into()));
    // A second fsync succeeds without writing what the first one lost.
    let again = sweep.finish_after(|| Ok(()));
    assert_eq!(node.lost(), 0);
    assert!(matches!(failed, Err(Error::Unsynced(_))));
    assert!(matches!(again, Err(Error::Poisoned)));
}

#[test]
fn rows_that_are_shown_with_a_tag_keep_their_dek() {
    for tag in 1..=3 {
        let node = Node::rotated();
        let mut sweep = node.keyring.sweep().unwrap();
        for (sealed, _) in node.database.lock().unwrap().visible.values() {
            sweep.see(&[&[tag], &sealed[..]].concat()).unwrap();
        }
        sweep.shown("db");
        let refused = finish_synced(&node, &mut sweep);
        assert_eq!(node.lost(), 0);
        assert!(matches!(refused, Err(Error::Misuse(Misuse::Orphans { count: 20, .. }))));
    }
}

#[test]
fn orphans_are_allowed_only_up_to_the_stated_number() {
    let (node, foreign) = (Node::rotated(), Node::new());
    node.reseal();
    let mut sweep = node.scan();
    foreign.show(&mut sweep);
    sweep.allow_orphans(u64::from(ROWS) - 1);
    assert!(finish_synced(&node, &mut sweep).is_err());
    assert_eq!(node.deks(), 2);
    sweep.allow_orphans(ROWS.into());
    assert_eq!(finish_synced(&node, &mut sweep).unwrap(), []);
    assert_eq!((node.lost(), node.deks()), (0, 1));
}

#[test]
fn a_dek_that_comes_or_goes_during_a_sweep_makes_no_orphans() {
    let node = Node::rotated();
    let mut sweep = node.keyring.sweep().unwrap();
    let early = node.database.lock().unwrap().visible[&0].0.clone();
    for _ in 0..2 {
        assert_eq!(node.keyring.rotate_dek(Reason::UnlockKeyChanged).unwrap(), RotateDek::Rotated);
        node.reseal();
        node.show(&mut sweep);
        assert_eq!(finish_synced(&node, &mut node.scan()).unwrap(), []);
    }
    sweep.see(&early).unwrap();
    finish_synced(&node, &mut sweep).unwrap();
    assert_eq!((node.lost(), node.deks()), (0, 1));
}

#[test]
fn a_sweep_finishes_although_a_guard_is_held_at_every_moment() {
    let (node, stop) = (Node::rotated(), AtomicBool::new(false));
    node.reseal();
    let mut held = node.cells.seal("rows", &[0], b"held").unwrap();
    let finished = thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                held = node.cells.seal("rows", &[0], b"held").unwrap();
                node.put(0, b"again");
                node.sync();
                thread::yield_now();
            }
        });
        let mut sweep = node.scan();
        let finished = (0..30).any(|_| sweep.finish_after(|| Ok(())).is_ok());
        stop.store(true, Ordering::Relaxed);
        finished
    });
    assert_eq!((finished, node.lost(), node.deks()), (true, 0, 1));
}

/// Returns a node whose rows were replaced without a sync, and the rotation of a store beside them.
fn beside_a_store() -> (Arc<Node>, Rotation) {
    let node = Arc::new(Node::rotated());
    let store = Store::create(at(&node.disk, "/log"), &node.keyring, Options::new("log")).unwrap();
    node.overwrite(b"second");
    let shown = Arc::clone(&node);
    let rotation = store.rotation().also(move |sweep| {
        shown.show(sweep);
        Ok(())
    });
    (node, rotation)
}

#[test]
fn a_stores_rotation_waits_for_the_callers_replacements() {
    let (node, mut rotation) = beside_a_store();
    let last = (0..20).map(|_| rotation.step().unwrap()).fold(None, |_, step| Some(step));
    assert_eq!((node.lost(), last), (0, Some(RotationStep::Waiting)));
    node.sync();
    node.put(0, b"third");
    assert_eq!(rotation.step().unwrap(), RotationStep::Dropped);
    assert_eq!((node.lost(), node.deks()), (0, 1));
}

#[test]
fn a_rotation_beside_the_callers_rows_finishes_under_constant_appends() {
    let node = Arc::new(Node::rotated());
    let store = Store::create(at(&node.disk, "/log"), &node.keyring, Options::new("log")).unwrap();
    node.reseal();
    node.sync();
    let shown = Arc::clone(&node);
    let mut rotation = store.rotation().also(move |sweep| {
        shown.show(sweep);
        Ok(())
    });
    thread::scope(|scope| {
        let rotating = scope.spawn(move || rotation.run(|_| ControlFlow::Continue(())));
        for index in (1..).take_while(|_| !rotating.is_finished()) {
            let mut change = Change::new();
            change
                .push(LogId::new(index, Era::term(1)), |out| out.extend_from_slice(b"a"))
                .unwrap();
            store.apply(change).unwrap();
        }
        assert!(rotating.join().unwrap().unwrap());
    });
    assert_eq!((node.lost(), node.deks()), (0, 1));
}

#[test]
fn a_rotation_syncs_its_own_stores_writes_instead_of_waiting_for_them() {
    let node = Arc::new(Node::rotated());
    let store = Store::create(at(&node.disk, "/log"), &node.keyring, Options::new("log")).unwrap();
    node.reseal();
    node.sync();
    let (shown, writer, mut pending) = (Arc::clone(&node), store.clone(), Vec::new());
    let mut rotation = store.rotation().also(move |sweep| {
        let mut change = Change::new();
        change.push(LogId::new(1, Era::term(1)), |out| out.extend_from_slice(b"a"))?;
        pending.push(writer.write(change)?);
        shown.show(sweep);
        Ok(())
    });
    assert!((0..20).any(|_| rotation.step().unwrap() == RotationStep::Dropped));
    assert_eq!((node.lost(), node.deks()), (0, 1));
}

#[test]
fn a_store_alone_waits_for_no_guard_of_the_active_dek() {
    let disk = SimFs::new();
    let keyring = Keyring::create(at(&disk, "/keys"), &me(), Protector::none(), &[]).unwrap();
    let store = Store::create(at(&disk, "/log"), &keyring, Options::new("log")).unwrap();
    assert_eq!(keyring.rotate_dek(Reason::Requested).unwrap(), RotateDek::Rotated);
    let snapshot = store.write_snapshot().unwrap().finish(LogId::new(1, Era::term(1)), &[]);
    assert!(store.rotation().run(|_| ControlFlow::Continue(())).unwrap());
    store.install(snapshot.unwrap(), Change::new()).unwrap();
}

#[test]
#[ignore = "slow: waits ten seconds for a guard"]
fn a_rotation_refuses_a_guard_that_its_own_thread_holds() {
    let (node, mut rotation) = beside_a_store();
    assert!(is_in_flight(&rotation.run(|_| ControlFlow::Continue(()))));
    assert_eq!(node.lost(), 0);
    node.sync();
    assert!(rotation.run(|_| ControlFlow::Continue(())).unwrap());
}

#[cfg(unix)]
#[test]
fn a_failed_store_is_only_a_guard_in_flight_to_a_sweep() {
    let (node, dir) = (Node::rotated(), tempfile::tempdir().unwrap());
    let mut sweep = node.keyring.sweep().unwrap();
    let store = Store::create(dir.path(), &node.keyring, Options::new("raft").prepare_ahead(false))
        .unwrap();
    dir.close().unwrap();
    store.apply(Change::new()).unwrap_err();
    node.reseal();
    node.show(&mut sweep);
    assert!(is_in_flight(&sweep.finish_after(|| Ok(()))));
    drop(store);
    assert_eq!(finish_synced(&node, &mut sweep).unwrap(), []);
}
