//! `status` leads an operator through a leak, and shows how the keys are kept in memory.

use serde_json::json;

use super::*;

#[test]
fn the_duties_after_a_leak_end_with_only_new_keys() {
    let place = Place::locked();
    for name in ["old", "new"] {
        place.ok(&format!("recovery new --to {name}"));
        place.ok(&format!("recovery card --recovery-key-file {name} --to {name}.card"));
    }
    place.ok("recovery enroll old.card --unlock-key-file key");
    place.ok("unlock-key rotate --leaked --to second --unlock-key-file key");
    let duties =
        |key: &str| place.json(&format!("status --json --unlock-key-file {key}"))["duties"].take();
    for (duty, line, key) in [
        ("change-unlock-key", "unlock-key rotate --to third", "second"),
        ("confirm-unlock-key", "unlock-key confirm --new-key-file third", "second"),
        ("enroll-recovery-key", "recovery enroll new.card", "third"),
    ] {
        assert_eq!(duties(key)[0], duty);
        place.ok(&format!("{line} --unlock-key-file {key}"));
    }
    assert_eq!(duties("third"), json!([]));
    let code = |key| place.code(&format!("secret ls --unlock-key-file {key}"));
    assert_eq!(["key", "second", "old", "third", "new"].map(code), [3, 3, 3, 0, 0]);
}

#[test]
fn a_required_protection_fails_exactly_if_status_shows_it_refused() {
    let place = Place::open();
    // Root may lock memory beyond the limit.
    for limit in ["", "ulimit -l 0;"] {
        let run = |line: &str, required: &str| {
            let mut command = Command::new("sh");
            let line = format!("{limit} exec \"$0\" {line} --data-dir data");
            command.args(["-c", &line, env!("CARGO_BIN_EXE_nodeseal")]).current_dir(&place.0);
            command.env_remove("NODESEAL_UNLOCK_KEY_FILE");
            command.env("NODESEAL_REQUIRE_PROTECTED_MEMORY", required).output().unwrap()
        };
        let status: Value = serde_json::from_slice(&run("status --json", "0").stdout).unwrap();
        let is_protected = status["memory"]["refused"] == json!([]);
        assert!(!is_protected || status["memory"]["locked"].as_u64().unwrap() > 0);
        assert_eq!(code(&run("secret ls", "1")), i32::from(!is_protected), "{limit}");
    }
}

#[test]
fn an_audit_file_that_cannot_be_written_gets_a_revocation_later() {
    let place = Place::locked();
    place.write("one", b"one");
    place.ok("secret create db one --unlock-key-file key");
    // Opening replaces the end mark through this name.
    let in_the_way = place.path("data/audit.log.end.tmp");
    fs::create_dir(&in_the_way).unwrap();
    assert_ne!(place.code("node add w1 --unlock-key-file key"), 0);
    place.ok("secret rm db --unlock-key-file key");
    fs::remove_dir(&in_the_way).unwrap();
    place.ok("node add w1 --unlock-key-file key");
    assert_eq!(text(&place.read("data/audit.log")).matches("secret.remove").count(), 1);
}

#[test]
fn a_corrupted_audit_file_blocks_neither_a_revocation_nor_a_leak() {
    let place = Place::locked();
    place.write("one", b"one");
    place.ok("secret create db one --unlock-key-file key");
    place.write("data/audit.log", b"junk\n");
    assert_eq!(place.code("node add w1 --unlock-key-file key"), 4);
    place.ok("secret rm db --unlock-key-file key");
    place.ok("unlock-key rotate --leaked --to second --unlock-key-file key");
    assert_eq!(place.code("secret ls --unlock-key-file key"), 3);
    place.ok("audit restart --unlock-key-file second");
    assert_eq!(place.ok("secret ls -q --unlock-key-file second"), "");
    assert!(text(&place.read("data/audit.log")).contains("secret.remove"));
}

#[test]
fn a_corrupted_audit_file_neither_keeps_a_recovery_key_nor_hides_its_use() {
    let place = Place::locked();
    place.ok("recovery new --to rk");
    place.ok("recovery card --recovery-key-file rk --to card");
    place.ok("recovery enroll card --unlock-key-file key");
    place.write("data/audit.log", b"junk\n");
    place.ok("unlock-key rotate --leaked --to second --unlock-key-file rk");
    place.ok("recovery drop --unlock-key-file second");
    assert_eq!(place.code("secret ls --unlock-key-file rk"), 3);
    place.ok("audit restart --unlock-key-file second");
    let lines = text(&place.read("data/audit.log"));
    assert_eq!(lines.matches(r#""action":"unlock""#).count(), 1, "{lines}");
}

#[test]
fn status_asks_for_a_recovery_key_that_was_dropped_until_the_operator_declines() {
    let place = Place::locked();
    let asks = |key: &str| {
        place
            .ok(&format!("status --json --unlock-key-file {key}"))
            .contains("\"enroll-recovery-key\"")
    };
    let enroll = |name: &str| {
        place.ok(&format!("recovery new --to {name}"));
        place.ok(&format!("recovery card --recovery-key-file {name} --to {name}.card"));
        place.ok(&format!("recovery enroll {name}.card --unlock-key-file key"));
    };
    enroll("a");
    assert_eq!(place.code("recovery decline --unlock-key-file key"), 1);
    place.ok("recovery drop --unlock-key-file key");
    // A replacement fails, because the operator takes the old card.
    assert_eq!(place.code("recovery enroll a.card --unlock-key-file key"), 1);
    assert!(asks("key"));
    for _ in 0..2 {
        place.ok("recovery decline --unlock-key-file key");
        assert!(!asks("key"));
    }
    enroll("c");
    assert!(!asks("key"));
    place.ok("unlock-key rotate --leaked --to second --unlock-key-file key");
    place.ok("recovery drop --unlock-key-file second");
    place.ok("recovery drop --unlock-key-file second");
    assert!(asks("second"));
    place.ok("recovery decline --unlock-key-file second");
    assert!(!asks("second"));
}

#[test]
fn a_rotation_of_the_payload_key_leaves_no_duty() {
    let place = Place::locked();
    place.write("payload", b"payload");
    place.ok("secret create a payload --unlock-key-file key");
    place.ok("payload-key rotate --unlock-key-file key");
    assert_eq!(place.json("status --json --unlock-key-file key")["duties"], serde_json::json!([]));
}
