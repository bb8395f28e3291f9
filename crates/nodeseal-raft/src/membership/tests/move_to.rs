use super::*;
use MemberRefusal::{OlderCopy, SecondCopy, UnknownId, Unreachable};

#[test]
fn a_member_moves_without_catching_up_first() {
    let moves = || Next::Step(Step::Move);
    let rows: [Row; _] = [
        (
            "behind",
            |it| (it.answers.is_current, it.facts.group.is_applied) = (false, false),
            moves(),
        ),
        ("moved", |it| _ = it.take(Step::Move), Next::Done),
        ("unknown", |it| _ = it.take(Step::Leave), refuse(UnknownId)),
        (
            "unknown so far",
            |it| it.take(Step::Leave).answers.is_current = false,
            Next::Ask(Question::CatchUp),
        ),
        ("not asked", |it| it.answers.node = None, Next::Ask(Question::About)),
        (
            "another name",
            |it| it.about().name = "m9".to_owned(),
            refuse(Unreachable("its name is m9, and not m3".to_owned())),
        ),
        ("another node needs no witness", |it| it.answers.kept.reach = None, moves()),
    ];
    check(|| Situation::new("3", Goal::Move), rows);
}

#[test]
fn a_node_that_moves_itself_needs_a_witness() {
    let rows: [Row; _] = [
        ("reached", |_| {}, Next::Step(Step::Move)),
        ("not asked", |it| it.answers.kept.reach = None, Next::Ask(Question::Witness)),
        (
            "not reached",
            |it| it.answers.kept.reach = Some(Err(silent())),
            refuse(Unreachable("no reply".to_owned())),
        ),
    ];
    check(|| Situation::new("1", Goal::Move), rows);
}

#[test]
fn a_copy_is_refused_only_on_evidence() {
    let process = |instance, last| Ok(Process { instance, last, has_lost_entries: false });
    let (at, old) = (Some((2, 10)), || Err(PeerError::EarlierRelease("3".to_owned())));
    let other_node = Err(PeerError::Failed("this is node 4, not 3".to_owned()));
    for (name, new, known, acknowledged, expected) in [
        ("one process at both addresses", process(1, at), vec![process(1, at)], at, Ok(true)),
        ("a silent old address", process(1, at), vec![Err(silent())], at, Ok(true)),
        ("another node there", process(1, at), vec![other_node], at, Ok(true)),
        ("unknown progress", process(1, None), vec![], None, Ok(true)),
        ("more than acknowledged", process(1, Some((2, 11))), vec![], at, Ok(true)),
        ("two processes", process(1, at), vec![process(2, at)], at, Err(SecondCopy)),
        (
            "the leader is the member",
            process(1, at),
            vec![process(2, at), Err(silent())],
            at,
            Err(SecondCopy),
        ),
        (
            "the leader is the copy",
            process(1, at),
            vec![process(1, at), process(2, at)],
            at,
            Err(SecondCopy),
        ),
        ("an entry is missing", process(1, Some((2, 9))), vec![], at, Err(OlderCopy)),
        ("a longer log of an earlier term", process(1, Some((1, 20))), vec![], at, Err(OlderCopy)),
        ("no log", process(1, None), vec![], at, Err(OlderCopy)),
        ("version 0.3 at the new address", old(), vec![Err(silent())], at, Ok(false)),
        ("version 0.3 at both", old(), vec![old()], at, Ok(false)),
        ("version 0.3 only at the old one", process(1, at), vec![old()], at, Err(SecondCopy)),
        ("version 0.3 only at the new one", old(), vec![process(1, at)], at, Err(SecondCopy)),
    ] {
        assert_eq!(check_copies(&new, &known, acknowledged), expected, "{name}");
    }
    assert!(matches!(check_copies(&Err(silent()), &[], None), Err(Unreachable(_))));
}
