//! A node in FIPS mode seals with fernet, and reads nothing else.

use super::*;
use crate::fs::Fs;
use crate::swarm::log::Entry;
use crate::swarm::migrate::export;
use crate::swarm::record::{Algorithm, Cipher, Record};
use crate::swarm::redact::redact;
use crate::swarm::salvage::{Salvage, Source};
use crate::swarm::{DekHeader, DekSlot};
use crate::wal::{self, RecordType, SegmentItem, SegmentReader};

/// Returns a capture's directory as a node in FIPS mode would have it.
fn load_fips(name: &str) -> Fixture {
    let fixture = load(name);
    let mut manager = open(&fixture.disk, fixture.key.as_ref()).unwrap();
    manager.state.cipher = Cipher::Fernet;
    manager.apply(ManagerChange::RotateDek, &mut |_| {}).unwrap();
    fixture
}

/// Returns the algorithms of everything that is sealed in a directory.
fn algorithms(disk: &SimFs, dir: &Path) -> Vec<Algorithm> {
    let mut found = Vec::new();
    let text = disk.read_file(&dir.join("certificates/swarm-node.key")).unwrap();
    let file = KeyFile::parse(&text).unwrap();
    for slot in [DekSlot::Current, DekSlot::Pending] {
        match file.dek(slot) {
            DekHeader::Record(Algorithm::None) | DekHeader::Absent => {}
            DekHeader::Record(algorithm) => found.push(algorithm),
            other => panic!("{other:?}"),
        }
    }
    for segment in wal::list(disk, &dir.join("raft/wal-v3-encrypted")).unwrap().0 {
        let file = disk.open_read(&segment.path).unwrap();
        let mut reader = SegmentReader::new(&*file, &segment.path, true, None).unwrap();
        while let Some(step) = reader.next().unwrap() {
            if matches!(step, SegmentItem::Record(record) if record.kind == RecordType::Entry) {
                let entry = Entry::parse(reader.data()).unwrap();
                found.push(Record::parse(entry.data).unwrap().algorithm);
            }
        }
    }
    found
}

/// All is fernet, and nothing is lost.
fn check(fixture: &Fixture, dir: &str, key: Option<&UnlockKey>) {
    let dir = Path::new(dir);
    let found = algorithms(&fixture.disk, dir);
    assert!(found.iter().all(|one| *one == Algorithm::Fernet), "{found:?}");
    let state = ManagerState::load(&fixture.disk, dir, key).unwrap();
    assert!(state.is_complete(), "{:?}", state.findings);
    assert_eq!(state.raft.snapshots[0].algorithm, Some("fernet"));
    let secrets = state.objects.secrets.into_values();
    let secrets: BTreeMap<_, _> =
        secrets.map(|one| (one.facts.name, one.payload.expose().to_vec())).collect();
    assert_eq!(secrets, fixture.secrets);
}

#[test]
fn what_was_sealed_with_fernet_is_sealed_with_it_again() {
    for name in ["1-autolocked", "2-snapshots"] {
        let fixture = load_fips(name);
        check(&fixture, DIR, fixture.key.as_ref());
        let (one, other) = (key(9), key(10));
        let rotate = |new| ManagerChange::RotateUnlockKey { new, rekey: Rekey::NewDek };
        fixture.check(rotate(&one), Some(&one));
        check(&fixture, DIR, Some(&one));
        // With an unlocked key file, only the sealed records reveal the cipher.
        let fixture = Fixture { key: Some(one), ..fixture };
        fixture.check(ManagerChange::AutolockOff, None);
        check(&fixture, DIR, None);
        let fixture = Fixture { key: None, ..fixture };
        fixture.check(ManagerChange::Lock { new: &other }, Some(&other));
        check(&fixture, DIR, Some(&other));
    }
    let fixture = load_fips("three-managers-m1");
    fixture.check(ManagerChange::ForceNewCluster { address: None }, fixture.key.as_ref());
    check(&fixture, DIR, fixture.key.as_ref());
    assert!(algorithms(&fixture.disk, Path::new(DIR)).len() > 2, "the removals are entries");
}

#[test]
fn other_directories_made_of_it_are_sealed_with_it_too() {
    let fixture = load_fips("1-autolocked");
    let (disk, key) = (&fixture.disk, fixture.key.as_ref());
    let at = Path::new;
    Salvage::read(&Source { fs: disk, dir: at(DIR), key }, &[])
        .unwrap()
        .write(disk, at("/saved"))
        .unwrap();
    check(&fixture, "/saved", key);
    let shared: Arc<dyn Fs> = Arc::new(disk.clone());
    export(&shared, at(DIR), at("/native"), key).unwrap();
    let native = crate::keyring::Location::on(shared, at("/native"));
    crate::swarm::Directory::import(native, at("/back"), key).unwrap().apply().unwrap();
    check(&fixture, "/back", key);
    // The cipher does not matter under an unencrypted DEK.
    let done = redact(disk, at(DIR), at("/redacted"), key).unwrap();
    assert_eq!((done.replaced, done.left_out), (0, 0));
}
