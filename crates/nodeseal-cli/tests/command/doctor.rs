//! Doctor, integrity manifest, clean-up and the commands that make another directory, as their users
//! call them.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use nodeseal::swarm::Directory;
use nodeseal_testkit::capture::Capture;
use nodeseal_testkit::segment;
use nodeseal_testkit::segment::only;

use crate::on_capture::{key_text, swarm};
use crate::renewed;
use crate::support::{code, json, run, text};

#[test]
fn a_doctor_reports_the_status_and_ends_with_it() {
    let capture = renewed(Capture::unpack("1-autolocked"));
    let well = swarm(&capture, &["doctor"]);
    assert_eq!(code(&well), 0, "{}", text(&well.stderr));
    assert!(text(&well.stdout).lines().filter(|line| line.starts_with("good ")).count() >= 4);

    let wal = only(&capture.dir());
    let frames = segment::frames(&wal);
    segment::flip(&wal, frames.last().unwrap().range.start - 40);
    let ill = swarm(&capture, &["doctor"]);
    assert_eq!(code(&ill), 4);
    assert!(text(&ill.stdout).contains("  corrupted    entry"), "{}", text(&ill.stdout));
    let lost = text(&ill.stdout).lines().filter(|line| line.contains("; lost: ")).count();
    assert_eq!(lost, 1, "one cause, one line");
    let ill = swarm(&capture, &["doctor", "--json"]);
    let value: serde_json::Value = serde_json::from_slice(&ill.stdout).unwrap();
    let files = value["files"].as_array().unwrap();
    assert!(files.iter().any(|file| file["status"] == "corrupted" && file["kind"] == "segment"));
}

/// The only snapshot after a rotation is lost: of 17 entries that the key does not open, one is reported.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn what_repeats_or_follows_is_told_once() {
    let capture = Capture::unpack("4-dek-rotated");
    let snapshots = capture.dir().join("raft/snap-v3-encrypted");
    let snapshot = fs::read_dir(snapshots).unwrap().next().unwrap().unwrap().path();
    segment::flip(&snapshot, 2000);
    let told = swarm(&capture, &["salvage", "--dry-run", "--to", "new"]);
    assert_eq!(code(&told), 4);
    let lines = text(&told.stdout);
    assert!(lines.contains("lost: entry 1; 16 more like it, the last at entry 17"), "{lines}");
    assert!(
        lines.contains("changes after the loss that conflict with the remaining state"),
        "{lines}"
    );
    assert_eq!(lines.lines().filter(|line| line.contains("entry 1")).count(), 1, "{lines}");
    assert!(lines.lines().count() < 10, "{lines}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_salvage_of_nothing_points_to_another_manager() {
    let capture = Capture::unpack("3-unlocked");
    for part in ["raft/wal-v3-encrypted", "raft/snap-v3-encrypted"] {
        for file in fs::read_dir(capture.dir().join(part)).unwrap() {
            fs::File::create(file.unwrap().path()).unwrap();
        }
    }
    let told = swarm(&capture, &["salvage", "--dry-run", "--to", "new"]);
    assert_eq!(code(&told), 4);
    assert!(text(&told.stderr).contains("--with"), "{}", text(&told.stderr));
}

#[test]
#[ignore = "needs root"]
fn whose_a_salvaged_directory_must_become_is_told() {
    use std::os::unix::fs::chown;
    let capture = Capture::unpack("3-unlocked");
    nodeseal_testkit::needs::root();
    let to = capture.dir().with_file_name("new");
    let salvage = || text(&swarm(&capture, &["salvage", "--to", to.to_str().unwrap()]).stderr);
    assert!(!salvage().contains("chown"));
    fs::remove_dir_all(&to).unwrap();
    chown(capture.dir(), Some(1234), Some(1235)).unwrap();
    assert!(salvage().contains("chown -R 1234:1235"));
}

#[test]
fn that_dockerd_would_delete_the_directory_is_said_first() {
    let capture = Capture::unpack("1-autolocked");
    fs::remove_file(capture.dir().join("certificates/swarm-node.crt")).unwrap();
    for command in ["doctor", "inspect"] {
        let told = swarm(&capture, &[command]);
        assert_eq!(code(&told), 4);
        let first = text(&told.stdout).lines().next().unwrap().to_owned();
        assert!(first.contains("do not start dockerd"), "{first}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_directory_is_compared_with_its_manifest() {
    let capture = Capture::unpack("2-snapshots");
    let file = capture.dir().parent().unwrap().join("manifest");
    let path = file.to_str().unwrap();
    let made = swarm(&capture, &["manifest", "--to", path]);
    assert_eq!(code(&made), 0, "{}", text(&made.stderr));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(code(&swarm(&capture, &["manifest", "--to", path])), 1, "it exists");
    let found = json(&swarm(&capture, &["verify", "--manifest", path, "--json"]));
    assert_eq!(found["manifest_records"], found["unchanged"]);

    // Appending needs no key.
    let exact = || code(&swarm(&capture, &["verify", "--manifest", path, "--exact"]));
    assert_eq!(exact(), 0);
    let wal = only(&capture.dir());
    let frames = segment::frames(&wal);
    let state = frames.iter().rfind(|frame| frame.kind == segment::STATE).unwrap();
    segment::replace(
        &wal,
        &segment::encode(&[&frames[..], std::slice::from_ref(state)].concat(), 0).0,
    );
    assert_eq!((code(&swarm(&capture, &["verify", "--manifest", path])), exact()), (4, 4));
    assert_eq!(code(&swarm(&capture, &["verify", "--manifest", path, "--dockerd-has-run"])), 0);

    // An older copy of the log.
    segment::replace(&wal, &segment::encode(&frames[..frames.len() - 4], 0).0);
    let found = swarm(&capture, &["verify", "--manifest", path]);
    assert_eq!(code(&found), 4);
    assert!(text(&found.stdout).contains("older copy"), "{}", text(&found.stdout));

    let other = Capture::unpack("1-autolocked");
    assert_eq!(code(&swarm(&other, &["verify", "--manifest", path])), 3);
    segment::replace(&file, b"nodeseal-swarm-manifest 1\n");
    assert_eq!(code(&swarm(&capture, &["verify", "--manifest", path])), 4);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn leftovers_are_shown_before_they_are_removed() {
    let capture = Capture::unpack("1-autolocked");
    let stale = capture.dir().join("certificates/.tmp-swarm-node.key7");
    segment::replace(&stale, b"-----BEGIN");
    assert_eq!(code(&swarm(&capture, &["clean"])), 2);
    let shown = swarm(&capture, &["clean", "--dry-run"]);
    assert!(text(&shown.stdout).contains("would remove") && stale.exists());
    let removed = swarm(&capture, &["clean", "--remove"]);
    assert_eq!(code(&removed), 0, "{}", text(&removed.stderr));
    assert!(text(&removed.stdout).contains("remove") && !stale.exists());
    let again = swarm(&capture, &["clean", "--remove"]);
    assert!(code(&again) == 0 && again.stderr.len() < removed.stderr.len());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn what_is_lost_is_told_and_the_rest_is_salvaged() {
    let capture = Capture::unpack("1-autolocked");
    let to = capture.dir().parent().unwrap().join("saved");
    let path = to.to_str().unwrap();
    let whole = swarm(&capture, &["salvage", "--to", path, "--dry-run"]);
    assert_eq!(code(&whole), 0, "{}", text(&whole.stderr));
    assert!(text(&whole.stdout).contains("would save") && !to.exists());

    let wal = only(&capture.dir());
    let frames = segment::frames(&wal);
    let entry = frames.iter().find(|f| f.kind == segment::ENTRY && f.index() == 14).unwrap();
    segment::flip(&wal, entry.range.start + 60);
    let part = swarm(&capture, &["salvage", "--to", path]);
    assert_eq!(code(&part), 4, "{}", text(&part.stderr));
    assert!(text(&part.stdout).contains("lost: entry 14"), "{}", text(&part.stdout));
    let state = Directory::open(&to, capture.key().as_ref()).and_then(|it| it.state()).unwrap();
    assert!(state.is_complete(), "{:?}", state.findings);
    assert_eq!(state.objects.secrets.len(), 2);
    let again = swarm(&capture, &["salvage", "--to", path]);
    assert_eq!(code(&again), 1, "it exists");
    assert_eq!(code(&swarm(&capture, &["export", "--to", &format!("{path}-2")])), 4);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_copy_is_redacted_and_a_directory_goes_there_and_back() {
    let capture = Capture::unpack("2-snapshots");
    let beside = |name: &str| capture.dir().parent().unwrap().join(name);
    let (redacted, native, back) = (beside("redacted"), beside("native"), beside("back"));
    let redact = ["redact", "--to", redacted.to_str().unwrap()];
    let shown = swarm(&capture, &[&redact[..], &["--dry-run"]].concat());
    assert!(code(&shown) == 0 && !redacted.exists(), "{}", text(&shown.stderr));
    let done = swarm(&capture, &redact);
    assert_eq!(code(&done), 0, "{}", text(&done.stderr));
    assert!(done.stderr.is_empty(), "no progress where nobody looks");
    let (would, did) = (text(&shown.stdout), text(&done.stdout));
    assert_eq!(would.replace("would have ", ""), did);
    assert_eq!(code(&swarm(&capture, &[&redact[..], &["--dry-run"]].concat())), 1, "it exists");
    assert_eq!(
        Directory::open(&redacted, None).and_then(|it| it.state()).unwrap().objects.secrets.len(),
        58
    );

    let native = native.to_str().unwrap();
    let shown = swarm(&capture, &["export", "--to", native, "--dry-run"]);
    assert!(code(&shown) == 0 && !beside("native").exists());
    let done = swarm(&capture, &["export", "--to", native, "--progress"]);
    assert_eq!(code(&done), 0, "{}", text(&done.stderr));
    assert!(text(&done.stderr).contains("writing the native keyring"));
    assert_eq!(text(&shown.stdout).replace("would export", "exported"), text(&done.stdout));
    let back_to = ["swarm", "import", "--from", native, "--state-dir", back.to_str().unwrap()];
    let locked = run(&back_to, b"");
    assert_eq!(code(&locked), 3, "{}", text(&locked.stderr));
    let args = [&back_to[..], &["--unlock-key-file", "-"]].concat();
    let key = key_text(&capture);
    let shown = run(&[&args[..], &["--dry-run"]].concat(), key.as_bytes());
    assert!(code(&shown) == 0 && !back.exists(), "{}", text(&shown.stderr));
    let done = run(&args, key.as_bytes());
    assert_eq!(code(&done), 0, "{}", text(&done.stderr));
    assert_eq!(text(&shown.stdout).replace("would import", "imported"), text(&done.stdout));
    let state = Directory::open(&back, capture.key().as_ref()).and_then(|it| it.state()).unwrap();
    assert!(state.is_complete() && state.objects.secrets.len() == 58);
}

#[test]
fn an_object_that_may_be_in_lost_data_is_reported_as_corruption() {
    let capture = Capture::unpack("1-autolocked");
    let commands = [&["config", "absent", "--reveal"][..], &["secret", "absent", "--reveal"]];
    let codes = || commands.map(|words| code(&swarm(&capture, words)));
    assert_eq!(codes(), [1, 1]);
    let wal = only(&capture.dir());
    segment::flip(&wal, segment::frames(&wal).last().unwrap().range.start - 40);
    assert_eq!(codes(), [4, 4]);
}
