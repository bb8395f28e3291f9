//! A node's store: how every start opens it, how a new node gets one, and the way out.
#![allow(clippy::disallowed_methods, reason = "an author's program uses `std::fs`")]

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use nodeseal::secret::SecretBytes;
use nodeseal::store::{Options, VerifiedBackup};
use nodeseal::{Identity, Keyring, NodeDir, Protector, UnlockKey};
use nodeseal_openraft10::{Encoding, Export, Import, restore_with};
use openraft::storage::RaftLogStorage;
use openraft::{BasicNode, LogIdOptionExt, RaftLogReader};

use super::Types;
use crate::Result;
use crate::old::disk::Disk;
use crate::old::{LOG, Rows};

/// The name that keeps the old log's bytes.
pub const KEPT: &str = "raft.redb.plaintext";
/// What takes the old log's place. redb refuses to open it.
const MOVED: &[u8] = b"This log has moved. Only an export leads back.\n";
/// Your `Application` declares the same.
pub const ENCODING: Encoding = Encoding::Json;

/// Add a provider and an anchor here.
pub fn node_dir(dir: &Path, me: &Identity) -> NodeDir {
    let node = NodeDir::new(dir, me.clone(), |alert| eprintln!("{alert}"));
    node.log("sealed", || Options::new("raft"))
}

/// Runs at every start, whether the node has moved, has joined or was restored.
pub async fn import(dir: &Path, keyring: &Keyring) -> Result {
    if !has_moved(dir)? {
        let (sealed, options) = (dir.join("sealed"), Options::new("raft"));
        let mut old = Disk::<Types>::open(&dir.join(LOG))?; // fails while the old program runs
        let (vote, committed) = (old.read_vote().await?, old.read_committed().await?);
        let log = old.get_log_state().await?;
        let (purged, last) = (log.last_purged_log_id, log.last_log_id);
        let begun =
            Import::<Types>::begin(&sealed, keyring, options, ENCODING, vote, committed, last);
        if let Some(mut import) = begun? {
            if let Some((meta, rows)) = old.snapshot()? {
                import.snapshot(&meta, &rows[..])?;
            }
            for from in (purged.next_index()..last.next_index()).step_by(1000) {
                import.append(old.try_get_log_entries(from..from + 1000).await?)?;
            }
            import.finish()?;
        } else if last.is_none() && old.snapshot()?.is_some() {
            return Err("the old log has a snapshot that was never imported".into());
        }
        retire(dir)?;
    }
    Ok(File::open(dir)?.sync_all()?) // no power cut may bring the old log back
}

fn has_moved(dir: &Path) -> Result<bool> {
    let (log, mut start) = (dir.join(LOG), Vec::new());
    if log.try_exists()? {
        File::open(log)?.take(MOVED.len() as u64).read_to_end(&mut start)?;
    }
    Ok(start == MOVED)
}

/// Replaces the old log in one step: if it were ever missing, the old program would start empty.
fn retire(dir: &Path) -> Result {
    match fs::hard_link(dir.join(LOG), dir.join(KEPT)) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error.into()),
        _ => File::open(dir)?.sync_all()?,
    }
    fs::write(dir.join("moved.tmp"), MOVED)?;
    File::open(dir.join("moved.tmp"))?.sync_all()?;
    Ok(fs::rename(dir.join("moved.tmp"), dir.join(LOG))?)
}

/// The operator's one-time command for a node that migrates. Its store comes from the import.
pub fn create_keys(dir: &Path, me: &Identity, protector: Protector) -> nodeseal::Result<Keyring> {
    Keyring::create(dir.join("keys"), me, protector, &[])
}

/// The operator's one-time command for a node that joins.
pub async fn join(dir: &Path, me: &Identity, protector: Protector) -> Result<Keyring> {
    let _old = unused_log(dir).await?;
    let store = node_dir(dir, me).create(protector, &[])?;
    retire(dir)?;
    Ok(store.keyring().clone())
}

/// The operator's one-time command for the first node of a restored cluster.
pub async fn restore(
    dir: &Path,
    me: &Identity,
    id: u64,
    address: BasicNode,
    backup: VerifiedBackup,
    new_key: &UnlockKey,
) -> Result<Keyring> {
    let _old = unused_log(dir).await?;
    let empty = |protector| Ok((node_dir(dir, me).create(protector, &[])?, Rows::default()));
    let (store, _) = restore_with::<Types, _>(backup, Some(new_key), id, address, empty)?;
    retire(dir)?;
    Ok(store.keyring().clone())
}

/// Fails unless the old log is missing or empty. The result keeps the old program out.
async fn unused_log(dir: &Path) -> Result<Disk<Types>> {
    if has_moved(dir)? {
        return Err("this node exists already: start it, or use a new directory".into());
    }
    let mut old = Disk::<Types>::open(&dir.join(LOG))?;
    let last = old.get_log_state().await?.last_log_id;
    if old.read_vote().await?.is_some() || last.is_some() || old.snapshot()?.is_some() {
        return Err("the old log has data: move this node in, or use a new directory".into());
    }
    Ok(old)
}

/// Writes the directory `back` for the old program. Repeat it after an interruption.
pub async fn export(dir: &Path, keyring: &Keyring) -> Result {
    let export = Export::<Types, Rows>::begin(dir.join("sealed"), keyring, Options::new("raft"))?;
    let (temp, back) = (dir.join("back.tmp"), dir.join("back"));
    // Once the old program has run, another export would undo its votes.
    if !back.try_exists()? {
        if temp.try_exists()? {
            fs::remove_dir_all(&temp)?;
        }
        fs::create_dir(&temp)?;
        let mut old = Disk::<Types>::open(&temp.join(LOG))?;
        if let Some((meta, mut from)) = export.snapshot()? {
            let mut rows = SecretBytes::new();
            io::copy(&mut from, &mut rows)?;
            old.save_snapshot(&meta, rows.expose())?;
            old.purge(meta.last_log_id.ok_or("the snapshot covers nothing")?).await?;
        }
        old.insert(export.entries())?;
        old.save_committed(export.committed()?).await?;
        old.save_vote(&export.vote()?).await?;
        File::open(&temp)?.sync_all()?;
        fs::rename(temp, back)?;
    }
    Ok(File::open(dir)?.sync_all()?)
}

#[cfg(test)]
mod tests;
