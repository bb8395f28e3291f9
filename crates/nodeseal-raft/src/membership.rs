//! The plans that change a cluster's members. It is public for the adapters.
//!
//! A plan is a pure function from what a node knows to [what it does next](Next). Each step follows from the cluster's state, so
//! running a plan again resumes an interrupted change. Every check comes before the first step.

mod add;
mod facts;
mod move_to;
mod refusal;
mod remove;
#[cfg(test)]
mod tests;
mod wait;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use facts::{Facts, Group, Record, Unfinished};
pub use move_to::{Process, check_copies};
pub use refusal::MemberRefusal;
pub use wait::Wait;

use crate::peer_client::PeerError;

/// The time in which a node that was just started must begin to answer.
const STARTING: Duration = Duration::from_secs(10);

/// A change that an operator has asked for.
#[derive(Debug, Clone)]
pub struct Change {
    /// The raft id of the node that it concerns.
    pub id: String,
    /// What is to become of that node.
    pub goal: Goal,
}

/// The result that a [`Change`] names.
#[derive(Debug, Clone)]
pub enum Goal {
    /// There is an invitation for the node. That changes nothing.
    Invite,
    /// The node votes.
    Add,
    /// The node is recorded at the change's address.
    Move,
    /// The node is no member, and has no record in the cluster's state.
    Remove {
        /// The keys that it knew are declared leaked too.
        evicts: bool,
        /// Its name, for a cluster that has not recorded that.
        name: Option<String>,
        /// It has never run, so it has no name.
        has_never_run: bool,
    },
}

/// The next thing to do for a [`Change`]. Do it, and ask again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// The change breaks a rule. After a step, it is unfinished.
    Refuse(MemberRefusal),
    /// Put the answer to this question into the [`Answers`].
    Ask(Question),
    /// Take this step, and [forget](Answers::forget) the answers.
    Step(Step),
    /// Pause, and forget the answers.
    Wait(Wait),
    /// The result holds.
    Done,
}

/// A question that changes no member, record or key. Each names its field in [`Answers`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// `is_current`: apply all that the leader has committed.
    CatchUp,
    /// `can_invite`: does the cluster have the id and the lock record for an invitation?
    Invitation,
    /// `node`: what does the node at the change's address say about itself?
    About,
    /// `has_lost_entries`: does the leader count on entries that this node no longer has?
    LostEntries,
    /// `reach`: does the node reach this leader at its recorded address?
    ReachLeader(String),
    /// `reach`: does another member reach this node at the change's address? A node also reaches itself at a local one.
    Witness,
    /// `key`: may the new key evict the manager that has this record?
    Key(Option<String>),
    /// `is_stored`: do enough of these nodes store a fresh, empty entry within ten seconds? An earlier entry would not show a disk
    /// that has failed since.
    Store {
        /// Their raft ids.
        nodes: Vec<String>,
        /// The number that is enough.
        needed: usize,
    },
}

/// One change of the members, or of the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Sets or removes the mark that the node is to become a voter.
    Mark(bool),
    /// Makes the node a learner.
    Learn,
    /// Uses the raft id up, with the name of a node that has held the log.
    Record(Option<String>),
    /// Makes the learner a voter.
    Promote,
    /// Records the new address, unless the leader [finds a copy](check_copies). It sets `is_finished`.
    Move,
    /// Takes the node out of the raft group.
    Leave,
    /// Declares the leak, and removes this record with its tasks. It sets `has_evicted`.
    Evict(Option<String>),
    /// Removes this record.
    RemoveRecord(String),
    /// Lets this member remove the node, which gets no entry once it has left. It sets `is_finished`, or else counts in `delegates`.
    Delegate(String),
}

/// What a node says about itself. It travels between nodes, so change no field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// Its name.
    pub name: String,
    /// The version of the lock record that its key file follows.
    pub lock_version: u64,
    /// It has a log, but knows no cluster.
    pub has_other_log: bool,
    /// It has applied the index in the question.
    pub has_applied: bool,
}

/// What one call has learned so far. A field that is `None` was not asked for.
#[derive(Debug, Clone, Default)]
pub struct Answers {
    /// The answer to [`Question::CatchUp`].
    pub is_current: bool,
    /// The answer to [`Question::Invitation`].
    pub can_invite: Option<bool>,
    /// The answer to [`Question::About`].
    pub node: Option<Result<About, PeerError>>,
    /// The answer to [`Question::LostEntries`].
    pub has_lost_entries: Option<bool>,
    /// The answer to [`Question::Key`]: whether a leak with this key is the last change of the keys.
    pub key: Option<Result<bool, MemberRefusal>>,
    /// The answer to [`Question::Store`].
    pub is_stored: Option<bool>,
    /// What stays true for the whole call.
    pub kept: Kept,
}

/// The part of the [`Answers`] that outlasts a step and a wait.
#[derive(Debug, Clone, Default)]
pub struct Kept {
    /// The time since the call began.
    pub elapsed: Duration,
    /// The answer to [`Question::ReachLeader`] or [`Question::Witness`].
    pub reach: Option<Result<(), PeerError>>,
    /// The node has answered before.
    pub has_answered: bool,
    /// [`Step::Evict`] is done.
    pub has_evicted: bool,
    /// The number of times that [`Step::Delegate`] got no answer.
    pub delegates: usize,
    /// A step has finished the change, although this node's facts may not show that.
    pub is_finished: bool,
}

impl Answers {
    /// Drops the answers that time, a step or another change of the members may have outdated.
    pub fn forget(&mut self) {
        self.kept.has_answered |= matches!(self.node, Some(Ok(_)));
        *self = Self { kept: core::mem::take(&mut self.kept), ..Self::default() };
    }
}

/// A plan ends early with `Err`, whenever it has to ask, wait or refuse before its next step.
type Planned<T = Next> = Result<T, Next>;

impl From<MemberRefusal> for Next {
    fn from(refusal: MemberRefusal) -> Self {
        Self::Refuse(refusal)
    }
}

impl Change {
    /// Returns the next thing to do.
    #[must_use]
    pub fn next(&self, facts: &Facts, answers: &Answers) -> Next {
        let planned = match &self.goal {
            _ if answers.kept.is_finished => Ok(Next::Done),
            Goal::Invite => add::invite(&self.id, facts, answers),
            Goal::Add => add::add(&self.id, facts, answers),
            Goal::Move => move_to::move_to(&self.id, facts, answers),
            Goal::Remove { evicts, name, has_never_run } => {
                let naming =
                    remove::Naming { name: name.as_deref(), has_never_run: *has_never_run };
                remove::remove(&self.id, *evicts, naming, facts, answers)
            }
        };
        planned.unwrap_or_else(|early| early)
    }
}

/// Returns an answer, or ends the plan with its question.
fn ask<T>(answer: Option<T>, question: Question) -> Planned<T> {
    answer.ok_or(Next::Ask(question))
}

/// Ends the plan unless the facts are current, and their members are committed.
fn settled(facts: &Facts, answers: &Answers) -> Planned<()> {
    ask(answers.is_current.then_some(()), Question::CatchUp)?;
    if facts.group.is_applied { Ok(()) } else { Err(Next::Wait(Wait::Leader)) }
}

/// Returns what the node `id` says about itself, if it is that node.
fn about<'a>(id: &str, facts: &Facts, answers: &'a Answers) -> Planned<&'a About> {
    let may_be_starting = answers.kept.has_answered || answers.kept.elapsed < STARTING;
    let about = match ask(answers.node.as_ref(), Question::About)? {
        Ok(about) => about,
        Err(PeerError::Silent(_)) if may_be_starting => {
            return Err(Next::Wait(Wait::Answer(id.to_owned())));
        }
        Err(error) => return Err(MemberRefusal::from(error.clone()).into()),
    };
    match facts.name_of(id) {
        // A node of a cluster that has no id yet refuses nobody.
        Some(name) if name != about.name => {
            let why = format!("its name is {}, and not {name}", about.name);
            Err(MemberRefusal::from(PeerError::Failed(why)).into())
        }
        _ => Ok(about),
    }
}
