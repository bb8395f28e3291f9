//! Manifests and the native form of the captures in `tests/data/swarm`.

use std::fs;

use nodeseal::swarm::objects::SwarmObjectKind as Kind;
use nodeseal::swarm::{Directory, ManagerChange, Manifest};
use nodeseal_testkit::capture::Capture;
use sha2::{Digest, Sha256};

use super::{fixture, items, text, unhex, unpack};

fn check_manifest(name: &str, tags: usize) {
    let capture = Capture::unpack(name);
    let directory = Directory::open(capture.dir(), capture.key().as_ref()).unwrap();
    let whole = fs::read_to_string(fixture(&format!("964e6d2f/swarm/{name}.manifest"))).unwrap();
    let kinds = ["entry ", "metadata ", "state ", "snapshot-point "];
    let records = whole.lines().filter(|line| kinds.iter().any(|kind| line.starts_with(kind)));
    let records = u64::try_from(records.count()).unwrap();
    assert_eq!(Manifest::parse(whole.as_bytes()).unwrap().records(), records);

    // One known key is enough, so a tag that no longer matches shows only on its own.
    let (body, lines) = whole.split_at(whole.find("\ntag ").unwrap() + 1);
    assert_eq!(lines.lines().count(), tags);
    for tag in lines.lines() {
        let manifest = Manifest::parse(format!("{body}{tag}\n").as_bytes()).unwrap();
        let found = directory.verify(&manifest).unwrap();
        assert!(found.is_intact(), "{found:?}");
        assert_eq!((found.unchanged, found.compacted, found.added), (records, 0, 0));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn the_manifest_of_an_unlocked_manager() {
    check_manifest("3-unlocked", 1);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn the_manifest_of_a_locked_manager_with_a_snapshot() {
    check_manifest("4-dek-rotated", 2);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn an_export_imports_as_the_manager_that_it_was() {
    let (capture, temp) =
        (Capture::unpack("4-dek-rotated"), unpack("964e6d2f/swarm/4-dek-rotated.export.tar.xz"));
    let (key, to) = (capture.key(), temp.path().join("swarm"));
    Directory::import(temp.path().join("native"), &to, key.as_ref()).unwrap().apply().unwrap();
    for file in [
        "docker-state.json",
        "state.json",
        "certificates/swarm-node.crt",
        "certificates/swarm-root-ca.crt",
    ] {
        assert_eq!(fs::read(to.join(file)).unwrap(), fs::read(capture.dir().join(file)).unwrap());
    }
    let original = Directory::open(capture.dir(), key.as_ref()).unwrap();
    let imported = Directory::open(&to, key.as_ref()).unwrap();
    let describe = |directory: &Directory| {
        let raft = directory.state().unwrap().raft;
        let tables = [Kind::Cluster, Kind::Node, Kind::Network, Kind::Secret].map(|kind| {
            let objects = directory.table(kind).unwrap().objects;
            objects.into_iter().map(|object| object.json).collect::<Vec<_>>()
        });
        (raft.member, raft.hard_state, raft.last_index, tables)
    };
    assert_eq!(describe(&imported), describe(&original));

    imported.change(ManagerChange::RotateDek).unwrap().apply().unwrap();
    let state = Directory::open(&to, key.as_ref()).unwrap().state().unwrap();
    assert!(state.is_complete());
    let secrets = items(&capture.expected["secrets"]);
    assert_eq!(state.objects.secrets.len(), secrets.len());
    for secret in secrets {
        let found = &state.objects.secrets[text(&secret["id"])];
        assert_eq!(found.facts.name, secret["name"]);
        assert_eq!(Sha256::digest(found.payload.expose())[..], unhex(&secret["sha256"]));
    }
}
