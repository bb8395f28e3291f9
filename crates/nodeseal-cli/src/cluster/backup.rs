//! The `backup` and `restore` commands.

use std::fs;
use std::io::{IsTerminal, stdin};
use std::path::Path;
use std::process::ExitCode;

use nodeseal::cluster::{Backup, BackupInfo, Replica};
use nodeseal::keyring::{KeyFileInspection, SlotInfo};
use nodeseal::store::{Options, StoreBackup, StoreBackupInfo};
use nodeseal::time::Time;
use nodeseal::{Error, ErrorCause, ErrorKind, Identity, Keyring, Protector, Store};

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

const RECOVERY_KEY: &str = "the recovery key";

pub(super) fn restore(command: &args::Restore) -> Result<ExitCode> {
    if command.info {
        return describe(&command.file);
    }
    let backup = match open(&command.file)? {
        Opened::Cluster(backup) => backup,
        Opened::Store(backup) if command.verify => return verify_store(command, backup),
        Opened::Store(_) => {
            return Err(Failure::Refused(format!(
                "{} is the backup of another program's store: restore it with that program",
                command.file.display()
            )));
        }
    };
    let info = backup.info().clone();
    let unopened = unopened(&info.identity, info.time, backup.keys());
    let (state, opens_with) = match key_file(command, backup.keys()) {
        Some(file) => {
            let key = stdio::key(file)?;
            let state = backup.unlock(key.credential()?).map_err(unopened)?;
            let pending =
                |key| state.lock_record().is_some_and(|record| record.is_pending_for(key));
            let opens_with = match &key {
                Key::Unlock(key) if pending(key) => "the pending unlock key",
                Key::Unlock(_) => "the unlock key",
                _ => RECOVERY_KEY,
            };
            (state, opens_with)
        }
        None => (backup.read_unlocked().map_err(unopened)?, "no key"),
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
            "repeat the revocations and rotations since the backup before `deliver`, or those secrets \
             come back, even payloads that have leaked"
        );
        if state.lock_record().is_some_and(|record| record.is_locked()) {
            tell!("it has the backup's keys: if one has leaked since, declare the leak again");
        }
    }
    print(&info)?;
    stdio::write_out(format!("opens with   {opens_with}\n").as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

enum Opened {
    Cluster(Backup),
    Store(StoreBackup),
}

fn open(file: &Path) -> Result<Opened> {
    Ok(match Backup::open(file) {
        Err(error) if error.exact_cause() == Some(ErrorCause::OtherFormat) => {
            Opened::Store(StoreBackup::open(file)?)
        }
        opened => Opened::Cluster(opened?),
    })
}

/// Returns the file with the backup's key, which is the terminal if none is named.
fn key_file<'a>(command: &'a args::Restore, keys: &KeyFileInspection) -> Option<&'a Path> {
    let typed = (stdin().is_terminal() && keys.is_locked()).then_some(Path::new("-"));
    command.unlock_key_file.as_deref().or(typed)
}

/// Returns the function that explains why a backup does not open.
fn unopened(
    of: &Identity,
    time: Time,
    keys: &KeyFileInspection,
) -> impl FnOnce(Error) -> Failure + use<> {
    let (cluster, needs) = (of.cluster().to_owned(), needs(keys));
    move |error| match error {
        Error::ExpectedLocked => Failure::Refused(NOT_LOCKED.to_owned()),
        Error::WrongKey | Error::KeyRequired => {
            tell!("this backup of {cluster} was made at {time}, and needs {needs}");
            error.into()
        }
        other => other.into(),
    }
}

/// Authenticates all of a backup of another program's store.
fn verify_store(command: &args::Restore, backup: StoreBackup) -> Result<ExitCode> {
    let mut info = backup.info().clone();
    let unopened = unopened(&info.identity, info.time, backup.keys());
    let mut verified = match key_file(command, backup.keys()) {
        Some(file) => backup.unlock(stdio::key(file)?.credential()?),
        None => backup.read_unlocked(),
    }
    .map_err(unopened)?;
    // Any program may have written the entries, so they need not have a term.
    if let Ok(Some((term, index))) = nodeseal_raft::last_entry(&mut verified) {
        (info.term, info.index) = (Some(term), index);
    }
    print_store(&info).inspect(|_| tell!("the backup is intact"))
}

/// Prints what either kind of backup shows without a key.
fn describe(file: &Path) -> Result<ExitCode> {
    let needs = match open(file)? {
        Opened::Cluster(backup) => print(backup.info()).map(|_| needs(backup.keys()))?,
        Opened::Store(backup) => print_store(backup.info()).map(|_| needs(backup.keys()))?,
    };
    stdio::write_out(format!("needs        {needs}\n").as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn print_store(info: &StoreBackupInfo) -> Result<ExitCode> {
    let StoreBackupInfo { identity, name, store, index, term, time, .. } = info;
    let term = term.map_or_else(String::new, |term| format!("term         {term}\n"));
    let (cluster, node) = (identity.cluster(), identity.node());
    let text = format!(
        "cluster      {cluster}\nnode         {node}\nname         {name}\n{term}index        {index}\n\
         time         {time}\nstore        {store}\n"
    );
    stdio::write_out(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

/// Names the keys that open a backup. The version is the one that `status` showed when it was made.
fn needs(keys: &KeyFileInspection) -> String {
    let name = |(at, slot): (usize, &SlotInfo)| match slot {
        SlotInfo::None => "no key".to_owned(),
        SlotInfo::Unlock if at == 0 => {
            format!("the unlock key that was current at version {}", keys.kek_version)
        }
        SlotInfo::Unlock => "the key that was pending".to_owned(),
        SlotInfo::Recovery => "the recovery key of that time".to_owned(),
        SlotInfo::Passphrase(_) => "a passphrase".to_owned(),
        SlotInfo::Provider(name) => format!("the provider {name}"),
        _ => "a key that only a later version knows".to_owned(),
    };
    keys.slots.iter().enumerate().map(name).collect::<Vec<_>>().join(", or ")
}

fn print(info: &BackupInfo) -> Result<ExitCode> {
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
