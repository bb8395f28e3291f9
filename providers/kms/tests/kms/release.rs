//! Opens what release 964e6d2f stored. `tests/data/964e6d2f/README.md` describes the fixture.

use std::fs;

use nodeseal_provider_testing::release::{check, unpack};

use crate::plugin::Plugin;

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn slots_open_and_follow_the_rotation_of_the_key() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    unpack(dir);
    let plugin = Plugin::with_keys(&fs::read_to_string(dir.join("keys")).unwrap());
    check(dir, "new", &plugin.provider(), false);
    check(dir, "old", &plugin.provider(), true);
    plugin.forget();
    check(dir, "old", &plugin.provider(), false);
}
