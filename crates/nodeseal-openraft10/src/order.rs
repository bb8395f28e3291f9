//! An operator's orders for [`Manager::operate`](crate::Manager::operate), and its reports.
//!
//! **Whoever can send an order controls the cluster.** Orders hold keys, and the report of `invite` holds secrets. So take orders
//! only from authenticated operators, on a connection that nobody else can read.

mod address;
mod report;

use core::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use nodeseal::console::Shown;
use nodeseal::key::RecoveryCard;
use nodeseal::secret::SecretBytes;
use nodeseal::{RecoveryKey, UnlockKey};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[cfg(all(feature = "clap", unix))]
pub(crate) use address::check_address;
pub(crate) use address::{address_text, parse_id, parse_node};
pub use report::{
    Action, Failure, NodeReport, NodeStatus, Problem, Report, Role, SavedBackup, Slot, Success,
};

/// The most bytes that an order has in JSON.
pub const MAX_ORDER: usize = 1 << 20;
/// The most bytes of an id, an address, a name or a path.
const MAX_TEXT: usize = 4096;

/// What an operator may ask of any node. Each order may be repeated, which finishes an interrupted one.
///
/// An `id` is a raft id as text. An `address` is that of a `BasicNode`, or openraft's node in JSON. An empty address is
/// refused, and so is white space outside JSON. No text has over 4,096 bytes.
/// `Display` and `Debug` show no key.
///
/// # Examples
///
/// ```
/// use nodeseal_openraft10::order::Order;
///
/// let new_key = nodeseal::UnlockKey::generate()?; // the operator saves it first
/// let order = Order::Rotate { new_key: (&new_key).into() };
/// assert_eq!(Order::from_json(order.to_json()?.expose())?.to_string(), "rotate");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(all(feature = "clap", unix), derive(clap::Subcommand))]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Order {
    /// Shows the role, the problems and the pending actions of each node.
    Status,
    /// Gives out the invitation that a new node needs for `join`. It holds secrets.
    Invite {
        /// A raft id that no node has had.
        id: String,
    },
    /// Makes a node that has joined and runs a voter, once it has caught up.
    Add {
        /// The new node's raft id.
        id: String,
        /// The address at which the other nodes reach it.
        address: String,
    },
    /// Records the address at which a member now runs.
    Move {
        /// The member's raft id.
        id: String,
        /// The address at which the other nodes reach it.
        address: String,
    },
    /// Removes a member for good. With a new unlock key, it then does what `leak` does.
    Remove {
        /// The member's raft id.
        id: String,
        /// The file of a new unlock key. Pass one unless you can erase the node's disk.
        new_key: Option<Secret>,
        /// The node's name, if a refusal asks for it.
        #[cfg_attr(all(feature = "clap", unix), arg(long))]
        name: Option<String>,
        /// Answers that refusal for a node that has never run.
        #[cfg_attr(all(feature = "clap", unix), arg(long, conflicts_with = "name"))]
        #[serde(default)]
        never_run: bool,
    },
    /// Adds a new unlock key. Both keys open the nodes until `confirm` or `withdraw`.
    Rotate {
        /// The file of the new unlock key.
        new_key: Secret,
    },
    /// Makes the new unlock key the only one.
    Confirm {
        /// The file of the new unlock key.
        new_key: Secret,
    },
    /// Drops the new unlock key of a rotation.
    Withdraw {
        /// The file of the current unlock key, or of the recovery key.
        key: Secret,
    },
    /// Declares a leak, makes a new unlock key the only one, and removes the recovery key.
    Leak {
        /// The file of the new unlock key.
        new_key: Secret,
    },
    /// Lets a recovery key open all nodes.
    EnrollRecovery {
        /// The file of the recovery key's card.
        card: Secret,
        /// The file of the unlock key.
        key: Secret,
    },
    /// Removes the recovery key.
    DropRecovery {
        /// The file of the unlock key.
        key: Secret,
    },
    /// Goes on without a recovery key. If the unlock key is then lost, so is the data.
    DeclineRecovery,
    /// Lets a provider unlock each node, in place of its old slot. One that depends on the boot, as a TPM can, is refused.
    Enroll {
        /// The provider's name.
        provider: String,
    },
    /// Removes a provider's slot from each node. If the provider has leaked, give `leak` afterward.
    Unenroll {
        /// The provider's name.
        provider: String,
        /// The file of the current unlock key, which shows that a way in is left.
        key: Secret,
    },
    /// Tests the providers of each node, and renews the slots that pass.
    Check,
    /// Writes a backup on the machine of the node that takes the order.
    Backup {
        /// The backup's file. Only an older backup is replaced.
        path: PathBuf,
    },
    /// Writes a backup of all that this node has, for a cluster that has lost its majority for good.
    BackupAlone {
        /// The backup's file.
        path: PathBuf,
    },
    /// Lets workers accept a cluster that has lost entries, when a pending action asks for it. First repeat the
    /// revocations among those entries.
    NextIncarnation,
    /// Replaces a secret that the program keeps in the key file, such as a TLS key, on the node that takes the order.
    Attach {
        /// The attachment's name, which the program has declared.
        name: String,
        /// The file of the new secret.
        file: Secret,
    },
}

impl Order {
    /// Returns the order as JSON, which holds its keys. [`Order`] has an example.
    ///
    /// # Errors
    ///
    /// Fails for a path that is not UTF-8.
    pub fn to_json(&self) -> io::Result<SecretBytes> {
        to_json(self)
    }

    /// Reads an order of up to [`MAX_ORDER`] bytes. [`Order`] has an example.
    ///
    /// # Errors
    ///
    /// Fails with [`Failure::Invalid`]. Unlike serde's own errors, that quotes no part of the input.
    pub fn from_json(bytes: &[u8]) -> Result<Self, Failure> {
        if bytes.len() > MAX_ORDER {
            return Err(Failure::Invalid("the order has over 1 MiB".to_owned()));
        } else if holds_key(bytes) {
            // First, because serde copies strings into buffers and errors that are not wiped.
            return Err(Failure::invalid(
                "the order has a key in a string: send each key as a list of bytes",
            ));
        }
        let order: Self =
            from_json("order", bytes).map_err(|error| Failure::Invalid(error.to_string()))?;
        order.check().map(|()| order)
    }

    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.words().1.into_iter().try_for_each(check_text)
    }

    /// Returns the order's secrets, each with the words for it.
    #[cfg(all(feature = "clap", unix))]
    pub(crate) fn secrets_mut(&mut self) -> Vec<(&mut Secret, &'static str)> {
        match self {
            Self::Remove { new_key: Some(new_key), .. }
            | Self::Rotate { new_key }
            | Self::Confirm { new_key }
            | Self::Leak { new_key } => vec![(new_key, "new unlock key")],
            Self::Withdraw { key } | Self::DropRecovery { key } | Self::Unenroll { key, .. } => {
                vec![(key, "unlock key")]
            }
            Self::EnrollRecovery { card, key } => vec![(card, "card"), (key, "unlock key")],
            Self::Attach { file, .. } => vec![(file, "attachment")],
            Self::Status
            | Self::Invite { .. }
            | Self::Add { .. }
            | Self::Move { .. }
            | Self::Remove { new_key: None, .. }
            | Self::DeclineRecovery
            | Self::Enroll { .. }
            | Self::Check
            | Self::Backup { .. }
            | Self::BackupAlone { .. }
            | Self::NextIncarnation => Vec::new(),
        }
    }

    /// Returns the order's name, and its arguments that are no secrets.
    fn words(&self) -> (&'static str, Vec<&str>) {
        match self {
            Self::Status => ("status", vec![]),
            Self::Invite { id } => ("invite", vec![id]),
            Self::Add { id, address } => ("add", vec![id, address]),
            Self::Move { id, address } => ("move", vec![id, address]),
            Self::Remove { id, name, .. } => {
                ("remove", [id.as_str()].into_iter().chain(name.as_deref()).collect())
            }
            Self::Rotate { .. } => ("rotate", vec![]),
            Self::Confirm { .. } => ("confirm", vec![]),
            Self::Withdraw { .. } => ("withdraw", vec![]),
            Self::Leak { .. } => ("leak", vec![]),
            Self::EnrollRecovery { .. } => ("enroll-recovery", vec![]),
            Self::DropRecovery { .. } => ("drop-recovery", vec![]),
            Self::DeclineRecovery => ("decline-recovery", vec![]),
            Self::Enroll { provider } => ("enroll", vec![provider]),
            Self::Unenroll { provider, .. } => ("unenroll", vec![provider]),
            Self::Check => ("check", vec![]),
            Self::Attach { name, .. } => ("attach", vec![name]),
            Self::Backup { path } => ("backup", Vec::from_iter(path.to_str())),
            Self::BackupAlone { path } => ("backup-alone", Vec::from_iter(path.to_str())),
            Self::NextIncarnation => ("next-incarnation", vec![]),
        }
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, arguments) = self.words();
        f.write_str(name)?;
        let mut shown = arguments.into_iter().map(|it| check_text(it).map_or("…", |()| it));
        shown.try_for_each(|it| write!(f, " {}", Shown(it)))
    }
}

impl fmt::Debug for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Order({self})")
    }
}

/// A key, a card or an attachment in an [`Order`], which has an example. It holds the bytes of a file as people save it, of up to 64 KiB.
///
/// It is wiped with its last clone. `Debug` does not show it, but serializing does. In JSON, it is a list of bytes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Secret(#[serde(with = "nodeseal::secret::exposed")] Arc<SecretBytes>);

impl Secret {
    pub(crate) fn expose(&self) -> &[u8] {
        self.0.expose()
    }

    pub(crate) fn unlock_key(&self) -> Result<UnlockKey, Failure> {
        let key = UnlockKey::from_saved(self.expose());
        key.map_err(|error| Failure::invalid(format!("an unlock key was expected: {error}")))
    }
}

impl From<SecretBytes> for Secret {
    fn from(saved: SecretBytes) -> Self {
        Self(saved.into())
    }
}

impl From<&UnlockKey> for Secret {
    fn from(key: &UnlockKey) -> Self {
        SecretBytes::from(key.to_text().as_bytes()).into()
    }
}

impl From<&RecoveryKey> for Secret {
    fn from(key: &RecoveryKey) -> Self {
        SecretBytes::from(key.to_text().as_bytes()).into()
    }
}

impl From<&RecoveryCard> for Secret {
    fn from(card: &RecoveryCard) -> Self {
        card.to_bytes().into()
    }
}

/// Refuses a text that would bring a key into errors, logs or a file's name.
pub(crate) fn check_text(text: &str) -> Result<(), Failure> {
    if text.len() > MAX_TEXT {
        Err(Failure::invalid("an argument has over 4,096 bytes"))
    } else if holds_key(text.as_bytes()) {
        Err(Failure::invalid(
            "an argument holds a key: pass the name of the key's file, in the key's place",
        ))
    } else {
        Ok(())
    }
}

fn holds_key(text: &[u8]) -> bool {
    let has = |prefix: &str| {
        text.windows(prefix.len()).any(|it| it.eq_ignore_ascii_case(prefix.as_bytes()))
    };
    ["SWMKEY-1-", "NSRECOVERY-1", "NSSHARE-1"].into_iter().any(has)
}

fn to_json(value: &impl Serialize) -> io::Result<SecretBytes> {
    let mut bytes = SecretBytes::new();
    serde_json::to_writer(&mut bytes, value)?;
    Ok(bytes)
}

fn from_json<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> io::Result<T> {
    serde_json::from_slice(bytes).map_err(|error| {
        // serde's own text may quote a key.
        let (line, column) = (error.line(), error.column());
        let why = format!(
            "the {what} is malformed or cut short, or is of another version: see line {line}, column {column}"
        );
        io::Error::new(io::ErrorKind::InvalidData, why)
    })
}

impl Report {
    /// Returns the report as one line of JSON, with two further fields: [`Report::is_settled`], and a failure's text as `error`.
    /// After `invite`, that line holds secrets. [`Report`] has an example.
    ///
    /// # Errors
    ///
    /// Fails only if the encoding does, which no report from a manager causes.
    pub fn to_json(&self) -> io::Result<SecretBytes> {
        #[derive(Serialize)]
        struct WithVerdict<'a> {
            #[serde(flatten)]
            report: &'a Report,
            is_settled: bool,
            error: Option<String>,
        }
        let error = self.outcome.as_ref().err().map(Failure::to_string);
        to_json(&WithVerdict { report: self, is_settled: self.is_settled(), error })
    }

    /// Reads that line. [`Report`] has an example.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidData`, and quotes no part of the input.
    pub fn from_json(bytes: &[u8]) -> io::Result<Self> {
        from_json("report", bytes)
    }
}
