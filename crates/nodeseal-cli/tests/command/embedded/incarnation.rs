//! A store whose log went back takes over its delivery directories.

use super::reports::{deliver, memory, with_task};
use super::*;

fn copy(from: &str, to: &str) {
    assert!(std::process::Command::new("cp").args(["-a", from, to]).status().unwrap().success());
}

#[test]
fn one_new_incarnation_takes_over_every_directory_and_shuts_out_the_other_copy() {
    let (data, dirs) = (with_task(&["one", "two"]), [memory(), memory()]);
    let (older, newer) = (data.path() + ".older", data.path());
    copy(&newer, &older);
    data.ok_with(&["secret", "rotate", "one", "-", "--refresh"], "leaked");
    let tasks = dirs.each_ref().map(|dir| deliver(&data, dir.path()));
    let on = |store: &str, words: &[&str], input: &[u8]| {
        run(&[words, &["--data-dir", store]].concat(), input).status.success()
    };
    let delivers = |store: &str, n: usize, more: &[&str]| {
        let dir = dirs[n].path().join("w1");
        let words = ["deliver", "--node", "w1", "--in-place", "--dir", dir.to_str().unwrap()];
        on(store, &[&words, more].concat(), b"")
    };
    assert!(on(&older, &["secret", "rotate", "one", "-", "--refresh"], b"mended"));
    assert!(on(&older, &["service", "update", "web", "--secret-rm", "two", "--refresh"], b""));
    assert!(!delivers(&older, 0, &[]) && tasks[0].join("two").exists());

    assert!(delivers(&older, 0, &["--new-incarnation"]) && delivers(&older, 1, &[]));
    for (n, task) in tasks.iter().enumerate() {
        assert!(!delivers(&newer, n, &[]) && !task.join("two").exists());
        assert_eq!(fs::read_to_string(task.join("one")).unwrap(), "mended");
    }
    // The other copy is an incarnation behind, so one more would only draw level.
    assert!(delivers(&newer, 0, &["--new-incarnation"]) && delivers(&newer, 1, &[]));
    assert!(tasks[1].join("two").exists() && !delivers(&older, 1, &[]));
}

#[test]
fn a_new_incarnation_replaces_a_corrupted_progress() {
    let (data, dir) = (with_task(&["one"]), memory());
    let task = deliver(&data, dir.path());
    let to = dir.path().join("w1");
    write(&to.join("nodeseal.progress"), b"corrupted");
    data.ok_with(&["secret", "rotate", "one", "-", "--refresh"], "new");
    let words = ["deliver", "--node", "w1", "--in-place", "--dir", to.to_str().unwrap()];
    assert_eq!(data.fails(&words, "").0, 1);
    data.ok(&[&words[..], &["--new-incarnation"]].concat());
    assert_eq!(fs::read_to_string(task.join("one")).unwrap(), "new");
    data.ok(&words);
}
