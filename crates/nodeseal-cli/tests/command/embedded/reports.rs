//! Regression tests for problems that users of other tools reported. Each test is named after its report.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use super::{Data, err};
use crate::support::{own, run};

/// A store with a service `web` that has `secrets`, and a task of it on the node `w1`.
pub(super) fn with_task(secrets: &[&str]) -> Data {
    let data = Data::new();
    let mut create = vec!["service", "create", "web"];
    let references: Vec<_> = secrets.iter().map(|secret| own(secret)).collect();
    for (secret, reference) in secrets.iter().zip(&references) {
        data.ok_with(&["secret", "create", secret, "-"], secret);
        create.extend(["--secret", reference]);
    }
    data.ok(&create);
    data.ok(&["task", "run", "web", "--node", "w1"]);
    data
}

/// A directory in memory that secrets are delivered to without a mount.
pub(super) fn memory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").unwrap()
}

/// Delivers into a directory below `dir`, and returns that of the only task.
pub(super) fn deliver(data: &Data, dir: &Path) -> PathBuf {
    let dir = dir.join("w1");
    let said = data.ok(&["deliver", "--node", "w1", "--in-place", "--dir", dir.to_str().unwrap()]);
    said.split_once(' ').unwrap().1.into()
}

/// Nothing can be recorded: so nothing comes, but what was taken from the task goes.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn a_lost_audit_file_keeps_no_secret_that_was_withdrawn() {
    let (data, dir) = (with_task(&["one", "two"]), memory());
    let task = deliver(&data, dir.path());
    data.ok(&["service", "update", "web", "--secret-rm", "one", "--refresh"]);
    fs::remove_file(data.audit_file()).unwrap();
    let to = dir.path().join("w1");
    let again = ["deliver", "--node", "w1", "--in-place", "--dir", to.to_str().unwrap()];
    let (code, said) = data.fails(&again, "");
    assert!(code == 4 && said.contains("withdrew one"), "{said}");
    assert!(!task.join("one").exists());
    assert_eq!(fs::read_to_string(task.join("two")).unwrap(), "two");
}

/// Restores a backup of a store with a task beside it. Returns what runs commands on the new store.
pub(super) fn restored(data: &Data, dir: &Path) -> impl Fn(&[&str], &str) -> Output {
    let [backup, new] = ["backup", "new"].map(|name| dir.join(name).to_str().unwrap().to_owned());
    data.ok(&["backup", &backup]);
    assert!(run(&["restore", &backup, "--data-dir", &new], b"").status.success());
    move |words, input| {
        let output = run(&[words, &["--data-dir", &new]].concat(), input.as_bytes());
        assert!(output.status.success(), "{words:?}: {}", err(&output));
        output
    }
}

/// The restored store gives the number of a version that the task has to another payload, and did so before the
/// first one delivered its own.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn after_a_restore_a_task_gets_the_new_payload() {
    let (data, dir) = (with_task(&["one"]), memory());
    let on_new = restored(&data, dir.path());
    on_new(&["secret", "rotate", "one", "-", "--refresh"], "mended");
    data.ok_with(&["secret", "rotate", "one", "-", "--refresh"], "leaked");
    let task = deliver(&data, dir.path());
    assert_eq!(fs::read_to_string(task.join("one")).unwrap(), "leaked");
    let to = dir.path().join("w1");
    on_new(&["deliver", "--node", "w1", "--in-place", "--dir", to.to_str().unwrap()], "");
    assert_eq!(fs::read_to_string(task.join("one")).unwrap(), "mended");
}

/// It never delivered to the node.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn what_a_node_has_goes_when_a_restored_store_removed_it() {
    let (data, dir) = (with_task(&["one"]), memory());
    let task = deliver(&data, dir.path());
    let on_new = restored(&data, dir.path());
    let id = on_new(&["task", "ls", "-q"], "").stdout;
    on_new(&["task", "stop", core::str::from_utf8(&id).unwrap().trim()], "");
    on_new(&["node", "rm", "w1"], "");
    assert!(task.join("one").exists());
    let to = dir.path().join("w1");
    assert!(to.join("nodeseal.complete").exists());
    on_new(&["deliver", "--node", "w1", "--in-place", "--dir", to.to_str().unwrap()], "");
    assert!(!task.join("one").exists());
    assert!(!to.join("nodeseal.complete").exists());
}

/// moby/moby#33945. `docker stack deploy` of an unchanged file restarted services with more than one secret now
/// and then: the references came in another order. Here the order is no change.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn moby_33945_the_order_of_secrets_is_no_change() {
    let (data, dir) = (with_task(&["one", "two", "three"]), memory());
    let task = deliver(&data, dir.path());
    let before = fs::read_link(task.join("..data")).unwrap();
    let again = [
        "--secret-rm",
        "one",
        "--secret-rm",
        "two",
        "--secret-add",
        &own("two"),
        "--secret-add",
        &own("one"),
    ];
    data.ok(&[&["service", "update", "web"][..], &again].concat());
    assert_eq!(data.ok(&["task", "refresh", "--service", "web"]), "", "no task is behind");
    deliver(&data, dir.path());
    assert_eq!(fs::read_link(task.join("..data")).unwrap(), before, "nothing was replaced");
}

/// cloudflare/certinel#23. A program that reloads its certificate when the file changes fails if certificate and key
/// are replaced one after the other. Here both change by one rename, as in Kubernetes.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn certinel_23_certificate_and_key_change_together() {
    let (data, dir) = (with_task(&["cert", "key"]), memory());
    let task = deliver(&data, dir.path());
    for version in 0..10 {
        for secret in ["cert", "key"] {
            data.ok_with(&["secret", "rotate", secret, "-", "--refresh"], &format!("{version}"));
        }
        std::thread::scope(|scope| {
            let delivering = scope.spawn(|| deliver(&data, dir.path()));
            while !delivering.is_finished() {
                // The old set is removed after the new one is there: then it is read again.
                let Ok(set) = fs::canonicalize(task.join("..data")) else { continue };
                let read = |name: &str| fs::read_to_string(set.join(name));
                let (Ok(cert), Ok(key)) = (read("cert"), read("key")) else { continue };
                assert!(cert == key || (&*cert, &*key) == ("cert", "key"), "{cert} and {key}");
            }
        });
        assert_eq!(fs::read_to_string(task.join("key")).unwrap(), format!("{version}"));
    }
}

/// systemd/systemd#31202. A credential of more than half the room could not be written again ("No space left on
/// device"), and a running process suddenly saw other credentials. Here the file system grows, and a task keeps
/// what it was granted until it is refreshed.
#[test]
#[ignore = "needs root"]
fn systemd_31202_a_large_secret_is_replaced_only_when_the_task_is_refreshed() {
    let large = |byte: &str| byte.repeat(511_999);
    let data = with_task(&["state"]);
    data.ok_with(&["secret", "rotate", "state", "-", "--refresh"], &large("1"));
    let (dir, shown) = (data.dir.path().join("run"), data.path());
    let dir = dir.to_str().unwrap();
    let deliver = || data.run(&["deliver", "--node", "w1", "--dir", dir], "");
    let first = deliver();
    assert!(first.status.success(), "this test needs root, to mount: {shown}: {}", err(&first));
    let file = super::out(&first).trim_end().split_once(' ').unwrap().1.to_owned() + "/state";
    for byte in ["2", "3"] {
        let before = fs::read_to_string(&file).unwrap();
        data.ok_with(&["secret", "rotate", "state", "-"], &large(byte));
        assert!(deliver().status.success());
        assert!(fs::read_to_string(&file).unwrap() == before, "the task was not refreshed");
        data.ok(&["task", "refresh", "--service", "web"]);
        assert!(deliver().status.success());
        assert!(fs::read_to_string(&file).unwrap() == large(byte));
    }
    data.ok(&["service", "rm", "web"]);
    assert!(deliver().status.success());
}

/// portainer/portainer#3180. A secret was given to a service under a wrong path, and could be neither moved nor removed
/// because it was in use. Here one command moves it for the running tasks, and another one takes it away from
/// them, after which it can be removed.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn portainer_3180_a_secret_in_use_is_moved_and_removed() {
    let (data, dir) = (with_task(&["config"]), memory());
    let task = deliver(&data, dir.path());
    let moved =
        ["--secret-rm", "config", "--secret-add", &own("config,target=app/config"), "--refresh"];
    data.ok(&[&["service", "update", "web"][..], &moved].concat());
    deliver(&data, dir.path());
    assert_eq!(fs::read_to_string(task.join("app/config")).unwrap(), "config");
    assert!(!task.join("config").exists());
    let (code, said) = data.fails(&["secret", "rm", "config"], "");
    assert!(code == 1 && said.contains("in use by the following service: web"), "{said}");
    data.ok(&["service", "update", "web", "--secret-rm", "config", "--refresh"]);
    // The service could still be rolled back to it.
    let (_, said) = data.fails(&["secret", "rm", "config"], "");
    assert!(said.contains("first run `service update web`"), "{said}");
    data.ok(&["service", "update", "web"]);
    data.ok(&["secret", "rm", "config"]);
}
