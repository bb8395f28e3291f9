//! What `Rotation::run` waits for, what it does itself, and where it gives up.

use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use nodeseal::fs::Fault;
use nodeseal::store::Rotation;

use super::several::rotating;
use super::*;

/// Runs a rotation, and calls `late` once all its limits have passed. Stops it after a minute.
pub(super) fn run_with(rotation: Rotation, late: impl FnOnce()) -> Result<bool> {
    let (begun, mut late) = (Instant::now(), Some(late));
    rotation.rate(u64::MAX).run(|_| {
        let seconds = begun.elapsed().as_secs();
        if let Some(late) = late.take_if(|_| seconds >= 15) {
            late();
        }
        if seconds < 60 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })
}

fn showing(store: &Store, others: &[Store]) -> Result<bool> {
    let others = others.to_vec();
    let show = move |sweep: &mut Sweep| others.iter().try_for_each(|it| it.show(sweep));
    run_with(store.rotation().also(show), || ())
}

#[test]
fn idle_stores_are_resealed_only_if_they_are_shown() {
    let disk = SimFs::new();
    let (keyring, stores) = rotating(&disk, 3);
    is_not_shown(showing(&stores[0], &stores[1..2]), &["2"]);
    is_not_shown(run_alone(&stores[0]), &["1", "2"]);
    assert!(showing(&stores[0], &stores[1..]).unwrap());
    assert_eq!(keyring.status().deks.len(), 1);
    for (_, disk) in disk.power_cuts(0..2) {
        let keyring = open_keyring(&disk);
        for name in ["0", "1", "2"] {
            is_whole(&open(&disk, &keyring, name).unwrap(), name);
        }
    }
}

#[test]
fn a_store_restarts_while_another_stores_run_reseals_it() {
    let disk = SimFs::new();
    let (keyring, mut stores) = rotating(&disk, 2);
    let other = Arc::new(Mutex::new(stores.pop()));
    let shown = Arc::clone(&other);
    let show = move |sweep: &mut Sweep| shown.lock().unwrap().as_ref().unwrap().show(sweep);
    let restart = || {
        let mut other = other.lock().unwrap();
        *other = None;
        *other = Some(open(&disk, &keyring, "1").unwrap());
    };
    thread::scope(|scope| {
        let mut rotation = stores[0].rotation().also(show).budget(100).rate(10_000);
        let run = scope.spawn(move || rotation.run(|_| ControlFlow::Continue(())));
        let first = || disk.paths().into_iter().find(|it| it.to_str().unwrap().starts_with("/1/0"));
        let (path, before) = (first().unwrap(), disk.read_file(&first().unwrap()));
        while disk.read_file(&path) == before && !run.is_finished() {
            thread::sleep(Duration::from_millis(1));
        }
        restart();
        assert!(run.join().unwrap().unwrap());
    });
    is_whole(other.lock().unwrap().as_ref().unwrap(), "1");
}

#[test]
fn a_store_that_was_poisoned_with_a_write_in_flight_ends_the_run() {
    let disk = SimFs::new();
    let keyring = new_keyring(&disk);
    let stores = ["0", "1"].map(|name| {
        Store::create(at(&disk, name), &keyring, Options::new(name).prepare_ahead(false)).unwrap()
    });
    let mut change = Change::new();
    change.put_meta("name", b"value");
    let pending = stores[1].write(change).unwrap();
    disk.inject(0, Fault::Broken);
    pending.wait().unwrap_err();
    // The poisoned store cannot record the change.
    let _ = keyring.rotate_dek(Reason::Requested);
    is_not_shown(run_with(stores[0].rotation(), || ()), &["1"]);
    is_not_shown(showing(&stores[0], &stores[1..]), &["1"]);
}

#[test]
#[ignore = "slow: waits for ten seconds"]
fn a_store_that_is_closed_or_read_only_ends_the_run_although_it_is_shown() {
    let disk = SimFs::new();
    let (keyring, mut stores) = rotating(&disk, 2);
    stores.pop();
    let read_only = Store::open(at(&disk, "1"), &keyring, options("1").read_only()).unwrap();
    is_not_shown(showing(&stores[0], &[read_only]), &["1"]);
    let show = move |sweep: &mut Sweep| open(&disk, &keyring, "1")?.show(sweep);
    is_not_shown(run_with(stores[0].rotation().also(show), || ()), &["1"]);
}

#[test]
#[ignore = "slow: waits for more than ten seconds"]
fn a_run_waits_for_a_guard_from_before_the_sweep() {
    let disk = SimFs::new();
    let keyring = new_keyring(&disk);
    let one = store(&disk, &keyring, "one");
    let cell = keyring.keyspace("mine").unwrap().cells().seal("table", b"row", b"value").unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let rotation = one.rotation().also(|sweep| {
        sweep.shown("mine");
        Ok(())
    });
    assert!(run_with(rotation, || cell.durable()).unwrap());
}

#[test]
#[ignore = "slow: waits for more than ten seconds"]
fn a_run_waits_for_the_callers_rows_and_then_a_limited_time_for_their_guards() {
    for is_released in [true, false] {
        let disk = SimFs::new();
        let keyring = new_keyring(&disk);
        let (one, cells) =
            (store(&disk, &keyring, "one"), keyring.keyspace("mine").unwrap().cells());
        let seal = || cells.seal("table", b"row", b"value").unwrap();
        let first = seal();
        let row = Arc::new(Mutex::new(first.bytes().to_vec()));
        first.durable();
        let _ = keyring.rotate_dek(Reason::Requested).unwrap();
        let (shown, mut kept) = (Arc::clone(&row), None);
        let show = move |it: &mut Sweep| it.see(&shown.lock().unwrap()).map(|()| it.shown("mine"));
        let ended = run_with(one.rotation().also(show), || {
            let cell = seal();
            *row.lock().unwrap() = cell.bytes().to_vec();
            if is_released {
                thread::spawn(move || {
                    thread::sleep(Duration::from_secs(3));
                    cell.durable();
                });
            } else {
                kept = Some(cell);
            }
        });
        match ended {
            Err(Error::Misuse(Misuse::InFlight)) => assert!(kept.is_some()),
            ended => assert!(ended.unwrap() && is_released),
        }
    }
}
