//! Describes the messages between managers and nodes as JSON.
//!
//! Fields are listed by hand, so a type can gain one without contradicting a fixture.

use nodeseal::grant::{Assignment, AssignmentChange, Grant, NodeProgress, Position, Scope};
use serde_json::{Value, json};

pub(crate) fn grants(all: &[Grant]) -> Value {
    let one = |g: &Grant| {
        json!([g.secret.as_str(), g.version, g.target.as_str(), g.uid, g.gid, g.mode.to_string()])
    };
    all.iter().map(one).collect()
}

fn position(position: Position) -> Value {
    json!([position.incarnation.to_string(), position.sequence])
}

pub(crate) fn progress(progress: &NodeProgress) -> Value {
    let missing = progress.missing.iter().map(|(id, version)| json!([id.as_str(), version]));
    json!({
        "seen": progress.seen.map(position),
        "holds": progress.holds,
        "missing": missing.collect::<Value>(),
    })
}

pub(crate) fn assignment(assignment: &Assignment) -> Value {
    let change = |change: &AssignmentChange| match change {
        AssignmentChange::Secret { secret, version, payload, .. } => {
            json!(["secret", secret.as_str(), version, payload.expose().escape_ascii().to_string()])
        }
        AssignmentChange::Task { task, grants: all, .. } => {
            json!(["task", task.as_str(), grants(all)])
        }
        AssignmentChange::TaskRemoved { task, .. } => json!(["task removed", task.as_str()]),
        AssignmentChange::SecretRemoved { secret, version, .. } => {
            json!(["secret removed", secret.as_str(), version])
        }
    };
    let since = match assignment.scope {
        Scope::Complete => None,
        Scope::Since(sequence) => Some(sequence),
    };
    json!({
        "node": assignment.node.as_str(),
        "since": since,
        "position": position(assignment.position),
        "changes": assignment.changes.iter().map(change).collect::<Value>(),
    })
}
