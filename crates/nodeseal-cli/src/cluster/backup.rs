//! The `backup` and `restore` commands.

use std::fs;
use std::io::{self, IsTerminal, stdin};
use std::path::Path;
use std::process::ExitCode;

use nodeseal::cluster::{Backup, BackupInfo, Replica};
use nodeseal::store::Options;
use nodeseal::{Error, ErrorKind, Identity, Keyring, Protector, Store};

use super::args;
use super::files::{Files, LOG};
use super::view::View;
use super::{init, salvage};
use crate::fail::{CORRUPTED, Failure, Result};
use crate::key::Key;
use crate::stdio;

const NOT_LOCKED: &str =
    "the backup is not locked, so anyone could have created it: to accept it, omit the unlock key";

/// Writes a backup. Other commands may change the store in the meantime.
pub(super) fn write(command: &args::Backup) -> Result<ExitCode> {
    // No other backup may come between the checks and the write. Writers lock the data directory, and do not wait.
    let _turn = command.data.wait.turn(&Files::of(&command.data.data_dir).log);
    // The backup replaces an existing file, so check what would be lost.
    let refused = |why| {
        Err(Failure::Refused(format!(
            "{} already exists and {why}: choose another path",
            command.file.display()
        )))
    };
    let earlier = match fs::symlink_metadata(&command.file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(Failure::Io(command.file.clone(), error)),
        Ok(_) if command.salvage => return refused("may hold more than can be salvaged"),
        Ok(found) if !found.is_file() => return refused("is not a regular file"),
        Ok(found) if found.len() == 0 => None,
        Ok(_) => match Backup::open(&command.file) {
            Ok(backup) => Some(backup.info().clone()),
            Err(error) if error.kind() == ErrorKind::Io => return Err(error.into()),
            Err(_) => return refused("is not a backup"),
        },
    };
    let ((cluster, lock_record, identity), whole) = if command.salvage {
        salvage::read(&command.data)?
    } else {
        let view = View::of(&command.data)?;
        if view.awaits_new_key && earlier.is_some() {
            return refused("the new backup would need an unlock key that is not confirmed");
        }
        ((view.cluster, view.lock_record, view.identity), true)
    };
    // After a lost volume and a new `init`, the nightly backup would replace the only copy with an empty store.
    if let Some(earlier) = earlier {
        if earlier.identity.cluster() != identity.cluster() {
            return refused("is the backup of another cluster");
        }
        // A restored store may lack changes that the backup has, however far its own index has come.
        if earlier.incarnation.number() != cluster.incarnation().number() {
            return refused(
                "is from before or after a restore, and may hold what this store lacks",
            );
        }
        if earlier.index > cluster.applied() {
            return refused("has later changes than this store");
        }
    }
    let protector = Protector::lock_record(&lock_record);
    if !lock_record.is_locked() {
        tell!(
            "the backup is NOT locked, so anyone who can read it has every secret: `lock` the \
             store to get locked backups"
        );
    }
    let written = print(&Backup::write(&command.file, &cluster, &identity, protector)?)?;
    Ok(if whole { written } else { ExitCode::from(CORRUPTED) })
}

const RECOVERY_KEY: &str = "the recovery key";

pub(super) fn restore(command: &args::Restore) -> Result<ExitCode> {
    let backup = Backup::open(&command.file)?;
    let info = backup.info().clone();
    let typed = || (stdin().is_terminal() && backup.keys().is_locked()).then_some(Path::new("-"));
    let (state, opens_with) = match command.unlock_key_file.as_deref().or_else(typed) {
        Some(file) => {
            let key = stdio::key(file)?;
            let state = backup.unlock(key.credential()).map_err(|error| match error {
                Error::ExpectedLocked => Failure::Refused(NOT_LOCKED.to_owned()),
                other => other.into(),
            })?;
            let pending =
                |key| state.lock_record().is_some_and(|record| record.is_pending_for(key));
            let opens_with = match &key {
                Key::Unlock(key) if pending(key) => "the pending unlock key",
                Key::Unlock(_) => "the unlock key",
                Key::Recovery(_) => RECOVERY_KEY,
            };
            (state, opens_with)
        }
        None => (backup.read_unlocked()?, "no key"),
    };
    if let Some(dir) = &command.data_dir {
        let old = &info.identity;
        let cluster = command.cluster.as_deref().unwrap_or(old.cluster());
        let me = Identity::new(cluster, command.node.as_deref().unwrap_or(old.node()))?;
        init::make(dir, |files| {
            let protector = state.lock_record().map(|record| Protector::lock_record(record));
            let protector = protector.unwrap_or_else(Protector::none);
            let keyring = Keyring::create(&files.keys, &me, protector, &[])?;
            let store = Store::create(&files.log, &keyring, Options::new(LOG))?;
            let replica = Replica::restore(store, &files.audit, &state)?;
            if opens_with == RECOVERY_KEY {
                super::recovery_use::record(&**replica.audit());
            }
            Ok(replica.close()?)
        })?;
        tell!("restored to {}: pass it as --data-dir", dir.display());
        tell!(
            "repeat the revocations since the backup before `deliver`, or those secrets come back"
        );
    }
    print(&info)?;
    stdio::write_out(format!("opens with   {opens_with}\n").as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

fn print(info: &BackupInfo) -> Result<ExitCode> {
    let BackupInfo { identity, incarnation, index, time, .. } = info;
    let (cluster, node) = (identity.cluster(), identity.node());
    let text = format!(
        "cluster      {cluster}\nnode         {node}\nincarnation  {}\nindex        {index}\ntime         {time}\n",
        incarnation.number(),
    );
    stdio::write_out(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}
