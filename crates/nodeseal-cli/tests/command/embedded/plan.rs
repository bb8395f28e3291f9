//! Plans for leaks: their extent, and the steps that end them.

use nodeseal::audit::Sink;
use nodeseal::audit_file::FileSink;

use super::leak::{audit_key, keyring};
use super::*;

impl Data {
    /// Returns the plan for a leak of `what` at a time, and the exit code.
    fn plan(&self, what: &str, at: &str, more: &[&str]) -> (i32, Value) {
        let words = [&["plan", "leak", "--what", what, "--at", at, "--json"], more].concat();
        let done = self.run(&words, "");
        let plan = serde_json::from_slice(&done.stdout);
        (done.status.code().unwrap(), plan.unwrap_or_else(|_| Value::String(err(&done))))
    }
}

fn now() -> String {
    Time::now().to_string()
}

fn does(plan: &Value, command: &str) -> bool {
    plan["commands"].as_array().unwrap().iter().any(|one| one.as_str().unwrap().contains(command))
}

#[test]
fn a_leaked_unlock_key_opens_what_was_there_until_it_is_replaced() {
    let mut data = Data::locked();
    data.ok_with(&["secret", "create", "db", "-"], PAYLOAD);
    let at = now();
    data.ok_with(&["secret", "create", "api", "-"], PAYLOAD);
    let (code, plan) = data.plan("unlock-key", &at, &[]);
    assert_eq!((code, &plan["secrets"]), (0, &serde_json::json!({"api": [1], "db": [1]})));
    assert!(does(&plan, "unlock-key rotate --leaked"));

    let new = data.dir.path().join("new-key");
    let (code, plan) = data.plan("unlock-key", &at, &["--do", "--to", new.to_str().unwrap()]);
    assert!(code == 0 && !does(&plan, "--leaked"), "{plan}");
    assert!(does(&plan, "secret rotate db"), "people have to choose the payloads");
    data.key = Some(fs::read_to_string(new).unwrap());
    // Later secrets are not exposed, and replaced ones need no further action.
    data.ok_with(&["secret", "create", "late", "-"], PAYLOAD);
    data.ok_with(&["secret", "rotate", "db", "-"], "another");
    let (code, plan) = data.plan("unlock-key", &at, &[]);
    assert_eq!((code, &plan["secrets"]), (0, &serde_json::json!({"api": [1], "db": [1]})));
    assert!(plan["opens"].as_str().unwrap().contains("when it was replaced"));
    assert!(
        does(&plan, "secret rotate api") && !does(&plan, "rotate db") && !does(&plan, "--leaked")
    );
    // The next key has not leaked.
    let (_, plan) = data.plan("unlock-key", &now(), &[]);
    assert!(does(&plan, "--leaked"), "{plan}");
}

#[test]
fn a_leaked_recovery_key_is_not_ended_by_dropping_it() {
    let data = Data::locked();
    let [key, card] = ["recovery", "card"].map(|name| data.dir.path().join(name));
    let [key, card] = [key.to_str().unwrap(), card.to_str().unwrap()];
    assert!(run(&["recovery", "new", "--to", key], b"").status.success());
    let made = run(&["recovery", "card", "--recovery-key-file", key, "--to", card], b"");
    assert!(made.status.success());
    data.ok(&["recovery", "enroll", card]);
    let at = now();
    for what in ["recovery-key", "unlock-key", "node"] {
        let (_, plan) = data.plan(what, &at, &[]);
        assert!(!does(&plan, "recovery drop") && does(&plan, "--leaked"), "{plan}");
    }
    data.ok(&["recovery", "drop"]);
    let (_, plan) = data.plan("recovery-key", &at, &[]);
    assert!(!does(&plan, "recovery drop") && does(&plan, "--leaked"), "{plan}");
}

#[test]
fn a_stolen_disk_opens_nothing_unless_the_store_was_not_locked() {
    let data = Data::locked();
    data.ok_with(&["secret", "create", "db", "-"], PAYLOAD);
    for what in ["disk", "key-file", "backup"] {
        let (code, plan) = data.plan(what, &now(), &[]);
        assert_eq!(
            (code, &plan["secrets"], &plan["commands"]),
            (0, &serde_json::json!({}), &serde_json::json!([]))
        );
        assert!(plan["opens"].as_str().unwrap().contains("with the unlock key of that time"));
    }
    let mut data = Data::new();
    data.ok_with(&["secret", "create", "db", "-"], PAYLOAD);
    let at = now();
    let (_, plan) = data.plan("disk", &at, &[]);
    assert!(does(&plan, "nodeseal lock") && plan["secrets"]["db"] == serde_json::json!([1]));
    let key = data.dir.path().join("key");
    data.ok(&["lock", "--to", key.to_str().unwrap()]);
    data.key = Some(fs::read_to_string(key).unwrap());
    let (_, plan) = data.plan("disk", &at, &[]);
    assert!(!does(&plan, "lock --to") && does(&plan, "secret rotate db"), "{plan}");
}

#[test]
fn a_worker_knew_what_its_tasks_were_given() {
    let data = Data::locked();
    data.ok_with(&["secret", "create", "db", "-"], PAYLOAD);
    data.ok_with(&["secret", "create", "other", "-"], PAYLOAD);
    data.ok(&["node", "add", "w1"]);
    data.ok(&["service", "create", "web", "--secret", "db"]);
    data.ok(&["task", "run", "web", "--node", "w1"]);
    let (code, plan) = data.plan("node", &now(), &["--node", "w1"]);
    assert_eq!((code, &plan["secrets"]), (0, &serde_json::json!({"db": [1]})));
    assert!(does(&plan, "node rm w1") && does(&plan, "secret rotate db"));
    assert_eq!(data.plan("node", &now(), &["--node", "w2"]).0, 1);
    // The first two steps remove the node.
    for command in &plan["commands"].as_array().unwrap()[..2] {
        data.ok(&command.as_str().unwrap().split(' ').skip(1).collect::<Vec<_>>());
    }
    assert!(!data.ok(&["node", "ls"]).contains("w1"));
    assert_eq!(data.plan("disk", &now(), &["--node", "w1"]).0, 1);
}

#[test]
fn a_worker_still_has_what_only_a_deleted_audit_file_says_it_was_given() {
    let data = Data::new();
    data.ok_with(&["secret", "create", "db", "-"], PAYLOAD);
    data.ok(&["node", "add", "w1"]);
    data.ok(&["service", "create", "web", "--secret", "db"]);
    data.ok(&["task", "run", "web", "--node", "w1"]);
    let keys = keyring(&data);
    let sink = FileSink::open(data.audit_file(), &audit_key(&keys), None).unwrap().rotate_at(1);
    sink.record(&Event::new(Action::PayloadOpened, Time::now())).unwrap();
    drop((sink, keys));
    fs::remove_file(data.audit_file().with_extension("log.1")).unwrap();
    let (code, plan) = data.plan("node", &now(), &["--node", "w1"]);
    assert!(code == 4 && does(&plan, "secret rotate db"), "{plan}");
}

#[test]
fn a_removed_secret_that_only_a_deleted_audit_file_created_is_named() {
    let data = Data::locked();
    data.ok_with(&["secret", "create", "db", "-"], PAYLOAD);
    let keys = keyring(&data);
    let sink = FileSink::open(data.audit_file(), &audit_key(&keys), None).unwrap().rotate_at(1);
    sink.record(&Event::new(Action::PayloadOpened, Time::now())).unwrap();
    drop((sink, keys));
    fs::remove_file(data.audit_file().with_extension("log.1")).unwrap();
    let at = now();
    data.ok_with(&["secret", "rotate", "db", "-"], "another");
    data.ok(&["secret", "prune", "db"]);
    let (_, plan) = data.plan("unlock-key", &at, &[]);
    assert_eq!(plan["secrets"], serde_json::json!({"db": [1, 2]}));
    data.ok(&["secret", "rm", "db"]);
    let (code, plan) = data.plan("unlock-key", &at, &[]);
    assert!(code == 4 && plan["unseen"].to_string().contains("secret db,"), "{plan}");
}

#[test]
fn a_plan_without_steps_says_that_it_changed_nothing() {
    let data = Data::locked();
    let done = data.run(&["plan", "leak", "--what", "disk", "--at", &now(), "--do"], "");
    assert!(done.status.success() && err(&done).contains("nothing was changed"), "{done:?}");
}

#[test]
fn what_cannot_be_seen_is_said_and_is_no_success() {
    let data = Data::locked();
    let at = now();
    assert_eq!(data.plan("node", "2026-02-30T00:00:00Z", &[]).0, 2);
    for (at, why) in
        [("2099-01-01T00:00:00Z", "future"), ("1999-01-01T00:00:00+01:00", "first record")]
    {
        let (code, said) = data.plan("node", at, &[]);
        assert!(code == 1 && said.as_str().unwrap().contains(why), "{said}");
    }
    assert_eq!(data.plan("recovery-key", &at, &[]).0, 1);
    // A failed unlock that no command has noted yet.
    let wrong = data.dir.path().join("wrong");
    write(&wrong, nodeseal::UnlockKey::generate().unwrap().to_text().as_bytes());
    let path = data.path();
    let args = ["status", "--data-dir", &path, "--unlock-key-file", wrong.to_str().unwrap()];
    assert_eq!(run(&args, b"").status.code(), Some(3));
    let (code, plan) = data.plan("disk", &at, &[]);
    assert_eq!(code, 4);
    assert!(plan["unseen"][0].as_str().unwrap().contains("failed unlocks"));
}

#[test]
fn a_plan_believes_no_line_that_was_not_verified() {
    let data = Data::locked();
    data.ok_with(&["secret", "create", "db", "-"], PAYLOAD);
    let at = now();
    let forged =
        || format!("{{\"time\":\"{}\",\"action\":\"lock.change\",\"detail\":\"locked\"}}\n", now());
    let planted = data.audit_file().with_extension("log.99");
    write(&planted, forged().as_bytes());
    let (code, plan) = data.plan("node", &at, &[]);
    assert!(code == 0 && does(&plan, "--leaked --to"), "{plan}");

    fs::remove_file(planted).unwrap();
    write(&data.audit_file(), b"junk\n");
    data.ok(&["audit", "restart"]);
    for what in ["node", "unlock-key", "disk"] {
        let (code, plan) = data.plan(what, &at, &[]);
        assert!(code == 4 && does(&plan, "--leaked --to") && does(&plan, "rotate db"), "{plan}");
    }
}

#[test]
fn an_ordinary_lock_does_not_end_the_compromise_of_a_node() {
    let mut data = Data::new();
    let at = now();
    for (words, file) in
        [(&["lock"][..], "first"), (&["unlock-key", "rotate", "--leaked"], "second")]
    {
        let (_, plan) = data.plan("node", &at, &[]);
        assert!(does(&plan, &format!("{} --to", words.join(" "))), "{plan}");
        assert!(does(&plan, "--leaked"), "{plan}");
        let file = data.dir.path().join(file);
        data.ok(&[words, &["--to", file.to_str().unwrap()]].concat());
        data.key = Some(fs::read_to_string(file).unwrap());
    }
    let (_, plan) = data.plan("node", &at, &[]);
    assert!(!does(&plan, "--leaked") && plan["opens"].to_string().contains("later --at"), "{plan}");
}

#[test]
fn a_restored_store_does_not_forget_the_key_that_it_inherited() {
    let old = Data::locked();
    let [backup, new] = ["backup", "new"].map(|name| old.dir.path().join(name));
    old.ok(&["backup", backup.to_str().unwrap()]);
    let data = Data { dir: tempfile::tempdir().unwrap(), key: old.key.clone() };
    data.ok(&["restore", backup.to_str().unwrap(), "--keep-keys"]);
    data.ok(&["unlock-key", "rotate", "--to", new.to_str().unwrap()]);
    data.ok(&["unlock-key", "withdraw"]);
    let (code, plan) = data.plan("unlock-key", &now(), &[]);
    assert!(code == 4 && does(&plan, "--leaked --to"), "{plan}");
}

#[test]
fn a_removed_secret_leaks_with_the_log_until_the_keys_change() {
    for (data, what) in [(Data::new(), "disk"), (Data::locked(), "node")] {
        data.ok_with(&["secret", "create", "gone", "-"], PAYLOAD);
        data.ok(&["secret", "rm", "gone"]);
        assert_eq!(data.plan(what, &now(), &[]).1["secrets"], serde_json::json!({"gone": [1]}));
        assert_eq!(data.plan("backup", &now(), &[]).1["secrets"], serde_json::json!({}));
    }
}

#[test]
fn a_disk_that_was_copied_during_the_first_lock_counts_as_unlocked() {
    let mut data = Data::new();
    data.ok_with(&["secret", "create", "db", "-"], PAYLOAD);
    let key = data.dir.path().join("key");
    data.ok(&["lock", "--to", key.to_str().unwrap()]);
    data.key = Some(fs::read_to_string(key).unwrap());
    // The key file is written after this line.
    let lines = fs::read_to_string(data.audit_file()).unwrap();
    let line = lines.lines().find(|line| line.contains("lock.change")).unwrap();
    let line: Value = serde_json::from_str(line).unwrap();
    assert!(does(&data.plan("disk", line["time"].as_str().unwrap(), &[]).1, "secret rotate db"));
    assert!(!does(&data.plan("disk", &now(), &[]).1, "secret rotate db"));
}

#[test]
fn services_that_still_use_a_leaked_version_are_named() {
    let data = Data::locked();
    data.ok_with(&["secret", "create", "db", "-"], PAYLOAD);
    data.ok(&["node", "add", "w1"]);
    data.ok(&["service", "create", "web", "--secret", "db"]);
    data.ok(&["service", "create", "old", "--secret", "source=db,version=1"]);
    data.ok(&["task", "run", "web", "--node", "w1"]);
    data.ok_with(&["secret", "rotate", "db", "-"], "another");
    let (_, plan) = data.plan("node", &now(), &["--node", "w1"]);
    assert!(does(&plan, "task refresh --service web"), "{plan}");
    assert!(
        does(&plan, "service update old --secret-rm db") && !does(&plan, "update web"),
        "{plan}"
    );
}
