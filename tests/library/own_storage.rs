//! A keyring beside a database that defers its syncs. The oracle is the database's record of what was durable.

mod start;
mod sweeps;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use nodeseal::fs::{Loss, SimFs};
use nodeseal::key::RotateDek;
use nodeseal::keyring::Location;
use nodeseal::seal::{Cells, SealedCell};
use nodeseal::secret::SecretKey;
use nodeseal::{Error, Identity, Keyring, Misuse, Protector, Reason, Sweep, UnlockKey};

const ROWS: u8 = 20;

/// The sealed bytes and the plaintext of each row.
type Rows = BTreeMap<u8, (Vec<u8>, Vec<u8>)>;

#[derive(Default)]
struct Database {
    visible: Rows,
    durable: Rows,
    /// The guards of the writes since the last sync.
    guards: Vec<SealedCell>,
}

struct Node {
    disk: SimFs,
    keyring: Keyring,
    cells: Cells,
    database: Mutex<Database>,
}

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn key(n: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(n)))
}

fn at(disk: &SimFs, dir: &str) -> Location {
    Location::on(Arc::new(disk.clone()), dir)
}

fn unlock(disk: &SimFs, n: u8) -> nodeseal::Result<Keyring> {
    Keyring::unlock(at(disk, "/keys"), &me(), &key(n))
}

impl Node {
    /// Returns a node whose rows are durable.
    fn new() -> Self {
        let (disk, protector) = (SimFs::new(), Protector::unlock_key(&key(1)));
        let keyring = Keyring::create(at(&disk, "/keys"), &me(), protector, &[]).unwrap();
        let cells = keyring.keyspace("db").unwrap().cells();
        let node = Self { disk, keyring, cells, database: Mutex::default() };
        node.overwrite(b"first");
        node.sync();
        node
    }

    /// Returns a node whose rows are durable under a retiring DEK.
    fn rotated() -> Self {
        let node = Self::new();
        assert_eq!(node.keyring.rotate_dek(Reason::Requested).unwrap(), RotateDek::Rotated);
        node
    }

    fn put(&self, row: u8, value: &[u8]) {
        let cell = self.cells.seal("rows", &[row], value).unwrap();
        let mut database = self.database.lock().unwrap();
        database.visible.insert(row, (cell.bytes().to_vec(), value.to_vec()));
        database.guards.push(cell);
    }

    fn overwrite(&self, value: &[u8]) {
        (0..ROWS).for_each(|row| self.put(row, value));
    }

    fn reseal(&self) {
        let Database { visible, guards, .. } = &mut *self.database.lock().unwrap();
        for (row, (sealed, _)) in visible {
            if let Some(cell) = self.cells.reseal("rows", &[*row], sealed).unwrap() {
                *sealed = cell.bytes().to_vec();
                guards.push(cell);
            }
        }
    }

    fn sync(&self) {
        let mut database = self.database.lock().unwrap();
        database.durable = database.visible.clone();
        database.guards.drain(..).for_each(SealedCell::durable);
    }

    fn show(&self, sweep: &mut Sweep) {
        let database = self.database.lock().unwrap();
        database.visible.values().for_each(|(sealed, _)| sweep.see(sealed).unwrap());
        sweep.shown("db");
    }

    fn scan(&self) -> Sweep {
        let mut sweep = self.keyring.sweep().unwrap();
        self.show(&mut sweep);
        sweep
    }

    fn deks(&self) -> usize {
        self.keyring.status().deks.len()
    }

    /// Returns the number of rows that would not open after a power cut now.
    fn lost(&self) -> usize {
        let database = self.database.lock().unwrap();
        let keyring = unlock(&self.disk.after_power_cut(Loss::Dropped, 0), 1).unwrap();
        let cells = keyring.keyspace("db").unwrap().cells();
        let opens = |row: u8, (sealed, value): &(Vec<u8>, Vec<u8>)| {
            cells.open("rows", &[row], sealed).is_ok_and(|opened| opened.expose() == value)
        };
        database.durable.iter().filter(|(row, stored)| !opens(**row, stored)).count()
    }
}
