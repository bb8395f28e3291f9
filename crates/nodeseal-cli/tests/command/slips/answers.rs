//! The command says what it has chosen, what looks like a slip, and what would work. Its JSON says as much as its text.

use super::*;

fn with_versions(count: u8) -> Place {
    let place = Place::open();
    for n in 1..=count {
        place.write("payload", &[n]);
        place.ok(if n == 1 { "secret create db payload" } else { "secret rotate db payload" });
    }
    place
}

fn refusal(place: &Place, line: &str) -> String {
    let output = place.run(line);
    assert_ne!(code(&output), 0, "{line}");
    text(&output.stderr).to_string()
}

#[test]
fn the_operator_chooses_among_versions() {
    for (versions, line, printed) in [
        (2, "secret rollback db", Some("1")),
        (3, "secret rollback db", None),
        (3, "secret rollback db --to 2", Some("2")),
        (3, "secret prune db --keep-version 1", Some("db 2")),
        (3, "secret prune db --keep-version 4", None),
        (3, "secret prune db", Some("db 1\ndb 2")),
    ] {
        let place = with_versions(versions);
        let before = place.json("secret inspect db");
        match printed {
            Some(printed) => assert_eq!(place.ok(line), printed),
            None => assert_eq!(
                (place.code(line), place.json("secret inspect db")),
                (1, before),
                "{line}"
            ),
        }
    }
}

#[test]
fn a_count_of_versions_to_keep_is_no_option_and_prunes_nothing() {
    let place = with_versions(4);
    let before = place.json("secret inspect db");
    for line in ["secret prune db --keep 2", "secret prune db --keep=0"] {
        let output = place.run(line);
        assert_eq!(code(&output), 2, "{line}");
        assert!(text(&output.stderr).contains("--keep-version"), "{line}");
    }
    assert_eq!(place.json("secret inspect db"), before);
}

#[test]
fn a_rollback_does_not_return_to_a_rejected_version_that_a_task_has_kept() {
    let place = with_versions(2);
    place.write("payload", b"third");
    for line in [
        "service create web --secret db",
        "task run web --node w1",
        "secret rollback db",
        "secret rotate db payload",
        "secret prune db",
    ] {
        place.ok(line);
    }
    assert_eq!(place.ok("secret versions db --quiet"), "2\n3");
    assert_eq!(place.code("secret rollback db"), 1);
}

#[test]
fn a_rollback_to_before_a_leak_is_reported() {
    let place = with_versions(1);
    place.ok("lock --to first");
    place.ok("unlock-key rotate --leaked --to key --unlock-key-file first");
    for payload in ["first", "data/audit.log.end"] {
        place.ok(&format!("secret rotate db {payload} --unlock-key-file key"));
    }
    let messages =
        |to| place.messages(&format!("secret rollback db --to {to} --unlock-key-file key"));
    assert_eq!(messages(2) + 1, messages(1));
}

#[test]
fn a_blank_payload_is_refused() {
    let place = with_versions(1);
    let blank: [&[u8]; 5] =
        [b"\n", b" \t\r\n", b"\xef\xbb\xbf\r\n", b"\xff\xfe\r\0\n\0", b"\xc2\xa0"];
    for (n, payload) in blank.into_iter().chain([&b" x\n"[..], b"\xff", b"\0"]).enumerate() {
        place.write("payload", payload);
        for line in [&format!("secret create s{n} payload"), "secret rotate db payload"] {
            assert_eq!(place.code(line), i32::from(n < blank.len()), "{payload:?}");
        }
    }
    assert_eq!(place.ok("secret versions db --format '{{.Size}}'"), "1\n3\n1\n1");
}

#[test]
fn an_option_that_is_ignored_or_withdraws_a_secret_is_reported() {
    let place = with_versions(1);
    place.ok("node add w1 --label zone=a");
    for (line, messages) in [
        ("service create web --label a=1 --label b=1 --secret db", 0),
        ("task run web --node w1", 0),
        ("service update web --label-rm a", 0),
        ("service update web", 1),
        ("service update web --label-add c=1 --label-rm c", 1),
        ("node add w2 --label a=1 --label a=2", 1),
        ("node add w3 --label a=1,b=2", 1),
        ("node add w4 --label a=", 1),
        ("service create two --secret src=other,source=db", 1),
        ("secret update db --node-selector zone=a", 0),
        ("secret update db --any-node --node-selector zone=typo", 1),
        ("node update w1 --label-add zone=typo", 0),
        ("node update w1 --label-rm zone", 1),
    ] {
        assert_eq!(place.messages(line), messages, "{line}");
    }
}

#[test]
fn a_mistyped_revocation_fails_and_a_repeated_one_succeeds() {
    let place = with_versions(1);
    place.ok("service create web --label tier=db --secret db");
    let before = place.json("service inspect web");
    for (line, code) in [
        ("service update web --label-rm tier --secret-rm no-such", 1),
        ("service update web --secret-rm db --label-rm tier=db", 2),
        ("secret update db --label-rm tier=db", 2),
        ("service update web --secret-rm db --label-rm teir", 1),
        ("service update web --label-rm tier --label-rm teir", 1),
        ("secret update db --label-rm teir", 1),
        ("node update node --label-rm teir", 1),
    ] {
        assert_eq!(
            (place.code(line), place.json("service inspect web")),
            (code, before.clone()),
            "{line}"
        );
    }
    place.ok("service update web --secret-rm db --label-rm tier");
    place.ok("service update web --secret-rm db");
}

#[test]
fn json_has_what_the_text_has_under_the_same_name() {
    let place = Place::locked();
    place.ok("recovery new --to recovery");
    place.ok("recovery card --recovery-key-file recovery --to card");
    place.ok("recovery enroll card --unlock-key-file key");
    let (data, new) = (place.path("data"), place.path("new"));
    crate::support::leak_keeping_recovery(&data, &place.read("key"), &new);
    let status = "status --unlock-key-file new";
    let (text, json) = (place.ok(status), place.json(&format!("{status} --json")));
    let lines =
        |name| Vec::from_iter(text.lines().filter_map(|it| it.strip_prefix(name)).map(str::trim));
    for name in ["due", "exposed"] {
        assert!(!lines(name).is_empty());
        assert_eq!(json[name], Value::from(lines(name)));
    }
    assert_eq!(json["protection"], lines("protection")[0]);
    assert_eq!(json["memory"]["reasons"], Value::from(&lines("memory")[1..]));
    for (place, is_locked) in [(place, true), (Place::open(), false)] {
        assert_eq!(place.json("keys inspect data/keys/node.keys --json")["locked"], is_locked);
    }
}

#[test]
fn each_spelling_of_json_leads_to_the_other() {
    let place = Place::open();
    assert!(refusal(&place, "secret ls --json").contains("--format json"));
    assert!(refusal(&place, "status --format json").contains("--json"));
}

#[test]
fn a_leak_before_the_store_existed_is_refused_with_a_time_that_works() {
    let (place, plan) = (Place::locked(), "plan leak --what unlock-key --unlock-key-file key --at");
    let said = refusal(&place, &format!("{plan} 2026-01-31T12:00:00Z"));
    let time = said.split_whitespace().find_map(|it| it.parse::<nodeseal::time::Time>().ok());
    place.ok(&format!("{plan} {}", time.unwrap()));
}

#[cfg(target_os = "linux")]
#[test]
fn a_shared_directory_gets_the_same_advice_whatever_its_mode() {
    let place = Place::open();
    place.ok("node add w1");
    let said = ["chmod 1777 .", "touch other; chmod 755 .", "chmod 700 ."].map(|step| {
        place.shell(&format!("mkdir -p shared; cd shared; {step}"));
        refusal(&place, "deliver --node w1 --in-place --allow-disk --dir shared")
    });
    assert_eq!(said[..2], said[1..]);
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs root"]
fn an_owner_that_cannot_be_set_is_refused_with_a_grant_that_works() {
    let place = with_versions(1);
    place.ok("service create web --secret source=db,uid=4242");
    place.ok("task run web --node w1");
    let line = "deliver --node w1 --in-place --allow-disk --dir out";
    let deliver = || place.under("setpriv --bounding-set -chown", line);
    let said = text(&deliver().stderr).to_string();
    let cure = said.split('`').nth(1).unwrap();
    place.ok(&cure.replace("SERVICE", "web").replace("SECRET", "db"));
    assert_eq!(code(&deliver()), 0);
}
