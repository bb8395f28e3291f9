//! The incident on a replica that owns its log.

use nodeseal::cluster::Replica;
use nodeseal::seal::{Era, LogId};
use nodeseal::store::Change;

use super::*;
use crate::sample::{Sample, is_full, is_long};

#[derive(Default)]
struct Single {
    replica: Option<Replica>,
    /// The operator overlooks the duty to replace node keys.
    is_careless: bool,
}

impl Single {
    fn replica(&self) -> &Replica {
        self.replica.as_ref().unwrap()
    }
}

impl Driver for Single {
    const MANAGERS: u64 = 1;

    fn found(&mut self, homes: Vec<Home>) -> Done {
        homes.into_iter().try_for_each(|home| self.restart(home))
    }

    fn restart(&mut self, home: Home) -> Done {
        self.replica = Some(Replica::open_on(Arc::new(home.disk), home.store, home.audit)?);
        Ok(())
    }

    fn join(&mut self, _: Home) -> Done {
        Err("a replica that owns its log has no peers".into())
    }

    /// `Replica::restore` would put the audit file on the real disk.
    fn restore(&mut self, home: Home, state: &Cluster) -> Done {
        Replica::restore_into(&home.store, state, |index, snapshot, _| {
            Ok((snapshot.finish(LogId::new(index, Era::term(1)), b"")?, Change::new()))
        })?;
        self.restart(home)
    }

    fn stop(&mut self, _: u64) {
        self.replica = None;
    }

    fn maintain(&mut self, _: u64) -> Done {
        self.replica().maintain()?.pop().map_or(Ok(()), |unopened| Err(unopened.error.into()))
    }

    fn propose(&mut self, _: u64, request: Request) -> Done {
        Ok(self.replica().propose("alice", request)?.result?)
    }

    fn change_keys(&mut self, _: u64, intent: &KeyIntent) -> Done {
        Ok(self.replica().change_keys("alice", intent)?.map(drop)?)
    }

    fn view(&mut self, _: u64) -> Result<Cluster, Failed> {
        Ok(self.replica().view())
    }

    fn duties(&mut self, _: u64) -> Result<Vec<Duty>, Failed> {
        let mut duties = self.replica().duties(self.replica().store());
        duties.retain(|duty| !(self.is_careless && matches!(duty, Duty::ReplaceNodeKeys(_))));
        Ok(duties)
    }
}

#[test]
fn a_single_replica_comes_through_the_incident() {
    run(Single::default());
}

#[test]
#[should_panic = "seals to a stolen card"]
fn the_incident_fails_if_a_duty_is_left_out() {
    run(Single { is_careless: true, ..Single::default() });
}

/// A full run has a fault at every operation, and a long one every fault.
#[test]
fn a_single_replica_comes_through_the_incident_with_a_fault_at_any_file_operation() {
    let (mut sample, mut runs) = (Sample::one_in(90), 0);
    for (n, fault) in (0..).zip(Fault::ALL.iter().cycle()).filter(|_| sample.takes()) {
        let faults = if is_long() { Fault::ALL } else { core::slice::from_ref(fault) };
        let hit = faults.iter().filter(|fault| run_with_fault(Single::default(), n, **fault));
        if hit.count() == 0 {
            break;
        }
        runs += 1;
    }
    println!("{runs} operations");
    assert!(runs > if is_full() { 100 } else { 0 });
}
