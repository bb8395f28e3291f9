//! A revoked secret goes, whatever else is amiss, and does not come back.

use std::process::Command;

use super::reports::{deliver, memory, restored, with_task};
use super::*;
use crate::support::own;

/// Runs a shell script in which `$N` is the command, `$DATA` the store and `$DIR` the deliveries of `w1`.
fn shell(data: &Data, dir: &Path, script: &str) -> Output {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).env("N", env!("CARGO_BIN_EXE_nodeseal"));
    command.env("DATA", data.path()).env("DIR", dir.join("w1")).output().unwrap()
}

const DELIVER: &str = "\"$N\" deliver --node w1 --in-place --dir \"$DIR\" --data-dir \"$DATA\"";
const REVOKE: [&str; 6] = ["service", "update", "web", "--secret-rm", "one", "--refresh"];

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn an_older_log_in_the_same_directory_does_not_overtake_a_revocation() {
    let (data, dir) = (with_task(&["one", "two"]), memory());
    let task = deliver(&data, dir.path());
    assert!(shell(&data, dir.path(), "cp -a \"$DATA\" \"$DATA\".old").status.success());
    data.ok(&REVOKE);
    deliver(&data, dir.path());
    assert!(shell(&data, dir.path(), "cp -a \"$DATA\".old/. \"$DATA\"").status.success());
    for _ in 0..3 {
        data.ok(&["task", "run", "web", "--node", "w1"]);
    }
    assert!(
        err(&shell(&data, dir.path(), DELIVER)).contains("another copy of this store delivered")
    );
    assert!(!task.join("one").exists());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn an_older_log_that_is_refused_does_not_keep_the_right_one_from_revoking() {
    let (data, dir) = (with_task(&["one", "two"]), memory());
    assert!(shell(&data, dir.path(), "cp -a \"$DATA\" \"$DATA\".old").status.success());
    data.ok_with(&["secret", "rotate", "two", "-", "--refresh"], "new");
    let task = deliver(&data, dir.path());
    let mistake = format!(
        "cp -a \"$DATA\" \"$DATA\".new; cp -a \"$DATA\".old/log \"$DATA\".old/keys \"$DATA\"; {DELIVER} && exit 1
         cp -a \"$DATA\".new/log \"$DATA\".new/keys \"$DATA\""
    );
    assert!(shell(&data, dir.path(), &mistake).status.success());
    data.ok(&REVOKE);
    deliver(&data, dir.path());
    assert!(!task.join("one").exists());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn a_restored_store_that_could_not_leave_its_mark_still_revokes() {
    let (data, dir) = (with_task(&["one", "two"]), memory());
    let task = deliver(&data, dir.path());
    let on_new = restored(&data, dir.path());
    let to = dir.path().join("w1");
    let again = ["deliver", "--node", "w1", "--in-place", "--dir", to.to_str().unwrap()];
    let marks = dir.path().join("new/deliveries");
    write(&marks, b"in the way");
    on_new(&again, "");
    fs::remove_file(marks).unwrap();
    on_new(&REVOKE, "");
    on_new(&again, "");
    assert!(!task.join("one").exists());
    assert!(data.fails(&again, "").1.contains("behind"));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn a_node_may_have_more_tasks_than_the_command_has_descriptors() {
    let (data, dir) = (with_task(&["one", "two"]), memory());
    for _ in 0..40 {
        data.ok(&["task", "run", "web", "--node", "w1"]);
    }
    for secret_is_there in [true, false] {
        let done = shell(&data, dir.path(), &format!("ulimit -n 40; {DELIVER}"));
        assert!(done.status.success(), "{}", err(&done));
        let has = |line: &str| Path::new(line.split_once(' ').unwrap().1).join("one").exists();
        assert_eq!(out(&done).lines().map(has).collect::<Vec<_>>(), [secret_is_there; 41]);
        data.ok(&REVOKE);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn tasks_are_refreshed_even_if_the_result_cannot_be_printed() {
    let (data, dir) = (with_task(&["one", "two"]), memory());
    let revoke = format!("\"$N\" {} --data-dir \"$DATA\" >/dev/full", REVOKE.join(" "));
    assert!(err(&shell(&data, dir.path(), &revoke)).contains("could not be printed"));
    assert!(!deliver(&data, dir.path()).join("one").exists());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn versions_are_pruned_even_if_they_cannot_be_printed() {
    let (data, dir) = (Data::new(), memory());
    for (verb, payload) in [("create", "1"), ("rotate", "2"), ("rotate", "3")] {
        data.ok_with(&["secret", verb, "one", "-"], payload);
    }
    let prune = "\"$N\" secret prune one --data-dir \"$DATA\" >/dev/full";
    assert!(!shell(&data, dir.path(), prune).status.success());
    assert_eq!(data.ok(&["secret", "prune", "one"]), "");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn a_mark_that_could_not_be_renewed_is_renewed_by_the_next_run() {
    let (data, dir) = (with_task(&["one", "two"]), memory());
    let task = deliver(&data, dir.path());
    let progress = dir.path().join("w1/nodeseal.progress");
    let mark = fs::read(&progress).unwrap()[..16].to_vec();
    assert!(shell(&data, dir.path(), "cp -a \"$DATA\" \"$DATA\".old").status.success());
    data.ok(&REVOKE);
    deliver(&data, dir.path());
    // This is what a store leaves that cannot be written to: the new position with the old mark.
    write(&progress, &[&mark, &fs::read(&progress).unwrap()[16..]].concat());
    let old_marks = "rm -r \"$DATA\"/deliveries; cp -a \"$DATA\".old/deliveries \"$DATA\"";
    assert!(shell(&data, dir.path(), old_marks).status.success());
    deliver(&data, dir.path());

    let overtake = "DATA=\"$DATA\".old; for n in 1 2 3 4 5 6; do \
        echo $n | \"$N\" secret rotate two - --refresh --data-dir \"$DATA\"; done";
    let refused = shell(&data, dir.path(), &format!("{overtake}; {DELIVER}"));
    assert!(err(&refused).contains("another copy") && !task.join("one").exists(), "{refused:?}");
}

/// A run that is killed while it withdraws a file leaves zeros in it.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn the_files_of_a_run_that_did_not_succeed_are_compared() {
    let (data, dir) = (with_task(&["one"]), memory());
    let file = deliver(&data, dir.path()).join("one");
    let payload = fs::read(&file).unwrap();
    let mode = fs::metadata(&file).unwrap().permissions();
    fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    write(&file, &vec![0; payload.len()]);
    fs::set_permissions(&file, mode).unwrap();
    fs::remove_file(dir.path().join("w1/nodeseal.complete")).unwrap();
    deliver(&data, dir.path());
    assert_eq!(fs::read(&file).unwrap(), payload);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn a_denied_secret_does_not_block_the_removal_of_another() {
    let (data, dir) = (with_task(&["one", "two", "three"]), memory());
    data.ok(&["secret", "update", "two", "--service-selector", "team=other"]);
    data.ok(&REVOKE);
    let task = deliver(&data, dir.path());
    assert_eq!(["one", "two", "three"].map(|name| task.join(name).exists()), [false, false, true]);
}

/// A container has the directory mounted, and would not see a new one.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn a_running_task_keeps_its_directory_when_it_loses_its_last_secret() {
    let (data, dir) = (with_task(&["one"]), memory());
    let task = deliver(&data, dir.path());
    let held = fs::File::open(&task).unwrap();
    data.ok(&["secret", "update", "one", "--node-selector", "zone=other"]);
    assert!(shell(&data, dir.path(), DELIVER).status.success());
    assert!(!task.join("one").exists() && !task.join("..data/one").exists());
    data.ok(&["secret", "update", "one", "--any-node"]);
    deliver(&data, dir.path());
    assert_eq!(held.metadata().unwrap().ino(), fs::metadata(&task).unwrap().ino());
    assert_eq!(fs::read_to_string(task.join("one")).unwrap(), "one");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn a_secret_is_revoked_by_its_id_and_by_its_name_in_any_case() {
    let (data, dir) = (with_task(&["one", "two", "three"]), memory());
    let task = deliver(&data, dir.path());
    let id = data.ok(&["secret", "ls", "-q", "--filter", "name=two"]);
    data.ok(&["service", "update", "web", "--secret-rm", "ONE", "--secret-rm", &id[..12]]);
    // An unknown service does not hold up the others.
    data.fails(&["task", "refresh", "--service", "gone", "--service", "web"], "");
    deliver(&data, dir.path());
    assert_eq!(["one", "two", "three"].map(|name| task.join(name).exists()), [false, false, true]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn a_delivery_waits_for_another_in_the_same_directory() {
    let (data, dir) = (with_task(&["one", "two"]), memory());
    let task = deliver(&data, dir.path());
    data.ok(&REVOKE);
    let held = fs::File::open(dir.path().join("w1/nodeseal.lock")).unwrap();
    held.lock().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| deliver(&data, dir.path()));
        std::thread::sleep(std::time::Duration::from_millis(500));
        drop(held);
    });
    assert!(!task.join("one").exists());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn a_removed_node_without_its_progress_is_emptied_as_advised() {
    let (data, dir) = (with_task(&["one"]), memory());
    let task = deliver(&data, dir.path());
    data.ok(&["service", "rm", "web"]);
    data.ok(&["node", "rm", "w1"]);
    write(&dir.path().join("w1/nodeseal.progress"), b"");
    let said = err(&shell(&data, dir.path(), DELIVER));
    assert!(said.contains("still readable") && task.exists(), "{said}");
    data.ok(&["node", "add", "w1"]);
    let said = err(&shell(&data, dir.path(), DELIVER));
    assert!(said.contains("--new-incarnation") && !task.exists(), "{said}");
    fs::remove_file(dir.path().join("w1/nodeseal.progress")).unwrap();
    assert!(shell(&data, dir.path(), DELIVER).status.success());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn no_flipped_bit_in_the_progress_lets_an_older_copy_deliver() {
    let (data, dir) = (with_task(&["one", "two"]), memory());
    let task = deliver(&data, dir.path());
    assert!(shell(&data, dir.path(), "cp -a \"$DATA\" \"$DATA\".old").status.success());
    data.ok(&REVOKE);
    deliver(&data, dir.path());
    let file = dir.path().join("w1/nodeseal.progress");
    let intact = fs::read(&file).unwrap();
    for at in 0..intact.len() {
        let mut bytes = intact.clone();
        bytes[at] ^= 4;
        write(&file, &bytes);
        let output = shell(&data, dir.path(), &format!("DATA=\"$DATA\".old; {DELIVER}"));
        assert!(!output.status.success() && !task.join("one").exists(), "{at}: {output:?}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn a_secret_whose_name_is_the_id_of_another_is_revoked_by_that_name() {
    let (data, dir) = (with_task(&["one"]), memory());
    let name = data.ok(&["secret", "ls", "-q"]).trim().to_owned();
    data.ok_with(&["secret", "create", &name, "-"], PAYLOAD);
    data.ok(&["service", "update", "web", "--secret-add", &own(&name), "--refresh"]);
    let task = deliver(&data, dir.path());
    data.ok(&["service", "update", "web", "--secret-rm", &name, "--refresh"]);
    deliver(&data, dir.path());
    assert_eq!(["one", &name].map(|name| task.join(name).exists()), [true, false]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn a_rotation_reaches_a_task_whose_service_has_dropped_the_secret() {
    let (data, dir) = (with_task(&["one", "two"]), memory());
    data.ok(&REVOKE[..5]);
    data.ok_with(&["secret", "rotate", "one", "-", "--refresh"], "new");
    assert!(!deliver(&data, dir.path()).join("one").exists());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn a_refresh_alone_keeps_the_target_of_a_rollback() {
    let (data, dir) = (with_task(&["one"]), memory());
    data.ok_with(&["secret", "create", "two", "-"], PAYLOAD);
    for change in [&["--secret-add", &own("two")][..], &["--refresh"], &["--rollback", "--refresh"]]
    {
        data.ok(&[&REVOKE[..3], change].concat());
    }
    assert!(!deliver(&data, dir.path()).join("two").exists());
}

#[test]
fn a_policy_is_not_widened_silently() {
    let data = with_task(&["one"]);
    let update = |selector| data.run(&["secret", "update", "one", "--node-selector", selector], "");
    assert_eq!(update("zone=").status.code(), Some(2));
    assert!(update("zone=pci").status.success());
    assert!(update("env=prod").status.success());
    assert!(data.ok(&["secret", "inspect", "one"]).contains("pci"));
}

#[test]
fn a_task_that_is_refused_adds_no_node() {
    let data = Data::new();
    data.ok_with(&["secret", "create", "db", "-"], "payload");
    data.ok(&["service", "create", "web", "--secret", &own("db")]);
    data.ok(&["secret", "update", "db", "--node-selector", "zone=pci"]);
    assert!(data.fails(&["task", "run", "web", "--node", "typo"], "").1.contains("policy"));
    assert!(!data.ok(&["node", "ls"]).contains("typo"));
}
