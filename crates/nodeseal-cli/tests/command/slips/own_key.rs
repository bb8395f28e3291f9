//! No key of a store becomes one of its secrets.

use super::*;

#[test]
fn a_payload_that_opens_the_store_is_refused_whatever_has_opened_it() {
    const KEY: &str = "--unlock-key-file key";
    const PHRASE: &str = "--passphrase-file phrase";
    let place = Place::locked();
    place.write("phrase", b"a long phrase\n");
    place.ok("init --data-dir other --unlock-key-file foreign");
    place.ok("recovery new --to recovery");
    place.ok("recovery card --recovery-key-file recovery --to card");
    for line in [
        "recovery enroll card",
        "unlock-method add passphrase <phrase",
        "unlock-key rotate --to pending",
        "secret create db foreign",
    ] {
        place.ok(&format!("{line} {KEY}"));
    }
    let [key, foreign] = ["key", "foreign"].map(|name| place.read(name));
    place.write("several", &[&foreign[..], &key, &foreign].concat());
    place.write("comment", &[b"# KEY=", &key[..], b"other=1"].concat());
    place.write("long", &[&vec![b'\n'; 100_000][..], &key, &[0xff; 1000]].concat());
    let before = place.json(&format!("secret inspect db {KEY}"));
    let by_key =
        ["key", "- <key", "pending", "recovery", "several", "comment", "long"].map(|it| (it, KEY));
    let others = [("key", "--unlock-key-file recovery"), ("key", PHRASE), ("phrase", PHRASE)];
    for (payload, with) in by_key.into_iter().chain(others) {
        for command in ["create new", "rotate db"] {
            let line = format!("secret {command} {payload} {with}");
            assert_eq!(place.code(&line), 2, "{line}");
        }
    }
    assert_eq!(place.json(&format!("secret inspect db {KEY}")), before);
    assert_eq!(place.ok(&format!("secret ls --format {{{{.Name}}}} {KEY}")), "db");
    place.ok(&format!("secret create other foreign {PHRASE}"));
}
