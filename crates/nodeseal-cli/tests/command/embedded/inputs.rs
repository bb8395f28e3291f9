//! Inputs as people provide them: saved files, misplaced secrets, and directories that are not quite empty.

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use nodeseal_testkit::capture::Capture;

use super::*;
use crate::on_capture::{key_text, state_dir, swarm};
use crate::support::code;

fn at(data: &Data, name: &str) -> String {
    data.dir.path().join(name).to_str().unwrap().to_owned()
}

/// Returns the command, to be run next to the store, without input.
fn command(data: &Data, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_nodeseal"));
    command.args(words).current_dir(data.dir.path()).env("NODESEAL_DATA_DIR", data.path());
    command.stdin(Stdio::null());
    command
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}")
        .replace('\n', "\r\n")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect()
}

#[test]
fn a_misplaced_secret_is_not_repeated() {
    let data = Data::locked();
    let key = data.key.clone().unwrap();
    let pem = "-----BEGIN hunter2";
    for (words, expected) in [
        (&["secret", "create", "x", "-", "hunter2"][..], 2),
        (&["secret", "rotate", "x", "correct", "hunter2"], 2),
        (&["secret", "create", "x", pem], 2),
        (&["secret", "ls", "--quiet=hunter2"], 2),
        (&["secret", "hunter2"], 2),
        (&["secret", "create", "x=hunter2"], 1),
        (&["secret", "rotate", "x=hunter2"], 1),
    ] {
        let (code, said) = data.fails(words, "payload");
        assert!(code == expected && !said.contains("hunter2"), "{words:?}: {code}: {said}");
    }
    let bare = "Zm9vYmFyQkFaUVVYZm9vYmFyQkFaUVVYZm9vYmFyQkE";
    for (words, variable, value, expected) in [
        (&["init", "--data-dir", "new"][..], "NODESEAL_UNLOCK_KEY_FILE", key.trim(), 2),
        (&["init"], "NODESEAL_DATA_DIR", key.trim(), 2),
        (&["init", "--help"], "NODESEAL_DATA_DIR", key.trim(), 0),
        (&["secret", "ls"], "NODESEAL_UNLOCK_KEY_FILE", bare, 3),
        // The option takes precedence, as ever.
        (&["secret", "ls", "--unlock-key-file", "key"], "NODESEAL_UNLOCK_KEY_FILE", key.trim(), 0),
    ] {
        let output = command(&data, words).env(variable, value).output().unwrap();
        assert_eq!(code(&output), expected, "{words:?}");
        assert!(!(out(&output) + &err(&output)).contains(&value[12..30]), "{words:?}");
    }
    assert_eq!(fs::read_dir(data.dir.path()).unwrap().count(), 2, "only the store and its key");
}

#[test]
fn a_key_on_standard_input_is_not_stored_as_the_payload() {
    let data = Data::locked();
    for (payload, key) in [("-", "/dev/stdin"), ("/dev/fd/0", "-")] {
        let mut create =
            command(&data, &["secret", "create", "x", payload, "--unlock-key-file", key]);
        assert_eq!(code(&create.stdin(File::open(data.key_file()).unwrap()).output().unwrap()), 2);
    }
    assert_eq!(data.ok(&["secret", "ls", "-q"]), "");
}

/// Runs the command with a piped payload and a controlling terminal. Returns its exit code and the screen.
#[cfg(target_os = "linux")]
fn piped(data: &Data, words: &[&str], payload: &str, typed: &str) -> (i32, String) {
    use std::io::{Read, Write};

    use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

    let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&terminal).unwrap();
    unlockpt(&terminal).unwrap();
    let name = ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
    // The first terminal that a new session opens becomes its own.
    let mut shell = Command::new("setsid");
    shell.args(["--wait", "sh", "-c", r#"exec "$@" 2<>"$0""#, &name]);
    shell.arg(env!("CARGO_BIN_EXE_nodeseal")).args(words).args(["--data-dir", &data.path()]);
    let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(payload.as_bytes()).unwrap();
    let (mut terminal, mut screen) = (File::from(terminal), Vec::new());
    while !screen.ends_with(b"\n") {
        let mut byte = [0];
        terminal.read_exact(&mut byte).unwrap();
        screen.extend(byte);
    }
    terminal.write_all(typed.as_bytes()).unwrap();
    // It ends with an error, when the command closes its side.
    let _ = terminal.read_to_end(&mut screen);
    (child.wait().unwrap().code().unwrap(), String::from_utf8(screen).unwrap())
}

#[cfg(target_os = "linux")]
#[test]
fn a_piped_payload_takes_a_typed_key_without_echo() {
    let data = Data::locked();
    let key = data.key.clone().unwrap();
    let in_lines = format!("{}\n{}", &key[..30], &key[30..]);
    for (words, payload, typed, expected) in [
        (&["secret", "create", "one"][..], "abc", &key, 0),
        (&["secret", "create", "two", "--unlock-key-file", "/dev/tty"], "abc", &in_lines, 0),
        (&["secret", "create", "three"], &key, &key, 2),
    ] {
        let (code, screen) = piped(&data, words, payload, typed);
        assert!(code == expected && !screen.contains(&key[12..28]), "{words:?}: {code}: {screen}");
    }
    assert_eq!(data.ok(&["secret", "ls", "--format", "{{.Name}}"]), "one\ntwo");
    assert_eq!(data.ok(&["secret", "versions", "two", "--format", "{{.Size}}"]), "3");
}

#[test]
fn saved_keys_shares_and_cards_open_the_store() {
    let mut data = Data::locked();
    let key = data.key.clone().unwrap();
    let recovery = nodeseal::RecoveryKey::generate().unwrap();
    let [file, card] = ["file", "card"].map(|name| at(&data, name));
    let hex: Vec<_> =
        recovery.card().to_bytes().expose().iter().map(|it| format!("{it:02x}")).collect();
    write(card.as_ref(), &utf16(&hex.concat()));
    data.key = Some(format!("Run `docker swarm unlock` with:\n\n    {key}\nKeep it safe.\n"));
    data.ok(&["recovery", "enroll", &card]);

    let shares = recovery.split(2, 2).unwrap();
    write(
        file.as_ref(),
        &utf16(&format!("'{}'\n{}\n", *shares[0].to_text(), *shares[1].to_text())),
    );
    let combined = out(&run(&["recovery", "combine", &file, "--to", "-"], b""));
    assert_eq!(combined.trim(), *recovery.to_text());
    data.key = Some(format!("# from the safe\n\"{}\"", combined.trim()));
    data.ok(&["secret", "ls"]);

    data.key = Some(format!("{key}{combined}"));
    let (code, said) = data.fails(&["secret", "ls"], "");
    assert!(code == 3 && said.contains(&at(&data, "key")) && !said.contains(&key[12..30]));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_swarm_manager_takes_saved_files_and_litter() {
    let capture = Capture::unpack("1-autolocked");
    let dir = tempfile::tempdir().unwrap();
    let [manifest, to] = ["manifest", "to"].map(|name| format!("{}/{name}", dir.path().display()));
    assert_eq!(code(&swarm(&capture, &["manifest", "--to", &manifest])), 0);
    write(
        manifest.as_ref(),
        &utf16(&format!("# m1\n{}\n", fs::read_to_string(&manifest).unwrap())),
    );
    let findings =
        || crate::support::json(&swarm(&capture, &["inspect", "--json"]))["findings"].clone();
    let before = findings();
    assert!(before.is_array());
    fs::create_dir(&to).unwrap();
    let snapshots = capture.dir().join("raft/snap-v3-encrypted");
    let others = ["certificates", "raft/wal-v3-encrypted"].map(|name| capture.dir().join(name));
    for dir in others.iter().chain([&snapshots, &to.clone().into()]) {
        write(&dir.join(".DS_Store"), b"Bud1");
        write(&dir.join("._0000000000000002-0000000000000009.snap"), b"\0\x05\x16\x07");
    }
    assert_eq!(findings(), before);
    let state = state_dir(&capture);
    let verify = ["swarm", "verify", "--exact", "--manifest", &manifest, "--state-dir", &state];
    let key = utf16(&format!("\"{}\"\n", key_text(&capture)));
    let verified = run(&[&verify[..], &["--unlock-key-file", "-"]].concat(), &key);
    assert_eq!(code(&verified), 0, "{}", err(&verified));
    assert_eq!(code(&swarm(&capture, &["export", "--to", &to])), 0);
    assert!(Path::new(&to).join("raft").is_dir());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_manifest_is_the_same_in_every_encoding() {
    let (capture, dir) = (Capture::unpack("1-autolocked"), tempfile::tempdir().unwrap());
    let path = format!("{}/manifest", dir.path().display());
    assert_eq!(code(&swarm(&capture, &["manifest", "--to", &path])), 0);
    let manifest = fs::read_to_string(path).unwrap();
    let mut files = vec![[b"# f\xfcr m1\n\xa0", manifest.as_bytes()].concat()];
    for start in ["", "\u{feff}", "\u{feff}# für m1\n"] {
        let text = format!("{start}{manifest}").replace('\n', "\r\n");
        files.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
        files.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
        files.push(text.chars().map(u32::from).flat_map(u32::to_le_bytes).collect());
        files.push(text.chars().map(u32::from).flat_map(u32::to_be_bytes).collect());
        files.push(text.into_bytes());
    }
    for file in files {
        assert_eq!(nodeseal::swarm::Manifest::from_saved(&file).unwrap().to_text(), manifest);
    }
}

#[test]
fn litter_is_no_obstacle_and_stays() {
    let data = Data::new();
    data.ok(&["node", "add", "w1"]);
    data.ok(&["backup", &at(&data, "saved")]);
    let mut all =
        vec![&["init", "--no-lock", "--data-dir"][..], &["restore", "saved", "--data-dir"]];
    if cfg!(target_os = "linux") {
        all.push(&["deliver", "--node", "w1", "--in-place", "--allow-disk", "--dir"]);
    }
    for words in all {
        let dir = data.dir.path().join(words[0]);
        fs::create_dir_all(dir.join("lost+found")).unwrap();
        fs::set_permissions(&dir, Permissions::from_mode(0o700)).unwrap();
        write(&dir.join(".DS_Store"), b"Bud1");
        write(&dir.join("notes"), b"mine");
        let run = || command(&data, words).arg(&dir).output().unwrap();
        assert_eq!(code(&run()), 1, "{words:?}");
        fs::remove_file(dir.join("notes")).unwrap();
        assert_eq!(code(&run()), 0, "{words:?}");
        assert!(dir.join("lost+found").is_dir() && dir.join(".DS_Store").is_file());
    }
}

#[test]
#[ignore = "needs root"]
fn root_makes_a_store_for_the_owner_of_the_directory() {
    fn owners(path: &Path) -> Vec<(u32, u32)> {
        let found = fs::metadata(path).unwrap();
        let inner = fs::read_dir(path).into_iter().flatten();
        inner
            .flat_map(|it| owners(&it.unwrap().path()))
            .chain([(found.uid(), found.gid())])
            .collect()
    }
    nodeseal_testkit::needs::root();
    let data = Data::new();
    data.ok(&["backup", &at(&data, "saved")]);
    for words in [&["init", "--no-lock", "--data-dir"][..], &["restore", "saved", "--data-dir"]] {
        let dir = data.dir.path().join(words[0]);
        fs::create_dir_all(dir.join("lost+found")).unwrap();
        std::os::unix::fs::chown(&dir, Some(1234), Some(4321)).unwrap();
        assert_eq!(code(&command(&data, words).arg(&dir).output().unwrap()), 0);
        assert_eq!(fs::metadata(dir.join("lost+found")).unwrap().uid(), 0);
        fs::remove_dir(dir.join("lost+found")).unwrap();
        let owners = owners(&dir);
        assert!(owners.len() > 5 && owners.iter().all(|it| *it == (1234, 4321)), "{owners:?}");
    }
}

#[test]
fn a_credential_of_systemd_draws_no_warning() {
    let data = Data::locked();
    let key = data.key_file();
    for (dir_mode, mode, is_named, warns) in [
        (0o700, 0o440, false, false),
        (0o750, 0o440, true, false),
        (0o750, 0o440, false, true),
        (0o755, 0o440, true, true),
        (0o700, 0o444, true, true),
    ] {
        fs::set_permissions(data.dir.path(), Permissions::from_mode(dir_mode)).unwrap();
        fs::set_permissions(&key, Permissions::from_mode(mode)).unwrap();
        let mut list = command(&data, &["secret", "ls", "--unlock-key-file", "key"]);
        list.envs(is_named.then_some(("CREDENTIALS_DIRECTORY", data.dir.path())));
        let output = list.output().unwrap();
        assert_eq!((code(&output), !output.stderr.is_empty()), (0, warns), "{dir_mode:o} {mode:o}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_huge_input_is_refused_under_a_memory_cap() {
    let data = Data::new();
    let huge = at(&data, "init.unfinished");
    File::create(&huge).unwrap().set_len(4 << 30).unwrap();
    for (line, expected) in [
        ("secret create x", 1),
        ("secret ls --unlock-key-file", 3),
        ("recovery enroll", 1),
        ("recovery combine --to -", 3),
        ("recovery card --to card --recovery-key-file", 3),
        ("swarm verify --state-dir . --manifest", 4),
        ("restore --verify", 4),
        ("keys inspect", 4),
        ("init --data-dir . --unlock-key-file", 1),
    ] {
        let mut shell = Command::new("sh");
        shell.args([
            "-c",
            r#"ulimit -v 262144 && exec "$@""#,
            "sh",
            env!("CARGO_BIN_EXE_nodeseal"),
        ]);
        shell.args(line.split(' ')).arg(&huge).current_dir(data.dir.path());
        let output = shell.env("NODESEAL_DATA_DIR", data.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(expected), "{line}: {}", err(&output));
    }
}
