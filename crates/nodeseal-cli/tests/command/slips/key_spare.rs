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

#[test]
fn every_refusal_of_a_key_file_names_the_intact_spare() {
    let place = Place::with("init --cluster prod --unlock-key-file key");
    place.ok("init --cluster prod --data-dir namesake --unlock-key-file other");
    place.ok("init --cluster test --data-dir open");
    let releases = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/releases");
    place.shell(&format!("mkdir old; tar -C old -xJf {releases}/ad94381/keys/files.tar.xz"));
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
