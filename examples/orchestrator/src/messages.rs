//! The messages that nodes send each other.

use nodeseal_openraft10::{ClusterCommand, ClusterOutcome};
use openraft_rt_tokio::TokioRuntime;
use serde::{Deserialize, Serialize};

use crate::tls::Papers;

openraft::declare_raft_types!(
    /// openraft's types.
    pub(crate) Types:
        D = ClusterCommand,
        R = ClusterOutcome,
        Node = Member,
        AsyncRuntime = TokioRuntime
);

/// A manager, with the address at which the others reach it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) node: String,
    pub(crate) address: String,
}

/// A request to a manager. Each kind has an answer of its own type.
#[derive(Serialize, Deserialize)]
pub(crate) enum Ask<'a> {
    /// Asks to become a node. Answered with [`Joined`], or the reason why not. It needs no
    /// certificate.
    Join {
        token: &'a str,
        node: &'a str,
        public_key: &'a [u8],
        /// If it is to be a manager: its id in openraft, and the address at which others reach it.
        manager: Option<(u64, String)>,
    },
    /// A message of [`nodeseal::peers`]. Answered with one. Managers that are locked send it without a certificate.
    Peers(&'a [u8]),
    /// Asks for a new certificate. Answered with [`Papers`].
    Renew,

    // From managers.
    /// A request of the adapter's network. Answered with its reply.
    Raft(&'a [u8]),
    /// Asks for the state of the manager's keys. Answered with [`Keys`].
    Keys,

    // From workers.
    /// Asks for changes, and waits until there are some. Answered with [`Work`]. `tasks` are those that the worker has.
    Work { progress: &'a [u8], tasks: Vec<&'a str> },
    /// Reports that a task runs or has ended.
    Note { task: &'a str, state: Noted },
}

/// An answer, or the reason why the manager did not do what it was asked.
pub(crate) type Answer<T> = Result<T, String>;

/// Answers [`Ask::Join`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Joined<'a> {
    pub(crate) cluster: String,
    pub(crate) papers: Papers,
    /// For managers: the cluster's lock record, with which they lock their keys from the start.
    pub(crate) lock: Option<&'a [u8]>,
}

/// Answers [`Ask::Work`].
#[derive(Serialize, Deserialize)]
pub(crate) enum Work<'a> {
    /// Another manager leads, or none.
    Elsewhere(Option<String>),
    /// Nothing has changed.
    Nothing,
    /// The worker's certificate is from an older authority: it must ask for a new one first.
    Renew,
    /// The worker was removed from the cluster: it no longer has any tasks or secrets.
    Removed,
    /// The changes to its assignment, encoded, and all tasks that it is to have, with their commands.
    Assigned { assignment: &'a [u8], tasks: Vec<(String, Vec<String>)> },
}

/// The state of a task, as its node reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Noted {
    Running,
    Complete,
    Failed,
}

/// Answers [`Ask::Keys`]: a node's keys at this moment.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Keys {
    /// Version of the lock record that the key file follows.
    pub(crate) version: u64,
    pub(crate) protection: String,
    /// When the oldest DEK in use was made, in seconds since 1970.
    pub(crate) oldest_dek: u64,
    /// Bytes of the log that are to be sealed again.
    pub(crate) to_reseal: u64,
    /// The reason why the rotation does not finish, if it does not.
    pub(crate) blocked: Option<String>,
}
