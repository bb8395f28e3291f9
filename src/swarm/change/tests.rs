//! Changes on the directories of real managers, on a disk that fails on demand.

mod crash;
mod fips;
mod half_written;
mod interrupted;
mod joining;
mod large;
mod put_back;
mod read_back;
mod refused;
mod segments;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::*;
use crate::fs::SimFs;
use crate::key::Protection;
use crate::secret::{SecretBytes, SecretKey};
use crate::swarm::finding::{Finding, FindingKind};
use crate::swarm::objects::{Secret, SwarmObjectKind};
use crate::swarm::tests::capture::Capture;
use crate::swarm::{KeyFile, ManagerState};
use crate::time::Time;
use crate::wal::proto::Fields;

const DIR: &str = "/swarm";

pub(super) fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(byte)))
}

/// A capture's directory on a simulated disk, its segments without most of the zeros after them.
pub(super) struct Fixture {
    pub(super) disk: SimFs,
    pub(super) key: Option<UnlockKey>,
    /// Every secret's payload, by name.
    secrets: BTreeMap<String, Vec<u8>>,
}

pub(super) fn load(name: &str) -> Fixture {
    let capture = Capture::unpack(name);
    let disk = SimFs::new();
    copy(&capture.dir(), Path::new(DIR), &disk);
    let key = capture.key();
    let secrets = secrets(&disk, key.as_ref()).unwrap();
    Fixture { disk, key, secrets }
}

/// Rewrites a key file under `key`. `edit` may change the TLS key, and returns the `kek-version`.
fn edit_key_file(fixture: &Fixture, key: Option<&UnlockKey>, edit: impl FnOnce(&mut [u8]) -> u64) {
    let path = Path::new(DIR).join("certificates/swarm-node.key");
    let old = KeyFile::parse(&fixture.disk.read_file(&path).unwrap()).unwrap();
    let mut keys = old.unlock(fixture.key.as_ref()).unwrap();
    let kek_version = edit(keys.tls_key.expose_mut());
    let contents = crate::swarm::key_file::Contents {
        tls_key: &keys.tls_key,
        kek_version,
        current: keys.current.as_ref(),
        pending: None,
        needs_rotation: false,
        cipher: crate::swarm::record::Cipher::SecretBox,
    };
    fixture.disk.write_file(&path, contents.encode(key).unwrap().expose()).unwrap();
}

fn copy(from: &Path, to: &Path, disk: &SimFs) {
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (path, to) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            // Create it even if it is empty.
            disk.create_dir_all(&to).unwrap();
            copy(&path, &to, disk);
        } else if ["key", "crt", "wal", "snap"]
            .iter()
            .any(|end| path.extension() == Some(end.as_ref()))
        {
            let mut bytes = std::fs::read(&path).unwrap();
            while bytes.ends_with(&[0; 1024]) {
                bytes.truncate(bytes.len() - 512);
            }
            disk.write_file(&to, &bytes).unwrap();
        }
    }
}

/// Returns every secret's payload, if nothing is lost.
pub(super) fn secrets(
    disk: &SimFs,
    key: Option<&UnlockKey>,
) -> Result<BTreeMap<String, Vec<u8>>, Error> {
    let state = ManagerState::load(disk, Path::new(DIR), key)?;
    let lost = state.losses().find(|finding| finding.kind != FindingKind::TornTail);
    assert!(lost.is_none(), "{lost:?}");
    let secrets = state.objects.secrets.into_values();
    Ok(secrets.map(|one| (one.facts.name, one.payload.expose().to_vec())).collect())
}

pub(super) fn open(disk: &SimFs, key: Option<&UnlockKey>) -> Result<Manager> {
    let mut manager = Manager::open(Arc::new(disk.clone()), Path::new(DIR), key)?;
    manager.segment_size = 1 << 16;
    Ok(manager)
}

pub(super) fn apply(
    disk: &SimFs,
    key: Option<&UnlockKey>,
    change: ManagerChange<'_>,
) -> Result<ChangeReport> {
    open(disk, key)?.apply(change, &mut |_| {})
}

pub(super) fn dek(disk: &SimFs, key: Option<&UnlockKey>) -> SecretKey {
    let text = disk.read_file(&Path::new(DIR).join("certificates/swarm-node.key")).unwrap();
    let keys = KeyFile::parse(&text).unwrap().unlock(key).unwrap();
    assert!(keys.pending.is_none());
    keys.current.unwrap()
}

/// Returns the files in which a record opens with `key`, wherever it begins.
pub(super) fn opened_by(disk: &SimFs, key: &SecretKey) -> Vec<PathBuf> {
    let opens = |bytes: &[u8]| {
        let sealed = |window: &[u8]| matches!(window, [8, 1 | 2, 0x12]);
        let starts = bytes.windows(3).enumerate().filter(|(_, window)| sealed(window));
        starts.into_iter().any(|(at, _)| any_len(&bytes[at..], key))
    };
    disk.paths().into_iter().filter(|path| opens(&disk.read_file(path).unwrap())).collect()
}

/// Returns everything that `key` opens, in any file.
fn opened(disk: &SimFs, key: &SecretKey) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    for path in disk.paths() {
        let bytes = disk.read_file(&path).unwrap();
        for at in 0..bytes.len() {
            found.extend(record_at(&bytes[at..], key));
        }
    }
    found
}

/// A record says how long its data is; a secretbox ends with a nonce of 24 bytes.
fn any_len(rest: &[u8], key: &SecretKey) -> bool {
    record_at(rest, key).is_some()
}

fn record_at(rest: &[u8], key: &SecretKey) -> Option<Vec<u8>> {
    let [8, kind @ (1 | 2), 0x12, ..] = rest else { return None };
    let (mut len, mut at) = (0_usize, 3);
    let nonce = if *kind == 1 { 26 } else { 0 };
    while let Some(byte) = rest.get(at).filter(|_| at < 7) {
        len |= usize::from(byte & 0x7f) << (7 * (at - 3));
        at += 1;
        if byte & 0x80 == 0 {
            let record = rest.get(..at + len + nonce);
            let record = record.and_then(|record| crate::swarm::record::Record::parse(record).ok());
            return record?.open(Some(key)).ok().map(|opened| opened.expose().to_vec());
        }
    }
    None
}

/// Returns the unlock key that the cluster object has.
fn cluster_key(disk: &SimFs, key: Option<&UnlockKey>) -> (Option<UnlockKey>, u64, bool) {
    let state = ManagerState::load(disk, Path::new(DIR), key).unwrap();
    let mut cluster = state.objects.clusters.into_values().next().unwrap();
    let key = cluster.unlock_keys.pop().map(|entry| entry.key);
    (key, cluster.facts.meta.version, cluster.facts.autolock)
}

/// Applies a change and checks it against its plan, which treats an interrupted rotation as part of the change.
#[track_caller]
fn as_planned(fixture: &Fixture, change: ManagerChange<'_>) -> (ChangeReport, ChangeReport) {
    let key = fixture.key.as_ref();
    let planned = open(&fixture.disk, key).unwrap().plan(change).unwrap();
    let report = apply(&fixture.disk, key, change).unwrap();
    assert_eq!(planned.snapshot_index, report.snapshot_index);
    let after = match change {
        ManagerChange::RotateUnlockKey { new, .. } | ManagerChange::Lock { new } => Some(new),
        _ => key,
    };
    let state = ManagerState::load(&fixture.disk, Path::new(DIR), after).unwrap();
    assert_eq!(state.raft.snapshots[0].index, Some(report.snapshot_index));
    // It is followed by a single manager's empty entry.
    let behind = u64::from(state.objects.members.len() == 1);
    assert_eq!(state.raft.hard_state.unwrap().commit, report.snapshot_index + behind);
    (planned, report)
}

impl Fixture {
    /// Applies a change and checks that everything is present and sealed only under new keys.
    #[track_caller]
    fn check(&self, change: ManagerChange<'_>, after: Option<&UnlockKey>) -> ChangeReport {
        let old = dek(&self.disk, self.key.as_ref());
        let was_empty = opened_by(&self.disk, &old).is_empty();
        assert!(!was_empty, "the search finds what is there");
        let (planned, report) = as_planned(self, change);
        assert_eq!(planned, report, "what is planned is done");
        assert_eq!(secrets(&self.disk, after).unwrap(), self.secrets);
        let new = dek(&self.disk, after);
        assert_eq!(report.new_dek, !new.ct_eq(&old));
        if report.new_dek {
            assert_eq!(opened_by(&self.disk, &old), Vec::<PathBuf>::new());
        }
        let (cluster, version, autolock) = cluster_key(&self.disk, after);
        if !matches!(
            change,
            ManagerChange::RotateDek
                | ManagerChange::ForceNewCluster { .. }
                | ManagerChange::FinishRotation
        ) {
            assert_eq!(cluster.is_some(), after.is_some());
            assert!(cluster.zip(after).is_none_or(|(one, other)| one.ct_eq(other)));
            assert_eq!((autolock, version), (after.is_some(), report.kek_version));
        }
        let state = ManagerState::load(&self.disk, Path::new(DIR), after).unwrap();
        assert_eq!((state.raft.segments.len(), state.raft.snapshots.len()), (1, 1));
        report
    }
}

#[test]
fn the_unlock_key_changes_with_and_without_the_dek() {
    for name in ["1-autolocked", "2-snapshots", "5-kek-rotated-killed", "docker-26-2-snapshots"] {
        let fixture = load(name);
        let new = key(9);
        let change = ManagerChange::RotateUnlockKey { new: &new, rekey: Rekey::NewDek };
        let report = fixture.check(change, Some(&new));
        assert!(report.new_dek && !report.finishes_rotation, "{name}");
        assert_eq!(report.protection, Protection::Locked);
        // Once more, without anything in between.
        let newer = key(10);
        let change = ManagerChange::RotateUnlockKey { new: &newer, rekey: Rekey::KeepDek };
        let fixture = Fixture { key: Some(new), ..fixture };
        let again = fixture.check(change, Some(&newer));
        assert!(!again.new_dek && again.kek_version > report.kek_version, "{name}");
        assert!(matches!(secrets(&fixture.disk, fixture.key.as_ref()), Err(Error::WrongKey)));
    }
}

#[test]
fn the_dek_changes_in_any_cluster() {
    for name in ["1-autolocked", "3-unlocked", "4-dek-rotated", "three-managers-m1"] {
        let fixture = load(name);
        let report = fixture.check(ManagerChange::RotateDek, fixture.key.as_ref());
        assert!(report.new_dek && report.members_removed.is_empty(), "{name}");
        fixture.check(ManagerChange::RotateDek, fixture.key.as_ref());
    }
}

/// Returns the payload of a secret in the request that creates or removes it.
fn payload_in(request: &[u8], name: &str) -> Option<Vec<u8>> {
    let fields = |message| Fields::of(message).map_while(Result::ok);
    for (_, action) in fields(request).filter(|(number, _)| *number == 2) {
        for (_, secret) in fields(action.bytes().ok()?).filter(|(number, _)| *number == 7) {
            let secret = Secret::parse(secret.bytes().ok()?).ok()?;
            if secret.facts.name == name {
                return Some(secret.payload.expose().to_vec());
            }
        }
    }
    None
}

/// In Swarm a removal is one more copy of the payload, and each stays until its segment goes.
#[test]
fn what_was_removed_is_gone() {
    let fixture = load("2-snapshots");
    let old = dek(&fixture.disk, fixture.key.as_ref());
    assert!(!fixture.secrets.contains_key("s3"));
    let named = opened(&fixture.disk, &old);
    let removed = named.iter().find_map(|content| payload_in(content, "s3")).unwrap();
    let holds = |key: &SecretKey| {
        let all = opened(&fixture.disk, key);
        all.iter().filter(|one| one.windows(removed.len()).any(|part| part == removed)).count()
    };
    assert!(holds(&old) >= 2, "its creation and its removal");
    apply(&fixture.disk, fixture.key.as_ref(), ManagerChange::RotateDek).unwrap();
    assert_eq!((holds(&old), holds(&dek(&fixture.disk, fixture.key.as_ref()))), (0, 0));
}

#[test]
fn a_manager_is_locked_and_unlocked_again() {
    let fixture = load("3-unlocked");
    let new = key(9);
    let report = fixture.check(ManagerChange::Lock { new: &new }, Some(&new));
    assert_eq!(report.protection, Protection::Locked);
    assert!(report.findings.iter().any(|one| one.text.contains("TLS key was stored unencrypted")));
    let fixture = Fixture { key: Some(new), ..fixture };
    let report = fixture.check(ManagerChange::AutolockOff, None);
    assert!(report.new_dek);
    assert_eq!(report.protection, Protection::Clear);
}

#[test]
fn the_membership_is_cut_to_one() {
    let fixture = load("three-managers-m2");
    let report =
        fixture.check(ManagerChange::ForceNewCluster { address: None }, fixture.key.as_ref());
    assert_eq!(report.members_removed.len(), 2);
    assert!(!report.new_dek);
    let state = ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
    let own = state.raft.member.unwrap().raft_id;
    assert_eq!(state.objects.members.keys().copied().collect::<Vec<_>>(), [own]);
    assert!(report.objects[&SwarmObjectKind::Node] == 3, "the nodes' objects stay");
    // Alone, it may have an unlock key of its own.
    let new = key(9);
    fixture.check(ManagerChange::RotateUnlockKey { new: &new, rekey: Rekey::NewDek }, Some(&new));
}

/// Leaves a rotation unfinished, with or without the rotation mark.
fn begin(fixture: &Fixture, marked: bool) {
    let path = Path::new(DIR).join("certificates/swarm-node.key");
    let file = KeyFile::parse(&fixture.disk.read_file(&path).unwrap()).unwrap();
    let keys = file.unlock(fixture.key.as_ref()).unwrap();
    let pending = SecretKey::init(|bytes| bytes.fill(7));
    let contents = crate::swarm::key_file::Contents {
        tls_key: &keys.tls_key,
        kek_version: file.kek_version().unwrap(),
        current: keys.current.as_ref(),
        pending: Some(&pending).filter(|_| !marked),
        needs_rotation: marked,
        cipher: file.cipher(),
    };
    contents.replace(&fixture.disk, &path, fixture.key.as_ref()).unwrap();
}

#[test]
fn what_is_half_done_is_finished() {
    let fixture = load("1-autolocked");
    let first = dek(&fixture.disk, fixture.key.as_ref());
    begin(&fixture, false);
    let (_, report) = as_planned(&fixture, ManagerChange::FinishRotation);
    assert!(report.finishes_rotation && report.new_dek);
    let second = dek(&fixture.disk, fixture.key.as_ref());
    assert!(second.ct_eq(&SecretKey::init(|bytes| bytes.fill(7))), "the pending one");
    assert!(opened_by(&fixture.disk, &first).is_empty());
    assert!(!opened_by(&fixture.disk, &second).is_empty());
    assert_eq!(secrets(&fixture.disk, fixture.key.as_ref()).unwrap(), fixture.secrets);

    // Nothing is left to do, and nothing is done.
    let files = |disk: &SimFs| -> Vec<_> {
        disk.paths().into_iter().map(|path| (disk.read_file(&path), path)).collect()
    };
    let before = files(&fixture.disk);
    let report = apply(&fixture.disk, fixture.key.as_ref(), ManagerChange::FinishRotation).unwrap();
    assert!(!report.new_dek && report.replaced.is_empty());
    assert!(files(&fixture.disk) == before);

    // The mark alone asks for a new DEK.
    begin(&fixture, true);
    let report = apply(&fixture.disk, fixture.key.as_ref(), ManagerChange::FinishRotation).unwrap();
    assert!(report.new_dek);
    assert!(opened_by(&fixture.disk, &second).is_empty());

    // A change finishes first, too.
    begin(&fixture, false);
    let (_, report) = as_planned(&fixture, ManagerChange::RotateDek);
    assert!(report.finishes_rotation && report.new_dek);
    let last = dek(&fixture.disk, fixture.key.as_ref());
    assert!(!last.ct_eq(&SecretKey::init(|bytes| bytes.fill(7))), "one more round");
    assert_eq!(secrets(&fixture.disk, fixture.key.as_ref()).unwrap(), fixture.secrets);
}

#[test]
fn a_forged_version_does_not_keep_a_key_away() {
    let fixture = load("1-autolocked");
    let path = Path::new(DIR).join("certificates/swarm-node.key");
    let text = String::from_utf8(fixture.disk.read_file(&path).unwrap()).unwrap();
    let forged = text.replacen("kek-version: 0", "kek-version: 18446744073709551615", 1);
    assert_ne!(forged, text);
    fixture.disk.write_file(&path, forged.as_bytes()).unwrap();
    let new = key(9);
    let report = fixture
        .check(ManagerChange::RotateUnlockKey { new: &new, rekey: Rekey::NewDek }, Some(&new));
    assert!(report.kek_version < 1000);
}

#[test]
fn a_forged_version_does_not_outlive_a_rotation() {
    for name in ["1-autolocked", "3-unlocked", "three-managers-m1"] {
        for change in [ManagerChange::RotateDek, ManagerChange::FinishRotation] {
            let fixture = load(name);
            let path = Path::new(DIR).join("certificates/swarm-node.key");
            let file = KeyFile::parse(&fixture.disk.read_file(&path).unwrap()).unwrap();
            let genuine = format!("kek-version: {}\n", file.kek_version().unwrap());
            let text = String::from_utf8(fixture.disk.read_file(&path).unwrap()).unwrap();
            let forged = text.replacen(&genuine, "kek-version: 18446744073709551615\n", 1);
            assert_ne!(forged, text);
            fixture.disk.write_file(&path, forged.as_bytes()).unwrap();
            let (_, report) = as_planned(&fixture, change);
            let (_, version, _) = cluster_key(&fixture.disk, fixture.key.as_ref());
            assert_eq!(report.kek_version, version, "{name} {change:?}");
            let file = KeyFile::parse(&fixture.disk.read_file(&path).unwrap()).unwrap();
            assert_eq!(file.kek_version(), Some(version), "{name} {change:?}");
            assert_eq!(report.new_dek, matches!(change, ManagerChange::RotateDek));
        }
    }
}

/// Ends the log with a torn write. Returns the segment's path and bytes.
fn tear(fixture: &Fixture) -> (PathBuf, Vec<u8>) {
    let state = ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
    let segment = state.raft.segments.last().unwrap();
    let path = Path::new(DIR).join("raft/wal-v3-encrypted").join(&segment.name);
    let mut bytes = fixture.disk.read_file(&path).unwrap();
    bytes.truncate(usize::try_from(segment.used).unwrap());
    bytes.extend([0x40, 0, 0, 0, 0, 0, 0, 0, 8, 2]);
    fixture.disk.write_file(&path, &bytes).unwrap();
    (path, bytes)
}

#[test]
fn a_torn_tail_is_cut_off() {
    let fixture = load("5-kek-rotated-killed");
    let (path, bytes) = tear(&fixture);
    let torn = fixture.disk.after_kill();
    fixture.check(ManagerChange::RotateDek, fixture.key.as_ref());
    let mut aside = path.clone().into_os_string();
    aside.push(".broken");
    let aside = PathBuf::from(aside);
    assert!(fixture.disk.read_file(&aside).is_none(), "nobody could read it");

    // Under a DEK that stays it is kept aside, as dockerd does it.
    let new = key(9);
    let keep = ManagerChange::RotateUnlockKey { new: &new, rekey: Rekey::KeepDek };
    let again = torn.after_kill();
    apply(&torn, fixture.key.as_ref(), keep).unwrap();
    assert_eq!(torn.read_file(&aside).unwrap(), bytes);
    again.write_file(&aside, b"an earlier copy").unwrap();
    apply(&again, fixture.key.as_ref(), keep).unwrap();
    assert_eq!(again.read_file(&aside).unwrap(), b"an earlier copy");
    assert_eq!(again.read_file(&aside.with_extension("1.broken")).unwrap(), bytes);
    assert_eq!(secrets(&torn, Some(&new)).unwrap(), fixture.secrets);
}
