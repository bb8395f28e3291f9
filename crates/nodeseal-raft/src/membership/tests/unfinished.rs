use super::*;

#[test]
fn a_change_is_unfinished_only_while_it_has_left_something_to_do() {
    let (add, remove) =
        (|id: &str| Unfinished::Add(id.to_owned()), |id: &str| Unfinished::Remove(id.to_owned()));
    type Differ = fn(&mut Situation);
    let rows: [(&str, &str, Differ, Vec<Unfinished>); _] = [
        ("only a mark", "4", |it| _ = it.take(Step::Mark(true)), vec![]),
        ("a learner by hand", "4", |it| _ = it.take(Step::Learn), vec![]),
        (
            "a marked learner",
            "4",
            |it| _ = it.take(Step::Mark(true)).take(Step::Learn),
            vec![add("4")],
        ),
        ("a marked voter", "3", |it| _ = it.take(Step::Mark(true)), vec![]),
        (
            "two sets",
            "4",
            |it| it.facts.group.voters.push(set(&["1", "2", "4"])),
            vec![add("4"), remove("3")],
        ),
        ("a record is left", "3", |it| _ = it.take(Step::Leave), vec![remove("3")]),
        (
            "a worker has its name",
            "3",
            |it| it.take(Step::Leave).record("m3").has_reported = false,
            vec![],
        ),
        (
            "a successor has its name",
            "3",
            |it| _ = it.take(Step::Leave).facts.roster.insert("2".to_owned(), text("m3")),
            vec![],
        ),
        (
            "a mark is left",
            "4",
            |it| _ = it.take(Step::Mark(true)).take(Step::Record(None)),
            vec![remove("4")],
        ),
        (
            "a label is left",
            "4",
            |it| it.facts.records.push(Record { raft_id: text("4"), ..manager("m4") }),
            vec![remove("4")],
        ),
        (
            "a stand-in is left",
            "4",
            |it| it.facts.records.push(Record { stands_in_for: text("4"), ..manager("stand-in") }),
            vec![remove("4")],
        ),
    ];
    for (name, id, differ, expected) in rows {
        let mut it = Situation::new(id, Goal::Add);
        differ(&mut it);
        assert_eq!(Vec::from_iter(it.facts.unfinished()), expected, "{name}");
    }
}
