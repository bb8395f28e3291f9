//! What a node tells its operator.

use core::fmt;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::error::Error;
use crate::keyring::WayError;

/// A failure in the background of a [`NodeDir`](super::NodeDir), which an operator must look into. Its text says what
/// has failed, and why. A failure that lasts is repeated, but at most once in 15 minutes.
///
/// # Examples
///
/// ```
/// use nodeseal::{Alert, Identity, NodeDir};
///
/// let dir = NodeDir::new("/var/lib/node", Identity::new("prod", "m1")?, |alert| match alert {
///     Alert::Stopped(_) => eprintln!("urgent: {alert}"),
///     _ => eprintln!("{alert}"),
/// });
/// # Ok::<(), nodeseal::Error>(())
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub enum Alert {
    /// The start is waiting, because a provider has not unlocked the node.
    #[non_exhaustive]
    Waiting {
        /// The provider's name.
        provider: String,
        /// Its answer.
        error: WayError,
    },
    /// A provider would not unlock the node after a reboot. If that is no outage, and the provider has not leaked,
    /// [enroll](super::NodeDir::enroll) it.
    #[non_exhaustive]
    Drill {
        /// The provider's name.
        provider: String,
        /// Its answer.
        error: WayError,
    },
    /// A leak has exposed a provider's slot, which still unlocks the node. [Enroll](super::NodeDir::enroll) the provider
    /// again. If the provider itself has leaked, remove the slot instead, and declare the leak again.
    #[non_exhaustive]
    Exposed {
        /// The provider's name.
        provider: String,
    },
    /// The slot of a provider that depends on the boot still unlocks the node, but is
    /// [out of date](crate::keyring::Provider::is_stale). [Enroll](super::NodeDir::enroll) the provider again.
    #[non_exhaustive]
    Stale {
        /// The provider's name.
        provider: String,
    },
    /// A provider's slot still unlocks the node, but its renewal has failed.
    #[non_exhaustive]
    Renewal {
        /// The provider's name.
        provider: String,
        /// The reason.
        error: WayError,
    },
    /// The anchor was not raised, so it does not cover the latest entries.
    Anchor(Error),
    /// A DEK that has reached its age was not replaced, or the timer could not finish a rotation.
    Rotation(Error),
    /// A manager's maintenance has failed three times in a row, as it does without a leader or if secrets do not open. Or
    /// it has run for 15 minutes.
    Maintenance(io::Error),
    /// The raft engine has stopped by itself. The node does not take part in the cluster until it is restarted.
    Stopped(io::Error),
    /// The lock was turned off, so the [policy](super::NodeDir::lock_policy) will refuse the key file at the next start. It
    /// is reported only for a keyring from [`NodeDir::unlock`](super::NodeDir::unlock): other calls have their own policy.
    Unlocked,
    /// A copy of the key file or of the snapshot was damaged, and the other copy is intact. Nothing was lost, but the disk
    /// may be failing. It is reported once.
    #[non_exhaustive]
    Healed {
        /// The damaged file.
        file: PathBuf,
    },
    /// This node led, and dropped key commands that no manager had made. They have changed nothing. A client has sent
    /// them, or the server has passed a forwarded command to openraft's `client_write` instead of `write_as_leader`.
    KeyCommandDropped {
        /// The number of commands since the last such alert.
        count: u64,
    },
    /// Raft waits for disk space or a file descriptor, and continues by itself once it has them.
    Shortage(io::Error),
    /// This node's types do not read what the leader has sent, so it has refused that. It stays behind until it runs a
    /// program that reads those entries.
    EntriesRefused(io::Error),
    /// This node has refused a request on the adapter's `Network`, which has changed nothing. Either the request came from
    /// another cluster, or this node has lost its data and is running under its old raft id. The error names the sender.
    RequestRefused(io::Error),
    /// This node leads, and has applied none of its open entries for 30 seconds, so it takes no write. The error
    /// names a rebuild of the rows, or on the adapter's `Network`, each member's last refusal or transport error.
    WritesStuck(io::Error),
    /// This node led, but its disk was much slower than a majority's, so it has asked another node to take over.
    DiskSlow,
    /// The key file could not take a new [row key](crate::keyring::RowKeys), so rows are sealed under an earlier one.
    /// That has not leaked, but a retired unlock key may reach it. The node tries again by itself.
    OldRowKey(io::Error),
    /// The node has row keys, but its application's `save` has opened no row, so the snapshot seems to hold sealed rows that
    /// no other node can read. Until `save` calls [`save_rows`](crate::keyring::RowKeys::save_rows), or the program calls
    /// [`trust_save`](crate::keyring::RowKeys::trust_save), a manager's `backup` fails, and a rebuild after a leak waits.
    RowsUnopened,
}

impl fmt::Display for Alert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Waiting { provider, error } => {
                write!(f, "the node is locked, and waits for the provider {provider}: {error}")
            }
            Self::Drill { provider, error } => {
                write!(
                    f,
                    "the provider {provider} would not unlock the node after a reboot: {error}"
                )
            }
            Self::Exposed { provider } => write!(
                f,
                "a leak has exposed the slot of the provider {provider}: `enroll` it again (a TPM at the next boot), or if the provider \
                 itself has leaked, `unenroll` it and declare the `leak` again"
            ),
            Self::Stale { provider } => write!(
                f,
                "the slot of the provider {provider} is out of date: let the node's program enroll it at the next boot"
            ),
            Self::Renewal { provider, error } => {
                write!(f, "the slot of the provider {provider} was not renewed: {error}")
            }
            Self::Anchor(error) => write!(f, "the anchor was not raised: {error}"),
            Self::Rotation(error) => write!(f, "an old DEK is still in use: {error}"),
            Self::Maintenance(error) => write!(f, "the maintenance is not finished: {error}"),
            Self::Stopped(error) => {
                write!(f, "raft has stopped, so remove the cause and restart the node: {error}")
            }
            Self::Unlocked => f.write_str(
                "the lock is off, so the next start will refuse the key file: lock the cluster again, or \
                 let the program accept a key file without a lock before the node restarts",
            ),
            Self::KeyCommandDropped { count } => write!(
                f,
                "key commands that no manager has made were dropped, {count} in all: find the client that \
                 sends them; if there is none, tell the program's author"
            ),
            Self::Shortage(error) => {
                write!(f, "raft waits for disk space or a file descriptor, so free some: {error}")
            }
            Self::EntriesRefused(error) => write!(
                f,
                "this node refuses what the leader sends, so run the leader's version of the program here: {error}"
            ),
            Self::RequestRefused(error) => write!(f, "this node has refused a request: {error}"),
            Self::WritesStuck(error) => write!(
                f,
                "this node leads, but has applied none of its entries for 30 seconds, so it takes no write: {error}"
            ),
            Self::DiskSlow => f.write_str(
                "this node's disk is much slower than the others', so it hands the lead over: check the disk",
            ),
            Self::OldRowKey(error) => {
                write!(f, "new rows are sealed under an old key, until a new one can be saved: {error}")
            }
            Self::RowsUnopened => f.write_str(
                "the program has saved a snapshot without opening a row, so no other node and no restore could read it: \
                 keep the node's files, add no node, and show the program's author the runbook's \"A snapshot has copied \
                 rows\"; once the program is corrected, a `backup` on this node ends this problem",
            ),
            Self::Healed { file } => write!(
                f,
                "{} was damaged or missing, but its other copy is intact, so nothing was lost: check \
                 the disk",
                file.display()
            ),
        }
    }
}

impl std::error::Error for Alert {
    /// Returns the source of the alert's error, because that error's own text is already part of the alert's.
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Waiting { error, .. }
            | Self::Drill { error, .. }
            | Self::Renewal { error, .. } => error.source(),
            Self::Anchor(error) | Self::Rotation(error) => error.source(),
            Self::Maintenance(error)
            | Self::Stopped(error)
            | Self::Shortage(error)
            | Self::RequestRefused(error)
            | Self::WritesStuck(error)
            | Self::OldRowKey(error)
            | Self::EntriesRefused(error) => error.source(),
            Self::Exposed { .. }
            | Self::Stale { .. }
            | Self::Unlocked
            | Self::DiskSlow
            | Self::RowsUnopened
            | Self::Healed { .. }
            | Self::KeyCommandDropped { .. } => None,
        }
    }
}

/// The time at which a lasting failure was last reported.
#[derive(Default, Clone)]
pub(super) struct Reported(Option<Instant>);

impl Reported {
    /// Returns `true` the first time, and then once in each `period`.
    pub(super) fn is_due(&mut self, period: Duration) -> bool {
        let is_due = self.0.is_none_or(|at| at.elapsed() >= period);
        if is_due {
            self.0 = Some(Instant::now());
        }
        is_due
    }
}
