//! The plan for `remove`.

use super::{Answers, Facts, MemberRefusal, Next, Planned, Question, Step, ask, settled};

/// What the operator has said about the node's name.
#[derive(Clone, Copy)]
pub(super) struct Naming<'a> {
    pub(super) name: Option<&'a str>,
    pub(super) has_never_run: bool,
}

pub(super) fn remove(
    id: &str,
    evicts: bool,
    naming: Naming<'_>,
    facts: &Facts,
    answers: &Answers,
) -> Planned {
    if id == facts.group.me {
        return leave(evicts, facts, answers);
    }
    settled(facts, answers)?;
    let name = name_to_remove(id, naming, facts)?;
    let records = facts.records_of(id, name.as_deref());
    let first = records.first().map(|it| it.name.clone());
    let is_eviction_due = evicts && !answers.kept.has_evicted;
    if is_eviction_due {
        // The leak comes last, so only a former member's eviction can be a repetition.
        if ask(answers.key.clone(), Question::Key(first.clone()))?? && facts.is_member(id) {
            return Err(MemberRefusal::KeyInUse.into());
        }
    } else if records.iter().any(|it| it.tasks > 0) {
        return Err(MemberRefusal::HasTasks.into());
    }
    if facts.is_voter(id) {
        check_majority_without(id, facts, answers)?;
    }
    Ok(Next::Step(if facts.roster.get(id) != Some(&name) {
        Step::Record(name)
    } else if facts.is_member(id) {
        Step::Leave
    } else if is_eviction_due {
        Step::Evict(first)
    } else if let Some(record) = first {
        Step::RemoveRecord(record)
    } else if facts.joining.contains(id) {
        // Last, because it is the only trace of an unfinished eviction if the node has no record.
        Step::Mark(false)
    } else {
        return Ok(Next::Done);
    }))
}

/// Plans this node's own removal. It does not catch up first, because a node that has left cannot.
fn leave(evicts: bool, facts: &Facts, answers: &Answers) -> Planned {
    let (me, leader) = (&facts.group.me, facts.group.leader.as_ref());
    if evicts {
        return Err(MemberRefusal::OwnEviction.into());
    }
    // The other member finds the tasks too, but cannot send this refusal, which version 0.3 does not read.
    if facts.records_of(me, facts.name_of(me)).iter().any(|it| it.tasks > 0) {
        settled(facts, answers)?;
        return Err(MemberRefusal::HasTasks.into());
    }
    let mut others = Vec::from_iter(facts.group.members.iter().filter(|it| *it != me));
    others.sort_by_key(|it| Some(*it) != leader);
    let next = others.into_iter().cycle().nth(answers.kept.delegates);
    Ok(Next::Step(Step::Delegate(next.ok_or(MemberRefusal::NoMajority)?.clone())))
}

/// Returns `None` for a node that has never reported.
fn name_to_remove(id: &str, naming: Naming<'_>, facts: &Facts) -> Planned<Option<String>> {
    if let Some(name) = facts.name_of(id) {
        return Ok(Some(name.to_owned()));
    }
    let names = facts.without_raft_id();
    let is_known = facts.is_member(id)
        || facts.roster.contains_key(id)
        || facts.joining.contains(id)
        || !facts.records_of(id, None).is_empty();
    match names.iter().find(|name| Some(name.as_str()) == naming.name) {
        Some(name) => Ok(Some(name.clone())),
        None if !is_known => Err(MemberRefusal::UnknownId.into()),
        None if names.is_empty() || naming.has_never_run => Ok(None),
        None => Err(MemberRefusal::NameUnknown(names).into()),
    }
}

fn check_majority_without(id: &str, facts: &Facts, answers: &Answers) -> Planned<()> {
    let voters = facts.group.voters.last().into_iter().flatten();
    let nodes = Vec::from_iter(voters.filter(|it| *it != id).cloned());
    let needed = nodes.len() / 2 + 1;
    match ask(answers.is_stored, Question::Store { nodes, needed })? {
        true => Ok(()),
        false => Err(MemberRefusal::NoMajority.into()),
    }
}
