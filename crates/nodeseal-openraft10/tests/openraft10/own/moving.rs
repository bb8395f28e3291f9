//! A cluster with a log of its own moves in and out. That log is openraft's types in JSON, which both versions read.

use std::path::Path;

use serde_json::{Value, json};

use super::group::Group;
use super::rows::{Command, FILE, add};
use super::*;

fn id(index: u64) -> Value {
    json!({ "leader_id": { "term": 4, "node_id": 2 }, "index": index })
}

fn members() -> Value {
    let nodes = json!({ "1": { "addr": "a" }, "2": { "addr": "b" }, "3": { "addr": "private c" } });
    json!({ "log_id": id(0), "membership": { "configs": [[1, 2, 3]], "nodes": nodes } })
}

fn rows(last: u64) -> Vec<String> {
    (1..=last).map(|index| format!("private old row {index}")).collect()
}

/// Returns a log that is purged up to its snapshot, of which entry 6 is committed.
fn old_log(covered: Option<u64>, last: u64) -> Value {
    let payloads = rows(last).into_iter().map(|row| json!({ "Normal": add(&row) }));
    let payloads = [json!({ "Membership": members()["membership"] })].into_iter().chain(payloads);
    let entries = (0..).zip(payloads).filter(|(index, _)| Some(*index) > covered);
    let meta =
        |last| json!({ "last_log_id": id(last), "last_membership": members(), "snapshot_id": "s" });
    json!({
        "vote": { "leader_id": { "term": 5, "node_id": 3 }, "committed": false },
        "committed": id(6),
        "last": id(last),
        "meta": covered.map(meta),
        "rows": rows(covered.unwrap_or(0)),
        "entries": Vec::from_iter(entries.map(|(index, it)| json!({ "log_id": id(index), "payload": it }))),
    })
}

/// Rebuilds the rows, as a program does that knows no other command.
fn replay(log: &Value) -> Vec<String> {
    let mut rows: Vec<String> = serde_json::from_value(log["rows"].clone()).unwrap();
    for command in
        log["entries"].as_array().unwrap().iter().filter_map(|it| it["payload"].get("Normal"))
    {
        let Ok(Command::Add(row)) = serde_json::from_value(command.clone()) else { panic!() };
        rows.push(row.into_inner());
    }
    rows
}

#[test]
fn rows_votes_and_members_survive_the_way_in_a_rotation_and_the_way_out() {
    in_every_setup(|setup| {
        let mut group = Group::of(setup);
        let export = |group: &Group, node| {
            let disk = group.disks[&node].after_kill();
            group.engine.export(&disk, &unlock(&disk, node, group.keys.last().unwrap()).unwrap())
        };
        for (node, covered, last) in [(1, None, 9), (2, Some(5), 9), (3, Some(6), 7)] {
            let (disk, old) = (SimFs::new(), old_log(covered, last));
            if setup.is_on_disk {
                // It has applied more than the log knows to be committed.
                disk.write_file(Path::new(FILE), json!([7, rows(7)]).to_string().as_bytes())
                    .unwrap();
            }
            let protector = Protector::unlock_key(&group.keys[0]);
            let keyring = Keyring::create(at(&disk, "/keys"), &identity(node), protector, &[]);
            group.engine.import(&disk, &keyring.unwrap(), &old);
            group.disks.insert(node, disk);
            let back = export(&group, node);
            for part in [
                "/vote",
                "/committed",
                "/rows",
                "/entries",
                "/meta/last_log_id",
                "/meta/last_membership",
            ] {
                assert_eq!(back.pointer(part), old.pointer(part));
            }
            group.start(node);
        }
        group.sent.acknowledged = rows(9);
        group.write();
        assert_eq!(group.settle(), []);
        group.rotate();
        group.do_duties();
        group.write();
        // This also searches the files for the rows.
        group.judge();

        let all = group.up[&1].1.all();
        (1..=3).for_each(|node| group.stop(node));
        for back in (1..=3).map(|node| export(&group, node)) {
            assert_eq!(replay(&back), all);
            assert_eq!(back["meta"]["last_membership"], members());
            let last = &back["entries"].as_array().unwrap().last().unwrap()["log_id"];
            let [voted, led] =
                [&back["vote"], last].map(|it| it["leader_id"]["term"].as_u64().unwrap());
            assert!(voted >= led && led > 5);
        }
    });
}
