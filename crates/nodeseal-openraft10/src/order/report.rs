//! The answer to an order. A [`NodeStatus`] travels between nodes as JSON, so give each new field a default.

use core::fmt;
use std::path::PathBuf;

use nodeseal::cluster::KeyRefusal;
use nodeseal::console::Shown;
use nodeseal_raft::manager::ManagerError;
use nodeseal_raft::membership::MemberRefusal;
use serde::{Deserialize, Serialize};

use crate::invitation::Invitation;
use crate::member_error::MemberError;

/// The outcome of an order, and the state of all members after it.
///
/// `Display` gives the operator's text, without a final line break. It shows no secret, but can hold paths and a provider's messages.
///
/// # Examples
///
/// ```
/// use nodeseal_openraft10::order::{Failure, Report};
///
/// let sent = Report::of(Err(Failure::Refused("not today".to_owned()))).to_json()?;
/// let report = Report::from_json(sent.expose())?;
/// assert_eq!(report.to_string(), "error: not today");
/// assert!(!report.is_settled());
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Debug, Serialize, Deserialize)]
#[must_use = "the order may have failed"]
#[non_exhaustive]
pub struct Report {
    /// What was done, or why not. A node that is down makes only an order for providers fail.
    pub outcome: Result<Success, Failure>,
    /// What this order leaves to the operator. No later report repeats it.
    pub advice: Vec<Action>,
    /// The secrets under an old payload key that were altered, and so no longer open. That key stays until they are removed.
    pub unopened: Vec<String>,
    /// `true` if a majority has confirmed that the report is up to date. A leader of version 0.2 cannot.
    pub has_majority: bool,
    /// The members. The list is empty after an invalid order, an invitation, and a node's own removal.
    pub nodes: Vec<NodeReport>,
}

/// What an order has brought about. [`Report`] has an example.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Success {
    /// The order is carried out. The nodes may have pending actions.
    Done,
    /// The order was `status`, which changes nothing.
    Shown,
    /// The order was `invite`.
    Invited(#[serde(with = "crate::invitation::exposed")] Invitation),
    /// The order was `backup` or `backup-alone`.
    Saved(SavedBackup),
}

/// A backup that was written. [`Report`] has an example.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SavedBackup {
    /// The raft id of the node on whose machine the file is.
    pub node: String,
    /// The file.
    pub path: PathBuf,
    /// The term of the last entry, after `backup-alone`. Among survivors, choose the highest term, and then the highest index.
    pub term: Option<u64>,
    /// The index of the last entry.
    pub index: u64,
}

/// Why an order has failed. [`Report`] has an example.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Failure {
    /// The order is malformed. Nothing was changed.
    Invalid(String),
    /// The cluster refuses the order, as for a wrong key. Nothing was changed.
    Refused(String),
    /// The order would break a rule for members. Nothing was changed.
    Members(MemberRefusal),
    /// An order for providers is not done on the nodes with these raft ids. Repeat it, which finishes it.
    Missing(Vec<String>),
    /// Some of the order's steps may be done. Remove the cause, and repeat the order, which finishes them.
    Unfinished(String),
}

/// One member in a [`Report`], which has an example.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeReport {
    /// The raft id.
    pub id: String,
    /// The recorded address, in the form that orders take.
    pub address: String,
    /// What an order for providers has done on this node, or why it has failed there.
    pub result: Option<Result<String, String>>,
    /// What the node says of itself, or why it is silent.
    pub status: Result<NodeStatus, String>,
}

/// What a node says of itself in a [`Report`], which has an example.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeStatus {
    /// The node's name.
    pub name: String,
    /// Its role in raft.
    pub role: Role,
    /// The problems of its [health](nodeseal::Health), and those that only a report finds: `behind`, `removed`,
    /// `leader_unreachable` and `unreachable`. Pending actions are not among them.
    pub problems: Vec<Problem>,
    /// Its pending actions. Do the first, and ask again: one can bring another.
    pub actions: Vec<Action>,
    /// The ways to unlock it.
    pub slots: Vec<Slot>,
}

/// A node's role in raft. [`Report`] has an example.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Role {
    /// It leads.
    Leader,
    /// It votes, and does not lead.
    Follower,
    /// It stands for election.
    Candidate,
    /// It does not vote, as after an interrupted `add`.
    Learner,
    /// Its raft has ended.
    Stopped,
}

/// Something that is wrong with a node. [`Report`] has an example.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Problem {
    /// The kind, as in the metrics.
    pub kind: String,
    /// The details.
    pub text: String,
}

/// Something that an operator has to do or to await. [`Report`] has an example.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Action {
    /// What is to be done, and why.
    pub text: String,
    /// The order that does it, if there is one. Words in capitals stand for arguments.
    pub order: Option<String>,
}

/// One way to unlock a node. [`Report`] has an example.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Slot {
    /// `unlock-key`, `pending-unlock-key`, `recovery-key`, `own-recovery-key`, `passphrase` or `provider`.
    pub kind: String,
    /// The name of its provider.
    pub provider: Option<String>,
    /// `true` if a leak has exposed it.
    pub is_exposed: bool,
}

impl Report {
    /// Returns a report without nodes, as for an order that your server refuses. [`Report`] has an example.
    pub const fn of(outcome: Result<Success, Failure>) -> Self {
        Self {
            outcome,
            advice: Vec::new(),
            unopened: Vec::new(),
            has_majority: false,
            nodes: Vec::new(),
        }
    }

    /// Returns `true` if the order has succeeded, all members have answered, and none has a problem or a pending action.
    /// [`Report`] has an example.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let is_ok = |it: &NodeReport| it.status.as_ref().is_ok_and(NodeStatus::is_ok);
        self.outcome.is_ok() && self.has_majority && self.nodes.iter().all(is_ok)
    }
}

impl NodeStatus {
    const fn is_ok(&self) -> bool {
        self.problems.is_empty() && self.actions.is_empty()
    }
}

impl Action {
    pub(crate) fn new(text: impl ToString, order: Option<&str>) -> Self {
        Self { text: text.to_string(), order: order.map(str::to_owned) }
    }
}

impl Failure {
    pub(crate) fn invalid(why: impl ToString) -> Self {
        Self::Invalid(why.to_string())
    }

    /// Returns the same failure for an order that may have changed something, and so is not refused.
    pub(crate) fn after_a_step(self) -> Self {
        if let Self::Refused(why) = self { Self::Unfinished(why) } else { self }
    }
}

impl From<ManagerError> for Failure {
    fn from(error: ManagerError) -> Self {
        match error {
            ManagerError::Keys(KeyRefusal::Pending) => {
                Self::Refused(format!("{error}: first `confirm` that key, or `withdraw` it"))
            }
            ManagerError::Keys(KeyRefusal::WrongKey) => Self::Refused(format!(
                "{error}: `confirm` takes the key of the last `rotate`, and the other orders the current unlock key"
            )),
            ManagerError::Refused(_) | ManagerError::Keys(_) | ManagerError::Migrating => {
                Self::Refused(error.to_string())
            }
            // Its own text advises a read, which is for a program.
            ManagerError::OutcomeUnknown => Self::Unfinished(
                "a step was not confirmed in time: start the nodes that are down, or wait for their rebuild after a leak; \
                 if a node has a new address, record that with `move`; if the majority is lost for good, use `backup-alone`"
                    .to_owned(),
            ),
            error => Self::Unfinished(error.to_string()),
        }
    }
}

impl From<MemberError> for Failure {
    fn from(error: MemberError) -> Self {
        match error {
            MemberError::Refused(refusal) => Self::Members(refusal),
            MemberError::Unfinished(error) => Self::from(error).after_a_step(),
        }
    }
}

impl core::error::Error for Failure {}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(why) | Self::Refused(why) => Shown(why).fmt(f),
            Self::Members(refusal) => Shown(refusal).fmt(f),
            Self::Missing(ids) => write!(
                f,
                "the order is not done on these nodes, so remove the cause, and repeat it: {}",
                Shown(&ids.join(", "))
            ),
            Self::Unfinished(why) => {
                write!(
                    f,
                    "the order is not finished, so remove the cause, and repeat it: {}",
                    Shown(why)
                )
            }
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.outcome {
            Ok(Success::Done) => f.write_str("done")?,
            Ok(Success::Shown) if self.is_settled() => f.write_str("all nodes are ok")?,
            Ok(Success::Shown) => f.write_str("not all nodes are ok")?,
            Ok(Success::Invited(it)) => write!(f, "node {} is invited", Shown(it.id()))?,
            Ok(Success::Saved(SavedBackup { node, path, term, index })) => {
                let path = path.to_string_lossy();
                write!(f, "node {} has written {}, up to ", Shown(node), Shown(&path))?;
                term.iter().try_for_each(|term| write!(f, "term {term} and "))?;
                write!(f, "index {index}")?;
            }
            Err(failure) => write!(f, "error: {failure}")?,
        }
        self.advice.iter().try_for_each(|it| write!(f, "\nnext: {it}"))?;
        self.unopened.iter().try_for_each(|it| write!(f, "\nunopened: {}", Shown(it)))?;
        if !self.has_majority && !self.nodes.is_empty() {
            f.write_str("\nunconfirmed: no leader with a majority has vouched for this report, so it may be out of date")?;
        }
        self.nodes.iter().try_for_each(|it| write!(f, "\n{it}"))
    }
}

impl fmt::Display for NodeReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} at {}: ", Shown(&self.id), Shown(&self.address))?;
        match &self.status {
            Ok(status) => status.fmt(f)?,
            Err(why) => write!(f, "silent: {}", Shown(why))?,
        }
        match &self.result {
            Some(Ok(done)) => write!(f, "\n  result: {}", Shown(done)),
            Some(Err(why)) => write!(f, "\n  failed: {}", Shown(why)),
            None => Ok(()),
        }
    }
}

impl fmt::Display for NodeStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = format!("{:?}", self.role).to_lowercase();
        let state = if self.is_ok() { "ok" } else { "not ok" };
        write!(f, "{role}, named {}, {state}", Shown(&self.name))?;
        for (at, Slot { kind, provider, is_exposed }) in self.slots.iter().enumerate() {
            write!(f, "{}{}", if at == 0 { "\n  opens with: " } else { ", " }, Shown(kind))?;
            provider.iter().try_for_each(|name| write!(f, " {}", Shown(name)))?;
            f.write_str(if *is_exposed { " (exposed)" } else { "" })?;
        }
        for Problem { kind, text } in &self.problems {
            write!(f, "\n  problem {}: {}", Shown(kind), Shown(text))?;
        }
        self.actions.iter().try_for_each(|it| write!(f, "\n  pending: {it}"))
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Shown(&self.text).fmt(f)?;
        self.order.iter().try_for_each(|order| write!(f, " [order: {}]", Shown(order)))
    }
}
