//! `init`, also where its output cannot be written, and where it is killed.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use super::*;

/// Runs a command with a data directory and an unlock key file.
fn with_key(words: &[&str], data: &Path, key: &Path) -> Output {
    let paths = [data, key].map(|path| path.to_str().unwrap());
    run(&[words, &["--data-dir", paths[0], "--unlock-key-file", paths[1]]].concat(), b"")
}

#[test]
fn a_command_before_init_says_that_there_is_no_store() {
    let dir = tempfile::tempdir().unwrap();
    let (data, key) = (dir.path().join("data"), dir.path().join("unlock.key"));
    let without_key = run(&["secret", "ls", "--data-dir", data.to_str().unwrap()], b"");
    for output in [without_key, with_key(&["secret", "ls"], &data, &key)] {
        let said = err(&output);
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains("there is no store in") && said.contains("`init`"), "{said}");
    }
}

#[test]
fn init_tells_a_store_from_other_files() {
    let data = Data::new();
    assert!(data.fails(&["init", "--no-lock"], "").1.contains("already has a store"));
    let other = run(&["init", "--no-lock", "--data-dir", data.dir.path().to_str().unwrap()], b"");
    assert!(err(&other).contains("is not empty"), "{}", err(&other));
}

#[test]
fn another_programs_store_is_not_reported_as_corrupted() {
    use nodeseal::{Identity, Keyring, Protector, Store, store::Options};
    let data = Data { dir: tempfile::tempdir().unwrap(), key: None };
    let (dir, me) = (data.dir.path().join("data"), Identity::new("prod", "m1").unwrap());
    let keyring = Keyring::create(dir.join("keys"), &me, Protector::none(), &[]).unwrap();
    drop((Store::create(dir.join("log"), &keyring, Options::new("raft")).unwrap(), keyring));
    for words in [&["secret", "ls"][..], &["node", "add", "w1"]] {
        let (code, said) = data.fails(words, "");
        assert!(code == 1 && said.contains("use that program's commands"), "{said}");
    }
}

#[test]
fn a_missing_data_directory_names_its_variable() {
    assert!(err(&run(&["secret", "ls"], b"")).contains("NODESEAL_DATA_DIR"));
    assert!(!err(&run(&["restore", "file"], b"")).contains("NODESEAL_DATA_DIR"));
}

#[test]
fn a_new_store_does_not_replace_the_backup_of_a_lost_one() {
    let (lost, new) = (Data::new(), Data { dir: tempfile::tempdir().unwrap(), key: None });
    let file = lost.dir.path().join("nightly");
    let backup = ["backup", file.to_str().unwrap()];
    lost.ok(&backup);
    lost.ok_with(&["secret", "create", "db", "-"], PAYLOAD);
    lost.ok(&backup);
    let before = fs::read(&file).unwrap();
    new.ok(&["init", "--no-lock"]);
    assert!(new.fails(&backup, "").1.contains("another cluster"));
    assert!(Data::new().fails(&backup, "").1.contains("later changes"));
    assert_eq!(fs::read(&file).unwrap(), before);
}

#[test]
fn init_writes_the_unlock_key_to_a_new_file() {
    let dir = tempfile::tempdir().unwrap();
    let (data, key) = (dir.path().join("data"), dir.path().join("unlock.key"));
    write(&key, b"precious");
    let refused = with_key(&["init"], &data, &key);
    assert!(refused.status.code() == Some(1) && err(&refused).contains("unlock.key"));
    assert_eq!(fs::read(&key).unwrap(), b"precious");
    fs::remove_file(&key).unwrap();

    let made = with_key(&["init"], &data, &key);
    assert!(made.status.success() && made.stdout.is_empty(), "{}", err(&made));
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
    let listed = with_key(&["secret", "ls"], &data, &key);
    assert!(listed.status.success() && listed.stderr.is_empty(), "{}", err(&listed));
    fs::set_permissions(&key, fs::Permissions::from_mode(0o640)).unwrap();
    assert!(err(&with_key(&["secret", "ls"], &data, &key)).contains("accessible to other users"));
    let without = run(&["secret", "ls", "--data-dir", data.to_str().unwrap()], b"");
    assert_eq!(without.status.code(), Some(3));
    // A store is not made again, whatever else is asked for.
    let other = dir.path().join("other.key");
    assert_eq!(with_key(&["init"], &data, &other).status.code(), Some(1));
    assert!(!other.exists() && with_key(&["secret", "ls"], &data, &key).status.success());
}

#[cfg(target_os = "linux")]
#[test]
fn an_unlock_key_that_could_not_be_written_locks_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let init = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_nodeseal"));
        command.args(["init", "--autolock", "--data-dir"]).arg(&data);
        command
    };
    let full = File::options().write(true).open("/dev/full").unwrap();
    let output = init().stdout(full).output().unwrap();
    assert!(output.status.code() == Some(1) && err(&output).contains("standard output"));
    assert!(!data.join("keys").exists());
    let output = run(&["secret", "ls", "--data-dir", data.to_str().unwrap()], b"");
    assert!(err(&output).contains("`init` did not finish"), "{}", err(&output));

    // A device is as long as a key file that was begun, and `/dev/stdout` is a link to one.
    let device = dir.path().join("device");
    std::os::unix::fs::symlink("/dev/null", &device).unwrap();
    assert!(!with_key(&["init"], &data, &device).status.success() && device.is_symlink());

    let key = dir.path().join("unlock.key");
    assert!(init().stdout(File::create(&key).unwrap()).status().unwrap().success());
    assert!(with_key(&["secret", "ls"], &data, &key).status.success());
}

/// `NODESEAL_ROUNDS=50` looks closer.
#[test]
fn a_killed_init_is_finished_by_the_next_one() {
    let rounds = std::env::var("NODESEAL_ROUNDS").map_or(8, |rounds| rounds.parse().unwrap());
    for round in 0..rounds {
        let dir = tempfile::tempdir().unwrap();
        let (data, key) = (dir.path().join("data"), dir.path().join("unlock.key"));
        let mut command = Command::new(env!("CARGO_BIN_EXE_nodeseal"));
        command.arg("init").arg("--data-dir").arg(&data).arg("--unlock-key-file").arg(&key);
        let mut child = command.stderr(Stdio::null()).spawn().unwrap();
        thread::sleep(Duration::from_micros(round * 50_000 / rounds));
        child.kill().unwrap();
        let complete = child.wait().unwrap().success();
        let again = with_key(&["init"], &data, &key);
        let exists = err(&again).contains("already has a store");
        assert!(again.status.success() || exists && key.exists(), "{round}: {}", err(&again));
        assert!(!complete || exists);
        let listed = with_key(&["secret", "ls"], &data, &key);
        assert!(listed.status.success(), "{round}: {}", err(&listed));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_command_that_aborts_leaves_no_core_dump() {
    use std::os::unix::fs::MetadataExt;
    use std::os::unix::process::{CommandExt, ExitStatusExt};
    use std::process::{Command, Stdio};

    use rustix::process::{Pid, Signal, geteuid, kill_process};

    let data = Data::new();
    let mut command = Command::new("sh");
    command
        .args(["-c", r#"ulimit -c "$(ulimit -Hc)"; exec "$0" secret create a - --data-dir data"#]);
    command.arg(env!("CARGO_BIN_EXE_nodeseal")).current_dir(data.dir.path());
    if geteuid().is_root() {
        command.gid(1234);
    }
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    // More than a pipe holds: the command is reading when this returns.
    std::io::Write::write_all(child.stdin.as_mut().unwrap(), &vec![7; 200_000]).unwrap();
    let process = Path::new("/proc").join(child.id().to_string());
    let limits = fs::read_to_string(process.join("limits")).unwrap();
    let limit = limits.lines().find_map(|line| line.strip_prefix("Max core file size")).unwrap();
    assert_eq!(limit.split_whitespace().collect::<Vec<_>>(), ["0", "0", "bytes"]);
    // The files of a process that is not dumpable belong to root, whatever its group is.
    let owner = fs::metadata(process.join("mem")).unwrap();
    assert_eq!((owner.uid(), owner.gid()), (0, 0));
    kill_process(Pid::from_child(&child), Signal::ABORT).unwrap();
    let status = child.wait().unwrap();
    assert!(status.signal().is_some() && !status.core_dumped(), "{status}");
}

#[test]
fn a_store_restored_from_an_older_backup_keeps_a_newer_one() {
    let (live, drill) = (Data::new(), Data { dir: tempfile::tempdir().unwrap(), key: None });
    let file = live.dir.path().join("nightly");
    let backup = ["backup", file.to_str().unwrap()];
    live.ok(&backup);
    drill.ok(&["restore", backup[1]]);
    live.ok_with(&["secret", "create", "db", "-"], PAYLOAD);
    live.ok(&backup);
    let before = fs::read(&file).unwrap();
    drill.ok(&backup);
    let kept = nodeseal::cluster::Backup::open(&file).unwrap().info().kept.clone();
    assert_eq!(fs::read(&kept[0]).unwrap(), before);
    assert_eq!(live.fails(&backup, "").0, 1);
}

#[test]
fn a_dash_is_refused_where_it_is_not_a_stream() {
    for words in [&["backup", "-"][..], &["restore", "-"], &["recovery", "enroll", "-"]] {
        let (code, said) = Data::new().fails(words, "");
        assert!(code == 2 && said.contains("must be a path"), "{words:?}: {said}");
    }
}
