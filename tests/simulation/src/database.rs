//! The application's database, with its rows sealed under the node's row keys.
//!
//! A row holds the ids of all writes to it, in order, and the padding of the last one. So each read
//! shows the row's whole history.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use node::{Id, Put, Save};
use nodeseal::Keyring;
use nodeseal::keyring::RowKeys;

use crate::cluster::is_apart;
use crate::life::End;
use crate::oracle::history;
use crate::report::count;
use crate::runtime::{lock, micros, millis, one_in, work_up_to};
use crate::settings::{Break, Durability, is_broken, settings};

const TABLE: &str = "rows";

/// The ids of the writes to each row.
pub type Contents = BTreeMap<u8, Vec<u64>>;

#[derive(Clone, Default)]
struct Version {
    rows: BTreeMap<u8, Arc<[u8]>>,
    last: Option<u64>,
}

#[derive(Default)]
pub struct Files {
    visible: Version,
    /// What a power cut leaves.
    durable: Version,
    /// Each `load` takes this much longer.
    pub load_delay: Duration,
    pub is_loading: bool,
    /// The number of snapshots that were taken.
    pub snapshots: u64,
}

/// The part of a database that outlasts a process. It is not on the simulated disk.
#[derive(Clone, Default)]
pub struct Storage(Arc<Mutex<Files>>);

/// A row as a thief would copy it.
pub struct SealedRow {
    name: u8,
    sealed: Arc<[u8]>,
}

impl Storage {
    pub fn files(&self) -> MutexGuard<'_, Files> {
        lock(&self.0)
    }

    pub fn outlast(&self, end: End) {
        let mut files = self.files();
        files.is_loading = false;
        if settings().durability == Durability::InMemory {
            (files.visible, files.durable) = Default::default();
        } else if let End::PowerCut(_) = end {
            files.visible = files.durable.clone();
        }
    }

    pub fn copy(&self) -> Self {
        let (visible, durable) = (self.visible(), self.visible());
        Self(Arc::new(Mutex::new(Files { visible, durable, ..Files::default() })))
    }

    pub fn first_row(&self) -> Option<SealedRow> {
        self.visible().rows.pop_first().map(|(name, sealed)| SealedRow { name, sealed })
    }

    fn visible(&self) -> Version {
        self.files().visible.clone()
    }

    fn commit(&self, version: Version, longest: Duration) {
        work_up_to(longest);
        let is_synced = settings().durability != Durability::SeldomSynced || one_in(50);
        let mut files = self.files();
        if is_synced {
            files.durable = version.clone();
        }
        files.visible = version;
        drop(files);
        work_up_to(micros(300));
    }
}

pub struct Database {
    id: Id,
    keys: RowKeys,
    storage: Storage,
}

impl Database {
    pub fn open(id: Id, keyring: &Keyring, storage: Storage) -> Arc<Self> {
        Arc::new(Self { id, keys: keyring.row_keys(None), storage })
    }

    /// Returns the ids in a row. As the manual says, it repeats a read that a leak has overtaken.
    pub fn read(&self, row: u8) -> Vec<u64> {
        let read = || self.ids_in(&self.storage.visible(), row);
        let ids = read().or_else(|_| read());
        ids.unwrap_or_else(|error| fail!(RowsOpen, "m{} cannot open row {row}: {error}", self.id))
    }

    pub fn contents(&self) -> Contents {
        self.storage.visible().rows.into_keys().map(|row| (row, self.read(row))).collect()
    }

    pub fn opens(&self, row: &SealedRow) -> bool {
        self.keys.open(TABLE, [row.name], &row.sealed).is_ok()
    }

    fn ids_in(&self, version: &Version, row: u8) -> io::Result<Vec<u64>> {
        let Some(sealed) = version.rows.get(&row) else { return Ok(Vec::new()) };
        Ok(decode(self.keys.open(TABLE, [row], sealed)?.expose()))
    }

    fn check_order(&self, last: u64) {
        let before = self.storage.visible().last;
        ensure!(
            before <= Some(last),
            SameOrder,
            "m{} goes back from {before:?} to {last}",
            self.id
        );
    }
}

impl node::Database for Database {
    fn applied(&self) -> Option<u64> {
        self.storage.visible().last.filter(|_| !is_broken(Break::DatabaseForgetsLast))
    }

    fn apply(&self, puts: Vec<(u64, Put)>, last: u64) -> io::Result<Vec<usize>> {
        self.check_order(last);
        let (mut version, mut places) = (self.storage.visible(), Vec::new());
        for (index, put) in puts {
            let mut ids = self.ids_in(&version, put.row)?;
            if !is_apart(self.id) {
                history::applied(self.id, put.id, index, ids.len());
            }
            places.push(ids.len());
            ids.push(put.id);
            let sealed = self.keys.seal(TABLE, [put.row], &encode(&ids, &put.padding))?;
            version.rows.insert(put.row, sealed.into());
        }
        version.last = Some(last);
        self.storage.commit(version, millis(2));
        Ok(places)
    }

    fn snapshot(&self) -> Save {
        count("snapshots saved");
        self.storage.files().snapshots += 1;
        let (version, keys) = (self.storage.visible(), self.keys.clone());
        trace!("m{} takes a snapshot up to {:?}", self.id, version.last);
        Box::new(move |to| {
            keys.save_rows(to, |put| {
                version.rows.iter().try_for_each(|(name, sealed)| {
                    work_up_to(settings().row_time);
                    put(TABLE, &[*name], sealed)
                })
            })
        })
    }

    fn load(&self, from: &mut dyn Read, last: u64) -> io::Result<()> {
        trace!("m{} loads a snapshot up to {last}", self.id);
        count("snapshots loaded");
        let delay = self.storage.files().load_delay;
        self.storage.files().is_loading = true;
        std::thread::sleep(delay);
        let mut version = Version { rows: BTreeMap::new(), last: Some(last) };
        let loaded = self.keys.load_rows(from, |_, name, sealed| {
            work_up_to(settings().row_time);
            version.rows.insert(name[0], sealed.into());
            io::Result::Ok(())
        });
        self.storage.files().is_loading = false;
        loaded?;
        self.check_order(last);
        self.storage.commit(version, millis(20));
        Ok(())
    }
}

/// Returns the number of ids, the ids and the padding.
fn encode(ids: &[u64], padding: &str) -> Vec<u8> {
    let mut row = Vec::from((ids.len() as u64).to_le_bytes());
    ids.iter().for_each(|id| row.extend_from_slice(&id.to_le_bytes()));
    row.extend_from_slice(padding.as_bytes());
    row
}

fn decode(row: &[u8]) -> Vec<u64> {
    let mut words = row.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word));
    let count = words.next().expect("a row begins with a count");
    words.take(count as usize).collect()
}
