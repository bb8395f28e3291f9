//! Replays a transcript: lines of an exit code and a command, each followed by indented facts about its output.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Deserializer, Value};

use super::{DATA, Unpacked};
use crate::support::{code, text};

/// Results that a release got wrong, each with the right one. That store's audit file was restarted, so the worker may
/// also have had version 1.
const CORRECTED: [(&str, &str); 3] = [
    ("out[0].secrets.db has 2", "out[0].secrets.db = [1,2,3]"),
    ("out[0].secrets.db[0] = 2", "out[0].secrets.db[1] = 2"),
    ("out[0].secrets.db[1] = 3", "out[0].secrets.db[2] = 3"),
];

/// JSON keys that repeated others or revealed too much, and are gone.
const REMOVED: [&str; 9] = [
    "attested",
    "attested_to",
    "entries_discarded",
    "has_root_ca_certificate",
    "locked_by",
    "place",
    "sha256",
    "standing",
    "verdict",
];

fn is_removed(command: &str, fact: &str) -> bool {
    // That list now has only the keys of the labels.
    let is_label = |key| key == "labels" && command.starts_with("swarm secrets ");
    fact.split(['.', ':']).any(|key| REMOVED.contains(&key) || is_label(key))
}

fn corrected<'a>(command: &str, fact: &'a str) -> &'a str {
    let is_plan = command.starts_with("plan leak --what node --node w1");
    CORRECTED.iter().find(|(wrong, _)| is_plan && *wrong == fact).map_or(fact, |(_, right)| right)
}

/// Adds the facts about a value. `place` has the indexes of arrays, and `key` omits them.
fn describe(value: &Value, place: &str, key: &str, facts: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(items) => {
            facts.insert(format!("{place} has {}", items.len()));
            for (index, item) in items.iter().enumerate() {
                describe(item, &format!("{place}[{index}]"), &format!("{key}[]"), facts);
            }
            "array"
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                describe(field, &format!("{place}.{name}"), &format!("{key}.{name}"), facts);
            }
            "object"
        }
    };
    facts.extend([format!("{key}: {kind}"), format!("{place} = {value}")]);
}

fn facts(output: &[u8]) -> BTreeSet<String> {
    let mut facts: BTreeSet<_> = text(output).lines().map(|line| format!("> {line}")).collect();
    if let Ok(documents) = Deserializer::from_slice(output).into_iter().collect() {
        describe(&Value::Array(documents), "out", "out", &mut facts);
    }
    facts
}

/// Takes the changelog's upgrade steps for a released command line.
fn upgraded(command: &str) -> String {
    let steps = [
        ("unlock ", "remove-lock "),
        ("secret rollback db ", "secret rollback db --to 2 "),
        ("init --data-dir unlocked", "init --no-lock --data-dir unlocked"),
    ];
    let step = steps.iter().find_map(|(old, new)| Some([new, command.strip_prefix(old)?].concat()));
    step.unwrap_or_else(|| command.to_owned())
}

pub(super) fn replay(unpacked: &Unpacked, name: &str) {
    let transcript = fs::read_to_string(Path::new(DATA).join(name)).unwrap();
    let mut lines = transcript.lines().filter(|line| !line.starts_with('#')).peekable();
    assert!(lines.peek().is_some());
    while let Some(line) = lines.next() {
        let (expected, command) = line.split_once(' ').unwrap();
        let output = unpacked.run(&upgraded(command));
        assert_eq!(code(&output).to_string(), expected, "{command}: {}", text(&output.stderr));
        let facts = facts(&output.stdout);
        let released = std::iter::from_fn(|| lines.next_if(|line| line.starts_with("  ")));
        let gone: Vec<_> = released
            .filter(|fact| {
                !is_removed(command, fact) && !facts.contains(corrected(command, &fact[2..]))
            })
            .collect();
        assert!(gone.is_empty(), "{command}: {gone:#?} not in {}", text(&output.stdout));
    }
}
