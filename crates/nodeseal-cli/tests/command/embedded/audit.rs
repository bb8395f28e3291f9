//! The audit file over a store's life: what is in it, its row of files, and older copies.

use nodeseal::audit::Sink;
use nodeseal::audit_file::FileSink;

use super::leak::{audit_key, keyring};
use super::*;

fn lines(data: &Data) -> Vec<Value> {
    let text = fs::read_to_string(data.audit_file()).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Copies a directory with all that is in it.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        fs::copy(&path, to.join(path.file_name().unwrap())).unwrap();
    }
}

#[test]
fn a_look_adds_no_line() {
    let data = Data::locked();
    data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
    data.ok(&["node", "add", "w1"]);
    let before = lines(&data);
    for words in [
        &["secret", "ls"][..],
        &["secret", "inspect", "db_password"],
        &["node", "ls"],
        &["node", "inspect", "w1"],
        &["audit", "verify"],
    ] {
        data.ok(words);
        assert_eq!(lines(&data), before, "{words:?}");
    }
}

#[test]
fn a_restart_is_recorded_and_loses_no_earlier_file() {
    let data = Data::locked();
    data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
    let mut kept = Vec::new();
    for number in 1..=3 {
        kept.push(fs::read(data.audit_file()).unwrap());
        let output = data.run(&["audit", "restart"], "");
        let name = format!("audit.log.{number}");
        assert!(output.status.success() && err(&output).contains(&name), "{}", err(&output));
        let first = &lines(&data)[0];
        assert_eq!(first["action"], "audit.restart");
        assert!(first["by"].as_str().unwrap().starts_with("uid "));
    }
    for (number, bytes) in (1..).zip(kept) {
        let path = Path::new(&data.path()).join(format!("audit.log.{number}"));
        assert_eq!(fs::read(path).unwrap(), bytes);
    }
    data.ok(&["audit", "verify"]);
}

#[test]
fn an_older_log_that_is_put_back_shows_by_the_audit_file() {
    let data = Data::locked();
    data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
    let (log, old) = (Path::new(&data.path()).join("log"), data.dir.path().join("old"));
    copy(&log, &old);
    data.ok(&["secret", "rm", "db_password"]);
    fs::remove_dir_all(&log).unwrap();
    copy(&old, &log);
    for words in [&["secret", "ls"][..], &["secret", "create", "x", "-"], &["audit", "verify"]] {
        let (code, said) = data.fails(words, PAYLOAD);
        assert!(code == 4 && said.contains("the log was replaced with an older copy"), "{said}");
        assert!(said.contains("ends with entry 5, but entry 6"), "{said}");
    }
    // An operator may have done it on purpose.
    let said = err(&data.run(&["audit", "restart"], ""));
    assert!(said.contains("out of date: secret db_password"), "{said}");
    assert_eq!(data.ok(&["secret", "ls", "-q"]).len(), 25);
    data.ok(&["audit", "verify"]);
}

#[test]
fn verify_checks_the_earlier_files_too_and_says_which_were_deleted() {
    let data = Data::new();
    data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
    let keys = keyring(&data);
    let sink = FileSink::open(data.audit_file(), &audit_key(&keys), None).unwrap().rotate_at(1);
    let event = Event::new(Action::PayloadOpened, Time::from_seconds(1));
    (0..3).for_each(|_| sink.record(&event).unwrap());
    drop((sink, keys));
    // The store notes how far the audit file has come.
    data.ok(&["service", "create", "web"]);
    assert_eq!(data.ok(&["audit", "verify"]), "5 lines, intact and in order");
    let file = |number: u64| Path::new(&data.path()).join(format!("audit.log.{number}"));
    fs::remove_file(file(1)).unwrap();
    let output = data.run(&["audit", "verify"], "");
    assert_eq!(out(&output), "3 lines, intact and in order\n");
    assert!(err(&output).contains("audit.log.1 and all earlier files were deleted"));
    write(&file(2), b"{}\n");
    data.ok(&["secret", "ls"]);
    let (code, said) = data.fails(&["audit", "verify"], "");
    assert!(code == 4 && said.contains("audit.log.2"), "{said}");
}

#[test]
fn nothing_in_place_of_the_failed_unlocks_holds_up_a_change() {
    let data = Data::new();
    let path = Path::new(&data.path()).join("unlock-failures");
    for (name, words) in [("link", &["ln", "-s", "/dev/zero"][..]), ("pipe", &["mkfifo"])] {
        let made = std::process::Command::new(words[0]).args(&words[1..]).arg(&path).status();
        assert!(made.unwrap().success());
        data.ok(&["audit", "verify"]);
        data.ok(&["service", "create", name]);
        assert!(path.symlink_metadata().is_err(), "{name}");
    }
    let held = fs::File::create(&path).unwrap();
    held.lock().unwrap();
    data.ok(&["service", "create", "locked"]);
    fs::remove_file(&path).unwrap();
    fs::create_dir(&path).unwrap();
    let done = data.run(&["service", "create", "directory"], "");
    assert!(done.status.success() && err(&done).contains("remove the directory"), "{done:?}");
}

/// The owner of the directory could hide a hard link from every count by removing and restoring it.
#[test]
fn root_records_a_failed_unlock_only_in_a_file_of_the_stores_owner() {
    use std::os::unix::fs::{MetadataExt, chown};
    if !rustix::process::geteuid().is_root() {
        return println!("SKIPPED: not root");
    }
    let mut data = Data::locked();
    data.key = Some(nodeseal::UnlockKey::generate().unwrap().to_text().to_string());
    let path = data.path() + "/unlock-failures";
    let _ = fs::remove_file(&path);
    chown(data.path(), Some(1234), None).unwrap();
    for _ in 0..2 {
        let (code, said) = data.fails(&["secret", "ls"], "");
        assert!(code == 3 && !said.contains("could not record"), "{said}");
        assert_eq!(fs::metadata(&path).unwrap().uid(), 1234);
    }
    chown(&path, Some(0), None).unwrap();
    let before = fs::read(&path).unwrap();
    let (code, said) = data.fails(&["secret", "ls"], "");
    assert!(code == 3 && said.contains("could not record"), "{said}");
    assert_eq!(fs::read(&path).unwrap(), before);
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the attacker renames the directory")]
fn a_failed_unlock_stays_in_its_directory_if_that_is_replaced_meanwhile() {
    let mut data = Data::locked();
    data.key = Some(nodeseal::UnlockKey::generate().unwrap().to_text().to_string());
    let [moved, other] = ["moved", "other"].map(|name| data.dir.path().join(name));
    fs::create_dir(&other).unwrap();
    let held = fs::File::create(data.path() + "/unlock-failures").unwrap();
    held.lock().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| data.run(&["secret", "ls"], ""));
        // The command waits a second for the lock.
        std::thread::sleep(std::time::Duration::from_millis(500));
        fs::rename(data.path(), moved).unwrap();
        std::os::unix::fs::symlink(&other, data.path()).unwrap();
    });
    assert!(!other.join("unlock-failures").exists());
}

#[test]
fn a_failed_unlock_is_not_appended_to_a_linked_file() {
    let mut data = Data::locked();
    let other = data.dir.path().join("other");
    write(&other, b"kept");
    let path = data.path() + "/unlock-failures";
    let _ = fs::remove_file(&path);
    fs::hard_link(&other, path).unwrap();
    let key = data.key.replace(nodeseal::UnlockKey::generate().unwrap().to_text().to_string());
    let (code, said) = data.fails(&["secret", "ls"], "");
    assert!(code == 3 && said.contains("could not record"), "{said}");
    data.key = key;
    data.ok(&["service", "create", "web"]);
    assert_eq!(fs::read(other).unwrap(), b"kept");
}
