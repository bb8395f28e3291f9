//! The directory of a real Swarm manager that was never locked, and the secrets that its daemon listed.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::LazyLock;

use base64ct::{Base64, Encoding};
use nodeseal::fs::{Fs, SimFs};
use nodeseal::swarm::ManagerState;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::swarm::{self, put, segment_path};

/// The node's certificate.
pub const CERTIFICATE: &str = include_str!("../manager/swarm-node.crt");
/// The CA's certificate.
pub const ROOT: &str = include_str!("../manager/swarm-root-ca.crt");
/// The files that a repair can restore, with their contents.
pub const REPAIRABLE: [(&str, &str); 4] = [
    ("certificates/swarm-node.crt", CERTIFICATE),
    ("certificates/swarm-root-ca.crt", ROOT),
    ("docker-state.json", include_str!("../manager/docker-state.json")),
    ("state.json", include_str!("../manager/state.json")),
];

/// The SHA-256 of each secret's payload, by id.
pub type Secrets = BTreeMap<String, String>;

/// The secrets according to the daemon.
pub static LISTED: LazyLock<Secrets> = LazyLock::new(|| {
    let listing = include_str!("../../tests/data/swarm/3-unlocked/expected.json");
    let listing: Value = serde_json::from_str(listing).expect("JSON");
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let secrets = listing["secrets"].as_array().expect("a list");
    secrets.iter().map(|secret| (text(&secret["id"]), text(&secret["sha256"]))).collect()
});

/// Returns a new disk with the directory.
#[must_use]
pub fn disk() -> SimFs {
    let disk = swarm::disk();
    put(&disk, segment_path(0, 0), include_bytes!("../manager/segment.wal"));
    let snapshots = Path::new(swarm::DIR).join("raft/snap-v3-encrypted");
    disk.create_dir_all(&snapshots).expect("a new disk");
    for (path, text) in REPAIRABLE {
        put(&disk, path, text.as_bytes());
    }
    disk
}

/// Returns the secrets that the library found.
#[must_use]
pub fn secrets(state: &ManagerState) -> Secrets {
    let hash = |payload: &[u8]| format!("{:x}", Sha256::digest(payload));
    let secrets = state.objects.secrets.iter();
    secrets.map(|(id, secret)| (id.clone(), hash(secret.payload.expose()))).collect()
}

/// Returns the bytes of a certificate in PEM.
#[must_use]
pub fn der(pem: &str) -> Vec<u8> {
    let body: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    Base64::decode_vec(&body).expect("base64")
}
