//! A database that is the state machine of a replicated log, in which proposals are delayed and overtake each other.

use std::sync::{Arc, Mutex};
use std::thread;

use nodeseal::data_keys::{DatabaseResult, GuardedWrite, RowChange, RowGuard, Transaction};
use nodeseal_testkit::Random;
use nodeseal_testkit::database::{Subject, check};

use super::*;

/// One node's view of the log.
#[derive(Clone)]
struct Replica {
    log: Arc<Mutex<(Vec<GuardedWrite>, Random)>>,
    state: Memory,
    /// The result of each entry that this node has applied.
    results: Arc<Mutex<Vec<usize>>>,
}

impl Replica {
    fn first() -> Self {
        let log = Arc::new(Mutex::new((Vec::new(), Random::new(1))));
        Self { log, state: Memory::default(), results: Arc::default() }
    }

    /// Stands for raft's read index. Until then, the node lags.
    fn catch_up(&self) -> &Memory {
        let mut results = self.results.lock().unwrap();
        let entries = self.log.lock().unwrap().0[results.len()..].to_vec();
        results.extend(entries.iter().map(|write| block_on(self.state.write(write)).unwrap()));
        &self.state
    }

    fn propose(&self, write: GuardedWrite) -> usize {
        let delay = *self.log.lock().unwrap().1.choose(&[0, 0, 0, 1, 20]);
        thread::sleep(Duration::from_millis(if write.guards.is_empty() { 0 } else { delay }));
        let mut log = self.log.lock().unwrap();
        let index = log.0.len();
        log.0.push(write);
        drop(log);
        self.catch_up();
        self.results.lock().unwrap()[index]
    }
}

impl Database for Replica {
    fn labels(&self) -> Vec<String> {
        self.state.labels()
    }

    async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        self.catch_up().get(label, id).await
    }

    async fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
        self.catch_up().page(label, after).await
    }

    async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        Ok(self.propose(write.clone()))
    }
}

struct Proposal(Vec<RowGuard>);

impl Transaction<Replica> for Proposal {
    async fn guard(
        &mut self,
        db: &Replica,
        label: &str,
        id: &[u8],
        _: Option<&[u8]>,
    ) -> DatabaseResult<Option<Vec<u8>>> {
        let stored = db.get(label, id).await?;
        self.0.extend(stored.as_ref().map(|stored| RowGuard::new(label, id, stored)));
        Ok(stored)
    }
}

impl Subject for Replica {
    type Database = Self;

    fn connect(&self) -> Self {
        Self { log: self.log.clone(), ..Self::first() }
    }

    fn put_in_transaction(
        &self,
        keys: &SharedKeys<Self>,
        id: &[u8],
        value: &[u8],
        before_commit: &mut dyn FnMut(),
    ) -> bool {
        let mut proposal = Proposal(Vec::new());
        let Ok(sealed) = block_on(keys.seal_in(&mut proposal, "secrets", id, value)) else {
            return false;
        };
        before_commit();
        let rows = vec![RowChange { id: id.into(), old: None, new: Some(sealed) }];
        self.propose(GuardedWrite {
            guards: proposal.0,
            label: "secrets".into(),
            rows,
            overwrites: true,
            as_caller: true,
        }) == 1
    }
}

#[test]
fn the_suite_passes() {
    assert_eq!(check(&Replica::first()), Ok(()));
}

#[test]
fn a_proposal_that_outlasts_its_dek_is_refused_on_every_node() {
    let one = Replica::first();
    let two = one.connect();
    let (proposer, operator) = (start(&one, options(1)), start(&two, options(1)));
    ok(proposer.put("secrets", "a", b"early"));
    assert!(!one.put_in_transaction(&proposer, b"a", b"late", &mut || {
        retire(&operator);
        assert_eq!(ok(operator.destroy(&[NOW])), 1);
    }));
    assert_eq!(backup(one.catch_up()), backup(two.catch_up()));
    assert_eq!(ok(proposer.get("secrets", "a")).unwrap().expose(), b"early");
}
