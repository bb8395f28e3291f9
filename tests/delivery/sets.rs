//! The files of one delivery change together, and a directory is one node's.

use std::fs::{self, File, Permissions};
use std::io::{Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use nodeseal::delivery::{Deliveries, DeliveryError, DeliveryOptions};
use nodeseal::{Error, Identity};
use nodeseal_testkit::namespace::isolated;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::fs::{Mode, OFlags};

use crate::support::{
    Over, PAYLOAD, all_bytes, assert_empty, assign, contains, me, mounts, on_disk, task_id, tree,
    with_task,
};

/// A certificate and its key, read through one handle of `..data`, are of one version.
#[test]
#[ignore = "needs root"]
fn files_that_belong_together_are_never_mixed() {
    isolated("sets::files_that_belong_together_are_never_mixed", |_| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        let pair = |n: u64| [format!("certificate {n}"), format!("key {n}")];
        let [cert, key] = pair(1);
        let files = |cert: &str, key: &str| {
            let (cert, key) = (cert.as_bytes().to_vec(), key.as_bytes().to_vec());
            [("tls/cert", cert), ("tls/key", key)]
        };
        let mut assigned =
            with_task(&files(&cert, &key).each_ref().map(|(t, p)| (*t, 0, 0, 0o444, &p[..])));
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let path = delivery.path().to_owned();
        let (done, reads) = (AtomicBool::new(false), AtomicU64::new(0));
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    let Some(set) = open_dir(&path.join("..data")) else { continue };
                    let [cert, key] = ["tls/cert", "tls/key"].map(|name| read_at(&set, name));
                    // The set was replaced before both were open: the reader takes the next one.
                    let (Some(cert), Some(key)) = (cert, key) else { continue };
                    let number = |text: &str| text.rsplit(' ').next().map(str::to_owned);
                    assert_eq!(number(&cert), number(&key));
                    reads.fetch_add(1, Ordering::Relaxed);
                }
            });
            let _over = Over(&done);
            let mut version = 1;
            while !reader.is_finished() && (version < 300 || reads.load(Ordering::Relaxed) < 300) {
                version += 1;
                let [cert, key] = pair(version);
                let files = files(&cert, &key);
                let files = files.each_ref().map(|(t, p)| (*t, 0, 0, 0o444, &p[..]));
                assign(&mut assigned, "t1", version, &files);
                delivery.update(&assigned.task(&task_id("t1")).unwrap()).unwrap();
            }
        });
    });
}

fn open_dir(path: &std::path::Path) -> Option<OwnedFd> {
    rustix::fs::open(path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).ok()
}

fn read_at(dir: &OwnedFd, name: &str) -> Option<String> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC;
    let mut text = String::new();
    let file = rustix::fs::openat(dir, name, flags, Mode::empty()).ok()?;
    File::from(file).read_to_string(&mut text).unwrap();
    Some(text)
}

/// Checks the documented behavior of watches: one on the directory sees `..data` replaced, one on a file sees
/// that file go and then nothing more.
#[test]
#[ignore = "needs root"]
fn a_watch_on_the_directory_sees_every_update() {
    isolated("sets::a_watch_on_the_directory_sees_every_update", |_| {
        for plain in [false, true] {
            let disk = on_disk();
            let dir = disk.path().join("secrets");
            let options =
                if plain { DeliveryOptions::new().plain_files() } else { DeliveryOptions::new() };
            let mut assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
            let deliveries = Deliveries::open(&dir, &me(), options).unwrap();
            let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
            let watch = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).unwrap();
            let on = |path: &std::path::Path| {
                inotify::add_watch(&watch, path, WatchFlags::ALL_EVENTS).unwrap()
            };
            let (on_dir, on_file) = (on(delivery.path()), on(&delivery.path().join("a")));
            let events = || {
                let mut buffer = [MaybeUninit::uninit(); 16 << 10];
                let mut reader = inotify::Reader::new(&watch, &mut buffer);
                let mut seen = Vec::new();
                while let Ok(event) = reader.next() {
                    let name = event.file_name().map(|name| name.to_string_lossy().into_owned());
                    seen.push((event.wd(), event.events(), name.unwrap_or_default()));
                }
                seen
            };
            let replaced = if plain { "a" } else { "..data" };
            for version in 2..4 {
                let payload = format!("version {version}");
                assign(&mut assigned, "t1", version, &[("a", 0, 0, 0o444, payload.as_bytes())]);
                delivery.update(&assigned.task(&task_id("t1")).unwrap()).unwrap();
                let seen = events();
                let renamed = |(wd, events, name): &&(i32, ReadFlags, String)| {
                    *wd == on_dir && events.contains(ReadFlags::MOVED_TO) && name == replaced
                };
                assert_eq!(seen.iter().filter(renamed).count(), 1, "{seen:?}");
                let gone = seen.iter().any(|(wd, events, _)| {
                    *wd == on_file && events.contains(ReadFlags::DELETE_SELF)
                });
                assert_eq!(gone, version == 2, "{seen:?}");
            }
            delivery.release().unwrap();
        }
    });
}

/// After a reboot the directory is there and every mount is gone.
#[test]
#[ignore = "needs root"]
fn a_node_that_comes_back_from_a_reboot_delivers_again() {
    isolated("sets::a_node_that_comes_back_from_a_reboot_delivers_again", |_| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        let mut assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
        assign(&mut assigned, "t2", 1, &[("d/b", 0, 0, 0o444, PAYLOAD)]);
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        let tasks = ["t1", "t2"].map(task_id);
        for task in &tasks {
            deliveries.deliver(&assigned.task(task).unwrap()).unwrap().detach();
        }
        drop(deliveries);
        for task in &tasks {
            let unmounted = Command::new("umount").arg(dir.join(task.as_str())).status().unwrap();
            assert!(unmounted.success());
        }
        assert_eq!(mounts(&dir), Vec::<String>::new());
        assert!(!contains(&all_bytes(&dir).concat(), PAYLOAD), "nothing reached the disk below");

        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        let found = deliveries.recover(tasks.clone()).unwrap();
        assert_eq!(found.lost, tasks);
        assert!(found.kept.is_empty() && found.failed.is_empty(), "{found:?}");
        assert_empty(&dir);
        for task in &tasks {
            let delivery = deliveries.deliver(&assigned.task(task).unwrap()).unwrap();
            assert!(contains(&all_bytes(delivery.path()).concat(), PAYLOAD));
            delivery.release().unwrap();
        }
        assert!(!contains(&all_bytes(&dir).concat(), PAYLOAD));
    });
}

#[test]
#[ignore = "needs root"]
fn a_directory_is_one_nodes_and_what_is_not_ours_stays() {
    isolated("sets::a_directory_is_one_nodes_and_what_is_not_ours_stays", |_| {
        for in_place in [false, true] {
            let memory = tempfile::tempdir_in("/dev/shm").unwrap();
            let dir = memory.path().join("secrets");
            let options = || {
                if in_place { DeliveryOptions::new().in_place() } else { DeliveryOptions::new() }
            };
            let assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
            let secrets = assigned.task(&task_id("t1")).unwrap();
            let deliveries = Deliveries::open(&dir, &me(), options()).unwrap();
            deliveries.deliver(&secrets).unwrap().detach();
            drop(deliveries);
            for (cluster, node) in [("prod", "w2"), ("test", "w1")] {
                let other = Identity::new(cluster, node).unwrap();
                let refused = Deliveries::open(&dir, &other, options()).unwrap_err();
                let DeliveryError::Other(Error::OtherIdentity { expected, found, .. }) = refused
                else {
                    panic!("{refused}")
                };
                assert_eq!((expected, found.as_str()), (format!("{cluster}/{node}"), "prod/w1"));
            }
            let other = Identity::new("prod", "w2").unwrap();
            let elsewhere =
                Deliveries::open(memory.path().join("other"), &other, options()).unwrap();
            let refused = elsewhere.deliver(&secrets).unwrap_err();
            assert!(
                matches!(refused, DeliveryError::Other(Error::OtherIdentity { .. })),
                "{refused}"
            );

            // Somebody made directories of their own in it: with files, without, and under a task's name.
            for name in ["mydata", "empty", "t2"] {
                fs::create_dir(dir.join(name)).unwrap();
            }
            File::create(dir.join("mydata/letter")).unwrap();
            // Whatever its mode, also that of a task's directory.
            for mode in [0o700, 0o755, 0o1700, 0o1750, 0o1755, 0o1777] {
                let path = dir.join(format!("scratch-{mode:o}"));
                fs::create_dir(&path).unwrap();
                File::create(path.join("letter")).unwrap();
                fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            }
            let deliveries = Deliveries::open(&dir, &me(), options()).unwrap();
            let found = deliveries.recover([task_id("t2")]).unwrap();
            assert_eq!((found.removed, found.lost), (vec!["t1".to_owned()], vec![task_id("t2")]));
            assert!(found.failed.is_empty(), "{:?}", found.failed);
            let left: Vec<_> = tree(&dir).into_iter().map(|(path, _)| path).collect();
            for name in
                ["mydata/letter", "empty", "t2", "scratch-1700/letter", "scratch-1755/letter"]
            {
                assert!(left.contains(&dir.join(name)), "{left:?}");
            }
            assert!(!dir.join("t1").exists());
        }
    });
}

/// Plain files take their places one after the other. If one cannot, all of them stay what they were.
#[test]
#[ignore = "needs root"]
fn a_failed_update_leaves_no_new_certificate_beside_an_old_key() {
    isolated("sets::a_failed_update_leaves_no_new_certificate_beside_an_old_key", |_| {
        let disk = on_disk();
        let deliveries =
            Deliveries::open(disk.path().join("s"), &me(), DeliveryOptions::new().plain_files());
        let mut assigned =
            with_task(&[("cert", 0, 0, 0o444, b"cert 1"), ("key", 0, 0, 0o444, b"key 1")]);
        let secrets = assigned.task(&task_id("t1")).unwrap();
        let mut delivery = deliveries.unwrap().deliver(&secrets).unwrap();
        let (key, over) = (delivery.path().join("key"), disk.path().join("over"));
        File::create(&over).unwrap();
        let run = |program: &str, args: &[&std::path::Path]| {
            assert!(Command::new(program).args(args).status().unwrap().success());
        };
        let read = |path: &std::path::Path| {
            ["cert", "key"].map(|name| fs::read_to_string(path.join(name)).unwrap())
        };
        run("mount", &["--bind".as_ref(), &over, &key]);
        let files = [
            ("cert", 0, 0, 0o444, &b"cert 2"[..]),
            ("key", 0, 0, 0o444, b"key 2"),
            ("new", 0, 0, 0o444, b"x"),
        ];
        assign(&mut assigned, "t1", 2, &files);
        delivery.update(&assigned.task(&task_id("t1")).unwrap()).unwrap_err();
        run("umount", &[&key]);
        assert_eq!(read(delivery.path()), ["cert 1", "key 1"]);
        delivery.update(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        assert_eq!(read(delivery.path()), ["cert 2", "key 2"]);
        let left: Vec<_> = tree(delivery.path()).into_iter().map(|(path, _)| path).collect();
        assert!(!left.iter().any(|path| path.ends_with("..data.old")), "{left:?}");
    });
}

/// If the files are stored in the directory itself, somebody can mount something there.
#[test]
#[ignore = "needs root"]
fn what_is_mounted_over_files_is_neither_read_nor_written() {
    isolated("sets::what_is_mounted_over_files_is_neither_read_nor_written", |_| {
        for options in
            [DeliveryOptions::new().in_place(), DeliveryOptions::new().in_place().plain_files()]
        {
            let memory = tempfile::tempdir_in("/dev/shm").unwrap();
            let (dir, home) = (memory.path().join("secrets"), memory.path().join("home"));
            fs::create_dir(&home).unwrap();
            let letter = home.join("letter");
            File::create(&letter).unwrap().write_all(b"dear").unwrap();
            let files = [("d/letter", 0, 0, 0o444, PAYLOAD), ("b", 0, 0, 0o444, PAYLOAD)];
            let mut assigned = with_task(&files);
            let deliveries = Deliveries::open(&dir, &me(), options).unwrap();
            let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
            let set = delivery.path().join("..data");
            let set =
                if set.exists() { set.canonicalize().unwrap() } else { delivery.path().into() };
            let over = [(&home, set.join("d")), (&letter, set.join("b"))];
            for (from, to) in &over {
                assert!(
                    Command::new("mount")
                        .arg("--bind")
                        .args([*from, to])
                        .status()
                        .unwrap()
                        .success()
                );
            }
            assign(
                &mut assigned,
                "t1",
                2,
                &[("d/letter", 0, 0, 0o400, b"two"), ("c", 0, 0, 0o444, b"c")],
            );
            delivery.update(&assigned.task(&task_id("t1")).unwrap()).unwrap_err();
            delivery.release().unwrap_err();
            assert_eq!(fs::read_to_string(&letter).unwrap(), "dear");
            assert_eq!(fs::metadata(&letter).unwrap().mode() & 0o777, 0o644);
            assert_eq!(tree(&home).len(), 1);

            for (_, to) in &over {
                assert!(Command::new("umount").arg(to).status().unwrap().success());
            }
            let found = deliveries.recover([]).unwrap();
            assert!(found.failed.is_empty(), "{:?}", found.failed);
            assert!(!all_bytes(&dir).iter().any(|file| contains(file, PAYLOAD)));
        }
    });
}

#[test]
#[ignore = "needs root"]
fn a_withdrawal_does_not_enter_a_mount_on_the_set() {
    isolated("sets::a_withdrawal_does_not_enter_a_mount_on_the_set", |_| {
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let (dir, home) = (memory.path().join("secrets"), memory.path().join("home"));
        fs::create_dir(&home).unwrap();
        File::create(home.join("letter")).unwrap().write_all(b"dear").unwrap();
        let assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new().in_place()).unwrap();
        let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let set = delivery.path().join("..data").canonicalize().unwrap();
        assert!(
            Command::new("mount").arg("--bind").args([&home, &set]).status().unwrap().success()
        );
        delivery.withdraw_all().and_then(|withdrawn| withdrawn.check()).unwrap_err();
        assert_eq!(fs::read_to_string(home.join("letter")).unwrap(), "dear");
        assert!(Command::new("umount").arg(&set).status().unwrap().success());
        delivery.release().unwrap();
    });
}

/// A kernel without SELinux does not take a context, and says so before anything is laid out. With
/// SELinux this was never tried.
#[test]
#[ignore = "needs root, and a kernel without SELinux"]
fn an_selinux_context_that_the_kernel_refuses_is_reported() {
    assert!(
        !std::path::Path::new("/sys/fs/selinux/enforce").exists(),
        "this test needs a kernel without SELinux"
    );
    isolated("sets::an_selinux_context_that_the_kernel_refuses_is_reported", |_| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        let context = "system_u:object_r:container_file_t:s0";
        let options = DeliveryOptions::new().selinux_context(context);
        let deliveries = Deliveries::open(&dir, &me(), options).unwrap();
        let assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
        let refused = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap_err();
        assert!(
            matches!(
                refused,
                DeliveryError::Other(Error::Unsupported { what: "SELinux context", .. })
            ),
            "{refused}"
        );
        assert!(refused.to_string().contains(context), "{refused}");
        assert_empty(&dir);
    });
}
