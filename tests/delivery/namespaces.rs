//! A task's files as other mount namespaces see them.

use std::fs;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use nodeseal::Error;
use nodeseal::delivery::{Deliveries, Delivery, DeliveryError, DeliveryOptions, Missing};
use nodeseal_testkit::namespace::isolated;

use crate::faults::strace::traced;
use crate::support::{Over, assert_empty, assign, me, on_disk, run, task_id, with_task};

/// A shared mount, like `/run` under systemd.
pub(crate) struct Host(tempfile::TempDir);

impl Host {
    pub(crate) fn new() -> Self {
        let disk = on_disk();
        run(Command::new("mount").args(["--bind", "--make-shared"]).args([disk.path(); 2]));
        Self(disk)
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn open(&self, options: DeliveryOptions) -> Deliveries {
        Deliveries::open(self.path().join("secrets"), &me(), options).unwrap()
    }

    /// Gives this namespace the mount that a hardened systemd unit has, and returns the one that was left outside.
    fn sandbox(&self) -> Namespace {
        let outside = Namespace::new("unchanged");
        for change in ["--make-slave", "--make-shared"] {
            run(Command::new("mount").arg(change).arg(self.path()));
        }
        outside
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.path()).status();
    }
}

/// A copy of this mount namespace.
pub(crate) struct Namespace(Child);

impl Namespace {
    pub(crate) fn new(propagation: &str) -> Self {
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "--propagation", propagation, "sh", "-c", "echo; read _"]);
        let mut child = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        Self(child)
    }

    /// Returns the path that leads to `path` in that namespace.
    pub(crate) fn sees(&self, path: &Path) -> PathBuf {
        format!("/proc/{}/root{}", self.0.id(), path.display()).into()
    }

    #[cfg(feature = "oci")]
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--target", &self.0.id().to_string(), program]);
        command
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // This closes its input.
        let _ = self.0.wait();
    }
}

pub(crate) fn is_read_only(file: &Path) -> bool {
    let opened = fs::File::options().write(true).open(file);
    opened.is_err_and(|error| error.kind() == ErrorKind::ReadOnlyFilesystem)
}

fn deliver(deliveries: &Deliveries) -> Result<Delivery, DeliveryError> {
    deliveries.deliver(&with_task(&[("a", 0, 0, 0o644, b"one")]).task(&task_id("t1")).unwrap())
}

fn update(delivery: &mut Delivery) -> Result<(), DeliveryError> {
    let mut assigned = with_task(&[]);
    assign(&mut assigned, "t1", 2, &[("a", 0, 0, 0o644, b"two")]);
    delivery.update(&assigned.task(&task_id("t1")).unwrap()).map(drop)
}

fn recover(deliveries: &Deliveries) -> Delivery {
    deliveries.recover([task_id("t1")]).unwrap().kept.remove(0)
}

fn lacks(delivery: &Delivery, missing: &Missing) -> bool {
    delivery.report().missing().contains(missing)
}

#[test]
#[ignore = "needs root"]
fn peers_and_slaves_get_a_read_only_mount() {
    isolated("namespaces::peers_and_slaves_get_a_read_only_mount", |_| {
        let host = Host::new();
        let others = ["unchanged", "slave"].map(Namespace::new);
        let check = |delivery: &Delivery, content: &[u8]| {
            for file in others.iter().map(|other| other.sees(&delivery.path().join("a"))) {
                assert_eq!(fs::read(&file).unwrap(), content);
                assert!(is_read_only(&file));
            }
            assert!(!lacks(delivery, &Missing::ReadOnlyElsewhere));
            assert!(!lacks(delivery, &Missing::Propagation));
        };
        let deliveries = host.open(DeliveryOptions::new());
        let delivery = deliver(&deliveries).unwrap();
        check(&delivery, b"one");
        delivery.detach();
        let mut delivery = recover(&deliveries);
        check(&delivery, b"one");
        update(&mut delivery).unwrap();
        check(&delivery, b"two");
    });
}

/// A container that starts at such a moment would copy the writable mount, and keep it.
#[test]
#[ignore = "needs root and strace"]
fn no_mount_is_writable_during_a_recovery_or_an_update() {
    nodeseal_testkit::needs::program("strace");
    isolated("namespaces::no_mount_is_writable_during_a_recovery_or_an_update", |_| {
        let host = Host::new();
        let deliveries = host.open(DeliveryOptions::new().plain_files());
        deliver(&deliveries).unwrap().detach();
        let file = host.path().join("secrets/t1/a");
        let other = Namespace::new("slave");
        let (files, over) = ([other.sees(&file), file], AtomicBool::new(false));
        thread::scope(|scope| {
            scope.spawn(|| {
                let _over = Over(&over);
                let slow = "open_tree,mount,renameat,renameat2:delay_enter=50000";
                let (delivery, trace) = traced(Some(slow), || {
                    let mut delivery = recover(&deliveries);
                    update(&mut delivery).map(|()| delivery)
                });
                delivery.unwrap().detach();
                assert!(trace.contains("DELAYED"), "{trace}");
            });
            while !over.load(Ordering::Relaxed) {
                assert!(files.iter().all(|file| is_read_only(file)));
                thread::sleep(Duration::from_millis(1));
            }
        });
    });
}

/// Without `mount_setattr`, the mount is attached writable, as both earlier releases attached it.
#[test]
#[ignore = "needs root and strace"]
fn a_mount_that_was_attached_writable_is_reported_and_closed() {
    nodeseal_testkit::needs::program("strace");
    isolated("namespaces::a_mount_that_was_attached_writable_is_reported_and_closed", |_| {
        let host = Host::new();
        let other = Namespace::new("slave");
        let file = other.sees(&host.path().join("secrets/t1/a"));
        let check = |delivery: &Delivery, content: &[u8]| {
            assert_eq!(fs::read(&file).unwrap(), content);
            assert!(is_read_only(&file) && lacks(delivery, &Missing::ReadOnlyElsewhere));
        };
        let old_kernel = Some("mount_setattr:error=ENOSYS");
        let deliveries = host.open(DeliveryOptions::new());
        let delivery = traced(old_kernel, || deliver(&deliveries)).0.unwrap();
        check(&delivery, b"one");
        delivery.detach();
        let mut delivery = traced(old_kernel, || recover(&deliveries)).0;
        check(&delivery, b"one");
        update(&mut delivery).unwrap();
        check(&delivery, b"two");
        let kept = with_task(&[("a", 0, 0, 0o644, b"one")]);
        delivery.withdraw(&kept.task(&task_id("t1")).unwrap()).unwrap().check().unwrap();
        check(&delivery, b"two");
        delivery.withdraw_all().unwrap().check().unwrap();
        assert_eq!(fs::File::create(&file).unwrap_err().kind(), ErrorKind::ReadOnlyFilesystem);
        delivery.release().unwrap();
        assert_empty(&host.path().join("secrets"));
    });
}

#[test]
#[ignore = "needs root"]
fn a_runtime_in_the_same_namespace_needs_no_propagation() {
    isolated("namespaces::a_runtime_in_the_same_namespace_needs_no_propagation", |_| {
        let host = Host::new();
        let outside = host.sandbox();
        let deliveries = host.open(DeliveryOptions::new().same_namespace());
        let delivery = deliver(&deliveries).unwrap();
        let file = delivery.path().join("a");
        assert!(!outside.sees(&file).exists() && lacks(&delivery, &Missing::Propagation));
        // A runtime in the agent's namespace is served.
        assert_eq!(fs::read(&file).unwrap(), b"one");
        delivery.detach();
        let mut delivery = recover(&deliveries);
        assert!(lacks(&delivery, &Missing::Propagation));
        update(&mut delivery).unwrap();
    });
}

#[test]
#[ignore = "needs root"]
fn a_mount_that_would_not_reach_the_host_is_refused() {
    isolated("namespaces::a_mount_that_would_not_reach_the_host_is_refused", |_| {
        let is_refusal = |error| matches!(error, DeliveryError::Other(Error::Unsupported { .. }));
        let strict = DeliveryOptions::new;
        let host = Host::new();
        let outside = host.sandbox();
        assert!(is_refusal(deliver(&host.open(strict())).unwrap_err()));
        assert_empty(&host.path().join("secrets"));

        deliver(&host.open(strict().same_namespace())).unwrap().detach();
        let mut delivery = recover(&host.open(strict()));
        assert!(is_refusal(update(&mut delivery).unwrap_err()));
        assert_eq!(fs::read(delivery.path().join("a")).unwrap(), b"one");
        delivery.release().unwrap();

        let delivery = deliver(&host.open(strict().in_place().allow_disk())).unwrap();
        assert_eq!(fs::read(outside.sees(&delivery.path().join("a"))).unwrap(), b"one");
        assert!(!lacks(&delivery, &Missing::Propagation));
    });
}

#[test]
#[ignore = "needs root"]
fn a_mount_that_came_from_the_host_is_updated_there() {
    isolated("namespaces::a_mount_that_came_from_the_host_is_updated_there", |_| {
        let host = Host::new();
        deliver(&host.open(DeliveryOptions::new())).unwrap().detach();
        let (outside, task) = (host.sandbox(), host.path().join("secrets/t1"));
        run(Command::new("mount").arg("--make-slave").arg(&task));
        let mut delivery = recover(&host.open(DeliveryOptions::new()));
        update(&mut delivery).unwrap();
        assert_eq!(fs::read(outside.sees(&task.join("a"))).unwrap(), b"two");
    });
}
