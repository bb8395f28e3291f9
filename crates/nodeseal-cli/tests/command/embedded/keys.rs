//! Lock, unlock key, payload key, backup and restore.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use nodeseal::cluster::{Cluster, Command, Replica, Request};
use nodeseal::seal::LogId;
use nodeseal::store::Change;
use nodeseal::time::Time;
use nodeseal::{LockRecord, UnlockKey};
use serde_json::Value;

use super::leak::{keyring, open_store};
use super::{Data, PAYLOAD, err, out, write};
use crate::support::run;

impl Data {
    /// A file beside the store that does not exist yet.
    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// From now on the unlock key of this file is given.
    fn use_key(&mut self, file: &str) {
        self.key = Some(std::fs::read_to_string(self.file(file)).unwrap());
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.ok(&["status", "--json"])).unwrap()
    }
}

fn text(path: &std::path::Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn a_store_is_locked_its_key_changed_and_unlocked_again() {
    let mut data = Data::new();
    data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
    let (first, second) = (data.file("first"), data.file("second"));
    let output = data.run(&["lock", "--to", text(&first)], "");
    assert!(output.status.success() && err(&output).contains("change it once more"));
    assert_eq!(data.fails(&["secret", "ls"], "").0, 3, "it is locked now");
    data.use_key("first");
    let (code, said) = data.fails(&["lock", "--to", text(&second)], "");
    assert!(code == 1 && said.contains("already locked"), "{said}");

    data.ok(&["unlock-key", "rotate", "--to", text(&second)]);
    for key in ["first", "second"] {
        data.use_key(key);
        data.ok(&["secret", "ls"]);
    }
    let (code, _) = data.fails(&["unlock-key", "confirm", "--new-key-file", text(&first)], "");
    assert_eq!(code, 3, "the old key confirms nothing");
    data.ok(&["unlock-key", "confirm", "--new-key-file", text(&second)]);
    data.use_key("first");
    assert_eq!(data.fails(&["secret", "ls"], "").0, 3, "the old key is gone");
    data.use_key("second");
    let status = data.status();
    assert_eq!(
        (&status["exposed"], &status["due"]),
        (&Value::from([""; 0]), &Value::from([""; 0]))
    );

    // One that is not wanted after all.
    data.ok(&["unlock-key", "rotate", "--to", text(&data.file("third"))]);
    let (code, said) = data.fails(&["unlock-key", "rotate", "--to", text(&data.file("next"))], "");
    assert!(code == 1 && said.contains("already pending"), "{said}");
    assert!(!data.file("next").exists());
    data.ok(&["unlock-key", "withdraw"]);
    data.use_key("third");
    assert_eq!(data.fails(&["secret", "ls"], "").0, 3);

    data.use_key("second");
    data.ok(&["remove-lock"]);
    let (code, said) = data.fails(&["secret", "ls"], "");
    assert!(code == 1 && said.contains("omit the unlock key"), "{said}");
    data.key = None;
    assert_eq!(data.ok(&["secret", "ls", "-q"]).len(), 25);
    data.ok(&["audit", "verify"]);
}

#[test]
fn status_names_the_kernel() {
    let (data, name) = (Data::new(), nodeseal::hazmat::kernel());
    let kernel = serde_json::json!({
        "name": name, "reason": nodeseal::hazmat::kernel_reason(), "failed": null,
    });
    assert_eq!(data.status()["kernel"], kernel);
    assert!(data.ok(&["status"]).contains(name));
}

/// An attacker with the old keys and the disk gets nothing that comes later, and is not believed.
#[test]
fn after_a_leak_nothing_exposed_is_left() {
    let mut data = Data::locked();
    data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
    let old = data.key_file();
    data.ok(&["unlock-key", "rotate", "--leaked", "--to", text(&data.file("new"))]);
    let (code, _) = data.fails(&["secret", "ls"], "");
    assert_eq!(code, 3, "{} still opens", old.display());
    data.use_key("new");
    data.ok(&["payload-key", "rotate", "--leaked"]);
    let status = data.status();
    assert_eq!(status["exposed"], Value::from([""; 0]));
    assert_eq!(status["payload_keys"][0]["payloads"], 1);
    assert_eq!(status["payload_keys"].as_array().unwrap().len(), 1, "{status}");
    assert!(data.ok(&["status"]).contains("protection   locked"));

    data.ok(&["remove-lock"]);
    data.key = None;
    data.ok(&["lock", "--to", text(&data.file("again"))]);
    data.use_key("again");
    data.ok(&["secret", "ls"]);
}

/// A command was killed once its request was in the log.
#[test]
fn the_next_command_finishes_a_change_of_keys() {
    let mut data = Data::locked();
    data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
    let request = |request: fn(&Cluster) -> Request| {
        let store = open_store(&data, &keyring(&data));
        let replica = Replica::open(store, data.audit_file()).unwrap();
        replica.propose("", request(&replica.view())).unwrap().result.unwrap();
    };
    request(|cluster| cluster.new_payload_key(true).unwrap());
    assert_eq!(data.status()["payload_keys"].as_array().unwrap().len(), 2);
    data.ok(&["node", "add", "w1"]);
    assert_eq!(data.status()["payload_keys"].as_array().unwrap().len(), 1);

    request(|cluster| {
        let record = Arc::new(cluster.lock_record().unwrap().turned_off().unwrap());
        Request::set_lock(record)
    });
    assert_eq!(data.status()["keys"]["protection"], "Unlocking");
    data.ok(&["remove-lock"]);
    data.key = None;
    assert_eq!(data.status()["keys"]["protection"], "Clear");
    let (code, said) = data.fails(&["remove-lock"], "");
    assert!(code == 1 && said.contains("not locked"), "{said}");
}

/// An operator who takes the variable for the key's does not read it in a log.
#[test]
fn a_key_in_the_place_of_its_file_is_not_repeated() {
    let data = Data::locked();
    let key = std::fs::read_to_string(data.key_file()).unwrap();
    let store = data.path();
    let output = run(&["secret", "ls", "--data-dir", &store, "--unlock-key-file", key.trim()], b"");
    assert_eq!(output.status.code(), Some(2));
    assert!(!err(&output).contains(&key[9..20]), "{}", err(&output));
}

#[test]
fn a_backup_replaces_regular_files_alone() {
    let data = Data::locked();
    let (file, link) = (data.file("backup"), data.file("link"));
    data.ok(&["backup", text(&file)]);
    data.ok(&["backup", text(&file)]);
    std::os::unix::fs::symlink(&file, &link).unwrap();
    let (code, said) = data.fails(&["backup", text(&link)], "");
    assert!(code == 1 && said.contains("not a regular file"), "{said}");
    assert!(link.is_symlink());
}

#[test]
fn a_backup_is_verified_and_becomes_another_store() {
    let data = Data::locked();
    data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
    data.ok(&["service", "create", "web", "--secret", "db_password"]);
    data.ok(&["task", "run", "web", "--node", "w1"]);
    let (backup, key, dir) = (data.file("backup"), data.key_file(), data.file("restored"));
    assert!(data.ok(&["backup", text(&backup)]).contains("cluster      default"));
    let before = data.ok(&["secret", "inspect", "db_password"]);

    let verify = ["restore", text(&backup), "--verify"];
    assert_eq!(run(&verify, b"").status.code(), Some(3));
    write(&data.file("wrong"), format!("SWMKEY-1-{}", "A".repeat(43)).as_bytes());
    let with = |key: &std::path::Path| {
        run(&[&verify[..], &["--unlock-key-file", text(key)]].concat(), b"")
    };
    assert_eq!(with(&data.file("wrong")).status.code(), Some(3));
    assert!(out(&with(&key)).contains("opens with   the unlock key"));

    let restore =
        ["restore", text(&backup), "--keep-keys", "--unlock-key-file", text(&key), "--data-dir"];
    let restore = [&restore[..], &[text(&dir), "--cluster", "second", "--node", "m2"]].concat();
    assert!(run(&restore, b"").status.success());
    assert_eq!(run(&restore, b"").status.code(), Some(1), "it exists");
    let there = |words: &[&str]| {
        let place = ["--data-dir", text(&dir), "--unlock-key-file", text(&key)];
        let output = run(&[words, &place].concat(), b"");
        assert!(output.status.success(), "{words:?}: {}", err(&output));
        out(&output)
    };
    assert_eq!(there(&["secret", "inspect", "db_password"]).trim_end(), before);
    there(&["audit", "verify"]);
    let task = there(&["task", "ls", "-q"]);
    there(&["task", "stop", task.trim()]);

    // An altered one is damage, not a wrong key.
    let mut bytes = std::fs::read(&backup).unwrap();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    write(&backup, &bytes);
    assert_eq!(with(&key).status.code(), Some(4));

    // One that an attacker made, who has no key.
    std::fs::remove_file(&backup).unwrap();
    Data::new().ok(&["backup", text(&backup)]);
    let forged = with(&key);
    assert!(
        forged.status.code() == Some(1) && err(&forged).contains("anyone could have created it")
    );
    assert!(run(&verify, b"").status.success());
}

/// Killed once its request was in the log, before the key file followed. Finished by a command that has nothing to
/// do with it, it would lock those out who threw the new key's file away.
#[test]
fn a_change_of_the_unlock_key_is_finished_for_the_holder_of_the_new_one() {
    for (leaked, lost) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut data = if leaked { Data::locked() } else { Data::new() };
        data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
        data.ok_with(&["secret", "create", "revoked", "-"], PAYLOAD);
        let (new, key) = (data.file("new"), UnlockKey::generate().unwrap());
        write(&new, key.to_text().as_bytes());
        let nightly = data.file("nightly");
        data.ok(&["backup", text(&nightly)]);
        write(&data.file("data/unlock-key.unfinished"), b"");
        {
            let store = open_store(&data, &keyring(&data));
            let cluster = Replica::read(&store).unwrap();
            let request = match cluster.lock_record() {
                Some(old) if leaked => {
                    Request::replace_unlock_key(old.with_key(&key).unwrap().with_leak())
                }
                old => {
                    let version = old.map_or(1, |old| old.version() + 1);
                    Request::set_lock(LockRecord::locked(version, &key))
                }
            };
            let last = store.state().last;
            let mut change = Change::new();
            let command = Command::new(Time::now(), "", request).encode();
            let id = LogId::new(last.index + 1, last.era);
            change.push(id, |out| out.extend_from_slice(command.expose())).unwrap();
            change.committed(id);
            store.apply(change).unwrap();
        }
        let (code, said) = data.fails(&["node", "add", "w1"], "");
        assert!(code == 1 && said.contains("`unlock-key confirm --new-key-file"), "{said}");
        data.ok(&["secret", "rm", "revoked"]);
        let plan =
            data.run(&["plan", "leak", "--what", "node", "--at", &Time::now().to_string()], "");
        assert!(
            plan.status.code() == Some(4) && out(&plan).contains("unlock-key confirm"),
            "{plan:?}"
        );
        let seen = data.run(&["secret", "ls", "-q"], "");
        assert!(seen.status.success() && err(&seen).contains("keep the new key's file"));
        assert!(data.fails(&["backup", text(&nightly)], "").1.contains("not confirmed"));
        if lost {
            std::fs::remove_file(&new).unwrap();
            let words: &[&str] =
                if leaked { &["unlock-key", "rotate", "--leaked"] } else { &["lock"] };
            // The old key, or none, opens the store until there is one in the place of the lost key.
            let other = data.file("other");
            write(&other, b"in the way");
            data.fails(&[words, &["--to", text(&other)]].concat(), "");
            data.ok(&["secret", "ls", "-q"]);
            data.ok(&[words, &["--to", text(&new)]].concat());
        } else {
            let other = data.file("other");
            write(&other, UnlockKey::generate().unwrap().to_text().as_bytes());
            data.fails(&["unlock-key", "confirm", "--new-key-file", text(&other)], "");
            data.ok(&["unlock-key", "confirm", "--new-key-file", text(&new)]);
        }
        assert_eq!(data.fails(&["secret", "ls"], "").0, 3);
        data.use_key("new");
        data.ok(&["node", "add", "w1"]);
        assert_eq!(data.ok(&["secret", "ls", "-q"]).lines().count(), 1);
    }
}

#[test]
fn the_next_change_finishes_a_key_change_wherever_that_ended() {
    for (leaked, resealed) in [(false, false), (true, false), (true, true)] {
        let mut data = Data::locked();
        data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
        let key = UnlockKey::generate().unwrap();
        let replica = Replica::open(open_store(&data, &keyring(&data)), data.audit_file()).unwrap();
        let record = replica.view().lock_record().unwrap().with_key(&key).unwrap();
        let record = if leaked { record.with_leak() } else { record };
        replica.propose("", Request::set_lock(record)).unwrap().result.unwrap();
        if resealed {
            replica.store().rotation().run(|_| ControlFlow::Continue(())).unwrap();
        }
        drop(replica);
        data.key = Some(key.to_text().to_string());
        data.ok(&["node", "add", "w1"]);
        let status = data.status();
        assert_eq!(status["keys"]["deks"].as_array().unwrap().len(), 1, "{status}");
        assert_eq!(status["payload_keys"][0]["version"], 1 + u64::from(leaked), "{status}");
    }
}

/// `>&-`: nobody would have the key that opens the store.
#[test]
fn no_key_goes_to_an_output_that_is_closed() {
    let data = Data::new();
    let new = data.path() + "2";
    let closed = |words: &str| {
        let program = env!("CARGO_BIN_EXE_nodeseal");
        let line = format!("'{program}' {words} >&-");
        let output = std::process::Command::new("sh").args(["-c", &line]).output().unwrap();
        assert!(err(&output).contains("would be lost"), "{words}: {}", err(&output));
    };
    closed(&format!("init --autolock --data-dir '{new}'"));
    assert!(run(&["init", "--no-lock", "--data-dir", &new], b"").status.success());
    closed(&format!("lock --to - --data-dir '{}'", data.path()));
    data.ok(&["secret", "ls"]);
}

/// An unlock key, or the store's own files.
#[test]
fn a_backup_takes_the_place_of_no_other_file() {
    let data = Data::locked();
    let key = data.key_file();
    for file in [key.clone(), std::path::Path::new(&data.path()).join("keys/node.keys")] {
        let before = std::fs::read(&file).unwrap();
        let (_, said) = data.fails(&["backup", file.to_str().unwrap()], "");
        assert!(said.contains("is not a backup"), "{said}");
        assert_eq!(std::fs::read(&file).unwrap(), before);
    }
    let backup = data.path() + ".backup";
    data.ok(&["backup", &backup]);
    data.ok(&["backup", &backup]);
}

/// The command recognizes this state by the library's text.
#[test]
fn without_a_pending_key_the_advice_is_to_rotate() {
    let data = Data::locked();
    let (code, said) = data.fails(&["unlock-key", "withdraw"], "");
    assert!(code == 1 && said.contains("is pending; run `unlock-key rotate"), "{said}");
}
