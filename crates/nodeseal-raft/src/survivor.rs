//! The backup of one node's whole log, for when the majority is lost.

use std::io::Read;
use std::path::Path;

use nodeseal::seal::LogId;
use nodeseal::store::{StoreBackupInfo, VerifiedBackup};
use nodeseal::{Error, Store};

use crate::{snapshot, stream};

/// The bytes of a snapshot's metadata that hold its term: the version, a flag and a varint.
const TERM_WITHIN: u64 = 12;

/// Writes a backup of a stopped node's whole log, without attachments. The store may be read-only.
///
/// It is for a cluster that has lost its majority for good. The result has the term and the index of the last entry:
/// among several survivors, take the highest term, and then the highest index. A running node has
/// [`Manager::backup_alone`](crate::manager::Manager::backup_alone).
///
/// [`restore_with`](crate::machine::restore_with) restores an application, and [`state_in`](crate::machine::state_in)
/// gives the state of a [`Machine`](crate::machine::Machine). Both apply every entry, whether or not it was committed.
/// Give them a new unlock key, because this node may have missed a leak.
///
/// # Errors
///
/// Fails like [`Store::backup`], and with [`Error::BackupRefused`] if no restore would accept the backup: the store has
/// an accepted loss, or has purged entries that its own snapshot does not cover. If the unlock key's slot is exposed,
/// give the backup a key of its own with [`Store::backup_with`]. That file restores in the same way, but also has the
/// attachments.
///
/// # Examples
///
/// ```
/// # fn rescue(dir: &nodeseal::NodeDir, keyring: &nodeseal::Keyring) -> nodeseal::Result<()> {
/// let info = nodeseal_raft::backup_alone(&dir.open(keyring)?, "m1.rescue")?;
/// println!("term {:?}, index {}", info.term, info.index);
/// # Ok(()) }
/// ```
pub fn backup_alone(store: &Store, path: impl AsRef<Path>) -> Result<StoreBackupInfo, Error> {
    with_term(store, || store.back_up_member(path.as_ref(), false))
}

/// Repeats `back_up` until its last entry is still in `store`, where its term is read.
pub(crate) fn with_term(
    store: &Store,
    back_up: impl Fn() -> Result<(StoreBackupInfo, LogId), Error>,
) -> Result<StoreBackupInfo, Error> {
    for _ in 0..3 {
        let (mut info, end) = back_up()?;
        info.index = end.index;
        if end == LogId::START {
            return Ok(info);
        } else if store.snapshot_at() == Some(end) {
            let meta = snapshot::current(store)?.filter(|_| store.snapshot_at() == Some(end));
            info.term = meta.map(|(meta, _)| term(end, &meta, 2)).transpose()?;
        } else if end.index > store.state().purged.index || end.index == 0 {
            let entry = store.entry(end.index)?.filter(|(id, _)| *id == end);
            info.term = entry.map(|(_, entry)| term(end, entry.expose(), 1)).transpose()?;
        }
        if info.term.is_some() {
            return Ok(info);
        }
    }
    Err(stream("the log keeps changing, so the cluster has a leader: make a regular backup"))
}

/// Returns the term and the index of a backup's last entry. It is public for the CLI.
#[doc(hidden)]
pub fn last_entry(backup: &mut VerifiedBackup) -> Result<Option<(u64, u64)>, Error> {
    let mut found = None;
    if let Some((at, header, mut from)) = backup.snapshot()? {
        let (mut state, mut meta) = ((&mut from).take(snapshot::state_len(&header)?), Vec::new());
        let mut block = nodeseal::secret::SecretBytes::new();
        block.resize(64 << 10);
        // `io::copy` would leave the state in a buffer of its own.
        while state.read(block.expose_mut()).map_err(Error::Stream)? > 0 {}
        from.take(TERM_WITHIN).read_to_end(&mut meta).map_err(Error::Stream)?;
        found = Some((term(at, &meta, 2)?, at.index));
    }
    let after = found.map(|(_, index)| index);
    backup.entries(after, |id, entry| {
        term(id, entry, 1).map(|term| found = Some((term, id.index)))
    })?;
    Ok(found)
}

/// Returns the term that begins at the byte `at` of a record. It needs none of the program's types.
fn term(id: LogId, record: &[u8], at: usize) -> Result<u64, Error> {
    // A store without this crate's records has the term itself there. Ours has a hash.
    if let Ok(term) = u32::try_from(id.era.get()) {
        return Ok(term.into());
    }
    let term = postcard::take_from_bytes(record.get(at..).unwrap_or_default());
    Ok(term.map_err(stream)?.0)
}
