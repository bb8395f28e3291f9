//! Shared fixtures for the state machine's tests.

use std::sync::Mutex;

use super::*;
use crate::audit::{Action, Event, Sink};
use crate::error::{Error, Result};
use crate::grant::{
    Assignment, AssignmentChange, Follow, NodeKey, NodeProgress, Position, Reference, Scope,
    Target, edit_references,
};
use crate::key::{LockRecord, UnlockKey};
use crate::secret::SecretKey;
use crate::time::Time;

mod control;
mod dispatcher;
mod encoding;
mod events;
mod keys;
mod limits;
mod locks;
mod maintenance;
mod model;
#[cfg(all(feature = "delivery", target_os = "linux"))]
mod order;
mod payloads;
mod policies;
mod versions;

/// A cluster under test, with a log of its commands.
struct Bench {
    cluster: Cluster,
    log: Vec<(u64, Command)>,
}

/// A sink that collects events.
#[derive(Default)]
pub(super) struct Told(Mutex<Vec<Event>>);

impl Sink for Told {
    fn record(&self, event: &Event) -> Result<()> {
        self.0.lock().map_err(|_| Error::Poisoned)?.push(event.clone());
        Ok(())
    }
}

fn secret(text: &str) -> SecretId {
    SecretId::new(text).unwrap()
}

fn service(text: &str) -> ServiceId {
    ServiceId::new(text).unwrap()
}

fn task(text: &str) -> TaskId {
    TaskId::new(text).unwrap()
}

fn node(text: &str) -> NodeId {
    NodeId::new(text).unwrap()
}

fn labels(all: &[(&str, &str)]) -> Labels {
    all.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// A reference to a secret whose name is its id, as the file `target`.
fn reference(name: &str, target: &str) -> Reference {
    Reference::new(secret(name), name).unwrap().at(Target::new(target).unwrap())
}

impl Bench {
    /// With a payload key.
    fn new() -> Self {
        let mut bench = Self { cluster: Cluster::new(), log: Vec::new() };
        bench.ok(bench.cluster.new_payload_key(false).unwrap());
        bench
    }

    /// Encodes, decodes and applies a command.
    fn ask(&mut self, request: Request) -> Outcome {
        let index = self.cluster.applied() + 1;
        let at = Time::from_seconds(1_700_000_000 + index);
        let command = Command { at, by: "ops".to_owned(), request };
        let command = Command::decode(command.encode().expose()).unwrap();
        self.log.push((index, command.clone()));
        let outcome = self.cluster.apply(index, command);
        assert_eq!(Outcome::decode(&outcome.encode()).unwrap(), outcome);
        outcome
    }

    #[track_caller]
    fn ok(&mut self, request: Request) -> Outcome {
        let outcome = self.ask(request);
        outcome.result.as_ref().unwrap();
        outcome
    }

    #[track_caller]
    fn refused(&mut self, request: Request) -> Refusal {
        let before = self.cluster.encode();
        let outcome = self.ask(request);
        // Only the index changed, no node is notified, and the refusal was reported.
        assert!(outcome.to_notify.is_empty());
        let actions: Vec<_> = outcome.events.iter().map(|event| event.action).collect();
        assert_eq!(actions, [Action::Refused]);
        let mut again = Cluster::decode(before.expose()).unwrap();
        again.applied = self.cluster.applied;
        assert!(again.encode().expose() == self.cluster.encode().expose(), "something changed");
        outcome.result.unwrap_err()
    }

    fn sealed(&self, id: &str, version: u64, payload: &[u8]) -> SealedPayload {
        self.cluster.payload_key().unwrap().seal_payload(&secret(id), version, payload).unwrap()
    }

    fn create(&self, new: NewSecret, payload: &[u8]) -> Request {
        self.cluster.payload_key().unwrap().create_secret(new, payload).unwrap()
    }

    /// A secret whose name is its id, and whose payload begins with it.
    fn new_secret(&self, id: &str) -> Request {
        self.create(NewSecret::new(secret(id), id), format!("{id} 1").as_bytes())
    }

    fn add_secret(&mut self, id: &str) {
        self.ok(self.new_secret(id));
    }

    fn add_version(&mut self, id: &str, number: u64) {
        let (key, payload) = (self.cluster.payload_key().unwrap(), format!("{id} {number}"));
        self.ok(key.add_version(&secret(id), number, payload.as_bytes(), true).unwrap());
    }

    fn add_service(&mut self, id: &str, references: &[Reference]) -> Outcome {
        self.ok(new_service(id, references))
    }

    /// Replaces the references of a service.
    fn update(&self, id: &str, references: &[Reference]) -> Request {
        let info = self.cluster.service(&service(id)).unwrap();
        let (version, labels) = (info.index, info.labels);
        let references = references.to_vec();
        Request::UpdateService { service: service(id), version, labels, references }
    }

    fn add_node(&mut self, id: &str, labels: Labels) -> Outcome {
        self.ok(Request::PutNode { node: node(id), labels, card: None })
    }

    fn run(&mut self, id: &str, service_id: &str, on: &str) -> Outcome {
        self.ok(new_task(id, service_id, Some(on), TaskState::Assigned))
    }

    fn end(&mut self, id: &str, state: TaskState) -> Outcome {
        self.ok(Request::UpdateTask { task: task(id), node: None, state })
    }

    fn dispatch(&self, to: &str, since: Option<u64>) -> Dispatch {
        self.cluster.dispatch(&node(to), &since_then(since)).unwrap()
    }

    /// Returns a node's assignment as short strings, and its sequence.
    fn sent(&self, to: &str, since: Option<u64>) -> (Vec<String>, u64) {
        let assignment = opened(self.dispatch(to, since));
        (texts(&assignment), assignment.position.sequence)
    }
}

/// The progress of a node that lacks nothing, in the first incarnation.
fn since_then(sequence: Option<u64>) -> NodeProgress {
    let seen = sequence.map(|sequence| Position { sequence, ..Position::default() });
    NodeProgress { seen, holds: seen.is_some(), missing: Vec::new() }
}

/// The assignment, of which nothing was withheld.
fn opened(dispatch: Dispatch) -> Assignment {
    let (assignment, unopened) = dispatch.open(Time::default(), "m1", &Told::default());
    assert!(unopened.is_empty(), "{unopened:?}");
    assignment
}

fn new_service(id: &str, references: &[Reference]) -> Request {
    let (name, references) = (id.to_owned(), references.to_vec());
    Request::CreateService { service: service(id), name, labels: Labels::new(), references }
}

fn new_task(id: &str, of: &str, on: Option<&str>, state: TaskState) -> Request {
    Request::CreateTask { task: task(id), service: service(of), node: on.map(node), state }
}

fn texts(assignment: &Assignment) -> Vec<String> {
    let text = |change: &AssignmentChange| match change {
        AssignmentChange::Secret { secret, version, payload } => {
            // The payloads of the tests say what they are.
            assert_eq!(payload.expose(), format!("{secret} {version}").as_bytes());
            format!("+{secret}:{version}")
        }
        AssignmentChange::Task { task, grants } => {
            let files = grants.iter().map(|g| format!("{}={}:{}", g.target, g.secret, g.version));
            format!("+{task} {}", files.collect::<Vec<_>>().join(" "))
        }
        AssignmentChange::TaskRemoved { task } => format!("-{task}"),
        AssignmentChange::SecretRemoved { secret, version } => format!("-{secret}:{version}"),
    };
    assignment.changes.iter().map(text).collect()
}
