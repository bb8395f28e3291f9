//! A manager's way to the other managers. It is public for the adapters.

use core::fmt;
use std::io;
use std::sync::atomic::AtomicBool;

use futures_util::future::BoxFuture;

/// The adapter's network, without the types of its transport and its nodes. `to` is a member's raft id and address, as
/// `address::encode` returns them.
pub trait PeerClient: Send + Sync {
    /// Returns `true` if the node stamps its requests.
    fn probe<'a>(&'a self, to: &'a [u8]) -> BoxFuture<'a, Result<bool, PeerError>>;

    /// Sends a request, which may arrive twice. With `is_sent`, it arrives at most once, and not before that is set.
    fn send<'a>(
        &'a self,
        to: &'a [u8],
        request: &'a [&'a [u8]],
        is_sent: Option<&'a AtomicBool>,
    ) -> BoxFuture<'a, Result<Vec<u8>, PeerError>>;
}

/// The reason why a request has no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerError {
    /// No reply has come, for this reason.
    Silent(String),
    /// The receiver has refused the request, or one of the two nodes has failed.
    Failed(String),
    /// The node with this raft id does not know the request, which has had no effect.
    EarlierRelease(String),
    /// The cluster has removed the sender.
    Removed,
    /// The sender runs on a hand-written network.
    NoNetwork,
}

impl PeerError {
    /// The text with which a node refuses a former member. The caller knows it by that, so never change it.
    pub const REMOVED: &str = "the calling node was removed from the cluster";

    /// Returns `true` if the request needs another release or another network.
    #[must_use]
    pub const fn is_unsupported(&self) -> bool {
        matches!(self, Self::EarlierRelease(_) | Self::NoNetwork)
    }

    /// Returns `true` if the same node would fail a repetition too.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        self.is_unsupported() || matches!(self, Self::Removed)
    }
}

impl fmt::Display for PeerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silent(why) | Self::Failed(why) => f.write_str(why),
            Self::EarlierRelease(id) => {
                write!(f, "node {id} runs an earlier release of nodeseal: finish the upgrade")
            }
            Self::Removed => f.write_str(Self::REMOVED),
            Self::NoNetwork => f.write_str(
                "this call needs the adapter's `Network`, but the node runs on another network",
            ),
        }
    }
}

impl core::error::Error for PeerError {}

impl From<io::Error> for PeerError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<PeerError> for io::Error {
    fn from(error: PeerError) -> Self {
        let kind = match error {
            PeerError::Silent(_) => io::ErrorKind::NotConnected,
            PeerError::Failed(_) => io::ErrorKind::Other,
            PeerError::EarlierRelease(_) | PeerError::NoNetwork => io::ErrorKind::Unsupported,
            PeerError::Removed => io::ErrorKind::PermissionDenied,
        };
        Self::new(kind, error)
    }
}
