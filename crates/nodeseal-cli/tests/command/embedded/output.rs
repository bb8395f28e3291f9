//! Tests of terminal input and output.

use std::fs::File;
use std::io::{Read, Write};
use std::process::{Command, Stdio};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use super::*;

#[test]
fn no_output_for_people_has_control_characters() {
    let data = Data::new();
    let evil = "zone=\u{1b}[2Jw1\n\u{202e}w2\u{9b}";
    data.ok(&["node", "add", "w1", "-l", evil]);
    data.ok(&["service", "create", "web", "-l", evil]);
    let shown = r"zone=\u{1b}[2Jw1\n\u{202e}w2\u{9b}";
    for words in [&["node", "ls"][..], &["service", "ls", "--format", "{{.Labels}}"]] {
        let listed = data.ok(words);
        assert!(listed.ends_with(shown), "{listed:?}");
    }
    let lines = data.ok(&["node", "ls", "--format", "json"]);
    let line: Value = serde_json::from_str(lines.lines().last().unwrap()).unwrap();
    assert_eq!(line["Labels"], evil);
    let evil_dir = format!("{}/{evil}", data.path());
    for words in [
        &["secret", "inspect", evil][..],
        &["secret", "ls", "-f", evil],
        &["service", "create", "x", "--secret", evil],
        &["task", "stop", evil],
        &["secret", "create", "x", evil],
        &["deliver", "--node", "w1", "--in-place", "--dir", &evil_dir],
    ] {
        let (_, said) = data.fails(words, "");
        let line = said.strip_suffix('\n').unwrap();
        assert!(!line.contains(['\u{1b}', '\n', '\u{202e}', '\u{9b}']), "{words:?}: {said:?}");
    }
    let (code, said) = data.fails(&["secret", "ls", "--format", evil], "");
    assert!(code == 2 && said.contains("expected table"), "{said}");
    assert!(!said.contains(['\u{1b}', '\u{202e}', '\u{9b}']), "{said:?}");
}

#[test]
fn lists_take_templates() {
    let data = Data::new();
    let id = data.ok_with(&["secret", "create", "db_password", "-", "-l", "env=prod"], PAYLOAD);
    let listed = |format: &str| data.ok(&["secret", "ls", "--format", format]);
    assert_eq!(listed("{{.Name}}: {{.ID}}"), format!("db_password: {id}"));
    assert_eq!(
        listed(r"table {{.Name}}\t{{.Labels}}"),
        "NAME          LABELS\ndb_password   env=prod"
    );
    // The ages may change between the two calls.
    let [template, json] = ["{{json .}}", "json"].map(|format| {
        let mut row: serde_json::Map<_, _> = serde_json::from_str(&listed(format)).unwrap();
        for age in ["CreatedAt", "UpdatedAt"] {
            assert!(row.remove(age).unwrap().is_string());
        }
        row
    });
    assert_eq!(template, json);
    for wrong in ["{{.Nme}}", "{{range .}}", "jsn"] {
        assert_eq!(data.fails(&["secret", "ls", "--format", wrong], "").0, 2, "{wrong}");
    }
}

#[test]
fn paths_come_from_the_environment_too() {
    let data = Data::locked();
    let run = |key: &Path| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_nodeseal"));
        command.args(["secret", "ls"]).env("NODESEAL_DATA_DIR", data.path());
        command.env("NODESEAL_UNLOCK_KEY_FILE", key).output().unwrap()
    };
    assert!(run(&data.key_file()).status.success());
    // An invalid key is refused with the file's name.
    let file = data.dir.path().join("utf-16");
    let text = data.key.as_ref().unwrap()[..40].encode_utf16();
    write(&file, &text.flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    for (file, why) in [(&file, "not an unlock key"), (&data.dir.path().join("none"), "No such")] {
        let output = run(file);
        let name = file.file_name().unwrap().to_str().unwrap();
        assert_eq!(output.status.code(), Some(3));
        assert!(err(&output).contains(name) && err(&output).contains(why), "{}", err(&output));
    }
}

/// Types `line` at a terminal once it is asked for. Returns the command's output and what the terminal showed.
fn typed(words: &[&str], line: &str) -> (Output, String) {
    let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&terminal).unwrap();
    unlockpt(&terminal).unwrap();
    let name = ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
    let stdin = File::options().read(true).write(true).open(name).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_nodeseal"));
    command.args(words).stdin(stdin).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    drop(command);
    let mut terminal = File::from(terminal);
    let mut asked = Vec::new();
    let stderr = child.stderr.as_mut().unwrap();
    while !asked.ends_with(b"not shown:\n") {
        let mut byte = [0];
        stderr.read_exact(&mut byte).unwrap();
        asked.extend(byte);
    }
    terminal.write_all(line.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let mut shown = Vec::new();
    // It ends with an error, since nobody has the other side any more.
    let _ = terminal.read_to_end(&mut shown);
    (output, String::from_utf8(shown).unwrap())
}

#[test]
fn a_terminal_asks_for_keys_and_payloads_and_does_not_show_them() {
    let data = Data::locked();
    let (path, key_file) = (data.path(), data.key_file());
    let open = ["--data-dir", &path, "--unlock-key-file"];
    let with_file = [&open[..], &[key_file.to_str().unwrap()]].concat();
    let create = [&["secret", "create", "typed"][..], &with_file].concat();
    let (output, shown) = typed(&create, "battery staple\n");
    assert!(output.status.success(), "{}", err(&output));
    assert!(!shown.contains("battery"), "{shown:?}");
    assert_eq!(data.ok(&["secret", "versions", "typed", "--format", "{{.Size}}"]), "14");

    let list = [&["secret", "ls"][..], &open, &["-"]].concat();
    let (output, shown) = typed(&list, data.key.as_ref().unwrap());
    assert!(output.status.success() && out(&output).contains("typed"), "{}", err(&output));
    assert!(!shown.contains("SWMKEY"), "{shown:?}");

    let (output, shown) = typed(&create, "-----BEGIN KEY-----\nstaple");
    assert!(!output.status.success() && err(&output).contains("more than one line"));
    assert!(!shown.contains("staple"), "{shown:?}");

    // Ctrl-C ends it, with the terminal as it was.
    let (output, _) = typed(&create, "batt\u{3}");
    assert!(output.status.code() == Some(1) && err(&output).contains("interrupted"));
}

#[test]
fn shells_and_man_know_the_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let script = run(&["completion", shell], b"");
        assert!(script.status.success() && out(&script).contains("rollback"), "{shell}");
    }
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("man1");
    assert!(run(&["man", pages.to_str().unwrap()], b"").status.success());
    let page = fs::read_to_string(pages.join("nodeseal-secret-rotate.1")).unwrap();
    assert!(page.contains("NODESEAL_DATA_DIR"), "{page}");
}
