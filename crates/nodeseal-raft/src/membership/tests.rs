//! Tables of situations, each with what its plan must do next.

mod add;
mod move_to;
mod remove;
mod unfinished;

use std::collections::BTreeSet;

use super::*;

/// What a plan is given.
struct Situation {
    change: Change,
    facts: Facts,
    answers: Answers,
}

/// A row: its name, how its situation differs from the table's, and what must come next.
type Row = (&'static str, fn(&mut Situation), Next);

fn set(ids: &[&str]) -> BTreeSet<String> {
    ids.iter().map(|id| (*id).to_owned()).collect()
}

fn list(ids: &[&str]) -> Vec<String> {
    set(ids).into_iter().collect()
}

fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}

fn manager(name: &str) -> Record {
    Record { name: name.to_owned(), has_reported: true, ..Record::default() }
}

fn silent() -> PeerError {
    PeerError::Silent("no reply".to_owned())
}

fn refuse(refusal: MemberRefusal) -> Next {
    Next::Refuse(refusal)
}

impl Situation {
    /// The voters 1 to 3, named `m1` to `m3`. Node 1 has caught up, and node 2 leads. The node `id` answers as a healthy one.
    fn new(id: &str, goal: Goal) -> Self {
        let ids = ["1", "2", "3"];
        let group = Group {
            me: "1".to_owned(),
            leader: text("2"),
            members: set(&ids),
            voters: vec![set(&ids)],
            is_applied: true,
            at_address: BTreeSet::new(),
        };
        let facts = Facts {
            group,
            roster: ids.map(|id| (id.to_owned(), Some(format!("m{id}")))).into(),
            records: ids.map(|id| manager(&format!("m{id}"))).into(),
            lock_version: 5,
            ..Facts::default()
        };
        let about = About {
            name: format!("m{id}"),
            lock_version: 5,
            has_other_log: false,
            has_applied: true,
        };
        let answers = Answers {
            is_current: true,
            can_invite: Some(true),
            node: Some(Ok(about)),
            has_lost_entries: Some(false),
            key: Some(Ok(false)),
            is_stored: Some(true),
            kept: Kept { reach: Some(Ok(())), ..Kept::default() },
        };
        Self { change: Change { id: id.to_owned(), goal }, facts, answers }
    }

    fn about(&mut self) -> &mut About {
        self.answers.node.as_mut().unwrap().as_mut().unwrap()
    }

    fn record(&mut self, name: &str) -> &mut Record {
        self.facts.records.iter_mut().find(|it| it.name == name).unwrap()
    }

    fn next(&self) -> Next {
        self.change.next(&self.facts, &self.answers)
    }

    /// Does to the facts what a cluster would.
    fn take(&mut self, step: Step) -> &mut Self {
        let (id, Facts { group, roster, joining, records, .. }) =
            (self.change.id.clone(), &mut self.facts);
        match step {
            Step::Mark(true) => _ = joining.insert(id),
            Step::Mark(false) => _ = joining.remove(&id),
            Step::Learn => _ = (group.members.insert(id.clone()), group.at_address.insert(id)),
            Step::Record(name) => _ = roster.insert(id, name),
            Step::Promote => group.voters = vec![group.voters.last().unwrap() | &set(&[&id])],
            Step::Leave => {
                group.members.remove(&id);
                group.voters = vec![group.voters.last().unwrap() - &set(&[&id])];
            }
            Step::Evict(name) => {
                records.retain(|it| Some(&it.name) != name.as_ref());
                self.answers.kept.has_evicted = true;
            }
            Step::RemoveRecord(name) => records.retain(|it| it.name != name),
            Step::Move | Step::Delegate(_) => self.answers.kept.is_finished = true,
        }
        self
    }

    /// Takes all steps, and returns them.
    fn finish(&mut self) -> Vec<Step> {
        let mut steps = Vec::new();
        while let Next::Step(step) = self.next() {
            assert!(!steps.contains(&step), "{step:?} comes twice");
            steps.push(step.clone());
            self.take(step);
        }
        assert_eq!(self.next(), Next::Done);
        assert_eq!(self.facts.unfinished(), BTreeSet::new());
        steps
    }
}

fn check(usual: impl Fn() -> Situation, rows: impl IntoIterator<Item = Row>) {
    for (name, differ, expected) in rows {
        let mut situation = usual();
        differ(&mut situation);
        assert_eq!(situation.next(), expected, "{name}");
    }
}

#[test]
fn only_what_stays_true_outlasts_a_step() {
    let Situation { mut answers, .. } = Situation::new("4", Goal::Add);
    for _ in 0..2 {
        answers.forget();
        assert!(!answers.is_current && answers.node.is_none() && answers.is_stored.is_none());
        assert!(answers.kept.has_answered && answers.kept.reach.is_some());
    }
    let mut unanswered = Answers { node: Some(Err(silent())), ..Answers::default() };
    unanswered.forget();
    assert!(!unanswered.kept.has_answered);
}

#[test]
fn the_refusals_of_the_first_version_are_its_sixteen_tags() {
    let decode =
        |tag: u8| postcard::take_from_bytes::<MemberRefusal>(&[tag, 0, 0]).ok().map(|it| it.0);
    let all = Vec::from_iter((0..).map_while(decode).map(|it| it.is_of_first_version()));
    assert!(all.len() > 16 && all.iter().enumerate().all(|(tag, is)| *is == (tag < 16)));
}
