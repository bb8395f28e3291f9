//! The cluster's state machine holds no payload, alive or released, and no payload key unwiped.

use nodeseal::Protector;
use nodeseal::audit::{Event, Sink};
use nodeseal::cluster::{Backup, Cluster, Command, Labels, NewSecret, Request, TaskState};
use nodeseal::grant::NodeKey;
use nodeseal::grant::{NodeProgress, Reference};
use nodeseal::id::{NodeId, SecretId, ServiceId, TaskId};
use nodeseal::key::Identity;
use nodeseal::secret::SecretBytes;
use nodeseal::time::Time;

use super::watch::{live, wiped};

const PAYLOAD: [u8; 40] = *b"payload that no state machine may have..";
const SECRETS: [(&str, &[u8]); 1] = [("payload", &PAYLOAD)];

struct Ignore;

impl Sink for Ignore {
    fn record(&self, _: &Event) -> nodeseal::Result<()> {
        Ok(())
    }
}

fn command(request: Request) -> Command {
    Command::new(Time::default(), "", request)
}

/// As an engine does it: through bytes.
fn apply(cluster: &mut Cluster, request: Request) {
    let bytes = command(request).encode();
    let index = cluster.applied() + 1;
    let outcome = cluster.apply(index, Command::decode(bytes.expose()).unwrap());
    outcome.result.unwrap();
}

fn secret() -> SecretId {
    SecretId::new("s1").unwrap()
}

/// From the creation of a secret to what a node is to be sent.
fn history() -> Cluster {
    let mut cluster = Cluster::new();
    let first = cluster.new_payload_key(false).unwrap();
    apply(&mut cluster, first);
    let key = cluster.payload_key().unwrap();
    let request = key.create_secret(NewSecret::new(secret(), "s1"), &PAYLOAD).unwrap();
    apply(&mut cluster, request);
    apply(&mut cluster, key.add_version(&secret(), 2, &PAYLOAD, true).unwrap());
    let (service, node) = (ServiceId::new("v1").unwrap(), NodeId::new("w1").unwrap());
    let references = vec![Reference::new(secret(), "s1").unwrap()];
    let (id, name, labels) = (service.clone(), "v1".to_owned(), Labels::new());
    apply(&mut cluster, Request::create_service(id, name, labels, references));
    let (id, labels) = (node.clone(), Labels::new());
    apply(&mut cluster, Request::put_node(id, labels, None));
    let (task, node, state) = (TaskId::new("t1").unwrap(), Some(node), TaskState::Running);
    apply(&mut cluster, Request::create_task(task, service, node, state));
    let next = cluster.new_payload_key(true).unwrap();
    apply(&mut cluster, next);
    let step = cluster.reseal(Time::default(), "", &Ignore).unwrap().0.unwrap();
    apply(&mut cluster, step);
    Cluster::decode(cluster.encode().expose()).unwrap()
}

#[test]
fn the_search_of_live_memory_bites() {
    let kept = live(&SECRETS, || PAYLOAD.to_vec());
    assert_eq!(kept.0, ["payload"]);
    let moved = live(&SECRETS, || SecretBytes::from(&PAYLOAD[3..]));
    assert_eq!(moved.0, ["payload"]);
    assert!(live(&SECRETS, || vec![7_u8; 100]).0.is_empty());
}

#[test]
fn no_payload_is_in_the_state_machines_memory() {
    let (found, cluster) = live(&SECRETS, || {
        let cluster = history();
        let node = NodeId::new("w1").unwrap();
        let dispatch = cluster.dispatch(&node, &NodeProgress::default()).unwrap();
        (cluster.clone(), dispatch, cluster.encode(), cluster)
    });
    assert!(found.is_empty(), "alive: {found:?}");
    // They are still there.
    let (assignment, _) = cluster.1.open(Time::default(), "", &Ignore);
    assert!(assignment.encode().expose().windows(PAYLOAD.len()).any(|bytes| bytes == PAYLOAD));
}

#[test]
fn payloads_on_their_way_to_a_node() {
    let cluster = history();
    let node = NodeId::new("w1").unwrap();
    wiped("applied", &SECRETS, || drop(history()));
    wiped("opened, encoded and sealed to the node", &SECRETS, || {
        let dispatch = cluster.dispatch(&node, &NodeProgress::default()).unwrap();
        let (assignment, _) = dispatch.open(Time::default(), "", &Ignore);
        drop(nodeseal::grant::Assignment::decode(assignment.encode().expose()).unwrap());
        let (key, me) = (NodeKey::generate().unwrap(), Identity::new("prod", "w1").unwrap());
        let mut inbox = key.inbox(&me).unwrap();
        let mut outbox = key.card().outbox_v2(&me, inbox.session()).unwrap();
        for _ in 0..2 {
            let sealed = outbox.seal(&assignment).unwrap();
            assert!(inbox.open(&sealed[..sealed.len() - 1]).is_err());
            drop(inbox.open(&sealed).unwrap());
        }
    });
}

#[test]
fn payload_keys() {
    let mut cluster = Cluster::new();
    let request = cluster.new_payload_key(false).unwrap();
    let bytes = command(request.clone()).encode();
    let key = bytes.expose()[bytes.len() - 33..bytes.len() - 1].to_vec();
    wiped("applied, written, read and replaced", &[("payload key", &key)], || {
        apply(&mut cluster, request);
        let again = Cluster::decode(cluster.encode().expose()).unwrap();
        assert!(Cluster::decode(&cluster.encode().expose()[..40]).is_err());
        drop(again);
        let next = cluster.new_payload_key(true).unwrap();
        apply(&mut cluster, next);
        drop(std::mem::take(&mut cluster));
    });
}

#[test]
fn the_file_key_of_an_unlocked_backup() {
    let dir = tempfile::tempdir().unwrap();
    let (path, me) = (dir.path().join("backup"), Identity::new("prod", "m1").unwrap());
    // The key is not known before it is made, but it follows these words.
    let line = b"slot none ";
    wiped("written", &[("the file key's line", line)], || {
        Backup::write(&path, &Cluster::new(), &me, Protector::none()).unwrap();
    });
    let bytes = SecretBytes::from_vec(std::fs::read(&path).unwrap());
    let at = bytes.expose().windows(line.len()).position(|found| found == line).unwrap();
    wiped("read", &[("the file key", &bytes.expose()[at + line.len()..][..43])], || {
        Backup::open(&path).unwrap().read_unlocked().unwrap();
    });
}
