//! Directories that release ad94381 delivered, with two tasks of three files each.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use nodeseal::delivery::{Assigned, Deliveries, DeliveryOptions, Missing};
use nodeseal::grant::{Grant, Target};
use nodeseal::id::SecretId;
use nodeseal_testkit::namespace::{child, isolated, role};

use crate::faults::strace::{operations, traced};
use crate::namespaces::{Host, Namespace, is_read_only};
use crate::support::{all_bytes, assert_empty, assign, give, me, node, on_disk, run, task_id};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/releases/ad94381/delivery");

struct Old {
    dir: PathBuf,
    mounted: bool,
    live: String,
    ended: String,
}

impl Old {
    fn unpack(parent: &Path, mounted: bool) -> Self {
        let archive = format!("{FIXTURES}/{}.tar.xz", if mounted { "mounted" } else { "in-place" });
        run(Command::new("tar").args(["--no-same-owner", "-xpJf", &archive, "-C"]).arg(parent));
        let dir = parent.join("secrets");
        let names = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name());
        let mut names = names.map(|name| name.into_string().unwrap()).filter(|it| it.len() == 25);
        let old = Self { live: names.next().unwrap(), ended: names.next().unwrap(), dir, mounted };
        if mounted {
            old.mount(&archive);
        }
        old
    }

    /// Mounts as the release did: writable, and then read-only in this namespace.
    fn mount(&self, archive: &str) {
        // Older kernels and user namespaces reject this option.
        let line =
            fs::read_to_string(format!("{FIXTURES}/mount.txt")).unwrap().replace(",noswap", "");
        let [source, options, flags] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        for task in [&self.live, &self.ended] {
            let (at, options) = (self.dir.join(task), format!("{flags},{options}"));
            fs::remove_dir_all(&at).unwrap();
            make_dir(&at, 0o700);
            run(Command::new("mount").args(["-t", "tmpfs", "-o", &options, source]).arg(&at));
            let mut tar = Command::new("tar");
            tar.args(["--no-same-owner", "-xpJf", archive, "--strip-components=1", "-C"]);
            run(tar.arg(&self.dir).arg(format!("secrets/{task}")));
            run(Command::new("mount").arg(format!("-oremount,bind,{flags}")).arg(&at));
        }
    }

    fn open(&self) -> Deliveries {
        let options = DeliveryOptions::new();
        let options = if self.mounted { options } else { options.in_place().allow_disk() };
        Deliveries::open(&self.dir, &me(), options).unwrap()
    }

    /// The running task keeps `db`, gets another key, and loses `config`.
    fn assigned(&self) -> Assigned {
        let (uid, gid) = self.dir.metadata().map(|it| (it.uid(), it.gid())).unwrap();
        let mut assigned = Assigned::new(node());
        let files =
            [("db", uid, gid, 0o444, &b"the db"[..]), ("tls/key.pem", uid, gid, 0o400, b"new")];
        assign(&mut assigned, &self.live, 1, &files);
        assigned
    }

    /// Does what an agent does when it starts.
    fn start(&self) {
        let mut found = self.open().recover([task_id(&self.live)]).unwrap();
        assert!(found.failed.is_empty() && found.lost.is_empty(), "{found:?}");
        let mut delivery = found.kept.remove(0);
        delivery.update(&self.assigned().task(&task_id(&self.live)).unwrap()).unwrap();
        delivery.detach();
    }

    /// Checks that `start` has the right effect after `before`, as running containers see it.
    fn assert_taken_over(&self, before: impl FnOnce()) {
        let (live, ended) = (self.dir.join(&self.live), self.dir.join(&self.ended));
        let [kept, revoked, of_ended] = [live.join("db"), live.join("config"), ended.join("db")]
            .map(|it| File::open(it).unwrap());
        before();
        assert_eq!(fs::read(live.join("db")).unwrap(), b"the db");
        self.start();
        let id = |file: fs::Metadata| (file.dev(), file.ino());
        assert_eq!(id(kept.metadata().unwrap()), id(live.join("db").metadata().unwrap()));
        let read = [kept, revoked, of_ended].map(|file| io::read_to_string(file).unwrap());
        assert_eq!(read, ["the db", &"\0".repeat(10), &"\0".repeat(6)]);
        assert_eq!(fs::read(live.join("tls/key.pem")).unwrap(), b"new");
        // The list of grants is the only other file.
        assert!(all_bytes(&live).len() == 3 && !ended.exists());
        assert_eq!(self.open().recover([]).unwrap().removed, [&*self.live]);
        assert_empty(&self.dir);
    }

    /// Does what release 964e6d2f did to such a directory, a while after the deliveries.
    fn claim(&self) {
        self.claim_at(SystemTime::now() + Duration::from_secs(1));
    }

    /// Dates the claim before the deliveries, as after a downgrade or a `chown -R`.
    fn claim_earlier(&self) {
        self.claim_at(SystemTime::now() - Duration::from_secs(3600));
    }

    fn claim_at(&self, time: SystemTime) {
        let mut lock = File::create(self.dir.join("nodeseal.lock")).unwrap();
        lock.write_all(b"prod/w1\n").unwrap();
        lock.set_modified(time).unwrap();
    }
}

fn make_dir(path: &Path, mode: u32) {
    fs::create_dir(path).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Makes a directory with one `file`.
fn fill(path: &Path, mode: u32, file_mode: u32) {
    make_dir(path, mode);
    let mut file = File::create(path.join("file")).unwrap();
    file.write_all(b"content").unwrap();
    file.set_permissions(Permissions::from_mode(file_mode)).unwrap();
}

#[test]
fn files_in_place_are_taken_over() {
    let disk = on_disk();
    let old = Old::unpack(disk.path(), false);
    // The release was killed in an update.
    fill(&old.dir.join(&old.live).join(".nodeseal"), 0o700, 0o600);
    old.assert_taken_over(|| ());
    let old = Old::unpack(disk.path(), false);
    old.assert_taken_over(|| old.claim());
    let old = Old::unpack(disk.path(), false);
    old.assert_taken_over(|| old.claim_earlier());
}

#[test]
fn a_programs_own_task_that_is_newer_than_the_claim_is_reported() {
    let disk = on_disk();
    let old = Old::unpack(disk.path(), false);
    fill(&old.dir.join("t1"), 0o755, 0o444);
    fill(&old.dir.join("notes"), 0o755, 0o644);
    make_dir(&old.dir.join("empty"), 0o755);
    old.claim_earlier();
    let found = old.open().recover([]).unwrap();
    assert_eq!(found.failed.iter().map(|(name, _)| name).collect::<Vec<_>>(), ["t1"]);
    assert_eq!(all_bytes(&old.dir).iter().filter(|it| *it == b"content").count(), 2);
}

#[test]
#[ignore = "needs root"]
fn mounts_are_taken_over() {
    isolated("earlier::mounts_are_taken_over", |_| {
        let disk = on_disk();
        Old::unpack(disk.path(), true).assert_taken_over(|| ());
        let old = Old::unpack(disk.path(), true);
        old.assert_taken_over(|| old.claim());
        let old = Old::unpack(disk.path(), true);
        old.assert_taken_over(|| old.claim_earlier());
    });
}

#[test]
#[ignore = "needs root"]
fn copies_that_the_release_left_writable_become_read_only() {
    isolated("earlier::copies_that_the_release_left_writable_become_read_only", |_| {
        let host = Host::new();
        let other = Namespace::new("slave");
        let old = Old::unpack(host.path(), true);
        let file = other.sees(&old.dir.join(&old.live).join("db"));
        assert!(file.exists() && !is_read_only(&file));
        let delivery = old.open().recover([task_id(&old.live)]).unwrap().kept.remove(0);
        assert!(is_read_only(&file));
        assert!(delivery.report().missing().contains(&Missing::ReadOnlyElsewhere));
        delivery.detach();
        old.start();
        assert!(is_read_only(&file));
    });
}

#[test]
fn a_withdrawal_alone_keeps_the_files_that_are_still_granted() {
    let disk = on_disk();
    let old = Old::unpack(disk.path(), false);
    let live = old.dir.join(&old.live);
    // Nothing says that this file is the granted one.
    fs::set_permissions(live.join("tls/key.pem"), Permissions::from_mode(0o444)).unwrap();
    let mut delivery = old.open().recover([task_id(&old.live)]).unwrap().kept.remove(0);
    let assigned = old.assigned();
    delivery.withdraw(&assigned.task(&task_id(&old.live)).unwrap()).unwrap().check().unwrap();
    assert_eq!(all_bytes(&live), [b"the db"]);
}

/// The granted key is not the delivered one, but has its target, owner, mode and length.
#[test]
fn a_file_whose_target_went_to_another_secret_is_wiped_or_reported() {
    for (has_payloads, updates) in [(true, false), (true, true), (false, false), (false, true)] {
        let disk = on_disk();
        let old = Old::unpack(disk.path(), false);
        let (live, task) = (old.dir.join(&old.live), task_id(&old.live));
        let revoked = File::open(live.join("tls/key.pem")).unwrap();
        let mut assigned = old.assigned();
        let grants = assigned.task(&task).unwrap().grants().to_vec();
        let [db, key] = <[Grant; 2]>::try_from(grants).unwrap();
        // Its payload never arrives, so an update fails.
        let absent =
            Grant::new(SecretId::new("absent").unwrap(), 1, Target::new("absent").unwrap());
        let payload = |bytes: &[u8]| has_payloads.then(|| bytes.to_vec());
        let files = vec![(db, payload(b"the db")), (key, payload(b"new key")), (absent, None)];
        give(&mut assigned, &old.live, files);

        let mut delivery = old.open().recover([task.clone()]).unwrap().kept.remove(0);
        let secrets = assigned.task(&task).unwrap();
        if updates {
            let error = delivery.update(&secrets).unwrap_err().to_string();
            assert_eq!(error.contains("may hold a revoked secret"), !has_payloads, "{error}");
        } else {
            let failed = delivery.withdraw(&secrets).unwrap().failed;
            let failed: Vec<_> = failed.iter().map(|(target, _)| target.as_str()).collect();
            assert_eq!(failed, if has_payloads { vec![] } else { vec!["db", "tls/key.pem"] });
        }
        let left = if has_payloads { "\0\0\0\0\0\0\0" } else { "the key" };
        assert_eq!(io::read_to_string(revoked).unwrap(), left);
        assert_eq!(fs::read(live.join("db")).unwrap(), b"the db");
    }
}

#[test]
fn only_what_the_release_delivered_is_removed_and_doubts_are_reported() {
    let disk = on_disk();
    let old = Old::unpack(disk.path(), false);
    let at = |name: &str| old.dir.join(name);
    // A program's own task id, and a mount point after a reboot.
    fill(&at("t1"), 0o755, 0o600);
    make_dir(&at("t2"), 0o700);
    let foreign = [("notes", 0o755, 0o644), ("private", 0o700, 0o600), (".git", 0o755, 0o444)];
    for (name, mode, file_mode) in foreign {
        fill(&at(name), mode, file_mode);
    }
    symlink("notes", at("link")).unwrap();
    let found = old.open().recover([]).unwrap();
    assert_eq!(found.removed.len(), 4, "{found:?}");
    assert!([&*old.live, &old.ended, "t1", "t2"].iter().all(|name| !at(name).exists()));
    assert_eq!(all_bytes(&old.dir).iter().filter(|it| *it == b"content").count(), 3);
    assert!(at("link").is_symlink());
    // A grant may have had that mode.
    assert_eq!(found.failed.iter().map(|(name, _)| name).collect::<Vec<_>>(), ["notes"]);

    // Once the directory has an owner, the shape of a subdirectory is not enough.
    fill(&at("t3"), 0o755, 0o600);
    old.claim();
    let found = old.open().recover([]).unwrap();
    assert_eq!(found.failed.iter().map(|(name, _)| name).collect::<Vec<_>>(), ["notes", "t3"]);
    fs::create_dir_all(at("nodeseal.tasks/t3")).unwrap();
    let found = old.open().recover([task_id("notes")]).unwrap();
    assert!(found.removed == ["t3"] && found.failed.is_empty(), "{found:?}");
    // A running task's name removes the doubt too.
    assert_eq!(all_bytes(found.kept[0].path()), [b"content"]);
}

#[test]
#[ignore = "needs root"]
fn foreign_mounts_are_not_taken_over() {
    isolated("earlier::foreign_mounts_are_not_taken_over", |_| {
        let (disk, theirs) = (on_disk(), on_disk());
        let old = Old::unpack(disk.path(), true);
        let other = Deliveries::open(theirs.path().join("secrets"), &me(), DeliveryOptions::new());
        let assigned = old.assigned();
        let delivery =
            other.unwrap().deliver(&assigned.task(&task_id(&old.live)).unwrap()).unwrap();
        let [tmpfs, bound] = ["t1", "t2"].map(|name| old.dir.join(name));
        make_dir(&tmpfs, 0o700);
        run(Command::new("mount").args(["-t", "tmpfs", "-omode=755", "other"]).arg(&tmpfs));
        fill(&tmpfs.join("d"), 0o755, 0o444);
        make_dir(&bound, 0o700);
        run(Command::new("mount").arg("--bind").args([delivery.path(), &bound]));
        let found = old.open().recover([]).unwrap();
        assert_eq!((found.removed.len(), found.failed.len()), (2, 2), "{found:?}");
        assert_eq!(all_bytes(&tmpfs), [b"content"]);
        assert_eq!(fs::read(bound.join("db")).unwrap(), b"the db");
    });
}

/// Without `NODESEAL_LONG` in the environment, a sample of the changing operations is tried.
#[test]
#[ignore = "needs root and strace"]
fn no_kill_in_a_takeover_breaks_a_delivery() {
    const NAME: &str = "earlier::no_kill_in_a_takeover_breaks_a_delivery";
    const CHANGES: [&str; 9] = [
        "mkdir",
        "ftruncate",
        "pwrite",
        "unlink",
        "umount",
        "rename",
        "link",
        "fchmod",
        "fsconfig",
    ];
    if let Some(role) = role() {
        let [inject, dir, mounted, live] = role.split('|').collect::<Vec<_>>()[..] else {
            panic!()
        };
        let (dir, mounted, live) = (dir.into(), mounted == "true", live.to_owned());
        traced(Some(inject), || Old { dir, mounted, live, ended: String::new() }.start());
        return;
    }
    nodeseal_testkit::needs::program("strace");
    isolated(NAME, |_| {
        let stride = if std::env::var_os("NODESEAL_LONG").is_some() { 1 } else { 7 };
        for mounted in [false, true] {
            let (memory, mut trace) = (tempfile::tempdir_in("/dev/shm").unwrap(), String::new());
            let old = Old::unpack(memory.path(), mounted);
            old.assert_taken_over(|| trace = traced(None, || old.start()).1);
            let mut calls = operations(&trace);
            calls.retain(|(line, _)| CHANGES.iter().any(|name| line.starts_with(name)));
            assert!(calls.len() > 20, "{trace}");
            for (line, call) in calls.iter().step_by(stride) {
                let old = Old::unpack(memory.path(), mounted);
                let role =
                    format!("{call}:signal=KILL|{}|{mounted}|{}", old.dir.display(), old.live);
                let kill =
                    || assert_eq!(child(NAME, &role).status().unwrap().code(), None, "{line}");
                old.assert_taken_over(kill);
            }
        }
    });
}
