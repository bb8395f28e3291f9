//! The node's daemon ends, in order or not, and another one continues.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read, Seek};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use nodeseal::delivery::{Deliveries, DeliveryOptions};
use nodeseal_testkit::namespace::{child, isolated, role};

use crate::support::{
    PAYLOAD, all_bytes, assert_empty, assign, me, mounts, on_disk, task_id, tree, with_task,
};

/// The number of times a process is killed, in each namespace.
const KILLS: u64 = 25;

#[test]
#[ignore = "needs root"]
fn living_tasks_keep_their_files_over_a_restart() {
    isolated("crash::living_tasks_keep_their_files_over_a_restart", |_| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        let mut assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
        assign(&mut assigned, "t2", 1, &[("a", 0, 0, 0o444, PAYLOAD)]);
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        for task in ["t1", "t2"] {
            deliveries.deliver(&assigned.task(&task_id(task)).unwrap()).unwrap().detach();
        }
        drop((deliveries, assigned));
        // The tasks read on while nobody is there.
        let mut open = File::open(dir.join("t1/a")).unwrap();
        let mut ended = File::open(dir.join("t2/a")).unwrap();

        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        let mut found = deliveries.recover([task_id("t1"), task_id("t3")]).unwrap();
        assert_eq!(found.removed, ["t2"]);
        assert_eq!(found.lost, [task_id("t3")]);
        assert!(found.failed.is_empty(), "{:?}", found.failed);
        let mut kept = found.kept.pop().unwrap();
        assert!(found.kept.is_empty() && *kept.task() == task_id("t1"));
        let mut text = Vec::new();
        open.read_to_end(&mut text).unwrap();
        assert_eq!(text, PAYLOAD);
        text.clear();
        ended.rewind().unwrap();
        ended.read_to_end(&mut text).unwrap();
        assert_eq!(text, [0; PAYLOAD.len()]);
        assert!(!dir.join("t2").exists());
        let lines = mounts(&dir);
        assert!(lines.len() == 1 && lines[0].contains(" ro,nosuid,nodev,noexec"), "{lines:?}");

        // The same again changes nothing; a new version comes.
        let mut assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
        assert_eq!(kept.update(&assigned.task(&task_id("t1")).unwrap()).unwrap(), []);
        assign(&mut assigned, "t1", 2, &[("a", 0, 0, 0o444, b"next")]);
        assert_eq!(kept.update(&assigned.task(&task_id("t1")).unwrap()).unwrap().len(), 1);
        assert_eq!(fs::read(dir.join("t1/a")).unwrap(), b"next");
        assert!(File::create(dir.join("t1/b")).is_err(), "read-only as before");
        kept.release().unwrap();
        assert_empty(&dir);
    });
}

#[test]
#[ignore = "needs root"]
fn what_another_mounted_is_left_alone() {
    isolated("crash::what_another_mounted_is_left_alone", |_| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        drop(Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap());
        fs::create_dir(dir.join("t1")).unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "other"])
            .arg(dir.join("t1"))
            .status()
            .unwrap();
        assert!(mounted.success());
        File::create(dir.join("t1/file")).unwrap();
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        let found = deliveries.recover([]).unwrap();
        assert!(found.removed.is_empty() && found.failed.len() == 1);
        assert!(dir.join("t1/file").exists());
    });
}

/// A container that was started before still sees the files, so that they must not count as gone.
#[test]
#[ignore = "needs root"]
fn files_that_something_was_bound_over_are_reported() {
    isolated("crash::files_that_something_was_bound_over_are_reported", |_| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        let assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
        deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap().detach();
        let mount = |words: &[&Path]| {
            assert!(Command::new("mount").args(words).status().unwrap().success());
        };
        let other = disk.path().join("other");
        fs::create_dir(&other).unwrap();
        mount(&["--bind".as_ref(), &other, &dir.join("t1")]);
        let found = deliveries.recover([]).unwrap();
        assert!(found.removed.is_empty() && found.failed.len() == 1, "{found:?}");
        let unmounted = Command::new("umount").arg(dir.join("t1")).status();
        assert!(unmounted.unwrap().success());
        assert_eq!(deliveries.recover([]).unwrap().removed, ["t1"]);
        assert_empty(&dir);
    });
}

/// Returns how many bytes the system has given to this thread.
fn bytes_read() -> u64 {
    let text = fs::read_to_string("/proc/thread-self/io").unwrap();
    text.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
}

/// The system's list of mounts has a line for each task: who reads it for each of them is slow with many.
#[test]
#[ignore = "needs root"]
fn many_tasks_are_recovered_and_removed_in_linear_time() {
    isolated("crash::many_tasks_are_recovered_and_removed_in_linear_time", |_| {
        let read_for = |tasks: usize| {
            let disk = on_disk();
            let deliveries =
                Deliveries::open(disk.path().join("secrets"), &me(), DeliveryOptions::new())
                    .unwrap();
            let names: Vec<_> = (0..tasks).map(|n| task_id(&format!("t{n}"))).collect();
            let mut assigned = with_task(&[]);
            for name in &names {
                assign(&mut assigned, name.as_str(), 1, &[("a", 0, 0, 0o444, PAYLOAD)]);
                deliveries.deliver(&assigned.task(name).unwrap()).unwrap().detach();
            }
            let before = bytes_read();
            let found = deliveries.recover(names).unwrap();
            assert_eq!(found.kept.len(), tasks);
            found.kept.into_iter().for_each(|delivery| delivery.release().unwrap());
            bytes_read() - before
        };
        let (few, many) = (read_for(20), read_for(200));
        println!("{few} bytes for 20 tasks, {many} for 200");
        // Were it read for each task, it would be sixty times as much.
        assert!(many < 15 * few);
    });
}

/// A process that delivers, updates and releases is killed again and again. What has its name then is
/// whole; what lives on is kept, with all files of one version, and the rest goes.
#[test]
#[ignore = "needs root"]
fn a_killed_process_leaves_whole_files_or_none() {
    const NAME: &str = "crash::a_killed_process_leaves_whole_files_or_none";
    if let Some(role) = role() {
        let (plain, dir) = role.split_once(' ').unwrap();
        deliver_for_ever(Path::new(dir), options(plain == "plain"));
    }
    isolated(NAME, |_| {
        for plain in [false, true] {
            let disk = on_disk();
            let dir = disk.path().join("secrets");
            let layout = if plain { "plain" } else { "linked" };
            let (mut seen, mut kept) = (0, 0);
            for round in 0..KILLS {
                let role = format!("{layout} {}", dir.display());
                let mut process = child(NAME, &role).spawn().unwrap();
                while !dir.join("nodeseal.lock").exists() {
                    std::thread::yield_now();
                }
                std::thread::sleep(Duration::from_micros(15_000 + round * 3_300));
                process.kill().unwrap();
                process.wait().unwrap();

                let deliveries = Deliveries::open(&dir, &me(), options(plain)).unwrap();
                // The task of an even number runs on.
                let running = [0, 2].map(|n| task_id(&format!("t{n}")));
                for line in mounts(&dir) {
                    let path = line.split(' ').nth(4).unwrap();
                    seen += 1;
                    whole(Path::new(path));
                }
                let found = deliveries.recover(running).unwrap();
                assert!(found.failed.is_empty(), "{:?}", found.failed);
                assert_eq!(found.kept.len() + found.lost.len(), 2);
                assert_eq!(mounts(&dir).len(), found.kept.len());
                for delivery in found.kept {
                    kept += 1;
                    let versions = whole(delivery.path());
                    assert!(versions.len() <= 1, "{versions:?}: of two versions");
                    // One set is left, and its list.
                    let seen =
                        tree(delivery.path()).iter().filter(|(_, file)| file.is_some()).count();
                    assert!(all_bytes(delivery.path()).len() <= seen + 1);
                    delivery.release().unwrap();
                }
                assert_empty(&dir);
            }
            assert!(seen > 0 && kept > 0, "{seen} seen, {kept} kept: killed too early");
        }
    });
}

/// A process is killed at every link and rename of an update that fails, also while it puts the old files back.
#[test]
#[ignore = "needs root and strace"]
fn plain_files_of_two_versions_never_stay_after_a_kill() {
    const NAME: &str = "crash::plain_files_of_two_versions_never_stay_after_a_kill";
    const FILES: [&str; 5] = ["a", "b", "c/d", "e", "f"];
    let files = |content: &'static [u8]| FILES.map(|target| (target, 0, 0, 0o444, content));
    if let Some(dir) = role() {
        let deliveries = Deliveries::open(&dir, &me(), options(true)).unwrap();
        let mut assigned = with_task(&files(b"one"));
        let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let busy = delivery.path().join("c/d");
        assert!(
            Command::new("mount").arg("--bind").args([&busy, &busy]).status().unwrap().success()
        );
        assign(&mut assigned, "t1", 2, &files(b"two"));
        delivery.update(&assigned.task(&task_id("t1")).unwrap()).unwrap_err();
        std::process::exit(0);
    }
    nodeseal_testkit::needs::program("strace");
    isolated(NAME, |_| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        let mut kept = 0;
        for call in 1.. {
            let calls = "linkat,renameat,renameat2";
            let at = format!("inject={calls}:signal=KILL:when={call}");
            let traced = child(NAME, dir.to_str().unwrap());
            let mut strace = Command::new("strace");
            strace.args([
                "-f",
                "-qq",
                "-o",
                "/dev/null",
                "-e",
                &format!("trace={calls}"),
                "-e",
                &at,
            ]);
            strace.arg(traced.get_program()).args(traced.get_args());
            strace.envs(traced.get_envs().filter_map(|(name, value)| Some((name, value?))));
            let ended = strace.stdout(Stdio::null()).status().unwrap();

            let _ = Command::new("umount").arg(dir.join("t1/c/d")).stderr(Stdio::null()).status();
            let deliveries = Deliveries::open(&dir, &me(), options(true)).unwrap();
            let found = deliveries.recover([task_id("t1")]).unwrap();
            assert!(found.failed.is_empty(), "{call}: {:?}", found.failed);
            for delivery in found.kept {
                kept += 1;
                let content = FILES.map(|name| fs::read_to_string(delivery.path().join(name)).ok());
                assert!(content[0].is_some(), "{call}: {content:?}");
                assert!(content.iter().all(|one| *one == content[0]), "{call}: {content:?}");
                delivery.release().unwrap();
            }
            assert_empty(&dir);
            if ended.success() {
                break;
            }
        }
        assert!(kept > 3 * FILES.len(), "{kept}");
    });
}

fn options(plain: bool) -> DeliveryOptions {
    if plain { DeliveryOptions::new().plain_files() } else { DeliveryOptions::new() }
}

/// Checks that every file is whole, and gives the versions there are.
fn whole(dir: &Path) -> BTreeSet<u8> {
    let mut versions = BTreeSet::new();
    for (path, content) in tree(dir) {
        let Some(content) = content else { continue };
        assert_eq!(content.len(), 100_000, "{}", path.display());
        // A killed release overwrote a part.
        let left: Vec<u8> = content.into_iter().skip_while(|byte| *byte == 0).collect();
        assert!(left.iter().all(|byte| *byte == left[0]), "{}", path.display());
        versions.extend(left.first());
    }
    versions
}

fn deliver_for_ever(dir: &Path, options: DeliveryOptions) -> ! {
    let payload = |n: u64| vec![b'a' + u8::try_from(n % 20).unwrap(); 100_000];
    let deliveries = Deliveries::open(dir, &me(), options).unwrap();
    let mut assigned = with_task(&[]);
    let mut version = 1;
    loop {
        let mut living = Vec::new();
        for n in 0..3 {
            let (task, content) = (format!("t{n}"), payload(n));
            version += 1;
            let files = [("a", 0, 0, 0o444, &content[..]), ("d/b", 0, 0, 0o400, &content[..])];
            assign(&mut assigned, &task, version, &files);
            living.push(deliveries.deliver(&assigned.task(&task_id(&task)).unwrap()).unwrap());
        }
        for (n, delivery) in (3..).zip(&mut living) {
            let content = payload(n);
            version += 1;
            let files = [("a", 0, 0, 0o444, &content[..]), ("d/b", 0, 0, 0o400, &content[..])];
            assign(&mut assigned, delivery.task().clone().as_str(), version, &files);
            delivery.update(&assigned.task(delivery.task()).unwrap()).unwrap();
        }
        for delivery in living {
            delivery.release().unwrap();
        }
    }
}
