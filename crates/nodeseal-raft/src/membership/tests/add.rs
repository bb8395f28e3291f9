use super::*;
use MemberRefusal::{
    IsLearner, KeysChanged, LeaderUnreachable, LostLog, NameTaken, NotEmpty, OtherAddress,
    Unreachable, Unsupported, UsedId,
};

fn joiner() -> Situation {
    Situation::new("4", Goal::Add)
}

fn learner() -> Situation {
    let mut it = joiner();
    it.take(Step::Mark(true)).take(Step::Learn);
    it
}

#[test]
fn an_invitation_is_only_for_an_id_that_no_node_has_had() {
    let rows: [Row; _] = [
        ("a new id", |_| {}, Next::Done),
        ("behind", |it| it.answers.is_current = false, Next::Ask(Question::CatchUp)),
        ("not asked", |it| it.answers.can_invite = None, Next::Ask(Question::Invitation)),
        ("no cluster id yet", |it| it.answers.can_invite = Some(false), Next::Wait(Wait::Founding)),
        ("only marked", |it| _ = it.take(Step::Mark(true)), Next::Done),
        ("a learner by hand, which has never run", |it| _ = it.take(Step::Learn), Next::Done),
        (
            "one that has",
            |it| _ = it.take(Step::Learn).take(Step::Record(text("m4"))),
            refuse(IsLearner),
        ),
        (
            "a learner from `add`",
            |it| _ = it.take(Step::Mark(true)).take(Step::Learn),
            refuse(IsLearner),
        ),
        ("a voter", |it| it.change.id = "3".to_owned(), refuse(UsedId)),
        (
            "a voter without a record",
            |it| _ = it.take(Step::Learn).take(Step::Promote),
            refuse(UsedId),
        ),
        ("a former member", |it| _ = it.take(Step::Record(None)), refuse(UsedId)),
        ("one of an earlier release", |it| it.record("m3").raft_id = text("4"), refuse(UsedId)),
    ];
    check(|| Situation::new("4", Goal::Invite), rows);
}

#[test]
fn a_node_is_marked_learns_is_recorded_and_then_votes() {
    let all =
        [Step::Mark(true), Step::Learn, Step::Record(text("m4")), Step::Promote, Step::Mark(false)];
    for done in 0..=all.len() {
        let mut it = joiner();
        all[..done].iter().for_each(|step| _ = it.take(step.clone()));
        assert_eq!(it.finish(), all[done..]);
    }
}

#[test]
fn a_joiner_is_checked_before_the_first_step() {
    let unreachable = |why: &str| refuse(Unreachable(why.to_owned()));
    let no_leader = LeaderUnreachable { leader: "2".to_owned(), why: "no route".to_owned() };
    let old = Unsupported(PeerError::EarlierRelease("4".to_owned()).to_string());
    let waits = || Next::Wait(Wait::Answer("4".to_owned()));
    let rows: [Row; _] = [
        ("behind", |it| it.answers.is_current = false, Next::Ask(Question::CatchUp)),
        (
            "another change is under way",
            |it| it.facts.group.is_applied = false,
            Next::Wait(Wait::Leader),
        ),
        ("a former member", |it| _ = it.take(Step::Record(None)), refuse(UsedId)),
        ("a member elsewhere", |it| it.change.id = "3".to_owned(), refuse(OtherAddress)),
        ("not asked", |it| it.answers.node = None, Next::Ask(Question::About)),
        ("starting", |it| it.answers.node = Some(Err(silent())), waits()),
        (
            "silent for ten seconds",
            |it| (it.answers.node, it.answers.kept.elapsed) = (Some(Err(silent())), STARTING),
            unreachable("no reply"),
        ),
        (
            "silent after an answer",
            |it| {
                (it.answers.node, it.answers.kept.elapsed) = (Some(Err(silent())), STARTING);
                it.answers.kept.has_answered = true;
            },
            waits(),
        ),
        (
            "it refuses",
            |it| it.answers.node = Some(Err(PeerError::Failed("no".to_owned()))),
            unreachable("no"),
        ),
        (
            "it knows that this node was removed",
            |it| it.answers.node = Some(Err(PeerError::Removed)),
            refuse(MemberRefusal::Removed),
        ),
        (
            "an earlier release",
            |it| it.answers.node = Some(Err(PeerError::EarlierRelease("4".to_owned()))),
            refuse(old),
        ),
        (
            "a member's name",
            |it| it.about().name = "m3".to_owned(),
            refuse(NameTaken("3".to_owned())),
        ),
        (
            "a former member's name",
            |it| _ = it.facts.roster.insert("9".to_owned(), text("m4")),
            Next::Step(Step::Mark(true)),
        ),
        ("it has a log", |it| it.about().has_other_log = true, refuse(NotEmpty)),
        ("older keys", |it| it.about().lock_version = 4, refuse(KeysChanged)),
        ("newer keys", |it| it.about().lock_version = 6, Next::Step(Step::Mark(true))),
        ("no leader", |it| it.facts.group.leader = None, Next::Wait(Wait::Leader)),
        ("the leader has left", |it| it.facts.group.leader = text("9"), Next::Wait(Wait::Leader)),
        (
            "no call yet",
            |it| it.answers.kept.reach = None,
            Next::Ask(Question::ReachLeader("2".to_owned())),
        ),
        (
            "it does not reach the leader",
            |it| it.answers.kept.reach = Some(Err(PeerError::Failed("no route".to_owned()))),
            refuse(no_leader),
        ),
        (
            "it has fallen silent",
            |it| it.answers.kept.reach = Some(Err(silent())),
            unreachable("no reply"),
        ),
    ];
    check(joiner, rows);
}

#[test]
fn a_learner_votes_only_once_it_has_stored_a_fresh_entry() {
    let record = || Next::Step(Step::Record(text("m4")));
    let rows: [Row; _] = [
        (
            "not asked",
            |it| it.answers.is_stored = None,
            Next::Ask(Question::Store { nodes: list(&["4"]), needed: 1 }),
        ),
        (
            "behind",
            |it| it.answers.is_stored = Some(false),
            Next::Wait(Wait::Learner("4".to_owned())),
        ),
        ("it has missed a key change", |it| it.about().lock_version = 4, record()),
        ("it has a part of the log", |it| it.about().has_other_log = true, record()),
        ("its id is used up, but has no name", |it| _ = it.take(Step::Record(None)), record()),
        ("added by hand", |it| _ = it.take(Step::Mark(false)), Next::Step(Step::Mark(true))),
        (
            "its log is unknown",
            |it| it.answers.has_lost_entries = None,
            Next::Ask(Question::LostEntries),
        ),
        (
            "it has lost its directory",
            |it| it.answers.has_lost_entries = Some(true),
            refuse(LostLog),
        ),
        (
            "it votes only in the new set",
            |it| {
                it.take(Step::Record(text("m4")))
                    .facts
                    .group
                    .voters
                    .push(set(&["1", "2", "3", "4"]))
            },
            Next::Step(Step::Promote),
        ),
    ];
    check(learner, rows);
}
