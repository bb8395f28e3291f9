//! Names and links that lead elsewhere.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use nodeseal::Error;
use nodeseal::delivery::{Deliveries, DeliveryError, DeliveryOptions};
use nodeseal::grant::Target;
use nodeseal_testkit::namespace::{As, child, isolated, role};

use crate::support::{PAYLOAD, assert_empty, assign, me, on_disk, task_id, with_task};

#[test]
#[ignore = "needs root"]
fn names_that_lead_elsewhere_are_refused_and_leave_nothing() {
    for name in ["", "/", "/etc/passwd", "..", "../x", "a/../../x", "a//b", "a/", "./a", "a\0b"] {
        assert!(Target::new(name).is_err(), "{name:?}");
    }
    // A target that a delivery cannot lay out cannot be granted.
    for name in
        ["..data", "..data/x", "..data.1", "..data.grants", &["d"; 33].join("/"), &"x".repeat(256)]
    {
        assert!(Target::new(name).is_err(), "{name:?}");
    }
    isolated("hostile::names_that_lead_elsewhere_are_refused_and_leave_nothing", |who| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        let refused = |targets: &[&str], uid: u32| {
            let files: Vec<_> =
                targets.iter().map(|target| (*target, uid, 0, 0o444, PAYLOAD)).collect();
            let assigned = with_task(&files);
            let refused = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap_err();
            assert_empty(&dir);
            refused
        };
        assert!(matches!(refused(&["a", "a"], 0), DeliveryError::Other(Error::Misuse(_))));
        for targets in [["a", "a/b"], ["a/b", "a"]] {
            assert!(matches!(refused(&targets, 0), DeliveryError::Other(Error::Misuse(_))));
        }
        if who == As::User {
            let refused = refused(&["a"], 7);
            assert!(
                matches!(refused, DeliveryError::Other(Error::Unsupported { .. })),
                "{refused}"
            );
            assert!(refused.to_string().contains("uid 7"), "{refused}");
        }
        let mut assigned = with_task(&[]);
        assign(&mut assigned, "nodeseal.lock", 1, &[("a", 0, 0, 0o444, PAYLOAD)]);
        let refused = deliveries.deliver(&assigned.task(&task_id("nodeseal.lock")).unwrap());
        assert!(matches!(refused, Err(DeliveryError::Other(Error::Misuse(_)))));
        assert_empty(&dir);
    });
}

/// Without the right to mount, the error says so; in place it works, for the process's own user.
#[test]
#[ignore = "needs root"]
fn a_process_that_may_not_mount_is_told_so() {
    const NAME: &str = "hostile::a_process_that_may_not_mount_is_told_so";
    if let Some(dir) = role() {
        let dir = Path::new(&dir);
        let owner = fs::metadata(dir).unwrap();
        let (uid, gid) = (owner.uid(), owner.gid());
        let assigned = with_task(&[("a", uid, gid, 0o040, PAYLOAD)]);
        let secrets = assigned.task(&task_id("t1")).unwrap();
        let deliveries =
            Deliveries::open(dir.join("mounted"), &me(), DeliveryOptions::new()).unwrap();
        let refused = deliveries.deliver(&secrets).unwrap_err();
        let DeliveryError::Other(Error::Io { op: "mount", source, .. }) = refused else {
            panic!("{refused}")
        };
        assert_eq!(source.kind(), ErrorKind::PermissionDenied);
        assert_empty(&dir.join("mounted"));

        let deliveries =
            Deliveries::open(dir.join("placed"), &me(), DeliveryOptions::new().in_place()).unwrap();
        let delivery = deliveries.deliver(&secrets).unwrap();
        assert_eq!(fs::metadata(delivery.path().join("a")).unwrap().mode() & 0o7777, 0o040);
        let file = delivery.path().join("a");
        let chmod = |mode| fs::set_permissions(&file, PermissionsExt::from_mode(mode)).unwrap();
        chmod(0o400);
        let opened = fs::File::open(&file).unwrap();
        chmod(0o040);
        // Overwritten although its mode lets not even its owner write.
        delivery.release().unwrap();
        let left = std::io::read_to_string(opened).unwrap();
        assert!(left.bytes().all(|byte| byte == 0), "{left:?}");
        assert_empty(&dir.join("placed"));
        let others = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
        let refused = deliveries.deliver(&others.task(&task_id("t1")).unwrap()).unwrap_err();
        assert!(
            matches!(refused, DeliveryError::Other(Error::Io { op: "chown", .. })),
            "{refused}"
        );
        assert_empty(&dir.join("placed"));
        return;
    }
    isolated(NAME, |who| {
        if who == As::User {
            return;
        }
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        std::os::unix::fs::chown(memory.path(), Some(65534), Some(65534)).unwrap();
        let this = child(NAME, memory.path().to_str().unwrap());
        let nobody = Command::new("setpriv")
            .args(["--reuid=65534", "--regid=65534", "--clear-groups"])
            .arg(this.get_program())
            .args(this.get_args())
            .envs(this.get_envs().filter_map(|(name, value)| Some((name, value?))))
            .status();
        // 126 and 127: setpriv cannot run it, for example because this user may not read it.
        let nobody = nobody.ok().filter(|status| !matches!(status.code(), Some(126 | 127)));
        assert!(
            nobody.expect("this test needs setpriv, and a program that any user may run").success()
        );
    });
}

#[test]
#[ignore = "needs root"]
fn a_name_that_is_taken_is_refused() {
    isolated("hostile::a_name_that_is_taken_is_refused", |_| {
        let disk = on_disk();
        let (dir, outside) = (disk.path().join("secrets"), disk.path().join("outside"));
        fs::create_dir(&outside).unwrap();
        let assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        let delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let again = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap_err();
        assert!(matches!(again, DeliveryError::Other(Error::Exists(_))), "{again}");
        assert_eq!(fs::read(delivery.path().join("a")).unwrap(), PAYLOAD, "the first one stays");
        drop(delivery);
        symlink(&outside, dir.join("t1")).unwrap();
        let through = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap_err();
        assert!(matches!(through, DeliveryError::Other(Error::Exists(_))), "{through}");
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
        // Only directories may be removed.
        let found = deliveries.recover([]).unwrap();
        assert!(found.removed.is_empty() && found.failed.is_empty(), "{:?}", found.failed);
        assert!(dir.join("t1").is_symlink());
    });
}

/// Whatever can be granted can be laid out.
#[test]
#[ignore = "needs root"]
fn the_longest_and_deepest_targets_are_delivered() {
    isolated("hostile::the_longest_and_deepest_targets_are_delivered", |_| {
        let names =
            [".nodeseal/x".into(), "A".into(), "a".into(), "x".repeat(255), ["d"; 32].join("/")];
        let files: Vec<_> =
            names.iter().map(|name: &String| (&**name, 0, 0, 0o444, PAYLOAD)).collect();
        let assigned = with_task(&files);
        for options in [DeliveryOptions::new(), DeliveryOptions::new().plain_files()] {
            let disk = on_disk();
            let deliveries = Deliveries::open(disk.path().join("secrets"), &me(), options).unwrap();
            let delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
            for name in &names {
                assert_eq!(fs::read(delivery.path().join(name)).unwrap(), PAYLOAD, "{name}");
            }
        }
    });
}

/// A symbolic link to a file that is just as it should be is not that file.
#[test]
#[ignore = "needs root"]
fn a_link_in_a_files_place_is_replaced() {
    isolated("hostile::a_link_in_a_files_place_is_replaced", |_| {
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let (dir, outside) = (memory.path().join("secrets"), memory.path().join("outside"));
        let assigned = with_task(&[("a", 0, 0, 0o400, PAYLOAD)]);
        let deliveries =
            Deliveries::open(&dir, &me(), DeliveryOptions::new().in_place().plain_files()).unwrap();
        let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let file = delivery.path().join("a");
        #[expect(clippy::disallowed_methods, reason = "an attacker's")]
        fs::rename(&file, &outside).unwrap();
        symlink(&outside, &file).unwrap();
        assert_eq!(delivery.update(&assigned.task(&task_id("t1")).unwrap()).unwrap().len(), 1);
        assert!(fs::symlink_metadata(&file).unwrap().is_file());
        assert_eq!(fs::read(&outside).unwrap(), PAYLOAD, "not ours any more");
        delivery.release().unwrap();
        assert_empty(&dir);
    });
}

fn mount(args: &[&str]) {
    assert!(Command::new("mount").args(args).status().unwrap().success(), "{args:?}");
}

/// Another store's task may run in a directory that was bound below this one. Its secrets are its own.
#[test]
#[ignore = "needs root"]
fn what_others_mounted_there_is_left_alone() {
    isolated("hostile::what_others_mounted_there_is_left_alone", |_| {
        let disk = on_disk();
        let (theirs, ours) = (disk.path().join("theirs"), disk.path().join("ours"));
        let assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
        let other = Deliveries::open(&theirs, &me(), DeliveryOptions::new()).unwrap();
        let delivery = other.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let deliveries = Deliveries::open(&ours, &me(), DeliveryOptions::new()).unwrap();
        fs::create_dir(ours.join("x")).unwrap();
        let path = |path: &Path| path.to_str().unwrap().to_owned();
        mount(&["--bind", &path(delivery.path()), &path(&ours.join("x"))]);
        let found = deliveries.recover([]).unwrap();
        assert!(found.removed.is_empty() && found.failed.len() == 1, "{found:?}");
        assert_eq!(fs::read(delivery.path().join("a")).unwrap(), PAYLOAD);
    });
}

/// Somebody made the file system read-only on which the directory stands, and not the tasks' own.
#[test]
#[ignore = "needs root"]
fn what_was_revoked_goes_from_a_read_only_directory_too() {
    isolated("hostile::what_was_revoked_goes_from_a_read_only_directory_too", |_| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        let mut assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD), ("b", 0, 0, 0o444, PAYLOAD)]);
        fs::create_dir(&dir).unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o700)).unwrap();
        let path = dir.to_str().unwrap();
        mount(&["--bind", path, path]);
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap().detach();
        drop(deliveries);
        mount(&["-o", "remount,bind,ro", path]);
        assert!(fs::create_dir(dir.join("new")).is_err(), "it is not read-only");

        assign(&mut assigned, "t1", 1, &[("a", 0, 0, 0o444, PAYLOAD)]);
        let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
        let mut found = deliveries.recover([task_id("t1")]).unwrap();
        let mut delivery = found.kept.pop().unwrap();
        assert_eq!(delivery.withdraw(&assigned.task(&task_id("t1")).unwrap()).unwrap().gone, ["b"]);
        assert!(!delivery.path().join("b").exists());
        assert_eq!(fs::read(delivery.path().join("a")).unwrap(), PAYLOAD);
        delivery.detach();
    });
}
