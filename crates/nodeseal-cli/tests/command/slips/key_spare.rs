//! The key file's spare is named when it can help, and when it is damaged.

use super::*;

const READERS: [&str; 4] = [
    "status --unlock-key-file key",
    "store verify --dir data/log --keys data/keys --name cluster --unlock-key-file key",
    "keys inspect data/keys/node.keys",
    "upgrade --unlock-key-file key",
];

fn warns_of_spare(place: &Place, line: &str) -> bool {
    text(&place.run(line).stderr).contains("data/keys/node.keys.spare")
}

#[test]
fn every_reader_reports_a_damaged_spare() {
    let place = Place::locked();
    assert!(!READERS.iter().any(|line| warns_of_spare(&place, line)));
    place.flip("data/keys/node.keys.spare", 500, 0);
    for line in READERS {
        assert!(warns_of_spare(&place, line) && place.code(line) == 0, "{line}");
    }
}

/// Release 0.1.1 added this JSON key.
#[test]
fn inspect_gives_the_path_of_an_intact_spare_or_null() {
    let (place, path) = (Place::locked(), "data/keys/node.keys.spare");
    let spare = || {
        let printed = place.run("keys inspect data/keys/node.keys --json").stdout;
        serde_json::from_slice::<Value>(&printed).unwrap().get("spare").cloned()
    };
    assert_eq!(spare(), Some(path.into()));
    place.flip(path, 500, 0);
    assert_eq!(spare(), Some(Value::Null));
}

#[test]
fn every_refusal_of_a_key_file_names_the_intact_spare() {
    let place = Place::with("init --cluster prod --unlock-key-file key");
    place.ok("init --cluster prod --data-dir namesake --unlock-key-file other");
    place.ok("init --no-lock --cluster test --data-dir open");
    let releases = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/releases");
    place.shell(&format!("mkdir old; tar -C old -xJf '{releases}'/ad94381/keys/files.tar.xz"));
    for wrong in ["namesake/keys", "open/keys", "old/locked"] {
        place.shell(&format!("cp {wrong}/node.keys data/keys"));
        for line in READERS {
            assert!(warns_of_spare(&place, line), "{wrong}: {line}");
        }
        place.shell("mv data/keys/node.keys away");
        place.ok("keys restore --dir data/keys");
        place.ok(READERS[0]);
    }
    place.flip("data/keys/node.keys", 500, 0);
    assert!(warns_of_spare(&place, READERS[2]));
}

#[test]
#[ignore = "needs strace"]
fn read_errors_do_not_cost_a_newer_spare() {
    nodeseal_testkit::needs::program("strace");
    let (place, spare) = (Place::locked(), "data/keys/node.keys.spare");
    place.shell("cp data/keys/node.keys older");
    place.ok("unlock-key rotate --leaked --to new --unlock-key-file key");
    place.shell("cp older data/keys/node.keys");
    let newer = place.read(spare);
    for n in 1..=16 {
        for when in [format!("{n}..{}", n + 2), format!("{n}+")] {
            let fault = format!("error=EIO:when={when}");
            let output = place.unreadable(spare, &fault, "node add w1 --unlock-key-file key");
            assert!(n > 1 || text(&output.stderr).contains("os error 5"), "{fault} was not met");
            assert!(!output.status.success() && place.read(spare) == newer, "{fault}");
        }
    }
}
