//! Delivery directories that a process of the release left to its successor.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

use nodeseal::audit::{Action, Event, Sink};
use nodeseal::delivery::{Assigned, Deliveries, Delivery, DeliveryOptions};
use nodeseal::grant::{
    Assignment, AssignmentChange, Grant, Mode, NodeProgress, Position, Scope, Target,
};
use nodeseal::id::{NodeId, SecretId, TaskId};
use nodeseal::{Error, Identity};

use super::{expected, unpack};

/// A secret, its version, and its file's target, owner and mode.
type File = (&'static str, u64, &'static str, (u32, u32), u32);

/// The files of the task `t1`, after an update from version 1 of `db`. The task `t2` has the first.
const FILES: [File; 3] = [
    ("db", 2, "db_password", (0, 0), 0o444),
    ("tls", 1, "tls/server/key.pem", (7, 8), 0o440),
    ("token", 300, "token", (0, 0), 0o400),
];

fn task(name: &str) -> TaskId {
    TaskId::new(name).unwrap()
}

fn payload((secret, version, ..): File) -> Vec<u8> {
    format!("{secret} version {version}").into_bytes()
}

fn grant((secret, version, target, (uid, gid), mode): File) -> Grant {
    let grant = Grant::new(SecretId::new(secret).unwrap(), version, Target::new(target).unwrap());
    grant.owned_by(uid, gid).with_mode(Mode::new(mode).unwrap())
}

/// Resumes from the stored progress, with the next assignment giving `files` to `t1`.
fn assigned(dir: &Path, files: &[File]) -> Assigned {
    let progress = NodeProgress::decode(&fs::read(dir.join("progress")).unwrap()).unwrap();
    let (node, seen) = (NodeId::new("w1").unwrap(), progress.seen.unwrap());
    assert_eq!(seen.sequence, 2);
    let secret = |file: &File| {
        AssignmentChange::secret(grant(*file).secret, file.1, payload(*file)[..].into())
    };
    let mut changes: Vec<_> = files.iter().map(secret).collect();
    changes.push(AssignmentChange::task(task("t1"), files.iter().copied().map(grant).collect()));
    let mut assigned = Assigned::resume(node.clone(), &progress);
    let position = Position::new(seen.incarnation, 3);
    assigned.take(Assignment::new(node, Scope::Complete, position, changes)).unwrap();
    assigned
}

/// Collects withdrawals. Their secrets and versions come from the release's list of grants.
#[derive(Default)]
struct Withdrawals(Mutex<Vec<String>>);

impl Sink for Withdrawals {
    fn record(&self, event: &Event) -> nodeseal::Result<()> {
        if let Event { action: Action::Withdrawn, task: Some(task), secret: Some(id), .. } = event {
            let line = format!("{task} {id} {}", event.version.unwrap_or_default());
            self.0.lock().map_err(|_| Error::Poisoned)?.push(line);
        }
        Ok(())
    }
}

fn open(dir: &Path, options: &DeliveryOptions, sink: &Arc<Withdrawals>) -> Deliveries {
    let me = Identity::new("prod", "w1").unwrap();
    Deliveries::open_audited(dir.join("secrets"), &me, options.clone(), sink.clone()).unwrap()
}

fn names(dir: &Path) -> Vec<String> {
    let name = |entry: std::io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string();
    fs::read_dir(dir).unwrap().map(|entry| name(entry).unwrap()).collect()
}

/// Checks that a task sees exactly these files.
fn assert_files(delivery: &Delivery, files: &[File]) {
    let mut seen = names(delivery.path());
    seen.retain(|name| !name.starts_with("..data"));
    assert_eq!(seen.len(), files.len(), "{seen:?}");
    for &file @ (_, _, target, owner, mode) in files {
        let path = delivery.path().join(target);
        let found = fs::metadata(&path).unwrap();
        assert_eq!((fs::read(&path).unwrap(), found.mode() & 0o7777), (payload(file), mode));
        // Unpacked files belong to the test's user.
        assert_eq!(delivery.has(&grant(file)), (found.uid(), found.gid()) == owner, "{target}");
    }
}

/// Takes over the running task `t1`, clears the ended `t2`, then withdraws, updates and releases.
fn takes_over(dir: &Path, options: &DeliveryOptions, plain: bool) {
    let other = Identity::new("prod", "w2").unwrap();
    assert!(Deliveries::open(dir.join("secrets"), &other, options.clone()).is_err());

    let sink = Arc::default();
    let deliveries = open(dir, options, &sink);
    let mut found = deliveries.recover([task("t1")]).unwrap();
    assert!(found.failed.is_empty() && found.lost.is_empty(), "{found:?}");
    assert_eq!(found.removed, ["t2"]);
    let mut delivery = found.kept.pop().unwrap();
    assert_files(&delivery, &FILES);

    let fewer = assigned(dir, &FILES[..2]);
    delivery.withdraw(&fewer.task(&task("t1")).unwrap()).unwrap().check().unwrap();
    assert_files(&delivery, &FILES[..2]);
    assert_eq!(*sink.0.lock().unwrap(), ["t2 db 2", "t1 token 300"]);

    let mine = fs::metadata(dir).map(|dir| (dir.uid(), dir.gid())).unwrap();
    let later = [("db", 3, "db_password", mine, 0o440), ("new", 1, "new/file", mine, 0o444)];
    delivery.update(&assigned(dir, &later).task(&task("t1")).unwrap()).unwrap();
    assert_files(&delivery, &later);
    // A container may have bound a plain file, so the layout has to stay.
    assert_eq!(delivery.path().join("db_password").is_symlink(), !plain);
    assert_eq!(sink.0.lock().unwrap()[2..], ["t1 tls 1", "t1 db 2"]);
    delivery.detach();
    drop(deliveries);

    let delivery = open(dir, options, &sink).recover([task("t1")]).unwrap().kept.pop().unwrap();
    assert_files(&delivery, &later);
    delivery.release().unwrap();
    assert_eq!(names(&dir.join("secrets")), ["nodeseal.lock"]);
}

fn in_place() -> DeliveryOptions {
    DeliveryOptions::new().in_place().allow_disk()
}

#[test]
fn linked_files_in_place_are_taken_over() {
    takes_over(unpack("964e6d2f/delivery/in-place-linked.tar.xz").path(), &in_place(), false);
}

#[test]
fn plain_files_in_place_are_taken_over() {
    takes_over(
        unpack("964e6d2f/delivery/in-place-plain.tar.xz").path(),
        &in_place().plain_files(),
        true,
    );
}

#[test]
fn an_interrupted_update_of_plain_files_is_finished() {
    let dir = unpack("964e6d2f/delivery/interrupted-plain.tar.xz");
    assert_eq!(fs::read(dir.path().join("secrets/t1/db_password")).unwrap(), b"db version 1");
    takes_over(dir.path(), &in_place().plain_files(), true);
}

#[test]
fn mounts_that_a_reboot_took_are_reported_as_lost() {
    let dir = unpack("964e6d2f/delivery/rebooted.tar.xz");
    let deliveries = open(dir.path(), &DeliveryOptions::new(), &Arc::default());
    let found = deliveries.recover([task("t1")]).unwrap();
    assert!(found.failed.is_empty() && found.kept.is_empty(), "{found:?}");
    assert_eq!(found.lost, [task("t1")]);
    assert_eq!(found.removed, ["t2"]);
    assert_eq!(names(&dir.path().join("secrets")), ["nodeseal.lock"]);
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

/// Unpacks a directory, and moves each task's files into a tmpfs like the one they were in.
fn mounted(name: &str) -> tempfile::TempDir {
    let (dir, mounts) = (
        unpack(&format!("964e6d2f/delivery/{name}.tar.xz")),
        expected("964e6d2f/delivery/mounts.json"),
    );
    for (task, mount) in mounts[name].as_object().unwrap() {
        let (at, files) = (dir.path().join("secrets").join(task), dir.path().join(task));
        let [source, options, flags] =
            ["source", "options", "flags"].map(|key| mount[key].as_str());
        fs::create_dir(&files).unwrap();
        run(Command::new("cp").arg("-a").arg(at.join(".")).arg(&files));
        fs::remove_dir_all(&at).unwrap();
        fs::create_dir(&at).unwrap();
        // Older kernels and user namespaces reject this option.
        let options = options.unwrap().replace(",noswap", "");
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &options, source.unwrap()]).arg(&at));
        run(Command::new("cp").arg("-a").arg(files.join(".")).arg(&at));
        run(Command::new("mount").arg(format!("-oremount,bind,{}", flags.unwrap())).arg(&at));
    }
    dir
}

#[test]
#[ignore = "needs a mount namespace"]
fn mounts_are_taken_over() {
    const INSIDE: &str = "NODESEAL_TEST_IN_NAMESPACE";
    if std::env::var_os(INSIDE).is_some() {
        let options = DeliveryOptions::new();
        takes_over(mounted("mounted-linked").path(), &options, false);
        takes_over(mounted("mounted-plain").path(), &options.plain_files(), true);
    } else {
        let mut unshare = Command::new("unshare");
        if fs::metadata("/proc/self").unwrap().uid() != 0 {
            unshare.arg("--map-root-user");
        }
        let name = concat!(module_path!(), "::mounts_are_taken_over").split_once("::").unwrap().1;
        unshare.arg("--mount").arg(std::env::current_exe().unwrap()).env(INSIDE, "1");
        let output = unshare.args([name, "--exact", "--ignored"]).output();
        let output = output.expect("needs a mount namespace, and `unshare` to enter it");
        // A name that matches no test also succeeds.
        let passed = String::from_utf8_lossy(&output.stdout).contains(" 1 passed");
        assert!(passed, "needs a mount namespace, or failed in it: {output:?}");
    }
}
