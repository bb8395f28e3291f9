//! Checks of a released node's secrets.

use std::path::Path;

use nodeseal::cluster::{Filter, NewSecret};
use nodeseal::fs::SimFs;
use nodeseal::id::SecretId;
use nodeseal::time::Time;

use super::{AsyncReplica, ClusterCommand};

pub const AUDIT: &str = "/audit.log";

/// Checks that the cluster has exactly these secrets, with these current payloads.
pub async fn assert_secrets(replica: &AsyncReplica, expected: &'static [(&str, &str)]) {
    let found = replica.view().secrets(&Filter::all());
    assert_eq!(found.len(), expected.len());
    for (secret, (name, payload)) in found.into_iter().zip(expected) {
        assert_eq!(secret.name, *name);
        let same = replica.run(move |replica| {
            let audit = &**replica.audit();
            replica.view().has_payload(&secret.id, payload.as_bytes(), Time::default(), "", audit)
        });
        assert!(same.await.unwrap().unwrap(), "{name}");
    }
}

pub fn create(replica: &AsyncReplica, name: &str) -> ClusterCommand {
    let new = NewSecret::new(SecretId::new(name).unwrap(), name);
    let request = replica.view().payload_key().unwrap().create_secret(new, b"later");
    ClusterCommand::new("carol", request.unwrap()).unwrap()
}

/// Counts the secrets whose creation the audit file records.
pub fn created(disk: &SimFs) -> usize {
    let text = String::from_utf8(disk.read_file(Path::new(AUDIT)).unwrap()).unwrap();
    text.matches(r#""action":"secret.create""#).count()
}
