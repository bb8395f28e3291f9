//! The `deliver` command.

use super::*;

/// Delivery in place, in memory: what needs no right to mount.
#[test]
fn deliver_brings_the_directory_in_line_with_what_is_assigned() {
    let data = Data::locked();
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let dir = memory.path().join("secrets");
    let dir = dir.to_str().unwrap();
    let me = fs::metadata("/proc/self").unwrap().uid();
    let gid = fs::metadata("/proc/self").unwrap().gid();
    data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
    data.ok_with(&["secret", "create", "other", "-"], "not for them");
    let spec = format!("source=db_password,target=db/password,uid={me},gid={gid},mode=0400");
    data.ok(&["service", "create", "web", "--secret", &spec]);
    let deliver =
        |node: &str| data.run(&["deliver", "--node", node, "--dir", dir, "--in-place"], "");

    let unknown = deliver("w1");
    assert!(!unknown.status.success() && err(&unknown).contains("no such node"));
    assert!(!Path::new(dir).exists());
    let one = data.ok(&["task", "run", "web", "--node", "w1"]);
    let two = data.ok(&["task", "run", "web", "--node", "w1"]);
    let elsewhere = data.ok(&["task", "run", "web", "--node", "w2"]);
    let output = deliver("w1");
    assert!(output.status.success(), "{}", err(&output));
    let mut lines: Vec<String> = out(&output).lines().map(str::to_owned).collect();
    lines.sort();
    let mut expected = [&one, &two].map(|task| format!("{task} {dir}/{task}"));
    expected.sort();
    assert_eq!(lines, expected);
    assert!(err(&output).contains("no tmpfs of its own"), "what is missing is said");
    assert!(!Path::new(dir).join(&elsewhere).exists());
    let file = |task: &str| Path::new(dir).join(task).join("db/password");
    assert_eq!(fs::read_to_string(file(&one)).unwrap(), PAYLOAD);

    // A command that changes nothing opens no payload and adds no line.
    let lines = || fs::read_to_string(data.audit_file()).unwrap().lines().count();
    let before = lines();
    assert!(deliver("w1").status.success());
    assert_eq!(lines(), before);

    // The directory is one node's: neither another node nor a name mistyped takes anything away.
    for other in ["w2", "nosuchnode"] {
        let output = deliver(other);
        assert!(!output.status.success() && err(&output).contains("/w1"), "{}", err(&output));
    }
    assert!(err(&deliver("w2")).contains(&format!("{dir} belongs to node")));
    assert_eq!(fs::read_to_string(file(&one)).unwrap(), PAYLOAD);

    // Nor does another store, whose node has the same name.
    let other = tempfile::tempdir().unwrap();
    let other = other.path().join("data");
    let other = other.to_str().unwrap();
    assert!(run(&["init", "--no-lock", "--data-dir", other], b"").status.success());
    let to_w1 = ["deliver", "--node", "w1", "--in-place", "--dir", dir, "--data-dir", other];
    assert!(err(&run(&to_w1, b"")).contains("no such node"));
    assert!(run(&["node", "add", "w1", "--data-dir", other], b"").status.success());
    let output = run(&to_w1, b"");
    assert!(!output.status.success() && err(&output).contains("/w1"), "{}", err(&output));
    assert_eq!(fs::read_to_string(file(&one)).unwrap(), PAYLOAD);

    // Running tasks keep what they have, unless told otherwise.
    assert_eq!(data.ok_with(&["secret", "rotate", "db_password", "-"], "version two"), "2");
    assert!(deliver("w1").status.success());
    assert_eq!(fs::read_to_string(file(&one)).unwrap(), PAYLOAD);
    data.ok_with(&["secret", "rotate", "db_password", "-", "--refresh"], "version three");
    assert!(deliver("w1").status.success());
    assert_eq!(fs::read_to_string(file(&one)).unwrap(), "version three");

    // A copy of the store from before a task ended brings back nothing that was withdrawn since.
    let copy = tempfile::tempdir().unwrap();
    let mut copying = std::process::Command::new("cp");
    assert!(copying.arg("-a").arg(data.path()).arg(copy.path()).status().unwrap().success());
    assert_eq!(data.ok(&["task", "stop", &one]), one);
    let output = deliver("w1");
    assert!(err(&output).contains(&format!("withdrew the secrets of {one}")), "{}", err(&output));
    assert!(!file(&one).exists() && file(&two).exists());
    let (older, key) = (copy.path().join("data"), data.key_file());
    let (older, key) = (older.to_str().unwrap(), key.to_str().unwrap());
    let from = ["--data-dir", older, "--unlock-key-file", key];
    let deliver_older = [&["deliver", "--node", "w1", "--dir", dir, "--in-place"], &from[..]];
    let output = run(&deliver_older.concat(), b"");
    assert!(!output.status.success() && err(&output).contains("nothing was changed"));
    // Nor after commands of its own, by which it overtakes the newer one.
    for n in 0..4 {
        let name = format!("n{n}");
        let add = [&["node", "add", &name], &from[..]].concat();
        assert!(run(&add, b"").status.success());
        let start = [&["task", "run", "web", "--node", "w1"], &from[..]].concat();
        assert!(run(&start, b"").status.success());
    }
    let output = run(&deliver_older.concat(), b"");
    assert!(err(&output).contains("another copy of this store"), "{}", err(&output));
    assert!(!file(&one).exists() && file(&two).exists());
    data.ok(&["service", "rm", "web"]);
    let output = deliver("w1");
    assert!(output.status.success() && output.stdout.is_empty());
    assert!(!file(&two).exists());
    let text = fs::read_to_string(data.audit_file()).unwrap();
    for action in ["open", "deliver", "withdraw", "assign", "release"] {
        assert!(text.contains(&format!("\"action\":\"{action}\"")), "{action}");
    }
    data.ok(&["audit", "verify"]);
    let disk = tempfile::tempdir().unwrap();
    let on_disk = disk.path().join("secrets");
    let words = ["deliver", "--node", "w1", "--in-place", "--dir", on_disk.to_str().unwrap()];
    let (code, said) = data.fails(&words, "");
    assert!(code == 1 && said.contains("is not memory-backed"), "{said}");

    // A node that is removed keeps nothing.
    data.ok(&["service", "create", "last", "--secret", &spec]);
    let last = data.ok(&["task", "run", "last", "--node", "w1"]);
    assert!(deliver("w1").status.success() && file(&last).exists());
    let later = copy.path().join("later");
    let mut copying = std::process::Command::new("cp");
    assert!(copying.arg("-a").arg(data.path()).arg(&later).status().unwrap().success());
    data.ok(&["task", "stop", &last]);
    data.ok(&["node", "rm", "w1"]);
    let output = deliver("w1");
    assert!(
        output.status.success()
            && err(&output).contains(&format!("withdrew the secrets of {last}"))
    );
    assert!(!file(&last).exists());
    let from = ["--data-dir", later.to_str().unwrap(), "--unlock-key-file", key];
    let deliver_later = [&["deliver", "--node", "w1", "--dir", dir, "--in-place"], &from[..]];
    let output = run(&deliver_later.concat(), b"");
    assert!(err(&output).contains("another copy of this store"), "{}", err(&output));
    assert!(!file(&last).exists());
}
