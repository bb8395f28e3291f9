//! The status of genuine directories, whole and with one fault each, and the removal of leftovers.

use std::fs;
use std::path::{Path, PathBuf};

use nodeseal::swarm::{
    self, Diagnosis, Directory, FileDiagnosis, FileKind, FindingKind, Health, RecordReport,
    Severity,
};
use nodeseal::{Error, UnlockKey};
use nodeseal_testkit::capture;
use nodeseal_testkit::capture::Capture;
use nodeseal_testkit::segment;
use nodeseal_testkit::segment::{ENTRY, Frame, only};

use crate::swarm::renewed;

fn doctor(capture: &Capture) -> Diagnosis {
    Directory::open(capture.dir(), capture.key().as_ref()).and_then(|it| it.diagnose()).unwrap()
}

fn file<'a>(found: &'a Diagnosis, path: &Path) -> &'a FileDiagnosis {
    match found.files.iter().find(|file| file.path == path) {
        Some(file) => file,
        None => panic!("no {} in {:#?}", path.display(), found.files),
    }
}

fn record(found: &Diagnosis, path: &Path, offset: u64) -> RecordReport {
    let records = &file(found, path).records;
    records.iter().find(|record| record.offset == offset).unwrap().clone()
}

fn key_file(capture: &Capture) -> PathBuf {
    capture.dir().join("certificates/swarm-node.key")
}

fn snapshot(capture: &Capture) -> PathBuf {
    let dir = capture.dir().join("raft/snap-v3-encrypted");
    fs::read_dir(dir).unwrap().next().unwrap().unwrap().path()
}

fn last_entry(frames: &[Frame]) -> &Frame {
    frames.iter().rfind(|frame| frame.kind == ENTRY).unwrap()
}

#[test]
fn a_genuine_directory_is_well_to_the_last_record() {
    for name in capture::all() {
        let capture = renewed(Capture::unpack(&name));
        let found = doctor(&capture);
        assert!(found.is_healthy(), "{name}: {:#?}", found.files);
        let segments = found.files.iter().filter(|file| file.kind == FileKind::Segment);
        for segment in segments {
            let frames = segment::frames(&segment.path);
            assert_eq!(segment.records.len(), frames.len(), "{name}");
            assert!(segment.records.iter().zip(&frames).all(|(r, f)| r.offset == f.range.start));
            let fine = |one: &RecordReport| matches!(one.status, Health::Good | Health::Replaced);
            assert!(segment.records.iter().all(fine), "{name}: {:?}", segment.records);
        }
        assert_eq!(file(&found, &key_file(&capture)).status, Health::Good);

        // Without the key of a locked directory nothing is said to be good that was not opened.
        if capture.key().is_some() {
            let found = Directory::open(capture.dir(), None).and_then(|it| it.diagnose()).unwrap();
            assert!(found.is_healthy(), "{name}");
            assert_eq!(file(&found, &key_file(&capture)).status, Health::Sealed);
            let entries = found.files.iter().flat_map(|file| &file.records);
            let mut entries = entries.filter(|record| record.kind == "entry");
            assert!(entries.all(|one| matches!(one.status, Health::Sealed | Health::Replaced)));
            let other = UnlockKey::generate().unwrap();
            let found =
                Directory::open(capture.dir(), Some(&other)).and_then(|it| it.diagnose()).unwrap();
            assert_eq!(file(&found, &key_file(&capture)).status, Health::WrongKey);
            assert!(!found.is_healthy());
        }
    }
}

#[test]
fn a_rotation_leaves_replaced_entries() {
    let found = doctor(&renewed(Capture::unpack("4-dek-rotated")));
    let retired = found.files.iter().flat_map(|file| &file.records);
    let retired = retired.filter(|record| record.status == Health::Replaced);
    let indices: Vec<_> = retired.map(|record| record.index.unwrap()).collect();
    assert_eq!(indices, (1..=17).collect::<Vec<_>>());
}

#[test]
fn each_fault_of_the_log_has_its_status() {
    let capture = renewed(Capture::unpack("1-autolocked"));
    let wal = only(&capture.dir());
    let frames = segment::frames(&wal);
    let (last, end) = (last_entry(&frames).range.clone(), frames.last().unwrap().range.end);

    let middle = frames.iter().find(|f| f.kind == ENTRY && f.index() == 15).unwrap();
    let inside = middle.range.start + 60;
    segment::flip(&wal, inside);
    let found = doctor(&capture);
    let altered = record(&found, &wal, middle.range.start);
    assert_eq!((altered.status, altered.index), (Health::Corrupted, Some(15)));
    assert_eq!(file(&found, &wal).status, Health::Corrupted);
    segment::flip(&wal, inside);

    // A later entry of the same index, an entry that is sealed under another key, a copy.
    let mut more = frames.clone();
    let copy = more.iter().find(|f| f.kind == ENTRY && f.index() == 10).unwrap().clone();
    more.push(copy);
    segment::replace(&wal, &segment::encode(&more, 0).0);
    let found = doctor(&capture);
    assert_eq!(record(&found, &wal, middle.range.start).status, Health::Replaced);
    assert!(!found.is_healthy());

    let mut other = frames.clone();
    let at = frames.iter().position(|f| f.range == middle.range).unwrap();
    let byte = other[at].data.len() - 40;
    other[at].data[byte] ^= 1;
    segment::replace(&wal, &segment::encode(&other, 0).0);
    let found = doctor(&capture);
    assert_eq!(record(&found, &wal, middle.range.start).status, Health::WrongKey);
    // Its checksum is right, so that without the key it looks well.
    assert!(
        Directory::open(capture.dir(), None).and_then(|it| it.diagnose()).unwrap().is_healthy()
    );

    let mut gap = frames.clone();
    gap.remove(at);
    segment::replace(&wal, &segment::encode(&gap, 0).0);
    let found = doctor(&capture);
    let place = middle.range.start;
    let gap_at = file(&found, &wal).records.iter().find(|one| one.offset >= place);
    let gap_at = gap_at.unwrap();
    assert_eq!((gap_at.kind, gap_at.status), ("state", Health::Good));
    let next = file(&found, &wal).records.iter().find(|one| one.index == Some(16)).unwrap();
    assert_eq!(next.status, Health::OutOfChain);

    // Torn, cut between frames, gone.
    segment::replace(&wal, &segment::encode(&frames, 0).0);
    segment::cut(&wal, last.end - 20);
    let found = doctor(&capture);
    assert_eq!(record(&found, &wal, last.start).status, Health::Truncated);
    assert_eq!(file(&found, &wal).status, Health::Truncated);
    segment::replace(&wal, &segment::encode(&frames[..frames.len() - 2], 0).0);
    assert_ne!(end, fs::metadata(&wal).unwrap().len());
    fs::remove_dir_all(wal.parent().unwrap()).unwrap();
    let capture = renewed(Capture::unpack("2-snapshots"));
    fs::remove_dir_all(only(&capture.dir()).parent().unwrap()).unwrap();
    let found = doctor(&capture);
    assert_eq!(file(&found, only(&capture.dir()).parent().unwrap()).status, Health::Missing);
}

#[test]
fn snapshots_and_keys_have_their_statuses() {
    let capture = renewed(Capture::unpack("4-dek-rotated"));
    let path = snapshot(&capture);
    segment::flip(&path, 2000);
    assert_eq!(file(&doctor(&capture), &path).status, Health::Corrupted);
    segment::flip(&path, 2000);
    let renamed = path.with_file_name("0000000000000009-0000000000000009.snap");
    fs::copy(&path, &renamed).unwrap();
    fs::remove_file(&path).unwrap();
    let found = doctor(&capture);
    assert_eq!(file(&found, &renamed).status, Health::OutOfChain);
    fs::remove_file(&renamed).unwrap();
    assert_eq!(file(&doctor(&capture), &path).status, Health::Missing);

    let capture = renewed(Capture::unpack("4-dek-rotated"));

    // W8, and a key file of another node of the same cluster.
    let key = key_file(&capture);
    let text = fs::read_to_string(&key).unwrap();
    let forged = text.replace("kek-version: 16", "kek-version: 18446744073709551615");
    segment::replace(&key, forged.as_bytes());
    assert_eq!(file(&doctor(&capture), &key).status, Health::Corrupted);
    segment::replace(&key, b"");
    assert_eq!(file(&doctor(&capture), &key).status, Health::Corrupted);
    segment::replace(&key, text.as_bytes());
    assert!(doctor(&capture).is_healthy());

    let certificate = capture.dir().join("certificates/swarm-node.crt");
    let other = Capture::unpack("1-autolocked");
    fs::copy(other.dir().join("certificates/swarm-node.crt"), &certificate).unwrap();
    let found = doctor(&capture);
    let judged = file(&found, &certificate);
    assert_eq!(judged.status, Health::Corrupted);
    for part in ["does not match the key", "belongs to node", "belongs to cluster"] {
        assert!(judged.text.as_ref().unwrap().contains(part), "{judged:?}");
    }
    fs::remove_file(&certificate).unwrap();
    assert!(file(&doctor(&capture), &certificate).text.as_ref().unwrap().contains("missing"));
}

/// A manager gets the cluster's unlock key together with a certificate, whatever its log has by then.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn one_of_several_managers_may_have_an_unlock_key_from_ahead_of_its_log() {
    let capture = renewed(Capture::unpack("three-managers-m1"));
    let (path, key) = (key_file(&capture), capture.key());
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains("kek-version: 32\n"));
    let ahead = |version: &str| {
        let later = text.replace("kek-version: 32\n", &format!("kek-version: {version}\n"));
        segment::replace(&path, later.as_bytes());
        let found = Directory::open(capture.dir(), key.as_ref())
            .and_then(|it| it.inspect())
            .unwrap()
            .findings;
        found.into_iter().find(|one| one.kind == FindingKind::KekVersionAhead).unwrap()
    };
    let genuine = ahead("60");
    assert_eq!(genuine.severity, Severity::Warning, "{genuine}");
    assert!(genuine.text.contains("lags behind"), "{genuine}");
    assert!(doctor(&capture).is_healthy());
    Directory::open(capture.dir(), key.as_ref()).and_then(|it| it.manifest()).unwrap();

    // No cluster came so far.
    assert_eq!(ahead("18446744073709551615").severity, Severity::Error);
    assert_eq!(file(&doctor(&capture), &path).status, Health::Corrupted);
    assert!(Directory::open(capture.dir(), key.as_ref()).and_then(|it| it.manifest()).is_err());
}

/// The log of a sole manager is the cluster's.
#[test]
fn a_sole_managers_unlock_key_is_not_ahead_of_its_log() {
    let capture = renewed(Capture::unpack("4-dek-rotated"));
    let path = key_file(&capture);
    let text = fs::read_to_string(&path).unwrap();
    segment::replace(&path, text.replace("kek-version: 16", "kek-version: 500").as_bytes());
    assert_eq!(file(&doctor(&capture), &path).status, Health::Corrupted);
    assert!(
        Directory::open(capture.dir(), capture.key().as_ref())
            .and_then(|it| it.manifest())
            .is_err()
    );
}

#[test]
fn a_log_of_another_node_is_foreign() {
    let capture = renewed(Capture::unpack("three-managers-m1"));
    let wal = only(&capture.dir());
    let mut frames = segment::frames(&wal);
    let other = segment::frames(&only(&Capture::unpack("three-managers-m2").dir()));
    let at = frames.len();
    let mut metadata = other[1].clone();
    metadata.kind = segment::METADATA;
    frames.push(metadata);
    segment::replace(&wal, &segment::encode(&frames, 0).0);
    let found = doctor(&capture);
    let offset = segment::frames(&wal)[at].range.start;
    assert_eq!(record(&found, &wal, offset).status, Health::Foreign);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn leftovers_are_shown_and_removed_unless_they_may_be_needed() {
    let capture = renewed(Capture::unpack("1-autolocked"));
    let dir = capture.dir();
    let key = capture.key();
    let wal = only(&dir);
    fs::create_dir(dir.join("raft/wal-v3")).unwrap();
    fs::create_dir(dir.join("raft/snap")).unwrap();
    let removed = [
        "certificates/.tmp-swarm-node.key123",
        "certificates/.tmp-.swarm-node.crt9",
        "raft/wal-v3-encrypted/0.tmp",
        "raft/snap-v3-encrypted/0000000000000002-0000000000000011.snap.broken",
        "raft/wal-v3-encrypted/0000000000000000-0000000000000000.wal.broken",
        "raft/wal-v3/0000000000000000-0000000000000000.wal",
        "raft/snap/0000000000000002-0000000000000011.snap",
    ];
    let kept = ["certificates/.swarm-node.crt", "raft/wal-v3-encrypted/notes.txt"];
    for name in removed.iter().chain(&kept) {
        segment::replace(&dir.join(name), &[7; 70_000]);
    }
    let by_name = |left: &[swarm::Leftover], kept: bool| -> Vec<String> {
        let some = left.iter().filter(|one| one.kept.is_some() == kept);
        let name = |path: &Path| path.strip_prefix(&dir).unwrap().display().to_string();
        let mut names: Vec<_> = some.map(|one| name(&one.path)).collect();
        names.sort();
        names
    };
    let sorted = |names: &[&str]| {
        let mut names: Vec<_> = names.iter().map(ToString::to_string).collect();
        names.sort();
        names
    };
    assert!(matches!(
        Directory::open(&dir, None).and_then(|it| Ok(it.clean()?.report().clone())),
        Err(Error::KeyRequired)
    ));
    assert!(matches!(
        Directory::open(&dir, None).and_then(|it| it.clean()?.apply()),
        Err(Error::KeyRequired)
    ));

    // While something is missing, what may hold it stays.
    let last = last_entry(&segment::frames(&wal)).range.clone();
    segment::flip(&wal, last.start + 60);
    let shown = Directory::open(&dir, key.as_ref())
        .and_then(|it| Ok(it.clean()?.report().clone()))
        .unwrap();
    assert_eq!(by_name(&shown, false), sorted(&removed[1..3]));
    segment::flip(&wal, last.start + 60);

    let shown = Directory::open(&dir, key.as_ref())
        .and_then(|it| Ok(it.clean()?.report().clone()))
        .unwrap();
    assert_eq!(by_name(&shown, false), sorted(&removed));
    assert_eq!(by_name(&shown, true), sorted(&kept[..1]));
    assert!(removed.iter().all(|name| dir.join(name).exists()));

    // The old contents are overwritten, as seen through an open file, unless they have another name.
    let open = fs::File::open(dir.join(removed[6])).unwrap();
    let link = capture.dir().parent().unwrap().join("link");
    fs::hard_link(dir.join(removed[5]), &link).unwrap();
    assert_eq!(
        Directory::open(&dir, key.as_ref()).and_then(|it| it.clean()?.apply()).unwrap(),
        shown
    );
    assert!(removed.iter().all(|name| !dir.join(name).exists()));
    assert!(kept.iter().all(|name| dir.join(name).exists()));
    assert!(std::io::read_to_string(open).unwrap().as_bytes() == [0; 70_000]);
    assert!(fs::read(&link).unwrap() == [7; 70_000]);
    let state = Directory::open(&dir, key.as_ref()).and_then(|it| it.state()).unwrap();
    assert!(state.is_complete());
    assert_eq!(
        by_name(
            &Directory::open(&dir, key.as_ref())
                .and_then(|it| Ok(it.clean()?.report().clone()))
                .unwrap(),
            false
        ),
        Vec::<String>::new()
    );
}

#[test]
fn a_flood_of_leftovers_does_not_hide_a_fault() {
    let capture = renewed(Capture::unpack("3-unlocked"));
    let wal = only(&capture.dir());
    segment::flip(&wal, last_entry(&segment::frames(&wal)).range.start + 60);
    for n in 0..5000 {
        fs::File::create(capture.dir().join(format!("certificates/.{n}"))).unwrap();
    }
    assert!(!doctor(&capture).is_healthy());
}
