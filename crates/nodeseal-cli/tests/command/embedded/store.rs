//! `store inspect|verify|repair`, on the log of an embedded store.

use nodeseal_testkit::segment;

use super::*;

/// Runs `store …` on the log, with the unlock key unless `key` is another file's name.
pub(super) fn on_log(data: &Data, words: &[&str], key: Option<&str>) -> Output {
    let [log, keys] = ["log", "keys"].map(|part| format!("{}/{part}", data.path()));
    let file = data.key_file();
    let mut args =
        [&["store"], words, &["--dir", &log, "--keys", &keys, "--name", "cluster"]].concat();
    match key {
        None => args.extend(["--unlock-key-file", file.to_str().unwrap()]),
        Some("") => {}
        Some(other) => args.extend(["--unlock-key-file", other]),
    }
    run(&args, b"")
}

fn filled() -> Data {
    let data = Data::locked();
    for name in ["a", "b", "c"] {
        data.ok_with(&["secret", "create", name, "-"], PAYLOAD);
    }
    data
}

fn files(data: &Data) -> Vec<(std::path::PathBuf, Vec<u8>)> {
    let entries = fs::read_dir(Path::new(&data.path()).join("log")).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files.into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
fn a_whole_store_is_inspected_with_and_without_its_key() {
    let data = filled();
    let before = files(&data);
    let output = on_log(&data, &["inspect", "--frames"], None);
    assert!(output.status.success(), "{}", err(&output));
    assert!(
        out(&output).contains("good") && out(&output).contains("entry 4 at "),
        "{}",
        out(&output)
    );
    let output = on_log(&data, &["inspect"], Some(""));
    assert!(output.status.success() && out(&output).contains("sealed"), "{}", out(&output));
    let other = data.dir.path().join("other");
    write(&other, nodeseal::UnlockKey::generate().unwrap().to_text().as_bytes());
    for command in ["inspect", "verify"] {
        assert_eq!(on_log(&data, &[command], other.to_str()).status.code(), Some(3));
    }
    let output = on_log(&data, &["verify"], None);
    assert_eq!(
        out(&output),
        "3 entries verified, the last is 7\nsnapshot up to entry 4\n",
        "{}",
        err(&output)
    );
    let output = on_log(&data, &["repair", "--accept"], None);
    assert!(out(&output).contains("nothing to repair"), "{}", err(&output));
    assert_eq!(on_log(&data, &["repair"], None).status.code(), Some(2));
    assert!(files(&data) == before);
}

#[test]
fn the_marker_of_a_loss_is_no_damage() {
    let data = filled();
    write(&Path::new(&data.path()).join("log/store.loss"), b"");
    let output = on_log(&data, &["inspect"], None);
    assert!(output.status.success(), "{}", err(&output));
    let is_marker = |line: &str| line.starts_with("marker") && line.ends_with("store.loss");
    assert!(out(&output).lines().any(is_marker), "{}", out(&output));
}

#[test]
fn a_store_that_lost_its_high_water_mark_is_repaired_after_a_plan() {
    let data = filled();
    fs::remove_file(Path::new(&data.path()).join("log/store.high-water")).unwrap();
    let before = files(&data);
    let (code, said) = data.fails(&["secret", "ls"], "");
    assert!(code == 4 && said.contains("`store repair --dir "), "{said}");
    for command in ["inspect", "verify"] {
        let output = on_log(&data, &[command], None);
        assert_eq!(output.status.code(), Some(4), "{command}: {}", err(&output));
    }
    let planned = on_log(&data, &["repair", "--dry-run"], None);
    assert!(planned.status.success(), "{}", err(&planned));
    assert!(
        out(&planned).contains("the end of the log may have been truncated"),
        "{}",
        out(&planned)
    );
    assert!(files(&data) == before);
    let done = on_log(&data, &["repair", "--accept"], None);
    assert!(done.status.success() && out(&done).contains("done"), "{}", err(&done));
    assert!(on_log(&data, &["verify"], None).status.success());
    assert_eq!(data.ok(&["secret", "ls", "-q"]).lines().count(), 3);
}

#[test]
fn a_frame_of_an_unknown_kind_is_treated_as_possible_corruption() {
    let data = filled();
    let frames = out(&on_log(&data, &["inspect", "--frames"], None));
    let at = frames.split("entry 4 at ").nth(1).unwrap();
    let at: u64 = at.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap();
    let (path, intact) = files(&data).swap_remove(0);
    let last = segment::frames(&path).pop().unwrap().range.start;
    for (at, bit) in [(at, 8), (last, 0x40)] {
        let mut bytes = intact.clone();
        bytes[usize::try_from(at).unwrap() + 9] ^= bit;
        write(&path, &bytes);
        is_newer_or_corrupted(&data);
    }
}

#[test]
fn a_log_of_a_newer_format_is_left_alone() {
    let data = filled();
    let (path, _) = files(&data).swap_remove(0);
    let mut frames = segment::frames(&path);
    let first = frames.iter_mut().find(|frame| frame.kind == segment::METADATA).unwrap();
    first.data =
        [b"nodeseal store 2", first.data.strip_prefix(b"nodeseal store 1").unwrap()].concat();
    write(&path, &segment::encode(&frames, 0).0);
    is_newer_or_corrupted(&data);
}

/// Checks that the commands agree, name both causes, and change nothing.
fn is_newer_or_corrupted(data: &Data) {
    let before = files(data);
    assert_eq!(on_log(data, &["inspect"], None).status.code(), Some(4));
    let output = on_log(data, &["verify"], None);
    assert!(
        output.status.code() == Some(4) && err(&output).contains("unless a newer version wrote")
    );
    let output = on_log(data, &["repair", "--accept"], None);
    assert!(out(&output).contains("unless a newer version wrote"), "{output:?}");
    assert!(output.status.code() == Some(4) && err(&output).contains("restore a backup"));
    assert!(files(data) == before);
}

#[test]
fn lost_entries_are_named_and_not_repaired() {
    let data = filled();
    let (segment, mut bytes) = files(&data)
        .into_iter()
        .filter(|(path, _)| !path.ends_with("store.high-water"))
        .max_by_key(|(_, bytes)| bytes.iter().filter(|byte| **byte != 0).count())
        .unwrap();
    let frames = out(&on_log(&data, &["inspect", "--frames"], None));
    let offset = frames.lines().find_map(|line| line.split_once("entry 6 at ")).unwrap().1;
    bytes[offset.parse::<usize>().unwrap() + 100] ^= 1;
    write(&segment, &bytes);
    let output = on_log(&data, &["inspect"], None);
    assert!(
        output.status.code() == Some(4) && out(&output).contains("corrupted"),
        "{}",
        err(&output)
    );
    let output = on_log(&data, &["repair", "--accept"], None);
    assert!(output.status.code() == Some(4), "{}", err(&output));
    assert!(err(&output).contains("restore a backup"), "{}", err(&output));

    // Everything else becomes another store.
    let (backup, dir, key) = (data.path() + ".backup", data.path() + ".restored", data.key_file());
    let (code, said) = data.fails(&["backup", &backup], "");
    assert!(code == 4 && said.contains("`backup --salvage"), "{said}");
    let output = data.run(&["backup", "--salvage", &backup], "");
    assert!(output.status.code() == Some(4), "{}", err(&output));
    assert!(err(&output).contains("lost: entries "), "{}", err(&output));
    // It replaces nothing, least of all a whole backup.
    assert!(data.fails(&["backup", "--salvage", &backup], "").1.contains("already exists"));
    assert_eq!(fs::read(&segment).unwrap(), bytes);
    let restored = |words: &[&str]| {
        let place = ["--data-dir", &dir, "--unlock-key-file", key.to_str().unwrap()];
        let output = run(&[words, &place].concat(), b"");
        assert!(output.status.success(), "{}", err(&output));
        out(&output)
    };
    restored(&["restore", &backup, "--keep-keys"]);
    let left = restored(&["secret", "ls", "--format", "{{.Name}}"]);
    assert!(left == "a\nc\n" || left == "a\nb\n", "{left}");
    let named = err(&output).matches("out of date: secret ").count();
    assert_eq!(named, 3 - left.lines().count(), "{}", err(&output));
    let audit = fs::read_to_string(Path::new(&dir).join("audit.log")).unwrap();
    assert!(audit.contains("\"action\":\"restore\""), "{audit}");
}

/// Changes the unlock key to one in the file `new`, and re-seals the log. The command would then take a snapshot.
fn change_key(data: &Data, new: &Path, leaked: bool) {
    use nodeseal::cluster::{Replica, Request};
    let key = nodeseal::UnlockKey::generate().unwrap();
    write(new, key.to_text().as_bytes());
    let store = leak::open_store(data, &leak::keyring(data));
    let replica = Replica::open(store, data.audit_file()).unwrap();
    let record = replica.keyring().lock_record().with_key(&key).unwrap();
    let request = Request::replace_unlock_key(if leaked { record.with_leak() } else { record });
    replica.propose("alice", request).unwrap().result.unwrap();
    let propose = |request| replica.propose("", request);
    replica.maintain_with(replica.store(), true, propose).unwrap();
    replica.close().unwrap();
}

/// The record of the new key stood behind the damage.
#[test]
fn what_is_salvaged_opens_with_the_present_unlock_key_alone() {
    let data = filled();
    let (old, new) = (data.key_file(), data.dir.path().join("new"));
    change_key(&data, &new, true);
    let (segment, mut bytes) = files(&data).swap_remove(0);
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[used / 2] ^= 1;
    write(&segment, &bytes);
    let (backup, dir) = (data.path() + ".backup", data.path() + ".restored");
    let with = |key: &Path, words: &[&str]| {
        let output = run(&[words, &["--unlock-key-file", key.to_str().unwrap()]].concat(), b"");
        (output.status.code(), err(&output))
    };
    let salvaged = with(&new, &["backup", "--salvage", &backup, "--data-dir", &data.path()]);
    assert_eq!(salvaged.0, Some(4), "{}", salvaged.1);
    let restored = with(&new, &["restore", &backup, "--keep-keys", "--data-dir", &dir]);
    assert_eq!(restored.0, Some(0), "{}", restored.1);
    assert_eq!(with(&new, &["status", "--data-dir", &dir]).0, Some(0));
    assert_eq!(with(&old, &["status", "--data-dir", &dir]).0, Some(3));
}

#[test]
fn what_is_salvaged_from_before_the_first_lock_record_stays_locked() {
    let data = filled();
    let (segment, mut bytes) = files(&data).swap_remove(0);
    bytes[600] ^= 1;
    write(&segment, &bytes);
    let (backup, dir, key) = (data.path() + ".backup", data.path() + ".restored", data.key_file());
    assert_eq!(data.run(&["backup", "--salvage", &backup], "").status.code(), Some(4));
    let restore = [
        "restore",
        &backup,
        "--keep-keys",
        "--data-dir",
        &dir,
        "--unlock-key-file",
        key.to_str().unwrap(),
    ];
    assert!(run(&restore, b"").status.success());
    assert!(!run(&["secret", "ls", "--data-dir", &dir], b"").status.success());
}

/// A change of the unlock key rewrites the log, without the states that say how far it was committed. Each
/// command begins a term, so that no entry behind the damage vouches for those before it.
#[test]
fn what_comes_before_damage_is_salvaged_from_a_log_that_was_rewritten() {
    for cut_off in [false, true] {
        let data = filled();
        let new = data.dir.path().join("new");
        let key = ["--unlock-key-file", new.to_str().unwrap()];
        change_key(&data, &new, false);
        let (segment, mut bytes) = files(&data).swap_remove(0);
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        if cut_off {
            bytes.truncate(used - 40);
        } else {
            bytes[used - 40] ^= 1;
        }
        write(&segment, &bytes);
        let (backup, dir) = (data.path() + ".backup", data.path() + ".restored");
        let with =
            |words: &[&str], dir: &str| run(&[words, &["--data-dir", dir], &key].concat(), b"");
        let output = with(&["backup", "--salvage", &backup], &data.path());
        assert_eq!(output.status.code(), Some(4), "{}", err(&output));
        assert!(with(&["restore", &backup, "--keep-keys"], &dir).status.success());
        let output = with(&["secret", "ls", "--format", "{{.Name}}"], &dir);
        assert_eq!(out(&output), "a\nb\nc\n", "{}", err(&output));
    }
}

/// `sudo nodeseal …` on the store of somebody who could not open it afterwards.
#[test]
#[ignore = "needs root"]
fn root_writes_into_no_other_users_store() {
    let data = filled();
    nodeseal_testkit::needs::root();
    std::os::unix::fs::chown(data.path(), Some(1234), None).unwrap();
    let before = files(&data);
    let (code, said) = data.fails(&["secret", "rm", "a"], "");
    assert!(code == 1 && said.contains("belongs to user 1234"), "{said}");
    assert!(files(&data) == before);
    assert_eq!(data.ok(&["secret", "ls", "-q"]).lines().count(), 3);
}

#[test]
fn a_salvage_that_fails_does_not_recommend_itself() {
    let data = Data::new();
    fs::remove_dir_all(data.path() + "/log").unwrap();
    let (code, said) = data.fails(&["backup", "--salvage", &(data.path() + ".backup")], "");
    assert!(
        code == 4 && said.contains("`restore` a backup") && !said.contains("--salvage"),
        "{said}"
    );
}

#[test]
fn a_salvage_without_the_audit_file_does_not_report_success() {
    let data = filled();
    fs::remove_file(data.audit_file()).unwrap();
    let output = data.run(&["backup", "--salvage", &(data.path() + ".backup")], "");
    assert!(output.status.code() == Some(4) && err(&output).contains("may be out of date"));
}

#[test]
fn a_data_directory_is_not_taken_for_a_lost_log() {
    let data = Data::new();
    let (dir, keys) = (data.path(), format!("{}/keys", data.path()));
    let words = ["store", "verify", "--dir", &dir, "--keys", &keys, "--name", "cluster"];
    let output = run(&words, b"");
    assert!(output.status.code() == Some(2) && err(&output).contains(&format!("--dir {dir}/log")));
}
