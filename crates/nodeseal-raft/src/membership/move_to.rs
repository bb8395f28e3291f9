//! The plan for `move`, and the leader's check for copies of the member.

use serde::{Deserialize, Serialize};

use super::{Answers, Facts, MemberRefusal, Next, Planned, Question, Step, about, ask};
use crate::peer_client::PeerError;

/// The process that answers as a member. It travels between nodes, so change no field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// A random number from its start.
    pub instance: u64,
    /// The term and the index of its last entry.
    pub last: Option<(u64, u64)>,
    /// The leader counts on entries that it no longer has.
    pub has_lost_entries: bool,
}

pub(super) fn move_to(id: &str, facts: &Facts, answers: &Answers) -> Planned {
    // For a member that this node knows, nothing comes first that needs the leader, which may be at the new address.
    if !facts.is_member(id) {
        ask(answers.is_current.then_some(()), Question::CatchUp)?;
        return Err(MemberRefusal::UnknownId.into());
    }
    about(id, facts, answers)?;
    if id == facts.group.me {
        ask(answers.kept.reach.clone(), Question::Witness)?.map_err(MemberRefusal::from)?;
    }
    Ok(Next::Step(Step::Move))
}

/// Refuses to move a member to a copy of its directory. Two copies vote twice, and an older one has forgotten writes. Returns
/// `false` if an earlier release has prevented the check.
///
/// `new` has answered at the new address. `known` has the answer from the recorded address, and the leader's own if it is that
/// member. `acknowledged` is the last entry that the member is known to have stored, from before these questions.
///
/// # Errors
///
/// Returns the refusal.
pub fn check_copies(
    new: &Result<Process, PeerError>,
    known: &[Result<Process, PeerError>],
    acknowledged: Option<(u64, u64)>,
) -> Result<bool, MemberRefusal> {
    // An earlier release names no instance, but is another process than one that does.
    let instance = |answer: &Result<Process, PeerError>| match answer {
        Ok(process) => Ok(Some(process.instance)),
        Err(PeerError::EarlierRelease(_)) => Ok(None),
        Err(error) => Err(PeerError::Failed(format!("the leader has called it: {error}"))),
    };
    let expected = instance(new)?;
    // A silent address, or another node there, shows nothing.
    if known.iter().flat_map(instance).any(|other| other != expected) {
        return Err(MemberRefusal::SecondCopy);
    }
    match new {
        Ok(process) if process.last < acknowledged => Err(MemberRefusal::OlderCopy),
        new => Ok(new.is_ok()),
    }
}
