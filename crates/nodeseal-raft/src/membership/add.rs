//! The plans for `invite` and `add`.

use super::{
    Answers, Facts, MemberRefusal, Next, Planned, Question, Step, Wait, about, ask, settled,
};
use crate::network_context::one_line;
use crate::peer_client::PeerError;

pub(super) fn invite(id: &str, facts: &Facts, answers: &Answers) -> Planned {
    settled(facts, answers)?;
    let is_used = facts.roster.contains_key(id) || facts.name_of(id).is_some();
    // The leader remembers what a learner has stored, so a new directory under its id would never catch up.
    let may_have_log = is_used || facts.joining.contains(id);
    if facts.is_member(id) && !facts.is_voter(id) && may_have_log {
        return Err(MemberRefusal::IsLearner.into());
    }
    if facts.is_voter(id) || is_used {
        return Err(MemberRefusal::UsedId.into());
    }
    let can_invite = ask(answers.can_invite, Question::Invitation)?;
    Ok(if can_invite { Next::Done } else { Next::Wait(Wait::Founding) })
}

pub(super) fn add(id: &str, facts: &Facts, answers: &Answers) -> Planned {
    settled(facts, answers)?;
    let (is_member, is_marked) = (facts.is_member(id), facts.joining.contains(id));
    if is_member && !facts.group.at_address.contains(id) {
        return Err(MemberRefusal::OtherAddress.into());
    }
    if !is_member && facts.roster.contains_key(id) {
        return Err(MemberRefusal::UsedId.into());
    }
    if matches!(&facts.group.voters[..], [only] if only.contains(id)) {
        return Ok(if is_marked { Next::Step(Step::Mark(false)) } else { Next::Done });
    }
    let name = check_joiner(id, facts, answers)?;
    // The mark comes first, so that no interruption leaves a learner without one.
    if !is_marked {
        return Ok(Next::Step(Step::Mark(true)));
    }
    if !is_member {
        return Ok(Next::Step(Step::Learn));
    }
    if !ask(answers.is_stored, Question::Store { nodes: vec![id.to_owned()], needed: 1 })? {
        return Ok(Next::Wait(Wait::Learner(id.to_owned())));
    }
    // Before it may vote, so that it is refused if it comes back empty.
    if facts.recorded_name(id).is_none() {
        return Ok(Next::Step(Step::Record(Some(name.to_owned()))));
    }
    Ok(Next::Step(Step::Promote))
}

/// Returns the name of a node that may be added.
fn check_joiner<'a>(id: &str, facts: &Facts, answers: &'a Answers) -> Planned<&'a str> {
    let about = about(id, facts, answers)?;
    if let Some(other) = facts.other_named(&about.name, id) {
        return Err(MemberRefusal::NameTaken(other.clone()).into());
    }
    if facts.is_member(id) {
        if ask(answers.has_lost_entries, Question::LostEntries)? {
            return Err(MemberRefusal::LostLog.into());
        }
    } else if about.has_other_log {
        return Err(MemberRefusal::NotEmpty.into());
    } else if about.lock_version < facts.lock_version {
        return Err(MemberRefusal::KeysChanged.into());
    }
    // Nobody has needed a founder's address before.
    let leader = facts.group.leader.as_ref().filter(|it| facts.is_member(it));
    let leader = leader.ok_or(Next::Wait(Wait::Leader))?;
    match ask(answers.kept.reach.as_ref(), Question::ReachLeader(leader.clone()))? {
        Ok(()) => Ok(&about.name),
        Err(PeerError::Failed(why)) => {
            Err(MemberRefusal::LeaderUnreachable { leader: leader.clone(), why: one_line(why) }
                .into())
        }
        Err(error) => Err(MemberRefusal::from(error.clone()).into()),
    }
}
