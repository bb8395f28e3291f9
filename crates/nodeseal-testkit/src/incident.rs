//! One incident from beginning to end, for any way of running a cluster's managers.
//!
//! The cluster is locked and gets a recovery key. A thief takes both keys, and copies every disk after every step. The
//! leak is declared while a manager is down, another manager joins, and a backup is made. The operator then does what
//! the managers list as duties, once in that cluster and once in a cluster restored from the backup.
//!
//! No status counts as evidence. In the end, nothing that the thief has may open what is on the disks or a new secret,
//! and the new keys must. Implement [`Driver`] for your managers and call [`run`].

mod disks;
#[cfg(test)]
mod tests;
mod thief;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;

use nodeseal::cluster::{Backup, Cluster, Duty, KeyIntent, Labels, NewSecret, Request};
use nodeseal::fs::{Fault, Loss, SimFs};
use nodeseal::grant::NodeKey;
use nodeseal::id::{NodeId, SecretId};
use nodeseal::key::RecoveryKey;
use nodeseal::{Protector, Store, UnlockKey};

use thief::{Thief, has_secret};

/// Any error of a driver.
pub type Failed = Box<dyn Error + Send + Sync>;
type Done = Result<(), Failed>;

/// The files of a manager, whose node id is `m<id>`. Its keys and its store are open.
#[derive(Debug)]
pub struct Home {
    /// The manager's number, from 1.
    pub id: u64,
    /// The store for its log.
    pub store: Store,
    /// The path of its audit file, on `disk`.
    pub audit: PathBuf,
    /// The disk that has all of them.
    pub disk: SimFs,
}

/// Runs managers for the scenario. Calls block, and wait for a leader where they need one.
pub trait Driver {
    /// The number of managers that found the cluster. With fewer than three, none is down and none joins.
    const MANAGERS: u64 = 3;

    /// Starts a new cluster of these managers, whose stores are empty.
    fn found(&mut self, homes: Vec<Home>) -> Result<(), Failed>;
    /// Starts a member that was stopped.
    fn restart(&mut self, home: Home) -> Result<(), Failed>;
    /// Starts a manager on an empty store, and adds it to the group. Managers 1 and 2 run.
    fn join(&mut self, home: Home) -> Result<(), Failed>;
    /// Makes a backup that `key` opens, if [`Driver::restore`] needs more than the cluster's state.
    fn back_up(&mut self, _id: u64, _key: &Arc<UnlockKey>) -> Result<(), Failed> {
        Ok(())
    }
    /// Starts a cluster of one manager from a backup's state. All others are stopped.
    fn restore(&mut self, home: Home, state: &Cluster) -> Result<(), Failed>;
    /// Stops a manager if it runs. It may keep its locks, because the scenario continues on a copy of its disk.
    fn stop(&mut self, id: u64);
    /// Runs a manager's maintenance, once it has applied all that is committed.
    fn maintain(&mut self, id: u64) -> Result<(), Failed>;
    /// Proposes a request. A refusal is an error.
    fn propose(&mut self, id: u64, request: Request) -> Result<(), Failed>;
    /// Takes a key change as far as it goes without waiting for other managers. A refusal is an error.
    fn change_keys(&mut self, id: u64, intent: &KeyIntent) -> Result<(), Failed>;
    /// Returns a manager's state, once it has applied all that is committed.
    fn view(&mut self, id: u64) -> Result<Cluster, Failed>;
    /// Returns a manager's duties.
    fn duties(&mut self, id: u64) -> Result<Vec<Duty>, Failed>;
}

/// Runs the scenario, and panics if it fails.
pub fn run(driver: impl Driver) {
    Scenario::new(driver, None).run();
}

/// Like [`run`], with `fault` at the file operation `n` of every step, which includes the start of the managers. The
/// power fails after each step, and a step that failed is repeated. Returns `false` if no step has that many
/// operations.
pub fn run_with_fault(driver: impl Driver, n: u64, fault: Fault) -> bool {
    let mut scenario = Scenario::new(driver, Some((n, fault)));
    scenario.run();
    scenario.was_hit
}

struct Scenario<D> {
    driver: D,
    disks: BTreeMap<u64, SimFs>,
    running: BTreeSet<u64>,
    /// The operator's keys, the newest last.
    keys: Vec<Arc<UnlockKey>>,
    recovery: Vec<Arc<RecoveryKey>>,
    thief: Option<Thief>,
    fault: Option<(u64, Fault)>,
    /// New disks get the fault too.
    is_armed: bool,
    was_hit: bool,
}

/// The secrets from before the end, each with its name as its payload.
const SECRETS: [&str; 3] = ["unlocked", "stolen", "amid"];
/// More rounds than any step needs.
const ROUNDS: usize = 16;

impl<D: Driver> Scenario<D> {
    fn new(driver: D, fault: Option<(u64, Fault)>) -> Self {
        let (disks, running) = (BTreeMap::new(), BTreeSet::new());
        let (keys, recovery) = (Vec::new(), Vec::new());
        Self {
            driver,
            disks,
            running,
            keys,
            recovery,
            thief: None,
            fault,
            is_armed: false,
            was_hit: false,
        }
    }

    fn run(&mut self) {
        self.step("found", |it| {
            let homes = (1..=D::MANAGERS).map(|id| it.create(id, Protector::none()));
            let homes = homes.collect::<Result<_, _>>()?;
            it.driver.found(homes)?;
            it.running.extend(1..=D::MANAGERS);
            it.settle()
        });
        self.add_secret(SECRETS[0]);
        self.replace_node_key(&NodeId::new("w1").unwrap());
        let lock = KeyIntent::lock(&self.new_key());
        self.change_keys("lock", &lock);
        self.do_duties();
        self.enroll_recovery();

        let mut thief = Thief::new(self.keys.last().unwrap(), &self.recovery[0]);
        let state = self.driver.view(1).unwrap();
        thief.break_in(&self.disks, &state);
        let stolen = self.add_secret(SECRETS[1]);
        assert!(thief.reads(&stolen, SECRETS[1]), "the thief's payload key is of no use");
        let leaked = Arc::clone(&thief.unlock_key);
        self.thief = Some(thief);

        let has_spare = D::MANAGERS >= 3;
        if has_spare {
            self.stop(3);
        }
        let leak = KeyIntent::leak(&self.new_key());
        self.change_keys("leak", &leak);
        for (id, disk) in &self.disks {
            let opens = disks::opens(disk, *id, &leaked).is_some();
            assert_eq!(opens, !self.running.contains(id), "the leaked key and manager {id}");
        }
        self.add_secret(SECRETS[2]);
        // The key files that are created from now on do not see the record that declares the leak.
        let rotate = KeyIntent::rotate(&self.new_key());
        self.change_keys("rotate", &rotate);
        let (backup, had) = (self.backup(), self.keys.len());
        if has_spare {
            let (id, lock) = (D::MANAGERS + 1, backup.lock_record().unwrap());
            self.step("join", |it| {
                let home = it.create(id, Protector::lock_record(lock))?;
                it.driver.join(home)?;
                it.running.insert(id);
                it.settle()
            });
            self.step("return", |it| it.start(3).and_then(|()| it.settle()));
        }
        self.do_duties();
        self.judge(&leaked);

        self.running.clone().into_iter().for_each(|id| self.stop(id));
        self.disks.clear();
        self.keys.truncate(had);
        self.recovery.truncate(1);
        self.step("restore", |it| {
            let id = D::MANAGERS + 2;
            let home = it.create(id, Protector::lock_record(backup.lock_record().unwrap()))?;
            it.driver.restore(home, &backup)?;
            it.running.insert(id);
            it.settle()
        });
        self.do_duties();
        self.judge(&leaked);
        self.running.clone().into_iter().for_each(|id| self.stop(id));
    }

    /// Takes a step, which must be safe to repeat. The thief then tries every disk.
    fn step(&mut self, name: &str, work: impl Fn(&mut Self) -> Done) {
        let done = match self.fault {
            None => work(self),
            Some((n, fault)) => self.step_with_fault(n, fault, work),
        };
        done.unwrap_or_else(|error| panic!("{name}, with the fault {:?}: {error}", self.fault));
        let state = self.driver.view(self.manager()).unwrap();
        if let Some(thief) = &mut self.thief {
            for (id, disk) in &self.disks {
                thief.visit(*id, disk, self.running.contains(id).then_some(&state));
            }
        }
    }

    fn step_with_fault(&mut self, n: u64, fault: Fault, work: impl Fn(&mut Self) -> Done) -> Done {
        let mut running = self.running.clone();
        running.iter().for_each(|id| self.stop(*id));
        self.disks.values().for_each(|disk| disk.inject(n, fault));
        self.is_armed = true;
        let done = running.iter().try_for_each(|id| self.start(*id)).and_then(|()| work(self));
        self.is_armed = false;
        self.was_hit |= self.disks.values().any(|disk| disk.operations() > n);
        running.append(&mut self.running);
        let loss = Loss::ALL.iter().cycle().nth(usize::try_from(n)?).unwrap();
        for (id, disk) in &mut self.disks {
            self.driver.stop(*id);
            *disk = disk.after_power_cut(*loss, n);
        }
        running.iter().try_for_each(|id| self.start(*id))?;
        done.or_else(|_| work(self))
    }

    fn create(&mut self, id: u64, protector: Protector) -> Result<Home, Failed> {
        self.stop(id);
        let disk = SimFs::new();
        if let Some((n, fault)) = self.fault.filter(|_| self.is_armed) {
            disk.inject(n, fault);
        }
        self.disks.insert(id, disk.clone());
        Ok(disks::create(disk, id, protector)?)
    }

    fn start(&mut self, id: u64) -> Done {
        if !self.running.contains(&id) {
            self.driver.restart(disks::open(self.disks[&id].clone(), id, &self.keys)?)?;
            self.running.insert(id);
        }
        Ok(())
    }

    fn stop(&mut self, id: u64) {
        self.driver.stop(id);
        self.running.remove(&id);
        self.disks.entry(id).and_modify(|disk| *disk = disk.after_kill());
    }

    /// Returns the manager that the operator talks to.
    fn manager(&self) -> u64 {
        *self.running.first().unwrap()
    }

    /// Maintains all managers twice: the leader acts on the reports of the first round.
    fn settle(&mut self) -> Done {
        self.running.iter().chain(&self.running).try_for_each(|id| self.driver.maintain(*id))
    }

    fn new_key(&mut self) -> Arc<UnlockKey> {
        self.keys.push(Arc::new(UnlockKey::generate().unwrap()));
        Arc::clone(self.keys.last().unwrap())
    }

    fn change_keys(&mut self, name: &str, intent: &KeyIntent) {
        self.step(name, |it| {
            it.driver.change_keys(it.manager(), intent).and_then(|()| it.settle())
        });
    }

    fn enroll_recovery(&mut self) {
        let key = Arc::new(RecoveryKey::generate().unwrap());
        let enroll = KeyIntent::enroll_recovery(&key.card(), &**self.keys.last().unwrap());
        let is_enrolled = |_| {
            self.change_keys("enroll a recovery key", &enroll);
            self.driver.view(self.manager()).unwrap().lock_record().unwrap().is_recovered_with(&key)
        };
        assert!((0..ROUNDS).any(is_enrolled), "the recovery key is never enrolled");
        self.recovery.push(key);
    }

    /// Returns the request that has created the secret.
    fn add_secret(&mut self, name: &str) -> Request {
        let (id, secret) = (self.manager(), SecretId::new(name).unwrap());
        let key = self.driver.view(id).unwrap().payload_key().unwrap();
        let request =
            key.create_secret(NewSecret::new(secret.clone(), name), name.as_bytes()).unwrap();
        self.step("create a secret", |it| match it.driver.view(id)?.secret(&secret) {
            // A driver that repeats a request without an answer is refused the second time.
            None => it
                .driver
                .propose(id, request.clone())
                .or_else(|error| it.driver.view(id)?.secret(&secret).map(drop).ok_or(error)),
            Some(_) => Ok(()),
        });
        request
    }

    fn replace_node_key(&mut self, node: &NodeId) {
        let card = NodeKey::generate().unwrap().card();
        let request = Request::put_node(node.clone(), Labels::new(), Some(card));
        self.step("put a card", |it| it.driver.propose(it.manager(), request.clone()));
    }

    /// Returns the state in a new backup, which the thief must not open.
    fn backup(&mut self) -> Cluster {
        self.driver.back_up(1, self.keys.last().unwrap()).unwrap();
        let (dir, state) = (tempfile::tempdir().unwrap(), self.driver.view(1).unwrap());
        let (path, lock) = (dir.path().join("backup"), state.lock_record().unwrap());
        Backup::write(&path, &state, &disks::identity(1), Protector::lock_record(lock)).unwrap();
        let open = || Backup::open(&path).unwrap();
        assert!(
            !self.thief.as_ref().unwrap().opens_backup(open()),
            "the leaked recovery key stays"
        );
        open().unlock(self.keys.last().unwrap()).unwrap()
    }

    /// Does the first duty of some manager until none has any.
    fn do_duties(&mut self) {
        let mut duties = Vec::new();
        for _ in 0..ROUNDS {
            let first = |id: &u64| self.driver.duties(*id).unwrap().into_iter().next();
            duties = self.running.iter().filter_map(first).collect();
            let waits = |duty: &&Duty| {
                matches!(duty, Duty::Maintain | Duty::AwaitManagers(_) | Duty::AwaitActions(_))
            };
            match duties.iter().find(|duty| !waits(duty)) {
                None if duties.is_empty() => return,
                None => self.step("maintain", Self::settle),
                Some(Duty::ReplaceRecoveryKey | Duty::EnrollRecoveryKey) => self.enroll_recovery(),
                Some(Duty::ChangeUnlockKey) => {
                    let rotate = KeyIntent::rotate(&self.new_key());
                    self.change_keys("rotate", &rotate);
                }
                Some(Duty::ConfirmUnlockKey) => {
                    let confirm = KeyIntent::confirm(self.keys.last().unwrap());
                    self.change_keys("confirm", &confirm);
                }
                Some(Duty::ReplaceNodeKeys(nodes)) => {
                    nodes.iter().for_each(|node| self.replace_node_key(node));
                }
                Some(duty) => panic!("nothing in this incident calls for {duty:?}"),
            }
        }
        panic!("the duties do not end, with the fault {:?}: {duties:?}", self.fault);
    }

    /// Tries all keys that there have been, and all that the thief has collected.
    fn judge(&mut self, leaked: &UnlockKey) {
        let again = self.driver.change_keys(self.manager(), &KeyIntent::rotate(leaked));
        assert!(again.is_err(), "the leaked unlock key is taken again");
        let fresh = self.add_secret("fresh");
        let thief = self.thief.as_ref().unwrap();
        assert!(!thief.reads(&fresh, "fresh"), "a stolen payload key opens a new secret");
        let ((key, old_keys), (recovery, old_recovery)) =
            (self.keys.split_last().unwrap(), self.recovery.split_last().unwrap());
        assert!(self.running.iter().eq(self.disks.keys()) && !old_recovery.is_empty());
        for (&id, disk) in &self.disks {
            let state = self.driver.view(id).unwrap();
            assert!(SECRETS.iter().chain(&["fresh"]).all(|name| has_secret(&state, name)));
            assert!(
                old_keys.iter().all(|old| disks::opens(disk, id, old).is_none()),
                "manager {id}"
            );
            assert!(old_recovery.iter().all(|old| disks::opens(disk, id, old).is_none()));
            assert!(disks::opens(disk, id, recovery).is_some(), "manager {id}");
            let home = disks::open(disk.after_kill(), id, core::slice::from_ref(key)).unwrap();
            thief.finds_nothing(&home, &state);
        }
    }
}
