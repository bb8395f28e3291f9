//! The audit file shows each use of the recovery key.

use nodeseal::time::Time;

use super::*;

fn uses(place: &Place, dir: &str) -> usize {
    let lines = text(&place.read(&format!("{dir}/audit.log")));
    let events = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let unlocks = events.filter(|event| event["action"] == "unlock");
    unlocks.filter(|event| event["detail"].as_str().unwrap().starts_with("recovery key")).count()
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test's own files")]
fn changing_reading_and_restoring_with_the_recovery_key_are_recorded() {
    let place = Place::locked();
    place.ok("recovery new --to rk");
    place.ok("recovery card --recovery-key-file rk --to card");
    place.ok("recovery enroll card --unlock-key-file key");
    assert_eq!(uses(&place, "data"), 0);
    place.ok("unlock-key rotate --to new.key --unlock-key-file rk");
    assert_eq!(uses(&place, "data"), 1);

    // The plan's exit code shows that the notes do not count as failed unlocks.
    let plan = format!("plan leak --what disk --at {}", Time::now());
    let verify = "store verify --dir data/log --keys data/keys --name cluster";
    for line in ["backup saved", verify, &plan] {
        place.ok(&format!("{line} --unlock-key-file rk"));
    }
    place.ok("node add w1 --unlock-key-file key");
    place.ok("audit verify --unlock-key-file key");
    assert_eq!(uses(&place, "data"), 4);

    // The key has opened the key file, although the command fails.
    fs::rename(place.path("data/log"), place.path("aside")).unwrap();
    assert_eq!(place.code("node add w2 --unlock-key-file rk"), 4);
    fs::rename(place.path("aside"), place.path("data/log")).unwrap();
    place.ok("node add w2 --unlock-key-file key");
    assert_eq!(uses(&place, "data"), 5);

    for (key, expected) in [("rk", 1), ("key", 0)] {
        place.ok(&format!(
            "restore saved --data-dir by-{key} --to new-{key} --unlock-key-file {key}"
        ));
        assert_eq!(uses(&place, &format!("by-{key}")), expected);
    }
}
