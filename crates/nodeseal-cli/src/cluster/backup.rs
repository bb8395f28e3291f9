//! The `backup` command.

use std::fs;
use std::process::ExitCode;

use nodeseal::ErrorKind;
use nodeseal::cluster::{Backup, BackupInfo};

use super::files::Files;
use super::view::View;
use super::{args, salvage};
use crate::fail::{CORRUPTED, Failure, Result};
use crate::key::Key;
use crate::stdio;

/// Writes a backup. Other commands may change the store in the meantime.
pub(super) fn write(command: &args::Backup) -> Result<ExitCode> {
    // No other backup may come between the checks and the write. Writers lock the data directory, and do not wait.
    let _turn = command.data.wait.turn(&Files::of(&command.data.data_dir).log);
    // A doubtful backup takes the place of no other.
    let keep_earlier = |why| match fs::symlink_metadata(&command.file) {
        Ok(found) if found.len() > 0 => Err(Failure::Refused(format!(
            "{} already exists and {why}: choose another path",
            command.file.display()
        ))),
        _ => Ok(()),
    };
    let mut key = None;
    let ((cluster, lock_record, identity, keys), whole) = if command.salvage {
        keep_earlier("may hold more than can be salvaged")?;
        salvage::read(&command.data, command.accept_older_key_file)?
    } else {
        key = command.data.unlock_key()?;
        let view = View::with_key(&command.data, key.as_ref())?.0;
        if view.awaits_new_key {
            keep_earlier("the new backup would need an unlock key that is not confirmed")?;
        }
        ((view.cluster, view.lock_record, view.identity, view.keys), true)
    };
    let is_damaged = |previous| is_damaged(previous, key.as_ref());
    let earlier = Backup::open(&command.file).map(|backup| backup.info().clone());
    let info = Backup::replace_from(
        Some(&Files::of(&command.data.data_dir).keys),
        &command.file,
        &cluster,
        &identity,
        &lock_record,
        &keys,
        &is_damaged,
    )?;
    if let Some(earlier) = earlier.ok().filter(|earlier| earlier.kept == info.kept) {
        tell!("replaced the backup of {} for good", earlier.time);
    }
    if !lock_record.is_locked() {
        tell!(
            "the backup is NOT locked, so anyone who can read it has every secret: `lock` the \
             store to get locked backups"
        );
    }
    let opens = |file| match Backup::open(file) {
        Ok(backup) if !backup.keys().is_locked() => "is NOT locked",
        _ => "may open with the keys of its time",
    };
    for file in &info.kept {
        tell!(
            "{} is an earlier backup that was damaged, or may hold what this one lacks; it {}, and \
             stays until you remove it",
            file.display(),
            opens(file)
        );
    }
    for file in &info.temporary {
        tell!(
            "{} is from a backup that did not finish, and {}: remove it unless that backup still runs",
            file.display(),
            opens(file)
        );
    }
    let written = print(&info)?;
    Ok(if whole { written } else { ExitCode::from(CORRUPTED) })
}

/// Returns `true` if `key` opens the backup, and shows that it was altered.
fn is_damaged(backup: Backup, key: Option<&Key>) -> bool {
    let read = match key.and_then(|key| key.credential().ok()) {
        Some(key) if backup.keys().is_locked() => backup.unlock(key),
        _ => backup.read_unlocked(),
    };
    read.is_err_and(|error| error.kind() == ErrorKind::Corrupted)
}

pub(super) fn print(info: &BackupInfo) -> Result<ExitCode> {
    let BackupInfo { identity, incarnation, index, time, store, exposed, .. } = info;
    if *exposed {
        tell!(
            "a key that may be exposed opens this backup: replace it as `status` advises, then back up again"
        );
    }
    let (cluster, node) = (identity.cluster(), identity.node());
    let store = store.map(|store| format!("store        {store}\n")).unwrap_or_default();
    let text = format!(
        "cluster      {cluster}\nnode         {node}\nincarnation  {}\nindex        {index}\ntime         {time}\n{store}",
        incarnation.number(),
    );
    stdio::write_out(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}
