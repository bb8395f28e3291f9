//! The `deliver` command with remapped owners, in a sandbox, and in the first release's directories.

use std::process::Command;

use nodeseal_testkit::namespace::isolated;

use super::*;
use crate::support::own;

/// Returns a store, and its task on `w1` that is granted the secret `db` by `reference`.
fn with_task(reference: &str) -> (Data, String) {
    let data = Data::new();
    data.ok_with(&["secret", "create", "db", "-"], "the db");
    data.ok(&["service", "create", "web", "--secret", reference]);
    let task = data.ok(&["task", "run", "web", "--node", "w1"]);
    (data, task)
}

fn deliver(data: &Data, dir: &Path, more: &[&str]) -> Output {
    data.run(&[&["deliver", "--node", "w1", "--dir", dir.to_str().unwrap()], more].concat(), "")
}

fn succeeds(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

#[test]
fn owners_follow_the_offsets() {
    let (data, task) = with_task("db");
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let (dir, mine) = (memory.path().join("secrets"), memory.path().metadata().unwrap());
    let with = |(uid, gid): (u32, u32)| {
        let [uid, gid] = [uid, gid].map(|id| id.to_string());
        deliver(&data, &dir, &["--in-place", "--uid-offset", &uid, "--gid-offset", &gid]).status
    };
    assert_eq!(deliver(&data, &dir, &["--uid-offset", "1"]).status.code(), Some(2));
    assert_eq!(with((u32::MAX, 0)).code(), Some(1));
    // Only root can give a file away.
    let changed = (mine.uid() == 0).then_some((100_000, 200_000));
    for offset in [(mine.uid(), mine.gid())].into_iter().chain(changed) {
        assert!(with(offset).success());
        let file = dir.join(&task).join("db").metadata().unwrap();
        assert_eq!((file.uid(), file.gid()), offset);
    }
}

#[test]
#[ignore = "needs root"]
fn mounts_that_do_not_reach_the_host_are_refused() {
    let name = "embedded::deliver_host::mounts_that_do_not_reach_the_host_are_refused";
    isolated(name, |_| {
        let (data, task) = with_task("db");
        let [host, unit] = ["host", "unit"].map(|name| data.dir.path().join(name));
        for dir in [&host, &unit] {
            fs::create_dir(dir).unwrap();
        }
        succeeds(Command::new("mount").args(["--bind", "--make-shared"]).args([&host, &host]));
        succeeds(Command::new("mount").args(["--bind", "--make-slave"]).args([&host, &unit]));
        let file = |side: &Path| side.join("secrets").join(&task).join("db");

        let inside = deliver(&data, &unit.join("inside"), &["--same-namespace"]);
        assert!(inside.status.success() && unit.join("inside").join(&task).join("db").exists());
        let refused = deliver(&data, &unit.join("secrets"), &[]);
        assert!(
            refused.status.code() == Some(1) && refused.stdout.is_empty() && !file(&unit).exists()
        );
        let served = deliver(&data, &host.join("secrets"), &["--require-propagation"]);
        assert!(served.status.success() && file(&unit).exists(), "{}", err(&served));
        succeeds(Command::new("umount").arg("--lazy").args([&unit, &host]));
    });
}

#[test]
fn the_first_releases_directory_is_taken_over() {
    let archive = "/../../tests/data/releases/ad94381/delivery/in-place.tar.xz";
    let unpack = |parent: &Path| {
        let archive = format!("{}{archive}", env!("CARGO_MANIFEST_DIR"));
        succeeds(
            Command::new("tar").args(["--no-same-owner", "-xpJf", &archive, "-C"]).arg(parent),
        );
        parent.join("secrets")
    };
    let tasks = |dir: &Path| {
        let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.join("db").exists()).collect::<Vec<_>>()
    };
    let (data, task) = with_task(&own("db"));
    let memory = [(); 2].map(|()| tempfile::tempdir_in("/dev/shm").unwrap());
    let dir = unpack(memory[0].path());
    let live = dir.join(&task);
    succeeds(Command::new("mv").args([&tasks(&dir)[0], &live]));
    let held = fs::File::open(live.join("db")).unwrap();
    let output = deliver(&data, &dir, &["--in-place"]);
    assert!(output.status.success(), "{}", err(&output));
    assert_eq!(tasks(&dir), [&*live]);
    assert_eq!(held.metadata().unwrap().ino(), live.join("db").metadata().unwrap().ino());
    assert_eq!(std::io::read_to_string(held).unwrap(), "the db");
    assert!(!live.join("config").exists() && !live.join("tls").exists());

    // The store has no tasks left.
    data.ok(&["task", "stop", &task]);
    let dir = unpack(memory[1].path());
    assert!(deliver(&data, &dir, &["--in-place"]).status.success());
    assert_eq!(tasks(&dir).len(), 0);
}
