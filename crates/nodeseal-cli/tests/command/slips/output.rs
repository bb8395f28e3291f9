//! No user text breaks an output, or makes it grow faster than the data.

use super::*;

#[test]
fn a_long_cell_costs_only_its_own_row() {
    let place = Place::open();
    // Escaped, it is wider than a format string can pad.
    place.ok(&format!("node add wide -l 'a={}'", "\u{1}".repeat(20_000)));
    place.ok("node add narrow -l a=b");
    let table = place.ok(r"node ls --format 'table {{.Labels}}\t{{.ID}}'");
    let wide = format!("a={}   wide", r"\u{1}".repeat(20_000));
    assert_eq!(
        table.lines().collect::<Vec<_>>(),
        ["LABELS    ID", "a=b       narrow", "          node", &wide]
    );
}

#[test]
fn json_lines_have_no_control_characters() {
    let place = Place::open();
    let label = "a=\u{9b}2J\u{202e}\u{2028}\u{7f}\u{85}";
    place.ok(&format!("node add w1 -l '{label}'"));
    for format in ["json", "{{json .}}"] {
        let line = place.ok(&format!("node ls -f name=w1 --format '{format}'"));
        assert!(line.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{line:?}");
        assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["Labels"], label);
    }
}

#[test]
fn an_argument_adds_no_line_to_a_usage_error() {
    let place = Place::open();
    for line in ["'a@b'", "secret rm '--a@b'", "secret ls --wait 'a@b'"] {
        let [plain, broken] = [".", "\n"].map(|it| place.run(&line.replace('@', it)));
        assert_eq!(code(&broken), 2);
        assert_eq!(
            text(&broken.stderr).lines().count(),
            text(&plain.stderr).lines().count(),
            "{line}"
        );
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_delivery_is_one_line_whatever_its_directory() {
    let place = Place::open();
    place.write("one", b"one");
    place.ok("secret create db one");
    place.ok(&format!("service create web --secret {}", crate::support::own("db")));
    place.ok("task run web --node w1");
    let line = place.ok("deliver --node w1 --in-place --allow-disk --dir 'a\nb\u{1b}'");
    assert!(!line.is_empty() && !line.contains(char::is_control), "{line:?}");
}
