//! A cluster with its disks, its operator, and the oracle.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use nodeseal::cluster::{Duty, KeyIntent};
use nodeseal::fs::Loss;

use super::database::{Database, Kind};
use super::engines::{self, Done, Engine, Node, again};
use super::rows::{FILE, Rows, Sent};
use super::*;

pub struct Group {
    pub(super) setup: Setup,
    pub engine: Box<dyn Engine>,
    pub disks: BTreeMap<u64, SimFs>,
    pub up: BTreeMap<u64, (Keyring, Rows)>,
    /// All that there have been, the newest last.
    pub keys: Vec<Arc<UnlockKey>>,
    pub sent: Sent,
    /// The ids of the DEKs that an old key has opened.
    stolen: BTreeSet<[u8; 8]>,
    /// The kind of the nodes' databases, and their directory.
    pub databases: Option<(Kind, tempfile::TempDir)>,
}

impl Group {
    /// Returns a cluster without nodes.
    pub(super) fn of(setup: Setup) -> Self {
        let (disks, up, sent, stolen) = Default::default();
        let (engine, keys) = (engines::new(setup, false), vec![new_key()]);
        Self { setup, engine, disks, up, keys, sent, stolen, databases: None }
    }

    /// Founds a cluster with one row, in which no node has run its maintenance.
    pub(super) fn unmaintained(setup: Setup, voters: u64) -> Self {
        let mut group = Self::of(setup);
        (1..=voters).for_each(|id| group.create(id, Protector::unlock_key(&group.keys[0])));
        group.engine.node(1).initialize((1..=voters).collect()).unwrap();
        group.write();
        group
    }

    pub(super) fn new(setup: Setup, voters: u64) -> Self {
        let group = Self::unmaintained(setup, voters);
        assert_eq!(group.settle(), []);
        group
    }

    pub fn create(&mut self, id: u64, protector: Protector) {
        let disk = SimFs::new();
        self.run(id, create(&disk, id, protector), disk);
    }

    pub fn rows(&self, id: u64, disk: &SimFs, keyring: &Keyring) -> Rows {
        let Some((kind, dir)) = &self.databases else {
            return Rows::new(disk, self.setup.is_on_disk);
        };
        Rows::in_database(Database::open(
            *kind,
            &dir.path().join(id.to_string()),
            keyring.row_keys(None),
        ))
    }

    pub fn run(&mut self, id: u64, store: Store, disk: SimFs) {
        let rows = self.rows(id, &disk, store.keyring());
        self.up.insert(id, (store.keyring().clone(), rows.clone()));
        self.disks.insert(id, disk);
        self.engine.start(id, store, rows).unwrap();
    }

    pub fn start(&mut self, id: u64) {
        let disk = self.disks[&id].clone();
        let keyring = self.keys.iter().rev().find_map(|key| unlock(&disk, id, key)).unwrap();
        self.run(id, store(&disk, &keyring), disk);
    }

    /// Cuts the power.
    pub fn stop(&mut self, id: u64) {
        let (disk, seed) = (&self.disks[&id], self.sent.acknowledged.len());
        disk.cut_at(0);
        self.engine.stop(id);
        self.up.remove(&id).and_then(|(_, rows)| rows.database).inspect(|it| it.close());
        self.disks.insert(id, disk.after_power_cut(Loss::ALL[seed % Loss::ALL.len()], seed as u64));
    }

    pub fn first(&self) -> u64 {
        *self.up.keys().next().unwrap()
    }

    #[track_caller]
    pub fn on<T>(&self, id: u64, call: impl Fn(&dyn Node) -> Done<T>) -> T {
        again(|| call(&*self.engine.node(id))).unwrap()
    }

    pub fn admit(&self, id: u64, votes: bool) {
        again(|| self.engine.leader(self.first())?.admit(id, votes)).unwrap();
        self.on(id, |node| node.synced());
    }

    pub fn join(&mut self, id: u64, votes: bool) {
        let view = self.on(self.first(), |node| node.synced());
        self.create(id, Protector::lock_record(view.lock_record().unwrap()));
        self.admit(id, votes);
    }

    pub fn try_write(&mut self) -> Done {
        let row = self.sent.next_row();
        self.engine.leader(self.first())?.add_row(&row)?;
        self.sent.acknowledged.push(row);
        Ok(())
    }

    pub fn write(&mut self) {
        again(|| self.try_write()).unwrap();
    }

    /// Returns a new key. A thief gets the DEKs that the earlier ones open.
    pub fn next_key(&mut self) -> Arc<UnlockKey> {
        let deks = self.up.values().flat_map(|(keyring, _)| keyring.status().deks);
        self.stolen.extend(deks.map(|dek| dek.id.to_bytes()));
        self.keys.push(new_key());
        Arc::clone(self.keys.last().unwrap())
    }

    pub fn change(&mut self, intent: &KeyIntent) {
        self.on(self.first(), |node| node.change(intent));
        self.write();
    }

    pub fn leak(&mut self) {
        let key = self.next_key();
        self.change(&KeyIntent::leak(&key));
    }

    pub fn rotate(&mut self) {
        let key = self.next_key();
        self.change(&KeyIntent::rotate(&key));
        self.change(&KeyIntent::confirm(&key));
    }

    /// Maintains every node that is up, and returns their duties.
    pub fn settle(&self) -> Vec<(u64, Duty)> {
        self.up.keys().chain(self.up.keys()).for_each(|id| self.on(*id, |node| node.upkeep()));
        let of = |&id| self.on(id, |node| node.left()).into_iter().map(move |duty| (id, duty));
        self.up.keys().flat_map(of).collect()
    }

    /// Does all that the operator can, and returns the names of the nodes that are awaited.
    pub fn do_duties(&mut self) -> BTreeSet<String> {
        for _ in 0..16 {
            let (mut awaited, mut is_done) = (BTreeSet::new(), true);
            for (id, duty) in self.settle() {
                is_done &= matches!(duty, Duty::AwaitManagers(_));
                match duty {
                    Duty::AwaitManagers(nodes) => {
                        awaited.extend(nodes.iter().map(ToString::to_string))
                    }
                    Duty::Maintain | Duty::AwaitActions(_) => {}
                    Duty::Replace(_) => {
                        self.up[&id].0.attach("tls-key", self.sent.next_row().as_bytes()).unwrap();
                    }
                    Duty::ChangeUnlockKey => {
                        self.rotate();
                        break;
                    }
                    duty => panic!("{duty:?}"),
                }
            }
            if is_done {
                return awaited;
            }
        }
        panic!("the duties do not end");
    }

    pub fn opened_by(&self, key: &impl Credential) -> Vec<u64> {
        let opened =
            self.disks.iter().filter(|(id, disk)| unlock(&disk.after_kill(), **id, key).is_some());
        opened.map(|(id, _)| *id).collect()
    }

    /// Does the duties. Then only the newest key may open a disk, and every node must have the same state.
    pub fn judge(&mut self) {
        assert_eq!(self.do_duties(), BTreeSet::new());
        let (newest, old) = self.keys.split_last().unwrap();
        assert!(self.disks.keys().eq(&self.opened_by(newest)));
        assert!(old.iter().all(|key| self.opened_by(key).is_empty()));
        let state = self.on(self.first(), |node| node.synced()).encode();
        for (id, disk) in &self.disks {
            assert!(self.on(*id, |node| node.synced()).encode().expose() == state.expose());
            self.sent.assert_in(&self.up[id].1);
            assert_eq!(self.up[id].1.all(), self.up[&self.first()].1.all());
            for path in disk.paths().iter().filter(|path| *path != Path::new(FILE)) {
                let file = disk.read_file(path).unwrap_or_default();
                let is_stolen =
                    |id: &[u8]| id != [0; 8] && (id == b"private " || self.stolen.contains(id));
                assert!(!file.windows(8).any(is_stolen), "{path:?} of node {id}");
            }
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.up.keys().for_each(|id| self.engine.stop(*id));
    }
}
