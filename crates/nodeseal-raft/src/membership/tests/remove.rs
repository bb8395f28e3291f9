use super::*;
use MemberRefusal::{HasTasks, KeyInUse, NameUnknown, NoMajority, OldKey, OwnEviction, UnknownId};

fn removal(id: &str, evicts: bool) -> Situation {
    Situation::new(id, Goal::Remove { evicts, name: None, has_never_run: false })
}

fn stand_in(id: &str) -> Record {
    Record { stands_in_for: text(id), ..manager("stand-in") }
}

fn store(nodes: &[&str], needed: usize) -> Next {
    Next::Ask(Question::Store { nodes: list(nodes), needed })
}

#[test]
fn the_records_go_after_the_member_and_the_leak_and_the_mark_goes_last() {
    let remove = |name: &str| Step::RemoveRecord(name.to_owned());
    assert_eq!(removal("3", false).finish(), [Step::Leave, remove("m3")]);
    assert_eq!(removal("3", true).finish(), [Step::Leave, Step::Evict(text("m3"))]);

    let mut it = removal("3", true);
    it.facts.records.insert(0, stand_in("3"));
    assert_eq!(it.finish(), [Step::Leave, Step::Evict(text("m3")), remove("stand-in")]);

    let mut it = removal("4", true);
    it.take(Step::Mark(true)).take(Step::Learn);
    assert_eq!(
        it.finish(),
        [Step::Record(None), Step::Leave, Step::Evict(None), Step::Mark(false)]
    );
}

#[test]
fn a_removal_is_checked_before_the_first_step() {
    let rows: [Row; _] = [
        ("behind", |it| it.answers.is_current = false, Next::Ask(Question::CatchUp)),
        (
            "another change is under way",
            |it| it.facts.group.is_applied = false,
            Next::Wait(Wait::Leader),
        ),
        ("an unknown id", |it| it.change.id = "9".to_owned(), refuse(UnknownId)),
        (
            "one that `add` has only marked",
            |it| {
                it.change.id = "9".to_owned();
                it.take(Step::Mark(true));
            },
            Next::Step(Step::Record(None)),
        ),
        ("it has a task", |it| it.record("m3").tasks = 1, refuse(HasTasks)),
        ("another has a task", |it| it.record("m2").tasks = 1, Next::Step(Step::Leave)),
        ("it has no use for a key", |it| it.answers.key = None, Next::Step(Step::Leave)),
        ("no majority stores", |it| it.answers.is_stored = Some(false), refuse(NoMajority)),
        (
            "not even its id is recorded first",
            |it| {
                it.facts.roster.remove("3");
                (it.record("m3").raft_id, it.answers.is_stored) = (text("3"), Some(false));
            },
            refuse(NoMajority),
        ),
        (
            "a successor has its name, and a task",
            |it| {
                it.take(Step::Leave).record("m3").tasks = 1;
                it.facts.roster.insert("2".to_owned(), text("m3"));
            },
            Next::Done,
        ),
    ];
    check(|| removal("3", false), rows);
}

#[test]
fn a_majority_of_the_last_set_must_remain() {
    let rows: [Row; _] = [
        ("of three", |_| {}, store(&["1", "2"], 2)),
        ("of two", |it| it.facts.group.voters = vec![set(&["1", "3"])], store(&["1"], 1)),
        ("of one", |it| it.facts.group.voters = vec![set(&["3"])], store(&[], 1)),
        (
            "of four",
            |it| _ = it.facts.group.voters[0].insert("4".to_owned()),
            store(&["1", "2", "4"], 2),
        ),
        (
            "of five",
            |it| it.facts.group.voters[0].extend(set(&["4", "5"])),
            store(&["1", "2", "4", "5"], 3),
        ),
        ("of two sets", |it| it.facts.group.voters.push(set(&["2"])), store(&["2"], 1)),
        ("a learner", |it| it.facts.group.voters = vec![set(&["1", "2"])], Next::Step(Step::Leave)),
    ];
    let unasked = || {
        let mut it = removal("3", false);
        it.answers.is_stored = None;
        it
    };
    check(unasked, rows);
}

#[test]
fn an_eviction_checks_its_key_before_the_first_step() {
    let rows: [Row; _] = [
        ("not asked", |it| it.answers.key = None, Next::Ask(Question::Key(text("m3")))),
        ("a retired key", |it| it.answers.key = Some(Err(OldKey)), refuse(OldKey)),
        ("the last leak's key", |it| it.answers.key = Some(Ok(true)), refuse(KeyInUse)),
        (
            "a repetition",
            |it| it.take(Step::Leave).answers.key = Some(Ok(true)),
            Next::Step(Step::Evict(text("m3"))),
        ),
        ("it has a task", |it| it.record("m3").tasks = 1, Next::Step(Step::Leave)),
        (
            "its own key is in use by now",
            |it| {
                it.take(Step::Leave).take(Step::Evict(text("m3"))).answers.key = Some(Err(KeyInUse))
            },
            Next::Done,
        ),
    ];
    check(|| removal("3", true), rows);
}

#[test]
fn a_member_of_an_earlier_release_may_need_its_name() {
    fn say(it: &mut Situation, name: &str, has_never_run: bool) {
        it.change.goal = Goal::Remove { evicts: false, name: text(name), has_never_run };
    }
    let (unknown, record) =
        (|| refuse(NameUnknown(list(&["m3"]))), |name| Next::Step(Step::Record(name)));
    let rows: [Row; _] = [
        ("no name", |_| {}, unknown()),
        ("another member's name", |it| say(it, "m2", false), unknown()),
        ("its name", |it| say(it, "m3", false), record(text("m3"))),
        ("it has never run", |it| say(it, "", true), record(None)),
        ("its label", |it| it.record("m3").raft_id = text("3"), record(text("m3"))),
        ("another's label", |it| it.record("m3").raft_id = text("7"), record(None)),
        ("a stand-in", |it| it.record("m3").stands_in_for = text("3"), record(None)),
        ("a worker", |it| it.record("m3").has_reported = false, record(None)),
        ("it has left", |it| _ = it.take(Step::Leave), refuse(UnknownId)),
        (
            "it has left a stand-in",
            |it| it.take(Step::Leave).facts.records.push(stand_in("3")),
            unknown(),
        ),
        ("its id is used up", |it| _ = it.take(Step::Leave).take(Step::Record(None)), unknown()),
    ];
    let unrecorded = || {
        let mut it = removal("3", false);
        it.facts.roster.remove("3");
        it
    };
    check(unrecorded, rows);
}

#[test]
fn a_node_asks_the_others_in_turn_to_remove_it() {
    let delegate = |id: &str| Next::Step(Step::Delegate(id.to_owned()));
    let rows: [Row; _] = [
        ("the leader first", |it| it.facts.group.leader = text("3"), delegate("3")),
        ("behind", |it| it.answers.is_current = false, delegate("2")),
        ("one was silent", |it| it.answers.kept.delegates = 1, delegate("3")),
        ("all were", |it| it.answers.kept.delegates = 2, delegate("2")),
        ("one has done it", |it| it.answers.kept.is_finished = true, Next::Done),
        ("alone", |it| it.facts.group.members = set(&["1"]), refuse(NoMajority)),
        ("it has a task", |it| it.record("m1").tasks = 1, refuse(HasTasks)),
        (
            "it may still have one",
            |it| (it.record("m1").tasks, it.answers.is_current) = (1, false),
            Next::Ask(Question::CatchUp),
        ),
        ("an eviction", |it| it.change = removal("1", true).change, refuse(OwnEviction)),
    ];
    check(|| removal("1", false), rows);
}
