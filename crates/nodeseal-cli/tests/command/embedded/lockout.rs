//! No command takes away the only key that the operator has, or forgets what a leak exposed.

use super::*;

impl Data {
    fn at(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    /// Passes the key in this file from now on.
    fn take_key(&mut self, name: &str) {
        self.key = Some(fs::read_to_string(self.at(name)).unwrap());
    }

    /// Enrolls a new recovery key, which is written to the file `name`.
    fn enroll(&self, name: &str) {
        let (key, card) = (self.at(name), self.at(&format!("{name}.card")));
        assert!(run(&["recovery", "new", "--to", &key], b"").status.success());
        let made = run(&["recovery", "card", "--recovery-key-file", &key, "--to", &card], b"");
        assert!(made.status.success());
        self.ok(&["recovery", "enroll", &card]);
    }

    /// Declares a leak, and changes the unlock key once more.
    fn handle_leak(&mut self) {
        self.ok(&["unlock-key", "rotate", "--leaked", "--to", &self.at("second")]);
        self.follow_leak();
    }

    /// Takes the leak's new key, and replaces it once more.
    fn follow_leak(&mut self) {
        self.take_key("second");
        self.ok(&["unlock-key", "rotate", "--to", &self.at("third")]);
        self.ok(&["unlock-key", "confirm", "--new-key-file", &self.at("third")]);
        self.take_key("third");
    }

    fn restored(&self, backup: &str, more: &[&str]) -> Self {
        let new = Self { dir: tempfile::tempdir().unwrap(), key: self.key.clone() };
        new.ok(&[&["restore", &self.at(backup), "--keep-keys"], more].concat());
        new
    }

    fn payload_key(&self) -> u64 {
        let status: Value = serde_json::from_str(&self.ok(&["status", "--json"])).unwrap();
        status["payload_keys"][0]["version"].as_u64().unwrap()
    }
}

#[test]
fn a_plan_drops_the_recovery_key_that_opened_the_store_only_for_a_new_key() {
    let mut data = Data::locked();
    data.enroll("recovery");
    let now = Time::now().to_string();
    let plan = ["plan", "leak", "--what", "recovery-key", "--at", &now, "--do"];
    assert_eq!(data.fails(&plan, "").0, 2, "it lacks --to");
    data.fails(&[&plan[..], &["--to", &data.at("recovery")]].concat(), "");
    data.take_key("recovery");
    data.ok(&[&plan[..], &["--to", &data.at("new")]].concat());
    assert_eq!(data.fails(&["secret", "ls"], "").0, 3);
    data.take_key("new");
    data.ok(&["secret", "ls"]);
}

#[test]
fn the_pending_key_does_not_withdraw_itself() {
    let mut data = Data::locked();
    data.ok(&["unlock-key", "rotate", "--to", &data.at("new")]);
    data.take_key("new");
    assert_eq!(data.fails(&["unlock-key", "withdraw"], "").0, 1);
    data.ok(&["secret", "ls"]);
}

#[test]
fn an_exposed_recovery_key_outlives_a_restore_and_takes_the_other_keys_with_it() {
    let mut data = Data::locked();
    data.enroll("recovery");
    let before = Time::now().to_string();
    let old = data.key.as_ref().unwrap().as_bytes();
    crate::support::leak_keeping_recovery(data.path().as_ref(), old, data.at("second").as_ref());
    data.follow_leak();
    let plan = data.ok(&["plan", "leak", "--what", "recovery-key", "--at", &before]);
    assert!(plan.contains("--leaked"), "{plan}");
    let again = data.fails(&["recovery", "enroll", &data.at("recovery.card")], "").1;
    assert!(again.contains("this recovery key is exposed"), "{again}");
    data.ok(&["backup", &data.at("backup")]);
    for store in [data.restored("backup", &[]), data] {
        assert!(store.ok(&["status"]).contains("exposed      the recovery key"));
        let known = store.payload_key();
        store.enroll("next");
        let status = store.ok(&["status"]);
        assert!(!status.contains("exposed   ") && status.contains("once more"), "{status}");
        assert_eq!(store.payload_key(), known + 1);
    }
}

#[test]
fn a_store_that_is_restored_under_another_name_can_handle_a_leak() {
    let data = Data::locked();
    data.ok(&["backup", &data.at("backup")]);
    let mut new = data.restored("backup", &["--node", "m7"]);
    new.handle_leak();
    assert_eq!(new.payload_key(), 2);
}
