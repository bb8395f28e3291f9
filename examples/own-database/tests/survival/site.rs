//! A database in a temporary directory, and the steps that the tests share.

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use crate::released::{CLUSTER, Database, Keys, Redb, Result, Snapshot, Sqlite, Transaction};
use nodeseal::data_keys::{DataKeysError, DekState, KeyChange};
use nodeseal::{DataKeys, DekId, Error, UnlockKey};
use tempfile::TempDir;

use crate::oracle::Oracle;

/// Makes a test on each database from each of these generic functions.
macro_rules! on_both {
    ($($test:ident),+ $(,)?) => {$(
        mod $test {
            #[test]
            fn redb() {
                super::$test::<$crate::released::Redb>();
            }

            #[test]
            fn sqlite() {
                super::$test::<$crate::released::Sqlite>();
            }
        }
    )+};
}
pub(crate) use on_both;

pub(crate) trait Engine: Database + Send + Sized {
    fn open(path: &Path) -> Self;

    /// Returns a connection for another node.
    fn connect(&self, path: &Path) -> Self {
        Self::open(path)
    }
}

impl Engine for Sqlite {
    fn open(path: &Path) -> Self {
        Self::open(path).unwrap()
    }
}

impl Engine for Redb {
    fn open(path: &Path) -> Self {
        Self::open(path).unwrap()
    }

    fn connect(&self, _: &Path) -> Self {
        self.clone()
    }
}

/// The file and the unlock key, which outlive connections and processes.
pub(crate) struct Site {
    directory: TempDir,
    pub(crate) unlock_key: UnlockKey,
}

impl Site {
    pub(crate) fn empty() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), unlock_key: UnlockKey::generate().unwrap() }
    }

    /// Returns a site with durable rows, `id(0)` and following.
    pub(crate) fn with_rows<D: Engine>(rows: usize) -> (Self, D, Oracle) {
        let (site, mut oracle) = (Self::empty(), Oracle::default());
        let db = D::open(&site.path());
        let mut keys = site.node(&db);
        db.write(|tx| {
            (0..rows).map(id).try_for_each(|id| {
                let value = format!("first of {id}");
                oracle.acknowledged(&id, Some(&value));
                keys.put(tx, &id, value.as_bytes())
            })
        })
        .unwrap();
        (site, db, oracle)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.directory.path().join("db")
    }

    pub(crate) fn node(&self, db: &impl Database) -> Keys {
        node(db, &self.unlock_key)
    }

    /// Returns a handle of the stored keys that never reloads.
    pub(crate) fn handle(&self, db: &impl Database) -> DataKeys {
        DataKeys::unlock(&stored(db), CLUSTER, &self.unlock_key).unwrap()
    }

    /// Returns the DEKs that the stored keys hold, in any state.
    pub(crate) fn deks(&self, db: &impl Database) -> Vec<DekId> {
        self.handle(db).status().deks.iter().map(|dek| dek.id).collect()
    }
}

pub(crate) fn id(number: usize) -> String {
    format!("row{number:04}")
}

pub(crate) fn node(db: &impl Database, unlock_key: &UnlockKey) -> Keys {
    Keys::start(db, UnlockKey::from_text(&unlock_key.to_text()).unwrap()).unwrap()
}

pub(crate) fn stored(db: &impl Database) -> Vec<u8> {
    db.read(|tx| tx.keys()).unwrap()
}

/// Rotates, and returns all DEKs but the new one.
pub(crate) fn rotate(db: &impl Database, keys: &mut Keys) -> Vec<DekId> {
    db.write(|tx| keys.change(tx, KeyChange::Rotate)).unwrap();
    let keys = keys.reload(&stored(db)).unwrap();
    [keys.deks(DekState::Retired), keys.deks(DekState::Disabled)].concat()
}

/// Rotates, re-seals and destroys.
pub(crate) fn renew(db: &impl Database, keys: &mut Keys) {
    let old = rotate(db, keys);
    keys.reseal(db).unwrap();
    keys.destroy(db, &old).unwrap();
}

pub(crate) fn refusal<T, E: Into<Box<dyn std::error::Error + Send + Sync>>>(
    result: std::result::Result<T, E>,
) -> DataKeysError {
    match *result.err().unwrap().into().downcast().unwrap() {
        Error::DataKeys(refusal) => refusal,
        other => panic!("{other}"),
    }
}

/// A database that lets a test act before each transaction.
pub(crate) struct Interleaved<'a, D, F>(&'a D, RefCell<F>);

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Next {
    Read,
    Write,
}

pub(crate) fn interleaved<D, F: FnMut(Next)>(db: &D, before: F) -> Interleaved<'_, D, F> {
    Interleaved(db, RefCell::new(before))
}

impl<D: Database, F: FnMut(Next)> Database for Interleaved<'_, D, F> {
    fn read<T>(&self, body: impl FnOnce(&dyn Snapshot) -> Result<T>) -> Result<T> {
        self.1.borrow_mut()(Next::Read);
        self.0.read(body)
    }

    fn write<T>(&self, body: impl FnOnce(&mut dyn Transaction) -> Result<T>) -> Result<T> {
        self.1.borrow_mut()(Next::Write);
        self.0.write(body)
    }
}
