//! Commands that run at the same time, or where nothing can be written.

use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use super::leak::{keyring, open_store};
use super::*;

/// Commands at the same time.
const PARALLEL: usize = 20;

/// Each command that only shows something.
const LOOKS: [&[&str]; 5] = [
    &["secret", "ls"],
    &["secret", "inspect", "db_password"],
    &["node", "ls"],
    &["node", "inspect", "w1"],
    &["audit", "verify"],
];

fn filled() -> Data {
    let data = Data::locked();
    data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
    data.ok(&["node", "add", "w1"]);
    data
}

fn start(data: &Data, key: &Path, words: &[&str]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_nodeseal"));
    command.args(words).args(["--wait", "5m", "--data-dir", &data.path()]);
    command.arg("--unlock-key-file").arg(key);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

#[test]
fn a_look_needs_neither_the_lock_nor_a_write() {
    let data = filled();
    let files = || {
        let dir = Path::new(&data.path()).to_owned();
        let mut all: Vec<_> = [dir.join("keys"), dir.join("log"), dir]
            .iter()
            .flat_map(|dir| fs::read_dir(dir).unwrap())
            .map(|entry| entry.unwrap().path())
            .map(|path| (fs::metadata(&path).unwrap().modified().unwrap(), path))
            .collect();
        all.sort();
        all
    };
    let before = files();
    for words in LOOKS {
        data.ok(words);
    }
    assert_eq!(files(), before, "a look writes nothing");

    let keys = keyring(&data);
    let store = open_store(&data, &keys);
    for words in LOOKS {
        data.ok(&[words, &["--wait", "0"]].concat());
    }
    let create = ["secret", "create", "other", "-", "--wait"];
    for wait in ["0", "20ms"] {
        let (code, said) = data.fails(&[&create[..], &[wait]].concat(), PAYLOAD);
        assert!(code == 1 && said.contains("was in use by other commands"), "{said}");
    }
    assert_eq!(data.fails(&[&create[..], &["10"]].concat(), PAYLOAD).0, 2, "no unit");
    drop((store, keys));
    data.ok_with(&[&create[..], &["0"]].concat(), PAYLOAD);
}

#[test]
fn a_user_who_locks_the_directory_delays_a_change_but_does_not_stop_it() {
    let data = filled();
    let dir = fs::File::open(data.path()).unwrap();
    dir.lock().unwrap();
    data.ok(&["secret", "rm", "db_password", "--wait", "20ms"]);
}

/// Rounds of commands at the same time, some of which are killed. `NODESEAL_ROUNDS=50` looks closer.
#[test]
fn parallel_commands_all_succeed_and_a_kill_loses_nothing_that_was_printed() {
    let rounds = std::env::var("NODESEAL_ROUNDS").map_or(2, |rounds| rounds.parse().unwrap());
    let data = filled();
    let (file, key) = (data.dir.path().join("payload"), data.key_file());
    write(&file, PAYLOAD.as_bytes());
    let mut printed: Vec<String> =
        data.ok(&["secret", "ls", "-q"]).lines().map(str::to_owned).collect();
    for round in 0..rounds {
        let children: Vec<(bool, Child)> = (0..PARALLEL)
            .map(|n| {
                let name = format!("s{round}-{n}");
                let file = file.to_str().unwrap();
                let words = [&["secret", "create", &name, file][..], LOOKS[n % LOOKS.len()]];
                (n % 4 == 3, start(&data, &key, words[usize::from(n % 4 == 2)]))
            })
            .collect();
        let killed_after = Duration::from_millis(round * 7 % 100);
        let ended: Vec<_> = children
            .into_iter()
            .map(|(kill, mut child)| {
                thread::spawn(move || {
                    if kill {
                        thread::sleep(killed_after);
                        child.kill().unwrap();
                    }
                    (kill, child.wait_with_output().unwrap())
                })
            })
            .collect();
        for (n, ended) in ended.into_iter().enumerate() {
            let (killed, output) = ended.join().unwrap();
            assert!(killed || output.status.success(), "round {round}, {n}: {}", err(&output));
            if n % 4 != 2 {
                printed.extend(out(&output).lines().map(str::to_owned));
            }
        }
        let listed = data.ok(&["secret", "ls", "-q"]);
        let lost: Vec<_> = printed.iter().filter(|id| !listed.contains(*id)).collect();
        assert!(lost.is_empty(), "round {round}: {lost:?}");
        data.ok(&["audit", "verify"]);
    }
}

/// In a mount namespace of its own.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs a user namespace"]
fn a_look_works_on_a_full_disk_and_on_a_read_only_mount() {
    const SCRIPT: &str = r#"
        set -e
        mount -t tmpfs -o size=64m tmpfs /mnt || exit 77
        cp -r "$1" /mnt/data
        if [ "$2" = full ]; then
            head -c 100M /dev/zero > /mnt/fill 2> /dev/null || true
        else
            mount -o remount,ro /mnt
        fi
        nodeseal=$3 key=$4
        shift 4
        exec "$nodeseal" "$@" --data-dir /mnt/data --unlock-key-file "$key"
    "#;
    nodeseal_testkit::needs::program("unshare");
    let data = filled();
    let key = data.key_file();
    for state in ["full", "read-only"] {
        for words in LOOKS {
            let mut command = Command::new("unshare");
            command.args(["--mount", "--map-root-user", "sh", "-c", SCRIPT, "sh", &data.path()]);
            command.args([state, env!("CARGO_BIN_EXE_nodeseal")]).arg(&key).args(words);
            let output = command.output().unwrap();
            let refused = output.status.code() == Some(77) || err(&output).starts_with("unshare:");
            assert!(!refused, "this test needs a user namespace that may mount: {}", err(&output));
            assert!(output.status.success(), "{state}, {words:?}: {}", err(&output));
            assert!(!output.stdout.is_empty());
        }
    }
}
