//! Commands, outcomes and states as the release's managers send them to each other.

use std::fs;
use std::path::Path;

use nodeseal::audit::Action;
use nodeseal::cluster::{Cluster, Command, Outcome, Refusal};
use serde_json::Value;

use super::super::unpack;
use super::contents;

/// Returns the steps of the history. Step `n` has the files `n.command`, `n.outcome` and perhaps `n.state`.
fn steps(dir: &Path) -> Vec<Value> {
    serde_json::from_slice(&fs::read(dir.join("steps.json")).unwrap()).unwrap()
}

fn read(dir: &Path, step: usize, what: &str) -> Vec<u8> {
    fs::read(dir.join(format!("{step}.{what}"))).unwrap()
}

/// Removes the wording of a refusal, which can differ between releases.
fn unworded(mut outcome: Outcome) -> Outcome {
    if let Err(Refusal::Invalid(text) | Refusal::State(text)) = &mut outcome.result {
        text.clear();
    }
    for event in outcome.events.iter_mut().filter(|event| event.action == Action::Refused) {
        event.detail = None;
    }
    outcome
}

/// Applies a command, and compares it, its outcome and the state with the release's.
fn apply(cluster: &mut Cluster, command: Command, outcome: Outcome, step: &Value) {
    assert_eq!(contents::kind(&command.request), step["request"]);
    assert_eq!(command.by, step["by"]);
    assert_eq!(command.at.nanos(), step["at"]);
    assert_eq!(contents::outcome(&outcome), step["outcome"]);
    assert_eq!(unworded(cluster.apply(outcome.index, command)), unworded(outcome));
    if let Some(state) = step.get("state") {
        assert_eq!(&contents::cluster(cluster), state);
    }
}

fn follow(dir: &Path, mut cluster: Cluster, steps: &[Value], from: usize) {
    for (n, step) in steps.iter().enumerate().skip(from) {
        let command = Command::decode(&read(dir, n, "command")).unwrap();
        apply(&mut cluster, command, Outcome::decode(&read(dir, n, "outcome")).unwrap(), step);
    }
}

#[test]
fn commands_have_the_outcomes_that_they_had() {
    let dir = unpack("964e6d2f/replica/messages.tar.xz");
    let steps = steps(dir.path());
    assert!(steps.last().unwrap().get("state").is_some());
    follow(dir.path(), Cluster::new(), &steps, 0);
}

/// Some fields of a state show only in the effect of later commands.
#[test]
fn each_state_decodes_and_follows_the_later_commands() {
    let dir = unpack("964e6d2f/replica/messages.tar.xz");
    let (steps, mut states) = (steps(dir.path()), 0);
    for (n, step) in steps.iter().enumerate().filter(|(_, step)| step.get("state").is_some()) {
        let cluster = Cluster::decode(&read(dir.path(), n, "state")).unwrap();
        assert_eq!(contents::cluster(&cluster), step["state"]);
        follow(dir.path(), Cluster::decode(cluster.encode().expose()).unwrap(), &steps, n + 1);
        states += 1;
    }
    assert_eq!(states, 6);
}

/// A text format hands bytes over as a sequence of numbers, and a binary one as a slice.
#[cfg(feature = "serde")]
#[test]
fn the_serde_forms_deserialize() {
    type Sent = (Vec<(Command, Outcome)>, Cluster);
    let dir = unpack("964e6d2f/replica/messages.tar.xz");
    let (steps, read) = (steps(dir.path()), |name| fs::read(dir.path().join(name)).unwrap());
    let text: Sent = serde_json::from_slice(&read("serde.json")).unwrap();
    let binary: Sent = postcard::from_bytes(&read("serde.postcard")).unwrap();
    for (sent, last) in [text, binary] {
        assert_eq!(sent.len(), steps.len());
        let mut cluster = Cluster::new();
        for ((command, outcome), step) in sent.into_iter().zip(&steps) {
            apply(&mut cluster, command, outcome, step);
        }
        assert_eq!(contents::cluster(&last), steps.last().unwrap()["state"]);
    }
}
