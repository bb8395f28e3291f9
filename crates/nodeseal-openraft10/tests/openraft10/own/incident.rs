//! The shared scenario of a leak, with a new row at each of its requests.

use std::collections::BTreeMap;

use nodeseal::cluster::{Cluster, Duty, KeyIntent, KeyRefusal, Request};
use nodeseal::fs::Fault;
use nodeseal_openraft10::ManagerError;
use nodeseal_testkit::Random;
use nodeseal_testkit::incident::{self, Driver, Failed, Home};
use nodeseal_testkit::sample::extent;

use super::engines::{self, Done, Engine, again};
use super::rows::{Rows, Sent};
use super::*;

struct Managers<const N: u64> {
    setup: Setup,
    engine: Box<dyn Engine>,
    up: BTreeMap<u64, (SimFs, Rows)>,
    sent: Sent,
    /// The disk that has it, its key and its rows.
    backup: Option<(SimFs, Arc<UnlockKey>, Vec<String>)>,
}

impl<const N: u64> Managers<N> {
    fn new(setup: Setup) -> Self {
        let engine = engines::new(setup, N == 1);
        Self { setup, engine, up: BTreeMap::new(), sent: Sent::default(), backup: None }
    }

    fn write(&mut self, id: u64) -> Done {
        again(|| {
            let row = self.sent.next_row();
            self.engine.leader(id)?.add_row(&row).map(|()| self.sent.acknowledged.push(row))
        })
    }
}

impl<const N: u64> Driver for Managers<N> {
    const MANAGERS: u64 = N;

    fn found(&mut self, homes: Vec<Home>) -> Result<(), Failed> {
        homes.into_iter().try_for_each(|home| self.restart(home))?;
        Ok(self.engine.node(1).initialize((1..=N).collect())?)
    }

    fn restart(&mut self, home: Home) -> Result<(), Failed> {
        let rows = Rows::new(&home.disk, self.setup.is_on_disk);
        self.up.insert(home.id, (home.disk, rows.clone()));
        Ok(self.engine.start(home.id, home.store, rows)?)
    }

    fn join(&mut self, home: Home) -> Result<(), Failed> {
        let id = home.id;
        self.restart(home)?;
        Ok(again(|| self.engine.leader(1)?.admit(id, true))?)
    }

    fn back_up(&mut self, id: u64, key: &Arc<UnlockKey>) -> Result<(), Failed> {
        again(|| self.engine.node(id).back_up())?;
        let rows = self.sent.acknowledged.clone();
        self.backup = Some((self.up[&id].0.after_kill(), Arc::clone(key), rows));
        Ok(())
    }

    fn restore(&mut self, home: Home, _: &Cluster) -> Result<(), Failed> {
        let (disk, key, rows) = self.backup.clone().unwrap();
        let create = |_| (home.store.clone(), Rows::new(&home.disk, self.setup.is_on_disk));
        self.engine.restore(restore::open(&disk, &key), None, home.id, &create)?;
        self.sent.acknowledged = rows;
        self.restart(home)
    }

    fn stop(&mut self, id: u64) {
        self.engine.stop(id);
    }

    fn maintain(&mut self, id: u64) -> Result<(), Failed> {
        Ok(again(|| self.engine.node(id).upkeep())?)
    }

    fn propose(&mut self, id: u64, request: Request) -> Result<(), Failed> {
        self.write(id)?;
        Ok(self.engine.node(id).ask(request)?)
    }

    fn change_keys(&mut self, id: u64, intent: &KeyIntent) -> Result<(), Failed> {
        self.write(id)?;
        match again(|| self.engine.node(id).change(intent)) {
            Err(ManagerError::Keys(KeyRefusal::Lagging(_))) => Ok(()),
            changed => Ok(changed?),
        }
    }

    fn view(&mut self, id: u64) -> Result<Cluster, Failed> {
        let view = again(|| self.engine.node(id).synced())?;
        self.sent.assert_in(&self.up[&id].1);
        Ok(view)
    }

    fn duties(&mut self, id: u64) -> Result<Vec<Duty>, Failed> {
        Ok(again(|| self.engine.node(id).left())?)
    }
}

#[test]
fn the_old_keys_open_nothing_after_an_incident() {
    in_every_setup(|setup| incident::run(Managers::<3>::new(setup)));
}

#[test]
fn the_incident_ends_well_with_a_seeded_crash_in_every_step() {
    in_every_setup(|setup| {
        let mut random = Random::new(2 * u64::from(setup.is_nine) + u64::from(setup.is_on_disk));
        for _ in 0..extent(1, 8) {
            let n = 60 + random.below(200);
            assert!(
                incident::run_with_fault(Managers::<1>::new(setup), n, Fault::CrashAmid),
                "{n}"
            );
        }
    });
}
