//! Holds the names of release ad94381 that remain as deprecated ones.
//!
//! These cannot return, and the manual's upgrade page has their replacements:
//!
//! - Variants with fields, which would compile and never match: `Error::{Damaged, Gap, NotAssigned, NotGranted,
//!   NotInMemory}`, `Misuse::Id`. The unit variant `ForceNewCluster`.
//! - Fields outside `swarm`: `Assignment::sequence`, `Damage::place`, `NodeInfo::public_key`, `Outcome::woken`.
//! - The sealed box: `NodePublicKey`, `NodeKey::{open, public}`, `Assignment::seal_to`, `Dispatch::public_key`,
//!   `SEALED_OVERHEAD`.
//! - Signatures that 964e6d2f changed, and literals of the types that it made `non_exhaustive`.
//! - The openraft adapter's blocking `Snapshots` and `SnapshotData`. `Snapshots::new` would bypass the log's queue.
#![expect(deprecated, reason = "they are what is tested")]

mod keyspaces;
#[cfg(feature = "swarm")]
mod swarm;

use std::any::TypeId;

use nodeseal::seal::{Era, LogId};
use nodeseal::secret::SecretBytes;
use nodeseal::store::{Change, Options};
use nodeseal::{
    Costs, Error, ErrorKind, Identity, Keyring, LockPolicy, Opened, Passphrase, Protector, Store,
    UnlockKey,
};

#[expect(unused_must_use, reason = "it predates the warning")]
mod readme {
    include!("../data/releases/ad94381/readme-example.rs");

    #[test]
    fn the_example_runs_unchanged() {
        main().unwrap();
    }
}

#[track_caller]
fn same<Old: 'static, New: 'static>() {
    assert_eq!(TypeId::of::<Old>(), TypeId::of::<New>());
}

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

#[test]
fn old_names_mean_the_present_types() {
    use nodeseal::{audit, audit_file, grant, id, keyring, seal, store, time};
    same::<nodeseal::Place, nodeseal::ErrorLocation>();
    same::<audit::Anchor, audit_file::AuditAnchor>();
    same::<audit::AuditKey, audit_file::AuditKey>();
    same::<audit::FileSink, audit_file::FileSink>();
    same::<audit::Verified, audit_file::Verified>();
    same::<grant::Change, grant::AssignmentChange>();
    same::<grant::NodeId, id::NodeId>();
    same::<grant::SecretId, id::SecretId>();
    same::<grant::ServiceId, id::ServiceId>();
    same::<grant::TaskId, id::TaskId>();
    same::<grant::Time, time::Time>();
    same::<keyring::Inspection, keyring::KeyFileInspection>();
    same::<seal::State, seal::LogState>();
    same::<store::Damage, store::Corruption>();
    same::<store::Progress, store::VerifyProgress>();
    same::<store::Stats, store::StoreStats>();
    same::<store::Step, store::RotationStep>();
    #[cfg(all(feature = "delivery", target_os = "linux"))]
    {
        use nodeseal::delivery;
        same::<delivery::Options, delivery::DeliveryOptions>();
        same::<delivery::Report, delivery::DeliveryReport>();
    }
    assert!(matches!(Error::Unauthentic.kind(), ErrorKind::Damaged));
}

/// Each name here would be ambiguous if its old namesake were a second item.
#[cfg(all(feature = "cluster", feature = "delivery", feature = "swarm", target_os = "linux"))]
mod globs {
    #![allow(unused_imports, unused_qualifications, reason = "the globs are what is tested")]

    use nodeseal::swarm::objects::*;
    use nodeseal::{audit::*, audit_file::*, cluster::*, delivery::*, fs::*, grant::*};
    use nodeseal::{id::*, keyring::*, seal::*, store::*, swarm::*, time::*, *};

    #[test]
    fn glob_imports_keep_their_meaning() {
        use nodeseal::{audit_file as file, swarm::objects as of};
        super::same::<(Time, NodeId), (time::Time, id::NodeId)>();
        super::same::<(FileSink, Secret, Task), (file::FileSink, of::Secret, of::Task)>();
    }
}

#[cfg(feature = "cluster")]
#[test]
fn the_old_names_of_the_cluster_work() {
    use nodeseal::cluster::{self, Cluster, Command, Labels, Request};
    use nodeseal::grant::{NodeId, NodeProgress, SecretId, Time};
    same::<cluster::Dates, cluster::RotationSchedule>();
    same::<cluster::Kind, cluster::ObjectKind>();
    same::<cluster::Stats, cluster::ClusterStats>();

    let (mut cluster, node) = (Cluster::new(), NodeId::new("w1").unwrap());
    let requests = [
        cluster.new_payload_key(false).unwrap(),
        Request::put_node(node.clone(), Labels::new(), None),
    ];
    for (index, request) in (1..).zip(requests) {
        cluster.apply(index, Command::new(Time::now(), "alice", request)).result.unwrap();
    }
    let dispatch = cluster.dispatch(&node, &NodeProgress::default()).unwrap();
    assert_eq!(dispatch.sequence(), cluster.node(&node).unwrap().sequence);
    let key = cluster.payload_key().unwrap();
    let sealed = key.seal(&SecretId::new("s1").unwrap(), 1, b"payload").unwrap();
    assert_eq!(sealed.key_version(), key.version());
}

#[test]
fn a_passphrase_unlocks_until_it_is_removed() {
    let (dir, key) = (tempfile::tempdir().unwrap(), UnlockKey::generate().unwrap());
    let passphrase = Passphrase::new(SecretBytes::from(&b"correct horse"[..])).unwrap();
    let locked = || match Keyring::open(&dir, &me(), LockPolicy::Locked).unwrap() {
        Opened::Locked(locked) => locked,
        Opened::Unlocked(_) => panic!("it is not locked"),
    };
    let keyring = Keyring::create(&dir, &me(), Protector::unlock_key(&key), &[]).unwrap();
    keyring.add_passphrase(&passphrase, Costs::FLOOR).unwrap();
    drop(keyring);
    drop(locked().unlock_with_passphrase(&passphrase).unwrap());
    locked().unlock(&key).unwrap().remove_passphrases().unwrap();
    assert!(locked().unlock_with_passphrase(&passphrase).is_err());
}

#[test]
fn a_damaged_store_opens_only_if_damage_is_skipped() {
    use std::io::{Seek, SeekFrom, Write};
    let dir = tempfile::tempdir().unwrap();
    let keyring = Keyring::create(&dir, &me(), Protector::none(), &[]).unwrap();
    let path = dir.path().join("log");
    let store = Store::create(&path, &keyring, Options::new("raft")).unwrap();
    for index in 1..=4 {
        let mut change = Change::new();
        let id = LogId::new(index, Era::term(1));
        change.push(id, |out| out.extend_from_slice(&[7; 8192])).unwrap();
        store.apply(change).unwrap();
    }
    drop(store);
    let mut files = std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path());
    let segment = files.find(|file| file.extension().is_some_and(|it| it == "wal")).unwrap();
    let mut file = std::fs::File::options().write(true).open(segment).unwrap();
    file.seek(SeekFrom::Start(12_000)).unwrap();
    file.write_all(&[0xaa; 16]).unwrap();

    let refused = Store::open(&path, &keyring, Options::new("raft")).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Damaged);
    let store = Store::open(&path, &keyring, Options::new("raft").skip_damage()).unwrap();
    assert!(!store.damages().is_empty());
}
