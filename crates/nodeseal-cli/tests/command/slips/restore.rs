//! A restore brings back no key, unless the operator asks for that.

use super::*;

const RESTORE: &str = "restore saved --data-dir new --unlock-key-file key";

/// Returns a place with the backup `saved` of a store with a secret and a recovery key.
fn backed_up() -> Place {
    let place = Place::locked();
    place.write("payload", b"payload");
    place.ok("recovery new --to recovery");
    place.ok("recovery card --recovery-key-file recovery --to card");
    for line in ["secret create db payload", "recovery enroll card", "backup saved"] {
        place.ok(&format!("{line} --unlock-key-file key"));
    }
    place
}

fn opens(place: &Place, key: &str) -> bool {
    let listed = place
        .run(&format!("secret ls --format {{{{.Name}}}} --data-dir new --unlock-key-file {key}"));
    assert!(matches!(code(&listed), 0 | 3), "{}", text(&listed.stderr));
    listed.stdout == b"db\n"
}

#[test]
fn a_locked_backup_needs_exactly_one_choice_of_keys() {
    let place = backed_up();
    for options in [
        "",
        "--to fresh --keep-keys",
        "--to fresh --to-command cat",
        "--to-command cat --keep-keys",
    ] {
        assert_eq!(place.code(&format!("{RESTORE} {options}")), 2, "{options}");
    }
    for check in ["--info", "--verify --unlock-key-file key"] {
        place.ok(&format!("restore saved {check}"));
        assert_eq!(place.code(&format!("restore saved {check} --to fresh")), 2);
    }
    assert_eq!(place.code("restore saved --data-dir new --to fresh"), 3);
    assert!(!place.path("new").exists() && !place.path("fresh").exists());
    place.ok(&format!("{RESTORE} --keep-keys"));
    assert!(opens(&place, "key") && opens(&place, "recovery"));
}

#[test]
fn only_the_new_key_opens_the_restored_store() {
    let place = backed_up();
    let before = place.json("status --json --unlock-key-file key");
    for options in ["--to fresh", "--to-command 'cat >fresh'", "--to - >fresh"] {
        place.shell("rm -rf new fresh");
        place.ok(&format!("{RESTORE} {options}"));
        assert_eq!(place.read("fresh").len(), place.read("key").len(), "{options}");
        assert_eq!(
            ["fresh", "key", "recovery"].map(|key| opens(&place, key)),
            [true, false, false]
        );
        let on_new = |line: &str| format!("{line} --data-dir new --unlock-key-file fresh");
        let status = place.json(&on_new("status --json"));
        assert_eq!(status["duties"], serde_json::json!(["enroll-recovery-key"]), "{status}");
        assert!(status["exposed"][0].is_null(), "{status}");
        let version = |status: &Value| status["payload_keys"][0]["version"].as_u64().unwrap();
        assert!(version(&status) > version(&before), "{status}");
        // The payload is the same, so this adds no version.
        assert_eq!(place.ok(&on_new("secret rotate db payload")), "1");
        assert_eq!(place.code(&on_new("recovery enroll card")), 1);
        place.ok(&on_new("audit verify"));
    }
}

#[test]
fn a_backup_that_is_not_locked_may_get_a_key() {
    let place = Place::open();
    place.write("payload", b"payload");
    for line in ["secret create db payload", "backup saved", "restore saved --data-dir open"] {
        place.ok(line);
    }
    place.ok("secret inspect db --data-dir open");
    place.ok("restore saved --data-dir new --to fresh");
    assert!(opens(&place, "fresh"));
    assert_eq!(place.code("secret ls --data-dir new"), 3);
}

#[test]
fn no_store_is_made_under_a_key_that_was_not_saved_or_is_not_new() {
    let place = backed_up();
    let key = place.read("key");
    for options in
        ["--to key", "--to new/fresh", "--to absent/fresh", "--to-command false", "--to key"]
    {
        assert_eq!(place.code(&format!("{RESTORE} {options}")), 1, "{options}");
        assert!(!place.path("new/keys").exists(), "{options}");
    }
    assert_eq!(place.read("key"), key);
    place.ok(&format!("{RESTORE} --to fresh"));
    assert!(opens(&place, "fresh"));
}

#[test]
fn a_repetition_reuses_the_file_of_its_key() {
    let place = backed_up();
    assert_eq!(place.code(&format!("{RESTORE} --to-command false")), 1);
    // This fails the restore once it has saved the key.
    place.shell("mkdir new/audit.log");
    assert_ne!(place.code(&format!("{RESTORE} --to fresh")), 0);
    let saved = place.read("fresh");
    place.shell("rmdir new/audit.log");
    assert_ne!(place.code("init --data-dir new --unlock-key-file fresh"), 0);
    place.ok(&format!("{RESTORE} --to fresh"));
    assert!(place.read("fresh") == saved && opens(&place, "fresh"));
}
