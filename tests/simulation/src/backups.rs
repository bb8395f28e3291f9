//! Backups: taken amid the faults, and restored at the end.

use std::mem;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use node::Id;
use nodeseal::UnlockKey;
use nodeseal::fs::{Fs, SimFs};
use nodeseal::store::{StoreBackup, VerifiedBackup};

use crate::cluster::{self, FIRST_RESTORED, Running};
use crate::database::{Contents, Database};
use crate::life;
use crate::operator::safe::{self, Key, SAFE};
use crate::oracle::history::{self, Lengths, ids_of};
use crate::oracle::stops;
use crate::report::count;
use crate::runtime::{Global, now};
use crate::story::{PATIENCE, contents_of};

/// Each restore starts a cluster, so a run checks only so many.
const RESTORES: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Kind {
    /// `Manager::backup`, which has all that was acknowledged.
    WithMajority,
    /// `Manager::backup_alone`, which has all that the node has applied, and the rest of its log.
    Alone,
}

struct Backup {
    kind: Kind,
    bytes: Vec<u8>,
    /// One of these opens it.
    keys: Vec<Arc<UnlockKey>>,
    /// None of these does.
    retired: Vec<Key>,
    /// What it must hold.
    least: Lengths,
}

static BACKUPS: Global<Vec<Backup>> = Global::new();

/// Returns `true` if the node has written a backup.
pub async fn take(node: Running, kind: Kind) -> bool {
    let path = PathBuf::from(format!("backup-{}", now().as_nanos()));
    let mut keys = SAFE.lock().kept.clone();
    let (least, retired, call) = match kind {
        Kind::WithMajority => {
            (history::known(), SAFE.lock().retired.clone(), node.manager.backup(path.clone()))
        }
        // The node may have missed any change of keys.
        Kind::Alone => {
            let database = node.database.clone();
            let Some(rows) = node.process.block(move || database.contents()).await else {
                return false;
            };
            let applied = rows.into_iter().map(|(row, ids)| (row, ids.len())).collect();
            (applied, Vec::new(), node.manager.backup_alone(path.clone()))
        }
    };
    let Some(result) = node.process.run(PATIENCE, call).await else { return false };
    if let Err(error) = result {
        stops::complaint(&node.disk, "backup", &error);
        return false;
    }
    let bytes = node.disk.durable_image().read_file(&path);
    let Some(bytes) = bytes else { fail!(Backups, "the backup of m{} is not durable", node.id) };
    drop(node.disk.fs.remove(&path));
    keys.extend(SAFE.lock().kept.clone());
    BACKUPS.lock().push(Backup { kind, bytes, keys, retired, least });
    true
}

/// Restores backups, and compares each with the cluster's final state.
pub async fn check(end: &Contents) {
    let backups = mem::take(&mut *BACKUPS.lock());
    for (id, backup) in (FIRST_RESTORED..).zip(backups).take(RESTORES) {
        restore(id, backup.unlock()).await;
        backup.compare(&contents_of(&cluster::started(id).await).await, end);
        count(if backup.kind == Kind::Alone { "restores of a node alone" } else { "restores" });
    }
}

/// Restores the latest backup on a new machine, and starts it. The story does not check that backup again.
pub async fn restore_latest(id: Id) {
    let backup = BACKUPS.lock().pop().expect("the script has taken a backup");
    restore(id, backup.unlock()).await;
}

async fn restore(id: Id, backup: VerifiedBackup) {
    let key = safe::new_key();
    cluster::add(id);
    let (dir, storage) = (life::describe(id), cluster::storage(id));
    let restore = move || {
        let database = |keyring: &_| Database::open(id, keyring, storage.clone()) as _;
        let node = (cluster::raft_id(id), &*cluster::address(id));
        if let Err(error) = node::restore(backup, &key, node, &dir, &database) {
            fail!(Backups, "the restore fails: {error}");
        }
    };
    life::install(id, restore).await;
}

impl Backup {
    fn unlock(&self) -> VerifiedBackup {
        let (fs, path) = (SimFs::new(), Path::new("backup"));
        fs.write_file(path, &self.bytes).expect("a new disk has no faults");
        let open =
            || StoreBackup::open_in(&fs, path).unwrap_or_else(|error| fail!(Backups, "{error}"));
        for key in &self.retired {
            ensure!(open().unlock(key.credential()).is_err(), Backups, "a retired {key} opens one");
        }
        let opened = self.keys.iter().find_map(|key| open().unlock(&**key).ok());
        opened.unwrap_or_else(|| fail!(Backups, "no key of its time opens a backup"))
    }

    fn compare(&self, restored: &Contents, end: &Contents) {
        for (&row, &least) in &self.least {
            let (ids, all) = (ids_of(restored, row), ids_of(end, row));
            ensure!(
                ids.len() >= least && all.starts_with(&ids[..least]),
                Backups,
                "row {row} lacks writes"
            );
        }
        for (&row, ids) in restored {
            // A restore applies the whole log, whose end may never have been committed.
            let all = ids_of(end, row);
            let shared = ids.iter().zip(all).take_while(|(ours, theirs)| ours == theirs).count();
            let were_open = ids[shared..].iter().all(|id| history::was_left_open(*id));
            ensure!(were_open, Backups, "row {row} has writes that the cluster lacks");
            ensure!(history::are_distinct(ids), Backups, "row {row} has a write twice");
        }
    }
}
