//! Requests to `Manager::answer`, each after its length in one byte.
//!
//! openraft is shut down first, because it trusts its peers, and asserts that they keep to raft. All else runs: the parsers, the
//! parts, the tickets, and a snapshot's way to the disk.
#![no_main]

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};

use libfuzzer_sys::fuzz_target;
use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, Protector, Store};
use nodeseal_openraft10::{
    ClusterCommand, ClusterOutcome, LogStore, Manager, Network, StateMachine, Transport, config,
};
use openraft::{BasicNode, Raft};

openraft::declare_raft_types!(
    Types: D = ClusterCommand, R = ClusterOutcome, AsyncRuntime = openraft_rt_tokio::TokioRuntime
);

const FAILED: u8 = 0;
const TICKET: u8 = 3;
const FORWARD: u8 = 7;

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
    Store::create(at("/raft"), &keyring, options)
}

async fn node() -> Result<Manager<Types, Network<Nowhere>>, Box<dyn std::error::Error>> {
    let log = LogStore::new(shared_store()?)?;
    let machine = StateMachine::start(&log, "/audit").await?;
    let (replica, network) = (machine.replica().clone(), Network::new(Nowhere));
    let raft = Raft::new(2, config().into(), network.clone(), log, machine).await?;
    raft.shutdown().await?;
    Ok(Manager::new(raft, replica, network))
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
        if request.get(9..11) == Some(&[2, FORWARD]) {
            request.splice(11..11, ticket.iter().copied());
        }
        let reply = manager.answer(&request).await;
        let id = request.get(1..9).unwrap_or(&[0; 8]);
        assert!(reply[0] == 1 && reply[1..9] == *id && reply.len() < 2000);
        // A number may be padded, so 0x82 can begin the id 2 too.
        let is_ours = request.first() == Some(&1) && matches!(request.get(9), Some(2 | 0x82));
        let is_repeat = !ids.insert(id.to_vec());
        assert!(reply[9] == FAILED || (is_ours || is_repeat) && reply[9] <= TICKET, "{reply:?}");
        if reply[9] == TICKET {
            ticket = reply[10..].to_vec();
            // Only a repeat gets a ticket again.
            assert_eq!(tickets.entry(ticket.clone()).or_insert_with(|| id.to_vec()), id);
        }
    }
}

fuzz_target!(|data: &[u8]| {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("it needs no descriptor").block_on(run(data));
});
