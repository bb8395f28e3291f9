//! Tests of updates that refuse, repair or keep files, and of the description of a delivery.

use std::error::Error as _;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::{MetadataExt, symlink};

use nodeseal::delivery::{Assigned, Deliveries, Delivery, DeliveryError, DeliveryOptions};
use nodeseal::grant::{Grant, Target};
use nodeseal::id::SecretId;
use nodeseal::{Error, Misuse};
use nodeseal_testkit::namespace::isolated;
use rustix::fs::{CWD, FileType, Mode, mknodat};
use tempfile::TempDir;

use crate::support::{PAYLOAD, assign, give, me, node, on_disk, task_id, with_task};

/// The task `t1`, with the file `a` at first.
struct Task {
    delivery: Delivery,
    deliveries: Deliveries,
    assigned: Assigned,
    _disk: TempDir,
}

impl Task {
    fn new(options: DeliveryOptions) -> Self {
        let (disk, assigned) = (on_disk(), with_task(&[("a", 0, 0, 0o444, PAYLOAD)]));
        let deliveries = Deliveries::open(disk.path().join("secrets"), &me(), options).unwrap();
        let delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        Self { delivery, deliveries, assigned, _disk: disk }
    }

    fn update(&mut self) -> Result<Vec<Target>, DeliveryError> {
        self.delivery.update(&self.assigned.task(&task_id("t1")).unwrap())
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.delivery.path().join(name)).unwrap()
    }
}

fn in_place() -> DeliveryOptions {
    DeliveryOptions::new().in_place().allow_disk()
}

#[test]
#[ignore = "needs root"]
fn the_secrets_of_another_task_are_refused() {
    isolated("updates::the_secrets_of_another_task_are_refused", |_| {
        let mut task = Task::new(in_place());
        let mut other = Assigned::new(node());
        assign(&mut other, "t2", 2, &[("a", 0, 0, 0o444, b"other")]);
        let t2 = task_id("t2");
        let secrets = other.task(&t2).unwrap();
        assert!(matches!(task.delivery.withdraw(&secrets), Err(Error::Misuse(Misuse::State(_)))));
        task.delivery.update(&secrets).unwrap_err();
        assert_eq!(task.read("a"), PAYLOAD);
    });
}

#[test]
#[ignore = "needs root"]
fn a_payload_is_needed_only_for_a_file_that_is_not_there() {
    isolated("updates::a_payload_is_needed_only_for_a_file_that_is_not_there", |_| {
        let mut task = Task::new(in_place());
        let held = task.assigned.task(&task_id("t1")).unwrap().grants()[0].clone();
        give(&mut task.assigned, "t1", vec![(held.clone(), None)]);
        assert_eq!(task.update().unwrap(), []);
        let new = Grant::new(SecretId::new("new").unwrap(), 1, Target::new("b").unwrap());
        give(&mut task.assigned, "t1", vec![(held, None), (new, None)]);
        assert!(matches!(task.update(), Err(DeliveryError::NotAssigned { .. })));
        assert_eq!(task.read("a"), PAYLOAD);
    });
}

#[test]
#[ignore = "needs root"]
fn an_update_without_a_change_replaces_no_link() {
    isolated("updates::an_update_without_a_change_replaces_no_link", |_| {
        let mut task = Task::new(in_place());
        let links = ["..data", "a"].map(|name| task.delivery.path().join(name));
        let inodes = || links.each_ref().map(|link| link.symlink_metadata().unwrap().ino());
        let before = inodes();
        assert_eq!(task.update().unwrap(), []);
        assert_eq!(inodes(), before);
    });
}

#[test]
#[ignore = "needs root"]
fn an_update_repairs_a_link_that_was_replaced() {
    isolated("updates::an_update_repairs_a_link_that_was_replaced", |_| {
        let mut task = Task::new(in_place());
        let link = task.delivery.path().join("a");
        for by_directory in [false, true] {
            fs::remove_file(&link).unwrap();
            if by_directory { fs::create_dir(&link) } else { symlink("elsewhere", &link) }.unwrap();
            task.update().unwrap();
            assert_eq!(task.read("a"), PAYLOAD);
        }
    });
}

#[test]
#[ignore = "needs root"]
fn a_plain_file_that_is_open_stays_readable_when_it_is_replaced() {
    isolated("updates::a_plain_file_that_is_open_stays_readable_when_it_is_replaced", |_| {
        let mut task = Task::new(in_place().plain_files());
        let mut open = File::open(task.delivery.path().join("a")).unwrap();
        assign(&mut task.assigned, "t1", 2, &[("a", 0, 0, 0o444, b"newer")]);
        task.update().unwrap();
        let mut old = Vec::new();
        open.read_to_end(&mut old).unwrap();
        assert_eq!((&old[..], &task.read("a")[..]), (PAYLOAD, &b"newer"[..]));
    });
}

/// Any of the files may hold a secret that was revoked.
#[test]
#[ignore = "needs root"]
fn a_withdrawal_that_cannot_read_the_grants_removes_every_file() {
    isolated("updates::a_withdrawal_that_cannot_read_the_grants_removes_every_file", |_| {
        let mut task = Task::new(in_place().plain_files());
        let grants = task.delivery.path().join("..data.grants");
        fs::remove_file(&grants).unwrap();
        mknodat(CWD, &grants, FileType::Socket, Mode::RUSR, 0).unwrap();
        drop(task.delivery.withdraw(&task.assigned.task(&task_id("t1")).unwrap()).unwrap());
        assert!(!task.delivery.path().join("a").exists());
    });
}

#[test]
#[ignore = "needs root"]
fn a_tmpfs_grows_if_it_lacks_only_inodes_or_only_bytes() {
    isolated("updates::a_tmpfs_grows_if_it_lacks_only_inodes_or_only_bytes", |_| {
        let mut task = Task::new(DeliveryOptions::new());
        let deep = "d/".repeat(31) + "a";
        assign(&mut task.assigned, "t1", 2, &[(&deep, 0, 0, 0o444, PAYLOAD)]);
        task.update().unwrap();
        let large = vec![7; 500_000];
        let files = ["a", "b", "c", "e", "f", "g"].map(|name| (name, 0, 0, 0o444, &large[..]));
        assign(&mut task.assigned, "t1", 3, &files);
        assert_eq!(task.update().unwrap().len(), 6);
    });
}

#[test]
#[ignore = "needs root"]
fn debug_output_names_the_task_and_shows_no_payload() {
    isolated("updates::debug_output_names_the_task_and_shows_no_payload", |_| {
        let task = Task::new(in_place());
        for (text, part) in [
            (format!("{:?}", task.deliveries), "secrets"),
            (format!("{:?}", task.delivery), "t1"),
            (format!("{:?}", task.assigned), "t1"),
            (format!("{:?}", task.assigned.task(&task_id("t1")).unwrap()), "t1"),
        ] {
            assert!(text.contains(part), "{text}");
            assert!(!text.contains("horse") && !text.contains("99, 111, 114"), "{text}");
        }
    });
}

#[test]
#[ignore = "needs root"]
#[cfg(feature = "oci")]
fn the_oci_mount_binds_the_files_read_only() {
    isolated("updates::the_oci_mount_binds_the_files_read_only", |_| {
        let task = Task::new(in_place());
        let mount = task.delivery.oci_mount("/run/secrets");
        assert_eq!(mount.source().as_deref(), Some(task.delivery.path()));
        assert_eq!(mount.destination().to_str(), Some("/run/secrets"));
        assert_eq!(mount.options().as_ref().unwrap().join(","), "bind,ro,nosuid,nodev,noexec");
    });
}

#[test]
fn an_io_error_is_the_source_of_a_delivery_error() {
    let error = DeliveryError::from(Error::Stream(std::io::Error::other("the cause")));
    assert_eq!(error.source().unwrap().to_string(), "the cause");
}
