//! Opens what release 964e6d2f stored. `tests/data/964e6d2f/README.md` describes the fixture.

use std::fs;

use nodeseal_provider_testing::release::{check, unpack};

use crate::hsm::{PIN, with_softhsm};

#[test]
#[ignore = "needs SoftHSM"]
fn slots_open_and_follow_the_newest_key() {
    with_softhsm("release::slots_open_and_follow_the_newest_key", |hsm| {
        // The release's token takes the place of the empty one, before the module is loaded.
        let tokens = hsm.tokens();
        fs::remove_dir_all(&tokens).unwrap();
        let dir = tokens.parent().unwrap();
        unpack(dir);
        check(dir, "new", &hsm.provider(), false);
        check(dir, "old", &hsm.provider(), true);
        // A key of today counts as newer than those of the release.
        hsm.on("t", PIN).generate_key().unwrap();
        check(dir, "new", &hsm.provider(), true);
    });
}
