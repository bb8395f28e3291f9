//! What a node's log gives away, and what its duties say after a leak.

use std::sync::{Arc, Mutex};
use std::{fmt, io};

use nodeseal::UnlockKey;
use nodeseal::cluster::{Duty, KeyIntent, Labels, Request};
use nodeseal::id::NodeId;
use nodeseal_example_raft_rs::home;
use nodeseal_example_raft_rs::node::Node;
use raft::eraftpb::{ConfChangeType, Message, MessageType};
use slog::KV as _;

use crate::{Nodes, VOTERS, change, until};

/// Every message and value that was logged, at any level.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<String>>);

impl slog::Serializer for Lines {
    fn emit_arguments(&mut self, key: slog::Key, value: &fmt::Arguments<'_>) -> slog::Result {
        self.0.lock().unwrap().push_str(&format!("{key}={value}\n"));
        Ok(())
    }
}

impl slog::Drain for Lines {
    type Ok = ();
    type Err = io::Error;

    fn log(&self, record: &slog::Record<'_>, _: &slog::OwnedKVList) -> io::Result<()> {
        self.0.lock().unwrap().push_str(&format!("{}: {}\n", record.module(), record.msg()));
        Ok(record.kv().serialize(record, &mut self.clone())?)
    }
}

#[test]
fn no_entry_reaches_the_log_at_any_level() {
    let ((mut nodes, _), lines) = (Nodes::new(5), Lines::default());
    nodes.logger = slog::Logger::root(slog::Drain::fuse(lines.clone()), slog::o!());
    slog::trace!(nodes.logger, "the-control");
    VOTERS.into_iter().for_each(|id| nodes.restart(id));
    // The entries that hold keys are logged like this one, but are not as easy to find.
    let request = Request::put_node(NodeId::new("in-an-entry").unwrap(), Labels::new(), None);
    until("a write", || {
        nodes.nodes.values().find_map(|node| node.handle().propose("", request.clone()).ok())
    });
    let lines = lines.0.lock().unwrap();
    assert!(lines.contains("the-control") && lines.contains("raft::raft:"));
    assert!(!lines.contains("in-an-entry"));
}

#[test]
fn after_a_leak_the_duties_name_a_member_that_has_never_reported() {
    let (mut nodes, _) = Nodes::new(6);
    let lock = nodes.read(1).lock_record().unwrap().clone();
    let (store, audit) =
        (home::create(&nodes.dir(4), 4, &lock).unwrap(), nodes.dir(4).join("audit.log"));
    // It gets the log, and stops before its first report has arrived.
    let mut port = nodes.network.port(4);
    let send = move |message: Message| {
        if message.get_msg_type() != MessageType::MsgPropose {
            port(message);
        }
    };
    let joiner = Node::start(4, &VOTERS, store, &audit, &nodes.logger, send).unwrap();
    nodes.network.join(4, joiner.handle());
    until("a fourth member", || {
        change(&nodes.nodes[&2], ConfChangeType::AddNode, 4);
        joiner.handle().read().ok()
    });
    assert!(joiner.keys().duties().contains(&Duty::Maintain));
    joiner.stop().unwrap();

    let leak = KeyIntent::leak(&UnlockKey::generate().unwrap());
    until("the leak", || nodes.nodes[&1].keys().change("alice", &leak).ok());
    let awaits = |nodes: &mut Nodes, id| {
        nodes.read(id);
        nodes.nodes[&id].keys().duties().iter().any(|duty| {
            matches!(duty, Duty::AwaitManagers(all) if all.contains(&NodeId::new("m4").unwrap()))
        })
    };
    assert!(VOTERS.into_iter().all(|id| awaits(&mut nodes, id)));

    nodes.restart(4);
    until("the report of the fourth member", || (!awaits(&mut nodes, 1)).then_some(()));
}
