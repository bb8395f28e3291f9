//! What a script, a terminal and the manual's drill get from the subcommands.

use std::io::{BufRead, BufReader};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use super::*;

/// Returns a pipe whose reader has left.
fn closed_pipe() -> Stdio {
    std::io::pipe().unwrap().1.into()
}

#[test]
fn operated_by_a_script_each_outcome_has_its_exit_code_and_its_json() {
    let mut machine = Machine::new(3);
    machine.join(2, 1, "first");
    machine.join(3, 1, "first");
    until(|| machine.run("--dir n1 status --check").status.success());
    assert_eq!(machine.status(1)["is_settled"], true);
    for (line, succeeds) in
        [("status", true), ("status --json", true), ("backup saved", true), ("invite 4", false)]
    {
        let status = machine.command(&format!("--dir n1 {line}")).stdout(closed_pipe()).status();
        assert_eq!(status.unwrap().success(), succeeds, "{line}");
    }
    for line in [
        "n1 rotate absent",
        "n1 enroll-recovery absent first",
        "n1 remove 3 /dev/zero",
        "n1 attach tls absent",
        "n1 attach audit-key first",
        "n1 move 3 ",
        "n1 move 3 127.0.0.1:1\r",
        r#"n1 move 3 {"addr":""}"#,
        "n8 status",
        "n8 found 8  first",
        "n8 restore 8  saved first first",
        "n8 restore 8 127.0.0.1:1 saved absent first",
    ] {
        let output = machine.run(&format!("--dir {line} --json"));
        let report: Value = serde_json::from_slice(&output.stdout).expect(line);
        let failure = &report["outcome"]["Err"];
        assert!(failure["invalid"].is_string() || failure["refused"].is_string(), "{report}");
        assert!(report["error"].is_string(), "{report}");
        assert!(output.status.code() == Some(1) && report["is_settled"] == false, "{line}");
    }
    let name = "cle\u{301}-बैकअप";
    assert!(machine.done(&format!("--dir n1 backup {name}")).contains(name));

    machine.kill(3);
    assert_eq!(machine.status(1)["is_settled"], false);
    assert_eq!(machine.run("--dir n1 status --check").status.code(), Some(1));
}

#[test]
fn operated_with_a_dash_or_a_key_for_a_path_nothing_is_written_or_repeated() {
    let machine = Machine::new(4);
    machine.done("new-recovery recovery card");
    let (key, recovery) = (machine.read("first"), machine.read("recovery"));
    for line in [
        "new-key X",
        "new-recovery other X",
        "--dir X found 8 127.0.0.1:1 first",
        "--dir n1 backup X",
        "--dir n1 backup-alone X",
    ] {
        assert!(!machine.run(&line.replace('X', "-")).status.success(), "{line}");
        assert!(!machine.dir.path().join("-").exists(), "{line}");
    }
    let invitation = machine.done("--dir n1 invite 2");
    let lower = key.replace("SWMKEY", "swmkey");
    for secret in [key.trim(), &key.trim()[9..], lower.trim(), recovery.trim(), invitation.trim()] {
        for line in [
            "X",
            "run X",
            "run 1 127.0.0.1:1 X",
            "status --json=X",
            "--dir X status",
            "rotate X --json",
        ] {
            let output = machine.run(&line.replace('X', secret));
            let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert!(!output.status.success() && !said.contains(&secret[22..42]), "{said}");
        }
    }
    let file = machine.dir.path().join("invitation");
    let out = File::create(&file).unwrap();
    out.set_permissions(fs::Permissions::from_mode(0o666)).unwrap();
    assert!(machine.command("--dir n1 invite 2").stdout(out).status().unwrap().success());
    assert_eq!(fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn operated_at_a_terminal_the_key_is_not_shown_and_enter_ends_it() {
    let mut machine = Machine::new(5);
    machine.kill(1);
    let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&terminal).and_then(|()| unlockpt(&terminal)).unwrap();
    let name = ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
    let mut run = machine.command(&format!("--dir n1 run 1 {}", machine.address(1)));
    let mut node = run.stdin(File::open(name).unwrap()).stderr(Stdio::piped()).spawn().unwrap();
    let (mut terminal, mut said) =
        (File::from(terminal), BufReader::new(node.stderr.take().unwrap()).lines());
    machine.running.insert(1, node);
    assert!(said.next().unwrap().unwrap().contains("unlock key"));
    terminal.write_all(machine.read("first").as_bytes()).unwrap();
    assert!(said.next().unwrap().unwrap().contains("listens"));
    machine.kill(1);
    drop(run);
    let mut shown = String::new();
    // It ends with an error, since nobody has the other side any more.
    let _ = terminal.read_to_string(&mut shown);
    assert_eq!(shown.trim(), "");
}

#[test]
fn operated_with_a_file_of_two_keys_the_one_that_fits_is_used() {
    let mut machine = Machine::new(6);
    for line in [
        "new-recovery recovery card",
        "new-key other",
        "new-key third",
        "--dir n1 enroll-recovery card first",
    ] {
        machine.done(line);
    }
    let mut both = File::create(machine.dir.path().join("both")).unwrap();
    write!(both, "{}{}", machine.read("other"), machine.read("recovery")).unwrap();
    for line in ["rotate third", "withdraw both", "backup saved"] {
        machine.done(&format!("--dir n1 {line}"));
    }
    machine.kill(1);
    machine.start(1, "both");
    machine.done("new-key restored");
    machine.done(&format!("--dir n2 restore 2 {} saved both restored", machine.address(2)));
}

#[test]
fn operated_as_the_manual_says_a_drill_restores_a_backup_beside_the_running_cluster() {
    let mut machine = Machine::new(7);
    machine.join(2, 1, "first");
    assert_eq!(machine.http(1, "PUT /values/password", "hunter2").0, 200);
    machine.done("--dir n1 backup cluster.backup");
    let page = include_str!("../../../../docs/book/src/life/restore.md");
    let (_, section) = page.split_once("## Test a backup").unwrap();
    let script = section.split("```").nth(1).unwrap().trim_start_matches("sh");
    let script = script.replace("127.0.0.1", &machine.host).replace("fourth.key", "first");
    let programs = std::path::Path::new(env!("CARGO_BIN_EXE_http-cluster")).parent().unwrap();
    let drill = || {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &script])
            .current_dir(&machine.dir)
            .env("TMPDIR", machine.dir.path())
            .env("no_proxy", "*");
        shell.env("PATH", format!("{}:{}", programs.display(), env!("PATH"))).output().unwrap()
    };
    let files = || machine.dir.path().read_dir().unwrap().count();
    let (before, output) = (files(), drill());
    assert!(output.status.success() && output.stdout.ends_with(b"hunter2"), "{output:?}");
    assert_eq!(files(), before);
    assert_eq!(machine.http(2, "PUT /values/later", "kept").0, 200);
    until(|| machine.run("--dir n1 status --check").status.success());

    File::options()
        .write(true)
        .open(machine.dir.path().join("cluster.backup"))
        .unwrap()
        .set_len(5000)
        .unwrap();
    assert!(!drill().status.success());
}
