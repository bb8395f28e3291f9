//! The calls that operators make to a manager, over the socket in its directory.
//!
//! The manager's own user and root are its operators. A connection carries one call.

use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;

use crate::authority::Role;
use crate::{Result, manager, wire};

/// A call. Keys and payloads are borrowed, so that they stay in memory that is wiped.
#[derive(Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the command line")]
#[expect(missing_debug_implementations, reason = "it holds keys and payloads")]
pub enum Call<'a> {
    /// Creates a cluster, which is locked if there is an unlock key. Certificates are valid for `lifetime` seconds.
    Init { cluster: &'a str, node: &'a str, unlock_key: Option<&'a str>, lifetime: u64 },
    /// Makes this daemon a manager of the cluster that the manager at the address `manager` belongs to.
    Join { node: &'a str, token: &'a str, manager: &'a str },
    /// Creates a new cluster from the state of a backup.
    Restore { node: &'a str, backup: &'a str, unlock_key: Option<&'a str> },
    /// Unlocks this manager after a restart.
    Unlock { unlock_key: &'a str },
    /// Lets this manager open the keys of a locked one, although it knows of no leader or was asked too often.
    Approve { node: &'a str },
    /// Fails if this manager is in a cluster.
    ExpectNew,
    /// Fails unless autolock is on, or off.
    ExpectAutolock(bool),
    /// Fails unless this node can be removed now, with a new unlock key.
    ExpectRemovable { node: &'a str },

    /// Returns the join token for nodes of this role.
    Token(Role),
    /// Returns the authority's certificate in PEM. Replaces the authority first if `rotate` is set.
    Authority { rotate: bool },
    /// Locks the cluster's keys, or turns autolock off if there is no unlock key.
    Autolock { unlock_key: Option<&'a str> },
    /// Replaces the unlock key: at once if the old one `leaked`, otherwise once the new one is confirmed.
    NewUnlockKey { unlock_key: &'a str, leaked: bool },
    /// Makes the new unlock key the only one.
    ConfirmUnlockKey { unlock_key: &'a str },
    /// Adds a new payload key, and re-seals all payloads under it.
    NewPayloadKey,

    /// Lists the secrets.
    Secrets,
    /// Creates a secret.
    CreateSecret { name: &'a str, payload: &'a [u8] },
    /// Gives a secret a new payload, in running tasks too.
    RotateSecret { name: &'a str, payload: &'a [u8] },
    /// Removes a secret that no service uses.
    RemoveSecret { name: &'a str },

    /// Lists the services.
    Services,
    /// Creates a service.
    CreateService { name: &'a str, secrets: Vec<&'a str>, replicas: usize, command: Vec<&'a str> },
    /// Grants a service secrets, takes others away, and changes how many tasks it has.
    UpdateService {
        name: &'a str,
        add: Vec<&'a str>,
        remove: Vec<&'a str>,
        replicas: Option<usize>,
    },
    /// Removes a service and its tasks.
    RemoveService { name: &'a str },
    /// Lists the tasks.
    Tasks,

    /// Lists the nodes.
    Nodes,
    /// Lists the keys of all managers.
    Keys,
    /// Removes a node. If it was a manager, all of the cluster's keys that it knew are replaced, including the unlock
    /// key if there is one.
    RemoveNode { node: &'a str, unlock_key: Option<&'a str> },

    /// Replaces the DEK of this manager.
    NewDek,
    /// Builds a snapshot on this manager.
    Snapshot,
    /// Returns the index of the last command, and the SHA-256 of the state: the same on every manager that has this
    /// index.
    State,
    /// Writes a backup to a file on the manager.
    Backup { to: &'a str },
    /// Returns the metrics.
    Metrics,
    /// Returns what is left for the operator to do about the keys, a line each.
    Duties,
}

/// The answer to a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// It is done.
    Done,
    /// The text that was asked for.
    Text(String),
    /// A table. Its first row has the names of the columns.
    Table(Vec<Vec<String>>),
}

/// Calls the manager that has this directory.
///
/// # Errors
///
/// Returns the manager's error, or the connection's. After a connection error, the call may still have taken effect.
pub async fn call(dir: &Path, call: &Call<'_>) -> Result<Reply> {
    let mut stream = UnixStream::connect(dir.join(manager::SOCKET)).await.map_err(|error| {
        // Callers tell by the kind that nothing was sent.
        let advice = match dir.exists() {
            true => "start one with this --dir, or read its standard error to see why it ended",
            false => "the directory does not exist: check --dir and the current directory",
        };
        let text = match socket_fault(&error) {
            Some(fault) => format!("the manager in {} was not reached: {fault}", dir.display()),
            None => format!("no manager answers in {}: {error}; {advice}", dir.display()),
        };
        std::io::Error::new(error.kind(), text)
    })?;
    // A manager that refuses the connection does not read the call, and its reply says why.
    let sent = wire::send(&mut stream, call).await;
    let reply = wire::receive(&mut stream).await.map_err(|error| sent.err().unwrap_or(error))?;
    Ok(wire::decode::<Result<Reply, String>>(reply.expose())??)
}

/// Explains an error of the socket that says nothing about the manager.
pub(crate) fn socket_fault(error: &std::io::Error) -> Option<&'static str> {
    match error.kind() {
        ErrorKind::InvalidInput => Some(
            "the path is too long for a socket, whose limit is about 100 bytes: pass a relative --dir",
        ),
        ErrorKind::PermissionDenied => {
            Some("the access is denied, so use the manager's user or root")
        }
        _ => None,
    }
}
