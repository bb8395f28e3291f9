//! No ordinary use of the example, or of the released program before it, loses or reverts a row.

#![expect(clippy::unwrap_used, reason = "a test says that it failed by panicking")]

mod child;
mod crashes;
mod oracle;
mod races;
mod released;
mod shared;
mod site;
mod slips;
mod stale;

use std::process::Command;

/// The program checks each fact that it prints.
fn tell(database: &str) {
    let output = Command::new(env!("CARGO_BIN_EXE_own-database")).arg(database).output().unwrap();
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{out}{err}");
    assert!(!out.is_empty() && !out.contains("SWMKEY") && err.is_empty());
}

#[test]
fn the_story_holds_on_redb() {
    tell("redb");
}

#[test]
fn the_story_holds_on_sqlite() {
    tell("sqlite");
}
