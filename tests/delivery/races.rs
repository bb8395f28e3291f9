//! Somebody else who may write into the directory changes names all the while.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use nodeseal::delivery::{Deliveries, Delivery, DeliveryOptions};
use nodeseal_testkit::namespace::isolated;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::support::{Over, PAYLOAD, assert_empty, assign, me, task_id, with_task};

/// Names are swapped for symbolic links. Whatever fails then, no file outside is written, read or removed.
#[test]
#[ignore = "needs root"]
fn swapped_names_lead_nowhere() {
    isolated("races::swapped_names_lead_nowhere", |_| {
        let (memory, key) = outside();
        let (dir, outside) = (memory.path().join("secrets"), memory.path().join("outside"));
        let mut assigned = with_task(&[("d/key", 0, 0, 0o400, PAYLOAD)]);
        let deliveries =
            Deliveries::open(&dir, &me(), DeliveryOptions::new().in_place().plain_files()).unwrap();
        let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let (real, away) = (delivery.path().join("d"), memory.path().join("away"));
        let done = AtomicBool::new(false);
        let swapped = AtomicU64::new(0);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    // The result of a concurrent update stays where it is, and this one is left over.
                    let _ = fs::remove_dir_all(&away);
                    #[expect(clippy::disallowed_methods, reason = "an attacker's")]
                    let moved = fs::rename(&real, &away);
                    if moved.is_ok() {
                        let linked = symlink(&outside, &real);
                        swapped.fetch_add(u64::from(linked.is_ok()), Ordering::Relaxed);
                        // Long enough to be met, wherever the threads run.
                        std::thread::sleep(Duration::from_micros(50));
                        let _ = fs::remove_file(&real);
                        // A directory may have been made meanwhile.
                        let _ = fs::remove_dir_all(&real);
                        #[expect(clippy::disallowed_methods, reason = "an attacker's")]
                        let _ = fs::rename(&away, &real);
                    }
                    std::thread::sleep(Duration::from_micros(50));
                }
            });
            let _over = Over(&done);
            let mut version = 1;
            while version < 500 || (swapped.load(Ordering::Relaxed) < 200 && version < 100_000) {
                version += 1;
                let payload = format!("payload {version}");
                let files = [("d/key", 0, 0, 0o400, payload.as_bytes())];
                assign(&mut assigned, "t1", version, &files);
                // Fails or not, as the race goes.
                let _ = delivery.update(&assigned.task(&task_id("t1")).unwrap());
                untouched(&key);
            }
        });
        assert!(swapped.load(Ordering::Relaxed) >= 200, "no race");
        // Wiping follows no link either.
        let _ = fs::remove_dir_all(&real);
        symlink(&outside, &real).unwrap();
        fs::hard_link(&key, delivery.path().join("hard")).unwrap();
        symlink(&key, delivery.path().join("soft")).unwrap();
        delivery.release().unwrap();
        assert_empty(&dir);
        untouched(&key);
    });
}

/// Like [`swapped_names_lead_nowhere`], for what is overwritten and removed: between the look at a name
/// and its opening a link may take its place.
#[test]
#[ignore = "needs root"]
fn swapped_names_lead_nowhere_when_they_are_removed() {
    isolated("races::swapped_names_lead_nowhere_when_they_are_removed", |_| {
        let (memory, key) = outside();
        let dir = memory.path().join("secrets");
        let mut assigned = with_task(&[("stays", 0, 0, 0o400, PAYLOAD)]);
        let deliveries =
            Deliveries::open(&dir, &me(), DeliveryOptions::new().in_place().plain_files()).unwrap();
        let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let task = delivery.path().to_owned();
        let done = AtomicBool::new(false);
        let swapped = AtomicU64::new(0);
        std::thread::scope(|scope| {
            for (name, to) in [("file", key.as_path()), ("directory", key.parent().unwrap())] {
                let (real, link) = (task.join(name), memory.path().join(name));
                let (done, swapped) = (&done, &swapped);
                scope.spawn(move || {
                    while !done.load(Ordering::Relaxed) {
                        // The file that it was exchanged for.
                        let _ = fs::remove_file(&link);
                        let _ = fs::remove_dir_all(&link);
                        let _ = symlink(to, &link);
                        for _ in 0..8 {
                            // Between two calls of the code that looks up the name.
                            let done = renameat_with(CWD, &real, CWD, &link, RenameFlags::EXCHANGE);
                            swapped.fetch_add(u64::from(done.is_ok()), Ordering::Relaxed);
                        }
                    }
                });
            }
            let _over = Over(&done);
            let mut version = 1;
            while version < 4000 || (swapped.load(Ordering::Relaxed) < 200 && version < 100_000) {
                version += 2;
                let stays = ("stays", 0, 0, 0o400, PAYLOAD);
                let more =
                    [stays, ("file", 0, 0, 0o600, PAYLOAD), ("directory/a", 0, 0, 0o600, b"x")];
                for files in [&more[..], &more[..1]] {
                    assign(&mut assigned, "t1", version, files);
                    // Fails or not, as the race goes.
                    let _ = delivery.update(&assigned.task(&task_id("t1")).unwrap());
                }
                untouched(&key);
            }
        });
        assert!(swapped.load(Ordering::Relaxed) >= 200, "no race");
        delivery.release().unwrap();
        untouched(&key);
    });
}

/// Links put where a file is about to be written, before it has its name.
#[test]
#[ignore = "needs root"]
fn nothing_is_written_through_a_name_that_was_there_first() {
    isolated("races::nothing_is_written_through_a_name_that_was_there_first", |_| {
        for plain in [false, true] {
            let (memory, key) = outside();
            let dir = memory.path().join("secrets");
            let options = DeliveryOptions::new().in_place();
            let options = if plain { options.plain_files() } else { options };
            let mut assigned = with_task(&[("a", 0, 0, 0o400, PAYLOAD)]);
            let deliveries = Deliveries::open(&dir, &me(), options).unwrap();
            let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
            let task = delivery.path().to_owned();
            let done = AtomicBool::new(false);
            let mut refused = 0;
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    while !done.load(Ordering::Relaxed) {
                        for entry in fs::read_dir(&task).into_iter().flatten().flatten() {
                            let _ = fs::hard_link(&key, entry.path().join("a"));
                            let _ = symlink(&key, entry.path().join("b"));
                        }
                    }
                });
                let _over = Over(&done);
                let mut version = 1;
                while version < 2000 || (refused < 20 && version < 100_000) {
                    version += 1;
                    let payload = format!("payload {version}");
                    let file = |name| (name, 0, 0, 0o400, payload.as_bytes());
                    assign(&mut assigned, "t1", version, &[file("a"), file("b")]);
                    let updated = delivery.update(&assigned.task(&task_id("t1")).unwrap());
                    refused += u32::from(updated.is_err());
                    untouched(&key);
                }
            });
            assert!(refused >= 20, "{refused} refused: no race");
            delivery.release().unwrap();
            untouched(&key);
        }
    });
}

/// The thread that loses must not make the winner's directory unknown to recovery.
#[test]
#[ignore = "needs root"]
fn a_task_that_two_threads_deliver_at_once_is_wiped_by_recovery() {
    isolated("races::a_task_that_two_threads_deliver_at_once_is_wiped_by_recovery", |_| {
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let dir = memory.path().join("secrets");
        let assigned = with_task(&[("key", 0, 0, 0o400, PAYLOAD)]);
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new().in_place()).unwrap();
        for _ in 0..1000 {
            let ready = AtomicU64::new(0);
            let deliver = || {
                let secrets = assigned.task(&task_id("t1")).unwrap();
                ready.fetch_add(1, Ordering::Relaxed);
                // A barrier would wake the first thread too late.
                while ready.load(Ordering::Relaxed) < 2 {
                    std::thread::yield_now();
                }
                deliveries.deliver(&secrets).map(Delivery::detach).is_ok()
            };
            let won = std::thread::scope(|scope| {
                let other = scope.spawn(deliver);
                [deliver(), other.join().unwrap()]
            });
            assert_ne!(won[0], won[1]);
            deliveries.recover([]).unwrap();
            assert_empty(&dir);
        }
    });
}

/// Memory in which `outside/key` is not ours.
fn outside() -> (tempfile::TempDir, PathBuf) {
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let key = memory.path().join("outside/key");
    fs::create_dir(key.parent().unwrap()).unwrap();
    #[expect(clippy::disallowed_methods, reason = "a test's own file")]
    fs::write(&key, b"not to be touched").unwrap();
    (memory, key)
}

#[track_caller]
fn untouched(key: &Path) {
    assert_eq!(fs::read(key).unwrap(), b"not to be touched");
    assert_eq!(fs::read_dir(key.parent().unwrap()).unwrap().count(), 1);
}
