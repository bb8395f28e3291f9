//! Requests to `Manager::answer`, each after its length in one byte.
//!
//! openraft is shut down first, because it trusts its peers, and asserts that they keep to raft. All else runs: the parsers, the
//! stamps, the peer requests, the parts, the tickets, and a snapshot's way to the disk. The input is also read as an invitation.
#![no_main]

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};

use libfuzzer_sys::fuzz_target;
use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::store::{Change, Options};
use nodeseal::{Identity, Keyring, Protector, Store};
use nodeseal_openraft10::{
    ClusterCommand, ClusterOutcome, Invitation, LogStore, Manager, Network, StateMachine,
    Transport, config,
};
use openraft::{BasicNode, Raft};

openraft::declare_raft_types!(
    Types: D = ClusterCommand, R = ClusterOutcome, AsyncRuntime = openraft_rt_tokio::TokioRuntime
);

const FAILED: u8 = 0;
const TICKET: u8 = 3;
const FORWARD: u8 = 7;
const PEER: u8 = 13;
/// The first reply that needs no running openraft, after the tickets.
const PROBED: u8 = 10;
/// The node's record: node 2 of the cluster `c1`.
const RECORD: &[u8] = b"\x01\x01\x012\x01\x02c1\0\0";

struct Nowhere;

impl Transport<Types> for Nowhere {
    type Connection = ();

    async fn connect(&self, _: &u64, _: &BasicNode) -> io::Result<()> {
        Err(io::ErrorKind::NotConnected.into())
    }

    async fn call(&self, (): &mut (), _: &[u8]) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::NotConnected.into())
    }
}

/// Returns a store that serves 1,000 inputs. No request changes it, and its threads take seconds to end. But its
/// simulated disk never frees a replaced file.
fn shared_store() -> nodeseal::Result<Store> {
    static CLONES: Mutex<Vec<Store>> = Mutex::new(Vec::new());
    let mut clones = CLONES.lock().expect("a panic ends the run");
    if clones.is_empty() {
        clones.resize(1000, store()?);
    }
    Ok(clones.swap_remove(0))
}

fn store() -> nodeseal::Result<Store> {
    let disk = Arc::new(SimFs::new());
    let at = |path| Location::on(disk.clone(), path);
    let keyring =
        Keyring::create(at("/keys"), &Identity::new("prod", "m2")?, Protector::none(), &[])?;
    let options = Options::new("raft").segment_size(4096).prepare_ahead(false);
    let (store, mut change) = (Store::create(at("/raft"), &keyring, options)?, Change::new());
    change.put_meta("raft-seat", RECORD);
    store.apply(change).map(|()| store)
}

async fn node() -> Result<Manager<Types, Network<Nowhere>>, Box<dyn std::error::Error>> {
    let log = LogStore::new(shared_store()?)?;
    let machine = StateMachine::start(&log, "/audit").await?;
    let (replica, network) = (machine.replica().clone(), Network::new(Nowhere));
    let raft = Raft::new(2, config().into(), network.clone(), log, machine).await?;
    raft.shutdown().await?;
    Ok(Manager::new(raft, replica, network))
}

/// Returns the place of the call, if the request is for this node, and names no cluster or its own.
fn call_in(request: &[u8]) -> Option<usize> {
    let mut rest = request.get(9..)?;
    if request[0] != 1 {
        let clusters;
        ((clusters, _, _), rest) =
            postcard::take_from_bytes::<(Vec<&str>, &str, bool)>(rest).ok()?;
        (request[0] == 2 && clusters.contains(&"c1")).then_some(())?;
    }
    let (to, call) = postcard::take_from_bytes::<u64>(rest).ok()?;
    (to == 2).then_some(request.len() - call.len())
}

async fn run(mut data: &[u8]) {
    let manager = node().await.expect("nothing fails on this disk");
    let (mut ids, mut tickets, mut ticket) = (BTreeSet::new(), BTreeMap::new(), Vec::new());
    while let Some((len, rest)) = data.split_first() {
        let mut request;
        (request, data) = {
            let (request, rest) = rest.split_at(rest.len().min(usize::from(*len)));
            (request.to_vec(), rest)
        };
        // No fuzzer can guess a ticket.
        let call = call_in(&request);
        match call.map(|at| (at, &request[at..])) {
            Some((at, [FORWARD, ..])) => drop(request.splice(at + 1..at + 1, ticket.clone())),
            Some((at, [PEER, 1, ..])) => drop(request.splice(at + 2..at + 2, ticket.clone())),
            _ => {}
        }
        let reply = manager.answer(&request).await;
        let id = request.get(1..9).unwrap_or(&[0; 8]);
        assert!(reply[0] == 1 && reply[1..9] == *id && reply.len() < 2000);
        let is_repeat = !ids.insert(id.to_vec());
        let needs_no_raft = reply[9] <= TICKET || reply[9] >= PROBED;
        assert!(reply[9] == FAILED || (call.is_some() || is_repeat) && needs_no_raft, "{reply:?}");
        if reply[9] == TICKET {
            ticket = reply[10..].to_vec();
            // Only a repeat gets a ticket again.
            assert_eq!(tickets.entry(ticket.clone()).or_insert_with(|| id.to_vec()), id);
        }
    }
}

fuzz_target!(|data: &[u8]| {
    if let Ok(invitation) = Invitation::read(data) {
        let again = Invitation::read(invitation.encode().expect("it encodes").expose());
        assert_eq!(again.expect("it reads back").id(), invitation.id());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("it needs no descriptor").block_on(run(data));
});
