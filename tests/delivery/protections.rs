//! Tests of the modes of a delivery's directories, and of the mount flags in its report.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nodeseal::delivery::{Deliveries, Delivery, DeliveryOptions, Missing};
use nodeseal_testkit::namespace::isolated;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use crate::support::{PAYLOAD, me, on_disk, task_id, with_task};

/// Delivers the file `d/a` to a task below `parent`.
fn deliver(parent: &Path, options: DeliveryOptions) -> Delivery {
    let assigned = with_task(&[("d/a", 0, 0, 0o444, PAYLOAD)]);
    let deliveries = Deliveries::open(parent.join("secrets"), &me(), options).unwrap();
    deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o777
}

/// No read-only mount keeps a task's users from replacing these files.
#[test]
#[ignore = "needs root"]
fn directories_in_place_are_writable_only_by_their_owner() {
    isolated("protections::directories_in_place_are_writable_only_by_their_owner", |_| {
        let disk = on_disk();
        let delivery = deliver(disk.path(), DeliveryOptions::new().in_place().allow_disk());
        for name in [".", "..data", "d"] {
            assert_eq!(mode(&delivery.path().join(name)), 0o755, "{name}");
        }
    });
}

#[test]
#[ignore = "needs root"]
fn the_directory_under_a_mount_is_private() {
    isolated("protections::the_directory_under_a_mount_is_private", |_| {
        let disk = on_disk();
        let delivery = deliver(disk.path(), DeliveryOptions::new());
        let path = delivery.path().to_owned();
        delivery.detach();
        unmount(&path, UnmountFlags::DETACH).unwrap();
        assert_eq!(mode(&path), 0o700);
    });
}

#[test]
#[ignore = "needs root"]
fn each_missing_mount_flag_is_reported() {
    isolated("protections::each_missing_mount_flag_is_reported", |_| {
        for (name, others) in [
            ("nodev", MountFlags::NOSUID | MountFlags::NOEXEC),
            ("nosuid", MountFlags::NODEV | MountFlags::NOEXEC),
            ("noexec", MountFlags::NODEV | MountFlags::NOSUID),
        ] {
            let disk = on_disk();
            mount("tmpfs", disk.path(), "tmpfs", others, c"mode=700").unwrap();
            let delivery = deliver(disk.path(), DeliveryOptions::new().in_place());
            let mut flags = delivery.report().missing().to_vec();
            flags.retain(|missing| matches!(missing, Missing::Flag(_)));
            assert_eq!(flags, [Missing::Flag("ro"), Missing::Flag(name)]);
            delivery.release().unwrap();
            unmount(disk.path(), UnmountFlags::DETACH).unwrap();
        }
    });
}
