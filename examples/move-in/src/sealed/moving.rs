//! Moving a stopped node in, and out again.
#![allow(clippy::disallowed_methods, reason = "an author's program uses `std::fs`")]

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use nodeseal::secret::SecretBytes;
use nodeseal::store::Options;
use nodeseal::{Keyring, Store};
use nodeseal_openraft10::{Encoding, Export, Import};
use openraft::storage::RaftLogStorage;
use openraft::{LogIdOptionExt, RaftLogReader};

use super::Types;
use crate::Result;
use crate::old::disk::Disk;
use crate::old::{LOG, Rows};

/// The name that keeps the old log's bytes.
pub const KEPT: &str = "raft.redb.plaintext";
/// What takes the old log's place. redb refuses to open it.
const MOVED: &[u8] = b"This log has moved. Only an export leads back.\n";

/// Opens the sealed store at every start, and imports the old log at the first.
pub async fn open(dir: &Path, keyring: &Keyring) -> Result<Store> {
    let (sealed, options) = (dir.join("sealed"), || Options::new("raft"));
    if !has_moved(dir)? {
        let mut old = Disk::<Types>::open(&dir.join(LOG))?; // fails while the old program runs
        let (vote, committed) = (old.read_vote().await?, old.read_committed().await?);
        let (log, json) = (old.get_log_state().await?, Encoding::Json);
        let (purged, last) = (log.last_purged_log_id, log.last_log_id);
        let begun =
            Import::<Types>::begin(&sealed, keyring, options(), json, vote, committed, last);
        if let Some(mut import) = begun? {
            if let Some((meta, rows)) = old.snapshot()? {
                import.snapshot(&meta, &rows[..])?;
            }
            for from in (purged.next_index()..last.next_index()).step_by(1000) {
                import.append(old.try_get_log_entries(from..from + 1000).await?)?;
            }
            import.finish()?;
        }
        retire(dir)?;
    }
    File::open(dir)?.sync_all()?; // no power cut may bring the old log back
    Ok(Store::open(sealed, keyring, options())?)
}

fn has_moved(dir: &Path) -> Result<bool> {
    let mut start = [0; MOVED.len()];
    File::open(dir.join(LOG))?.read_exact(&mut start)?;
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
        old.save_vote(&export.vote()?).await?;
        old.save_committed(export.committed()?).await?;
        File::open(&temp)?.sync_all()?;
        fs::rename(temp, back)?;
    }
    Ok(File::open(dir)?.sync_all()?)
}
