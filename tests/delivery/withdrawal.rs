//! Tests that withdrawn secrets are removed even if everything else fails.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::sync::Arc;

use nodeseal::Error;
use nodeseal::delivery::{Assigned, Deliveries, Delivery, DeliveryError, DeliveryOptions};
use nodeseal::grant::{Grant, Mode, Target};
use nodeseal::id::SecretId;
use nodeseal_testkit::namespace::isolated;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};

use crate::support::{
    Events, PAYLOAD, all_bytes, assert_empty, give, me, on_disk, task_id, tree, with_task,
};

/// A file at `target` with `secret`, in version `version`. Its payload says which.
pub(crate) fn file(target: &str, secret: &str, version: u64) -> (Grant, Option<Vec<u8>>) {
    let grant = Grant::new(SecretId::new(secret).unwrap(), version, Target::new(target).unwrap());
    (grant, Some(payload(secret, version)))
}

pub(crate) fn payload(secret: &str, version: u64) -> Vec<u8> {
    format!("payload of {secret} {version} ").repeat(100).into_bytes()
}

fn update(delivery: &mut Delivery, assigned: &Assigned) -> Result<Vec<Target>, DeliveryError> {
    delivery.update(&assigned.task(&task_id("t1")).unwrap())
}

/// Returns the contents that the task reads, by target.
fn readable(delivery: &Delivery) -> BTreeMap<String, Vec<u8>> {
    let path = |path: &std::path::Path| path.strip_prefix(delivery.path()).unwrap().to_owned();
    let files = tree(delivery.path()).into_iter();
    files.filter_map(|(at, file)| Some((path(&at).to_str()?.to_owned(), file?))).collect()
}

/// `revoked` was granted and is not any more; something else goes wrong in the same update.
#[test]
#[ignore = "needs root"]
fn a_failure_elsewhere_keeps_nothing_that_was_revoked() {
    isolated("withdrawal::a_failure_elsewhere_keeps_nothing_that_was_revoked", |_| {
        for plain in [false, true] {
            let disk = on_disk();
            let events = Arc::new(Events::default());
            let sink = Arc::clone(&events) as Arc<_>;
            let options = DeliveryOptions::new().size_limit(40 << 10);
            let options = if plain { options.plain_files() } else { options };
            let dir = disk.path().join("secrets");
            let deliveries = Deliveries::open_audited(&dir, &me(), options, sink).unwrap();
            let mut assigned = Assigned::new(crate::support::node());
            let first = || vec![file("revoked", "r", 1), file("a", "s", 1)];
            let gone = |delivery: &Delivery| {
                let all = all_bytes(delivery.path()).concat();
                !crate::support::contains(&all, b"payload of r")
            };

            // A file becomes a directory, and the reverse.
            give(&mut assigned, "t1", first());
            let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
            give(&mut assigned, "t1", vec![file("a/b", "s", 2)]);
            assert_eq!(update(&mut delivery, &assigned).unwrap().len(), 1);
            assert_eq!(readable(&delivery), [("a/b".to_owned(), payload("s", 2))].into());
            assert!(gone(&delivery));
            give(&mut assigned, "t1", first());
            update(&mut delivery, &assigned).unwrap();
            assert_eq!(readable(&delivery).len(), 2);

            // The new data does not fit.
            let mut large = file("a", "s", 2);
            large.1 = Some(vec![b'x'; 100 << 10]);
            give(&mut assigned, "t1", vec![large]);
            update(&mut delivery, &assigned).unwrap_err();
            assert!(gone(&delivery));
            assert_eq!(readable(&delivery), [("a".to_owned(), payload("s", 1))].into());
            give(&mut assigned, "t1", first());
            update(&mut delivery, &assigned).unwrap();

            // A payload is not there.
            let mut missing = file("a", "s", 3);
            missing.1 = None;
            give(&mut assigned, "t1", vec![missing]);
            let error = update(&mut delivery, &assigned).unwrap_err();
            assert!(matches!(error, DeliveryError::NotAssigned { .. }), "{error}");
            assert!(gone(&delivery));
            give(&mut assigned, "t1", first());
            update(&mut delivery, &assigned).unwrap();

            // Existing files need none.
            give(
                &mut assigned,
                "t1",
                first().into_iter().map(|(grant, _)| (grant, None)).collect(),
            );
            let secrets = assigned.task(&task_id("t1")).unwrap();
            assert!(secrets.grants().iter().all(|grant| delivery.has(grant)));
            assert_eq!(update(&mut delivery, &assigned).unwrap(), []);
            assert!(!delivery.has(&file("a", "s", 9).0) && !delivery.has(&file("b", "s", 1).0));

            // The sink takes nothing.
            events.take();
            events.refuse(true);
            give(&mut assigned, "t1", vec![file("a", "s", 4)]);
            update(&mut delivery, &assigned).unwrap_err();
            assert!(gone(&delivery));
            assert_eq!(readable(&delivery), [("a".to_owned(), payload("s", 1))].into());
            events.refuse(false);
            update(&mut delivery, &assigned).unwrap();
            assert_eq!(events.take(), ["deliver s a", "withdraw s a"]);

            // Another secret takes the place of one that is revoked, and does not come.
            events.refuse(true);
            give(&mut assigned, "t1", vec![file("a", "other", 1)]);
            update(&mut delivery, &assigned).unwrap_err();
            assert_eq!(readable(&delivery), BTreeMap::new());
            events.refuse(false);
            delivery.release().unwrap();
            assert_empty(&dir);
        }
    });
}

/// Reduced access takes effect even if the new version is not delivered.
#[test]
#[ignore = "needs root"]
fn permissions_are_withdrawn_too() {
    use std::os::unix::fs::MetadataExt;
    isolated("withdrawal::permissions_are_withdrawn_too", |_| {
        let disk = on_disk();
        let events = Arc::new(Events::default());
        let sink = Arc::clone(&events) as Arc<_>;
        let dir = disk.path().join("secrets");
        let deliveries =
            Deliveries::open_audited(&dir, &me(), DeliveryOptions::new(), sink).unwrap();
        let mut assigned = Assigned::new(crate::support::node());
        give(&mut assigned, "t1", vec![file("a", "s", 1)]);
        let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let mut narrow = file("a", "s", 2);
        narrow.0.mode = Mode::new(0o600).unwrap();
        give(&mut assigned, "t1", vec![narrow]);
        events.refuse(true);
        update(&mut delivery, &assigned).unwrap_err();
        let stat = fs::metadata(delivery.path().join("a")).unwrap();
        assert_eq!(stat.mode() & 0o7777, 0o400);
        events.refuse(false);
        delivery.release().unwrap();
    });
}

/// A container would keep reading a tmpfs that nothing here leads to any more.
#[test]
#[ignore = "needs root"]
fn a_delivery_that_cannot_be_wiped_stays_for_recovery() {
    isolated("withdrawal::a_delivery_that_cannot_be_wiped_stays_for_recovery", |_| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        let assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
        let delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let open = fs::File::open(delivery.path().join("a")).unwrap();
        let limit = format!("--pid={}", std::process::id());
        assert!(Command::new("prlimit").args([&limit, "--nofile=64:"]).status().unwrap().success());
        let all: Vec<_> = std::iter::from_fn(|| open.try_clone().ok()).collect();
        delivery.release().unwrap_err();
        drop(all);
        assert_eq!(deliveries.recover([]).unwrap().removed, ["t1"]);
        assert!(std::io::read_to_string(open).unwrap().bytes().all(|byte| byte == 0));
    });
}

/// Its files went, and nobody recorded that: it still needs them again.
#[test]
#[ignore = "needs root"]
fn a_running_task_is_lost_whatever_the_sink_says() {
    isolated("withdrawal::a_running_task_is_lost_whatever_the_sink_says", |_| {
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let dir = memory.path().join("secrets");
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new().in_place()).unwrap();
        let assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
        deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap().detach();
        drop(deliveries);
        let events = Arc::new(Events::default());
        events.refuse(true);
        let deliveries =
            Deliveries::open_audited(&dir, &me(), DeliveryOptions::new(), events).unwrap();
        let found = deliveries.recover([task_id("t1")]).unwrap();
        assert_eq!(found.lost, [task_id("t1")]);
        assert!(matches!(&found.failed[..], [(name, Error::Poisoned)] if name == "t1"));
        assert_empty(&dir);
    });
}

/// A tmpfs grows with what a task is granted, and an operator who made it read-only stops nothing.
#[test]
#[ignore = "needs root"]
fn a_delivery_in_use_takes_many_more_files() {
    isolated("withdrawal::a_delivery_in_use_takes_many_more_files", |_| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        let mut assigned = Assigned::new(crate::support::node());
        let files = |count: usize| {
            let mut files: Vec<_> =
                (0..count).map(|n| file(&format!("d{n}/e/f"), &format!("s{n}"), 1)).collect();
            for (_, payload) in &mut files {
                *payload = Some(vec![b'x'; 500_000]);
            }
            files
        };
        give(&mut assigned, "t1", files(1));
        let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let missing = delivery.report().clone();
        let mut read_only = Command::new("mount");
        read_only.args(["-o", "remount,ro"]).arg(delivery.path());
        assert!(read_only.status().unwrap().success());
        give(&mut assigned, "t1", files(31));
        assert_eq!(update(&mut delivery, &assigned).unwrap().len(), 30);
        assert_eq!(readable(&delivery).len(), 31);
        delivery.detach();
        let mut found = deliveries.recover([task_id("t1")]).unwrap();
        let mut delivery = found.kept.pop().unwrap();
        assert_eq!(*delivery.report(), missing, "it is protected as before");
        assert!(read_only.status().unwrap().success());
        give(&mut assigned, "t1", files(2));
        update(&mut delivery, &assigned).unwrap();
        assert_eq!(readable(&delivery).len(), 2);
        delivery.release().unwrap();
        assert_empty(&dir);
    });
}

/// One step of the search below.
#[derive(Debug, Clone)]
enum Step {
    /// The task is granted these: target, secret, and whether it gets the next version.
    Grant(Vec<(usize, usize, bool)>),
    /// The sink refuses, or takes everything again.
    Refuse(bool),
    /// The node lacks the payloads of this secret, or of none.
    Lack(Option<usize>),
    /// The daemon restarts.
    Restart,
    Update,
}

const TARGETS: [&str; 9] = ["a", "a/b", "a/b/c", "b", "c/a", "c/b", "d", "e/f/g", "e"];

fn step() -> impl Strategy<Value = Step> {
    let file = (0..TARGETS.len(), 0..5usize, any::<bool>());
    prop_oneof![
        6 => prop::collection::vec(file, 0..6).prop_map(Step::Grant),
        1 => any::<bool>().prop_map(Step::Refuse),
        1 => prop::option::of(0..5usize).prop_map(Step::Lack),
        1 => Just(Step::Restart),
        6 => Just(Step::Update),
    ]
}

/// After any update, failed or not, a task reads what it is granted at that moment, and nothing else but
/// an earlier version of it. After one that succeeded it reads exactly that.
#[test]
#[ignore = "needs root"]
fn only_what_is_granted_is_readable_after_any_update() {
    isolated("withdrawal::only_what_is_granted_is_readable_after_any_update", |_| {
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let mut runner = TestRunner::new(Config { cases: 60, ..Config::default() });
        let (fine, failed) = (Cell::new(0), Cell::new(0));
        let steps = prop::collection::vec(step(), 1..40);
        let how = (any::<bool>(), any::<bool>(), prop::option::of(12u64..60));
        runner
            .run(&(steps, how), |(steps, (in_place, plain, kilobytes))| {
                let mut options = DeliveryOptions::new();
                options = if in_place { options.in_place() } else { options };
                options = if plain { options.plain_files() } else { options };
                if let Some(size) = kilobytes {
                    options = options.size_limit(size << 10);
                }
                let dir = tempfile::tempdir_in(memory.path()).unwrap();
                let (one, other) = run(&dir.path().join("secrets"), &options, &steps);
                fine.set(fine.get() + one);
                failed.set(failed.get() + other);
                Ok(())
            })
            .unwrap();
        let (fine, failed) = (fine.get(), failed.get());
        assert!(fine > 100 && failed > 50, "{fine} updates succeeded, {failed} failed");
        println!("{fine} updates succeeded, {failed} failed");
    });
}

fn run(dir: &std::path::Path, options: &DeliveryOptions, steps: &[Step]) -> (u32, u32) {
    let events = Arc::new(Events::default());
    let open = || {
        let sink = Arc::clone(&events) as Arc<_>;
        Deliveries::open_audited(dir, &me(), options.clone(), sink).unwrap()
    };
    let mut assigned = Assigned::new(crate::support::node());
    give(&mut assigned, "t1", Vec::new());
    let mut deliveries = open();
    let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
    let mut versions = [1; 5];
    let mut granted: Vec<(&str, usize, u64)> = Vec::new();
    let mut lacks = None;
    let (mut fine, mut failed) = (0, 0);
    for step in steps {
        match step {
            Step::Grant(files) => {
                granted.clear();
                for (target, secret, next) in files {
                    versions[*secret] += u64::from(*next);
                    let target = TARGETS[*target];
                    let apart = |other: &str| {
                        let under = |a: &str, b: &str| a == b || a.starts_with(&format!("{b}/"));
                        !under(target, other) && !under(other, target)
                    };
                    if granted.iter().all(|(other, ..)| apart(other)) {
                        granted.push((target, *secret, 0));
                    }
                }
                for (_, secret, version) in &mut granted {
                    *version = versions[*secret];
                }
            }
            Step::Refuse(refuse) => events.refuse(*refuse),
            Step::Lack(secret) => lacks = *secret,
            Step::Restart => {
                delivery.detach();
                drop(deliveries);
                deliveries = open();
                let mut found = deliveries.recover([task_id("t1")]).unwrap();
                assert!(found.failed.is_empty(), "{:?}", found.failed);
                delivery = found.kept.pop().unwrap();
            }
            Step::Update => {
                let files = granted.iter().map(|(target, secret, version)| {
                    let mut file = file(target, &format!("s{secret}"), *version);
                    if lacks == Some(*secret) {
                        file.1 = None;
                    }
                    file
                });
                give(&mut assigned, "t1", files.collect());
                let updated = update(&mut delivery, &assigned);
                let there = readable(&delivery);
                let content = |secret: usize, version| payload(&format!("s{secret}"), version);
                for (target, bytes) in &there {
                    let grant = granted.iter().find(|(granted, ..)| granted == target);
                    let Some((_, secret, version)) = grant else {
                        panic!("{target} is not granted")
                    };
                    let mut allowed = (1..=*version).rev();
                    assert!(allowed.any(|version| *bytes == content(*secret, version)), "{target}");
                }
                // Also under the names that a task is not told of.
                for bytes in all_bytes(delivery.path()) {
                    if let Some(rest) = bytes.strip_prefix(b"payload of s") {
                        let secret = usize::from(rest[0] - b'0');
                        assert!(granted.iter().any(|(_, granted, _)| *granted == secret));
                    }
                }
                if updated.is_ok() {
                    let exact = granted.iter().map(|(target, secret, version)| {
                        ((*target).to_owned(), content(*secret, *version))
                    });
                    assert_eq!(there, exact.collect());
                    fine += 1;
                } else {
                    failed += 1;
                }
            }
        }
    }
    events.refuse(false);
    delivery.release().unwrap();
    assert_empty(dir);
    (fine, failed)
}

/// Events name what came and what went, and an update that changes nothing adds none.
#[test]
#[ignore = "needs root"]
fn what_does_not_change_is_not_reported() {
    isolated("withdrawal::what_does_not_change_is_not_reported", |_| {
        let disk = on_disk();
        let events = Arc::new(Events::default());
        let dir = disk.path().join("secrets");
        let open = || {
            let sink = Arc::clone(&events) as Arc<_>;
            Deliveries::open_audited(&dir, &me(), DeliveryOptions::new(), sink).unwrap()
        };
        let mut assigned = Assigned::new(crate::support::node());
        give(&mut assigned, "t1", vec![file("a", "s", 1), file("b", "r", 1)]);
        let deliveries = open();
        deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap().detach();
        assert_eq!(events.take(), ["deliver s a", "deliver r b"]);
        drop(deliveries);
        // Another process knows what is there.
        let deliveries = open();
        let mut delivery = deliveries.recover([task_id("t1")]).unwrap().kept.pop().unwrap();
        assert_eq!(update(&mut delivery, &assigned).unwrap(), []);
        assert_eq!(events.take(), Vec::<String>::new());
        give(&mut assigned, "t1", vec![file("a", "s", 1)]);
        assert_eq!(update(&mut delivery, &assigned).unwrap(), []);
        assert_eq!(update(&mut delivery, &assigned).unwrap(), []);
        assert_eq!(events.take(), ["withdraw r b"]);
        delivery.release().unwrap();
        assert_eq!(events.take(), ["withdraw s a"]);
    });
}

#[test]
#[ignore = "needs root"]
fn a_task_that_loses_its_last_secret_keeps_its_mount_for_the_next() {
    let test = "withdrawal::a_task_that_loses_its_last_secret_keeps_its_mount_for_the_next";
    isolated(test, |_| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        let mut assigned = Assigned::new(crate::support::node());
        give(&mut assigned, "t1", vec![file("a", "s", 1)]);
        let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let open = fs::File::open(delivery.path().join("a")).unwrap();

        assert_eq!(delivery.withdraw_all().unwrap().gone, ["a"]);
        assert!(std::io::read_to_string(open).unwrap().bytes().all(|byte| byte == 0));
        assert!(readable(&delivery).is_empty());
        assert_eq!(crate::support::mounts(&dir).len(), 1);
        update(&mut delivery, &assigned).unwrap();
        assert_eq!(readable(&delivery), [("a".to_owned(), payload("s", 1))].into());
    });
}
