//! Audit files with their end marks and anchors, and encoded events.

use nodeseal::audit::{self, Action, Event};
use nodeseal::audit_file::{AuditAnchor, AuditKey, FileSink};
use nodeseal::time::Time;
use serde_json::{Value, json};

use super::{expected, items, number, text, unhex, unpack};

fn describe(event: &Event) -> Value {
    let mut all = json!({"time": event.time.to_string(), "action": event.action.name()});
    for (name, value) in event.fields() {
        all[name] = match value {
            audit::Value::Number(number) => number.into(),
            audit::Value::Text(text) => text.into(),
        };
    }
    all
}

/// Parses a line, without the fields that bind it to the lines before it.
fn parse(line: &str) -> Value {
    let mut line: Value = serde_json::from_str(line).unwrap();
    line.as_object_mut()
        .unwrap()
        .retain(|name, _| !["file", "applied", "sha256"].contains(&&**name));
    line
}

fn check(release: &str, name: &str) {
    let (temp, all) = (
        unpack(&format!("{release}/audit/files.tar.xz")),
        expected(&format!("{release}/audit/files.json")),
    );
    let case = &all["cases"][name];
    let path = temp.path().join(text(&case["directory"])).join("audit.log");
    let key = AuditKey::from_bytes(&unhex(&case["key"])).unwrap();
    let [first, end] = [0, 1].map(|at| usize::try_from(number(&case["events"][at])).unwrap());
    let mut events: Vec<_> =
        items(&all["events"])[first..end].iter().map(|item| item["event"].clone()).collect();
    let decode = |anchor| AuditAnchor::from_bytes(&unhex(anchor)).unwrap();
    let anchors: Vec<_> = items(&case["anchors"]).iter().map(decode).collect();
    let compare = |events: &[Value], unfinished: bool| {
        let mut wanted = events.to_vec();
        wanted.iter_mut().zip(number(&case["first_line"])..).for_each(|(e, n)| e["n"] = n.into());
        for anchor in &anchors {
            let (verified, lines) = FileSink::history(&path, &key, Some(anchor)).unwrap();
            assert_eq!(lines.iter().map(|line| parse(line)).collect::<Vec<_>>(), wanted);
            assert_eq!(verified.lines, u64::try_from(wanted.len()).unwrap());
            assert_eq!(verified.deleted, case["deleted"]);
            assert_eq!(verified.unfinished > 0, unfinished);
        }
    };
    compare(&events, case["unfinished"] == true);

    let sink = FileSink::open(&path, &key, anchors.last()).unwrap();
    assert_eq!(sink.last_index(), case["last_index"].as_u64());
    // Where the command 104 is on record, it is with two events, so only its third one is new.
    let replayed = [1, 2, 3].map(|version| {
        let mut event = Event::new(Action::Granted, Time::from_seconds(1_700_000_100));
        (event.index, event.version) = (Some(104), Some(version));
        event
    });
    sink.record_applied(&replayed).unwrap();
    events.extend(replayed[if case["last_index"] == 104 { 2 } else { 0 }..].iter().map(describe));
    drop(sink);
    compare(&events, false);

    let event = Event::new(Action::Unlocked, Time::from_seconds(1_700_000_101));
    FileSink::open(&path, &key, anchors.last()).unwrap().rotate_at(1).record_all([&event]).unwrap();
    events.push(describe(&event));
    compare(&events, false);
}

#[test]
fn rotated_files_with_a_renewed_key() {
    check("964e6d2f", "rotated");
}

#[test]
fn files_whose_oldest_was_deleted() {
    check("964e6d2f", "pruned");
}

#[test]
fn a_file_with_a_torn_line() {
    check("964e6d2f", "torn");
}

#[test]
fn a_file_killed_during_a_renewal_opens_with_either_key() {
    check("964e6d2f", "rekeying with the old key");
    check("964e6d2f", "rekeying with the new key");
}

#[test]
fn a_file_that_replaced_a_corrupted_one() {
    check("964e6d2f", "restarted");
}

#[test]
fn a_file_with_the_later_actions() {
    check("5043cca3", "actions");
}

#[test]
fn an_encoded_event_of_every_action() {
    for release in ["964e6d2f", "5043cca3"] {
        for item in items(&expected(&format!("{release}/audit/files.json"))["events"]) {
            assert_eq!(describe(&Event::decode(&unhex(&item["encoded"])).unwrap()), item["event"]);
        }
    }
}
