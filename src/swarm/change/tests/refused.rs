//! Tests that a refused change leaves the directory unchanged.

use super::*;
use crate::error::{ErrorKind, Misuse};
use crate::fs::Fs;

fn files(disk: &SimFs) -> Vec<(PathBuf, Vec<u8>)> {
    disk.paths().into_iter().map(|path| (path.clone(), disk.read_file(&path).unwrap())).collect()
}

#[track_caller]
fn refused(fixture: &Fixture, change: ManagerChange<'_>) -> Error {
    let before = files(&fixture.disk);
    let error = apply(&fixture.disk, fixture.key.as_ref(), change).unwrap_err();
    assert!(files(&fixture.disk) == before, "nothing is changed");
    error
}

#[track_caller]
fn misuse(fixture: &Fixture, change: ManagerChange<'_>) {
    let error = refused(fixture, change);
    use Misuse::{ManagerNotLocked, OnlyManager, SameUnlockKey, State};
    let is_state =
        matches!(error, Error::Misuse(State(_) | ManagerNotLocked | OnlyManager | SameUnlockKey));
    assert!(is_state, "{error}");
}

#[test]
fn a_change_that_does_not_fit_is_refused() {
    let new = key(9);
    let rotate = ManagerChange::RotateUnlockKey { new: &new, rekey: Rekey::NewDek };
    let locked = load("1-autolocked");
    misuse(&locked, ManagerChange::Lock { new: &new });
    misuse(&locked, ManagerChange::ForceNewCluster { address: None });
    let same = UnlockKey::from_key(locked.key.as_ref().unwrap().secret().duplicate());
    misuse(&locked, ManagerChange::RotateUnlockKey { new: &same, rekey: Rekey::NewDek });
    let clear = load("3-unlocked");
    misuse(&clear, rotate);
    misuse(&clear, ManagerChange::AutolockOff);
    // One member cannot make a cluster-wide change.
    let member = load("three-managers-m1");
    misuse(&member, rotate);
    misuse(&member, ManagerChange::AutolockOff);
    misuse(&member, ManagerChange::Lock { new: &new });
}

/// Returns a member's directory whose key file still has the key before the cluster's, and the cluster's key.
fn lagging(kek_version: u64) -> (Fixture, UnlockKey) {
    let fixture = load("three-managers-m1");
    let old = key(3);
    edit_key_file(&fixture, Some(&old), |_| kek_version);
    let cluster = UnlockKey::from_key(fixture.key.as_ref().unwrap().secret().duplicate());
    (Fixture { key: Some(old), ..fixture }, cluster)
}

#[test]
fn a_member_takes_the_key_that_the_cluster_has() {
    // A version beyond the log does not keep it away.
    for kek_version in [0, u64::MAX] {
        let (fixture, cluster) = lagging(kek_version);
        let change = ManagerChange::RotateUnlockKey { new: &cluster, rekey: Rekey::NewDek };
        let report = fixture.check(change, Some(&cluster));
        assert!(report.new_dek && report.kek_version > 0);
    }
    // Within it, the file's is newer than what the node knows of the cluster.
    let (fixture, cluster) = lagging(1);
    let version = cluster_key(&fixture.disk, fixture.key.as_ref()).1;
    let (fixture, _) = lagging(version);
    misuse(&fixture, ManagerChange::RotateUnlockKey { new: &cluster, rekey: Rekey::NewDek });
}

#[test]
fn a_wrong_key_and_a_running_manager_are_refused() {
    let fixture = load("1-autolocked");
    let wrong = open(&fixture.disk, Some(&key(1))).unwrap_err();
    assert!(matches!(wrong, Error::WrongKey));
    assert!(matches!(open(&fixture.disk, None).unwrap_err(), Error::KeyRequired));
    let held = open(&fixture.disk, fixture.key.as_ref()).unwrap();
    let busy = open(&fixture.disk, fixture.key.as_ref()).unwrap_err();
    assert_eq!(busy.kind(), ErrorKind::Busy);
    drop(held);
    open(&fixture.disk, fixture.key.as_ref()).unwrap();
}

/// Dockerd makes new ones, over what is there.
#[test]
fn a_missing_key_file_or_dek_is_not_replaced() {
    let fixture = load("1-autolocked");
    let path = Path::new(DIR).join("certificates/swarm-node.key");
    let text = fixture.disk.read_file(&path).unwrap();
    let mut block = crate::swarm::pem::Block::parse(&text).unwrap();
    block.headers.retain(|(name, _)| !name.expose().starts_with(b"raft-dek"));
    for (content, kind) in
        [(None, ErrorKind::Missing), (Some(block.encode()), ErrorKind::Corrupted)]
    {
        match &content {
            Some(content) => fixture.disk.write_file(&path, content.expose()).unwrap(),
            None => fixture.disk.remove(&path).unwrap(),
        }
        let before = files(&fixture.disk);
        assert_eq!(open(&fixture.disk, fixture.key.as_ref()).unwrap_err().kind(), kind);
        assert!(files(&fixture.disk) == before);
    }
}

#[test]
fn damage_is_refused() {
    let fixture = load("1-autolocked");
    let state = ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
    let name = &state.raft.segments[0].name;
    let path = Path::new(DIR).join("raft/wal-v3-encrypted").join(name);
    let whole = fixture.disk.read_file(&path).unwrap();
    let used = usize::try_from(state.raft.segments[0].used).unwrap();
    for at in [used / 3, used / 2, used - 40] {
        let mut bytes = whole.clone();
        bytes[at] ^= 4;
        fixture.disk.write_file(&path, &bytes).unwrap();
        let error = refused(&fixture, ManagerChange::RotateDek);
        assert_eq!(error.kind(), ErrorKind::Corrupted, "{at}: {error}");
    }
    // Cut off, with a state that knows of more.
    fixture.disk.write_file(&path, &whole[..used / 2 / 8 * 8]).unwrap();
    let error = apply(&fixture.disk, fixture.key.as_ref(), ManagerChange::RotateDek);
    assert!(error.is_err() || secrets(&fixture.disk, fixture.key.as_ref()).is_ok());
}

/// Input that makes dockerd panic is an error here: a ciphertext with a partial block, or a huge length word.
#[test]
fn what_makes_dockerd_panic_is_an_error() {
    let fixture = load("1-autolocked");
    let path = Path::new(DIR).join("certificates/swarm-node.key");
    let text = fixture.disk.read_file(&path).unwrap();
    let mut block = crate::swarm::pem::Block::parse(&text).unwrap();
    let body = block.body.expose().to_vec();
    // The OCTET STRING at the end, and all lengths around it, one byte shorter.
    let mut shorter = body[..body.len() - 1].to_vec();
    let at = shorter.len() - 143 - 1;
    shorter[at] -= 1;
    shorter[2] -= 1;
    block.body = SecretBytes::from_vec(shorter);
    fixture.disk.write_file(&path, block.encode().expose()).unwrap();
    let error = open(&fixture.disk, fixture.key.as_ref()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupted, "{error}");
    fixture.disk.write_file(&path, &text).unwrap();

    let state = ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
    let segment = &state.raft.segments[0];
    let path = Path::new(DIR).join("raft/wal-v3-encrypted").join(&segment.name);
    let mut bytes = fixture.disk.read_file(&path).unwrap();
    let at = usize::try_from(segment.used).unwrap();
    bytes.resize(at + 64, 0);
    bytes[at..at + 8].copy_from_slice(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f, 0x81]);
    fixture.disk.write_file(&path, &bytes).unwrap();
    // No write leaves such a length word; one that did not finish has written its record's beginning.
    let refused = open(&fixture.disk, fixture.key.as_ref()).unwrap().plan(ManagerChange::Repair);
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::Corrupted);
    let begun = [0x40, 0, 0, 0, 0, 0, 0, 0, 8, 2, 16, 1, 26, 0x3a, 8, 0];
    bytes.truncate(at);
    bytes.extend(begun);
    fixture.disk.write_file(&path, &bytes).unwrap();
    fixture.check(ManagerChange::RotateDek, fixture.key.as_ref());
}
