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
        let intact = fs::read(data.audit_file()).unwrap();
        assert_eq!(data.fails(&["audit", "restart"], "").0, 1);
        assert_eq!(fs::read(data.audit_file()).unwrap(), intact);
        kept.push([b"x", &intact[..]].concat());
        write(&data.audit_file(), &kept[number - 1]);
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
#[ignore = "needs root"]
fn root_records_a_failed_unlock_only_in_a_file_of_the_stores_owner() {
    use std::os::unix::fs::{MetadataExt, chown};
    nodeseal_testkit::needs::root();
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

#[test]
fn the_audit_file_tells_what_happened_and_which_line_was_changed() {
    let data = Data::locked();
    data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
    data.ok(&["service", "create", "web", "--secret", "db_password"]);
    data.fails(&["secret", "rm", "db_password"], "");
    data.ok(&["service", "rm", "web"]);
    data.ok(&["secret", "rm", "db_password"]);
    let text = fs::read_to_string(data.audit_file()).unwrap();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let actions: Vec<&str> = lines.iter().map(|line| line["action"].as_str().unwrap()).collect();
    let expected = [
        "lock.change",
        "payload-key.rotate",
        "secret.create",
        "grant",
        "refuse",
        "revoke",
        "secret.remove",
    ];
    assert_eq!(actions, expected);
    assert!(!text.contains(PAYLOAD));
    let verified = data.ok(&["audit", "verify"]);
    assert_eq!(verified, format!("{} lines, intact and in order", lines.len()));

    // An edited line, and a cut.
    let whole = fs::read_to_string(data.audit_file()).unwrap();
    write(&data.audit_file(), whole.replace("secret.remove", "secret.create").as_bytes());
    let (code, said) = data.fails(&["audit", "verify"], "");
    let line = whole.lines().position(|line| line.contains("secret.remove")).unwrap() + 1;
    assert!(code == 4 && said.contains(&format!("(entry {line})")), "{said}");
    assert!(said.contains("`audit restart`") && !said.contains("later files"), "{said}");
    let cut: String = whole.split_inclusive('\n').take(3).collect();
    write(&data.audit_file(), cut.as_bytes());
    let (code, said) = data.fails(&["secret", "create", "x", "-"], PAYLOAD);
    assert!(code == 4 && said.contains("truncated before this line") && said.contains("(entry 4)"));
    // A read-only command warns, and still shows the store.
    let looked = data.run(&["secret", "ls"], "");
    assert!(looked.status.success() && err(&looked).contains("(entry 4)"), "{}", err(&looked));
    // Also together with an end mark of that time: the store remembers.
    fs::remove_file(data.audit_file()).unwrap();
    assert_eq!(data.fails(&["audit", "verify"], "").0, 4);

    let output = data.run(&["audit", "restart"], "");
    assert!(output.status.success(), "{}", err(&output));
    data.ok(&["audit", "verify"]);
    data.ok_with(&["secret", "create", "next", "-"], PAYLOAD);
}

/// The audit file's key is behind the lock: what failed becomes lines of it later.
#[test]
fn failed_unlocks_become_lines_of_the_audit_file_with_the_next_change() {
    let mut data = Data::locked();
    let note = data.dir.path().join("data/unlock-failures");
    // Any command that may change the store does it, also one that is refused.
    let change = |data: &Data| {
        assert_eq!(data.fails(&["secret", "rm", "nope"], "").0, 1);
        data.ok(&["audit", "verify"])
    };
    change(&data);
    assert!(!note.exists());
    let fails = |data: &mut Data, times: u32| {
        let other = nodeseal::UnlockKey::generate().unwrap().to_text().to_string();
        let key = data.key.replace(other);
        (0..times).for_each(|_| assert_eq!(data.fails(&["secret", "ls"], "").0, 3));
        data.key = key;
    };
    let failures = |data: &Data| -> Vec<Value> {
        let text = fs::read_to_string(data.audit_file()).unwrap();
        let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        lines.filter(|line| line["action"] == "unlock.fail").collect()
    };
    fails(&mut data, 3);
    assert!(
        err(&data.run(&["audit", "verify"], ""))
            .contains("3 failed unlocks are not in the audit file yet")
    );
    assert_eq!(failures(&data).len(), 0);
    let mode = fs::metadata(&note).unwrap().permissions();
    assert_eq!(std::os::unix::fs::PermissionsExt::mode(&mode) & 0o777, 0o600);
    data.ok_with(&["secret", "create", "a", "-"], PAYLOAD);
    let found = failures(&data);
    assert_eq!(found.len(), 3);
    for line in found {
        assert_eq!(line["node"], "node");
        assert!(line["by"].as_str().unwrap().starts_with("uid "), "{line}");
        assert!(line["detail"].as_str().unwrap().ends_with("(noted while locked)"), "{line}");
    }
    assert!(!note.exists(), "told once");
    change(&data);
    assert_eq!(failures(&data).len(), 3);

    // An attacker who writes to the note puts no other event into the audit file, and stops nothing.
    fails(&mut data, 1);
    let mut bytes = fs::read(&note).unwrap();
    let forged = Event::new(Action::SecretRemoved, Time::from_seconds(1)).encode();
    bytes.extend_from_slice(&u16::try_from(forged.len()).unwrap().to_le_bytes());
    bytes.extend_from_slice(&forged);
    write(&note, &bytes);
    change(&data);
    let found = failures(&data);
    assert_eq!(found.len(), 5);
    assert_eq!(found[4]["detail"], "what was noted of further ones is corrupted");
    assert!(!fs::read_to_string(data.audit_file()).unwrap().contains("secret.remove"));

    // It does not grow without end, and says that it did not.
    write(&note, &vec![0; 64 << 10]);
    fails(&mut data, 2);
    assert_eq!(fs::metadata(&note).unwrap().len(), 64 << 10);
    change(&data);
    assert_eq!(failures(&data).last().unwrap()["detail"], "more were not noted");
}

#[test]
fn an_old_audit_file_that_is_put_back_with_its_end_mark_shows() {
    let data = Data::new();
    data.ok_with(&["secret", "create", "a", "-"], PAYLOAD);
    let end = data.dir.path().join("data/audit.log.end");
    let old = [data.audit_file(), end].map(|path| (path.clone(), fs::read(path).unwrap()));
    data.ok(&["secret", "rm", "a"]);
    for (path, bytes) in old {
        write(&path, &bytes);
    }
    let (code, said) = data.fails(&["audit", "verify"], "");
    assert!(code == 4 && said.contains("rolled back"), "{said}");
}
