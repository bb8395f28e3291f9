//! Conversion between a manager's directory and a native keyring and store.
//!
//! # Native form
//!
//! | in the native directory | what it holds |
//! |---|---|
//! | `node.keys` | the key file, locked with the same unlock key under the same version; identity: the cluster's and the node's Swarm ids; attachments `tls-key` (DER), `swarm-node.crt`, `swarm-root-ca.crt` |
//! | `raft/`, log `raft` | the store |
//! | its entries | `raftpb.Entry` with its content in plaintext, at their indices, of their terms |
//! | its snapshot | the content of Swarm's, `api.Snapshot` |
//! | its vote | `raftpb.HardState` |
//! | its metadata `swarm.member` | `RaftMember`, as the log's metadata has it |
//! | its metadata `swarm.cipher` | `fernet` where the node seals with that; else absent |
//! | `swarm.docker-state.json`, `swarm.state.json` | the files, where there are any |

mod export;
pub(crate) mod import;

use std::collections::BTreeMap;

pub(crate) use export::{export, plan_export};

use crate::swarm::objects::SwarmObjectKind;

pub(crate) const LOG: &str = "raft";
const TLS_KEY: &str = "tls-key";
const CERTIFICATES: [&str; 2] = ["swarm-node.crt", "swarm-root-ca.crt"];
const MEMBER: &str = "swarm.member";
const CIPHER: &str = "swarm.cipher";
const FERNET: &[u8] = b"fernet";
/// Docker's own state files, and their names in the store.
const FILES: [(&str, &str); 2] =
    [("docker-state.json", "swarm.docker-state.json"), ("state.json", "swarm.state.json")];

/// The summary of an export or import.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Migrated {
    /// The number of objects of each kind, omitting kinds that have none.
    pub objects: BTreeMap<SwarmObjectKind, usize>,
    /// Index of the last entry that the snapshot covers, if there is a snapshot.
    pub snapshot: Option<u64>,
    /// The number of entries after the snapshot.
    pub entries: u64,
    /// Index of the last entry.
    pub last_index: u64,
    /// `true` if the result is locked with an unlock key.
    pub locked: bool,
}
