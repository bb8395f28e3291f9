//! Several stores finish a rotation by the ordinary call.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use nodeseal::fs::Fault;
use nodeseal::store::Rotation;
use nodeseal_testkit::sample::extent;

use super::*;

/// Returns stores named 0, 1 and so on, whose DEK has begun to retire.
pub(super) fn rotating(disk: &SimFs, count: usize) -> (Keyring, Vec<Store>) {
    let keyring = new_keyring(disk);
    let stores = (0..count).map(|n| store(disk, &keyring, &n.to_string())).collect();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    (keyring, stores)
}

/// Runs a rotation, and stops it if it keeps counting or waiting.
fn bounded(rotation: Rotation) -> Result<bool> {
    let mut steps = 0..2500;
    rotation
        .rate(u64::MAX)
        .run(|_| steps.next().map_or(ControlFlow::Break(()), |_| ControlFlow::Continue(())))
}

#[test]
fn the_last_store_drops_the_dek_and_earlier_ones_name_what_is_left() {
    let disk = SimFs::new();
    let (keyring, stores) = rotating(&disk, 3);
    is_not_shown(run_alone(&stores[1]), &["0", "2"]);
    is_not_shown(run_alone(&stores[0]), &["2"]);
    assert!(run_alone(&stores[2]).unwrap());
    assert_eq!(keyring.status().deks.len(), 1);
    for (_, disk) in disk.power_cuts(0..2) {
        let keyring = open_keyring(&disk);
        ["0", "1", "2"]
            .into_iter()
            .for_each(|name| is_whole(&open(&disk, &keyring, name).unwrap(), name));
    }
}

#[test]
fn each_of_many_stores_is_counted_a_few_times() {
    let counts = |number, early| {
        let (keyring, stores) = rotating(&SimFs::new(), number);
        let (mut rotations, mut counted) = (Vec::from_iter(stores.iter().map(Store::rotation)), 0);
        // The first `early` run to their end. The others take turns, step by step.
        let mut turn = 0;
        while !rotations.is_empty() {
            rotations.retain_mut(|rotation| {
                turn += 1;
                loop {
                    match rotation.step() {
                        Ok(RotationStep::Done) | Err(Error::Misuse(Misuse::NotShown(_))) => {
                            break false;
                        }
                        step => counted += usize::from(step.unwrap() == RotationStep::Counted),
                    }
                    if turn > early {
                        break true;
                    }
                }
            });
        }
        assert_eq!(keyring.status().deks.len(), 1);
        counted
    };
    let (alone, many) = (counts(1, 1), extent(20, 200));
    for early in [0, many / 2, many] {
        assert!(counts(many, early) <= 3 * many * alone, "{early}");
    }
}

#[test]
fn rotations_on_several_threads_finish_also_if_they_show_each_other() {
    for shows in [false, true] {
        let (keyring, stores) = rotating(&SimFs::new(), 4);
        thread::scope(|scope| {
            for store in &stores {
                let all = if shows { stores.clone() } else { Vec::new() };
                scope.spawn(move || {
                    run(store, move |sweep| all.iter().try_for_each(|it| it.show(sweep)))
                });
            }
        });
        assert_eq!(keyring.status().deks.len(), 1);
    }
}

#[test]
fn a_store_that_is_closed_during_the_count_keeps_the_dek_and_opens_again() {
    for steps in 0.. {
        let disk = SimFs::new();
        let (keyring, mut stores) = rotating(&disk, 2);
        is_not_shown(run_alone(&stores[1]), &["0"]);
        let mut rotation = stores[0].rotation();
        if (0..steps).any(|_| rotation.step().unwrap() == RotationStep::Dropped) {
            break;
        }
        stores.pop();
        drop(open(&disk, &keyring, "1").unwrap());
        is_not_shown(bounded(rotation), &["1"]);
        let again = open(&disk, &keyring, "1").unwrap();
        assert!(run_alone(&again).unwrap());
        is_whole(&again, "1");
    }
}

#[test]
fn another_stores_rotation_never_keeps_a_store_from_opening() {
    let (disk, is_done) = (SimFs::new(), AtomicBool::new(false));
    let (keyring, mut stores) = rotating(&disk, 2);
    stores.pop();
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                run_alone(&stores[0]).unwrap_err();
            }
        });
        let opened = (0..200).try_for_each(|_| open(&disk, &keyring, "1").map(drop));
        is_done.store(true, Ordering::Relaxed);
        opened.unwrap();
    });
}

#[test]
fn a_store_that_is_poisoned_or_damaged_after_its_rotation_keeps_the_dek() {
    for is_poisoned in [false, true] {
        let disk = SimFs::new();
        let (keyring, stores) = rotating(&disk, 2);
        is_not_shown(run_alone(&stores[1]), &["0"]);
        if is_poisoned {
            let write = || {
                let mut change = Change::new();
                change.put_meta("name", b"value");
                stores[1].write(change)
            };
            // This one rolls the segment, so that the next has only its fsync left.
            write().unwrap().wait().unwrap();
            let pending = write().unwrap();
            disk.inject(0, Fault::Broken);
            pending.wait().unwrap_err();
            assert!(matches!(write(), Err(Error::Poisoned)));
            is_not_shown(run_alone(&stores[0]), &["1"]);
        } else {
            let path = disk
                .paths()
                .into_iter()
                .find(|it| it.to_str().unwrap().starts_with("/1/0"))
                .unwrap();
            nodeseal::fs::Fs::open_write(&disk, &path).unwrap().set_len(100).unwrap();
            let ended = run_alone(&stores[0]);
            assert!(matches!(ended, Err(Error::Corrupted { .. })), "{ended:?}");
        }
        assert_eq!(keyring.status().deks.len(), 2);
    }
}

#[test]
fn a_run_waits_for_a_store_that_is_resealed_slowly() {
    let (_keyring, stores) = rotating(&SimFs::new(), 2);
    let (other, (began, has_begun)) = (stores[1].clone(), std::sync::mpsc::channel());
    thread::scope(|scope| {
        scope.spawn(|| {
            // Five seconds pass between the first two steps, which is longer than an idle store is waited for.
            let mut flows = [ControlFlow::Continue(()), ControlFlow::Break(())].into_iter();
            let slowly = stores[1].rotation().budget(5).rate(1).run(|_| {
                began.send(()).unwrap();
                flows.next().unwrap()
            });
            assert!(!slowly.unwrap() && run_alone(&stores[1]).unwrap());
        });
        has_begun.recv().unwrap();
        assert!(bounded(stores[0].rotation().also(move |sweep| other.show(sweep))).unwrap());
    });
}
