//! The `restore` command.

use std::io::{IsTerminal, stdin};
use std::path::Path;
use std::process::ExitCode;

use nodeseal::cluster::{Backup, Cluster, Replica};
use nodeseal::keyring::{KeyFileInspection, SlotInfo};
use nodeseal::store::{Options, StoreBackup, StoreBackupInfo};
use nodeseal::time::Time;
use nodeseal::{Error, ErrorCause, Identity, Keyring, Protector, Store};

use super::backup::print;
use super::files::LOG;
use super::{args, init, keys};
use crate::fail::{Failure, Result};
use crate::key::Key;
use crate::new_key::Target;
use crate::stdio;

const NOT_LOCKED: &str =
    "the backup is not locked, so anyone could have created it: to accept it, omit the unlock key";

const RECOVERY_KEY: &str = "the recovery key";

pub(super) fn run(command: &args::Restore) -> Result<ExitCode> {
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
    let target = Target::of(command.to.as_deref(), command.to_command.as_deref());
    if command.data_dir.is_some()
        && backup.keys().is_locked()
        && target.is_none()
        && !command.keep_keys
    {
        let why = "say where the restored store's new unlock key goes, with --to FILE or --to-command COMMAND; \
                   if no key of the backup has leaked or was lost since, you may pass --keep-keys instead";
        return Err(Failure::Usage(why.to_owned()));
    }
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
        create(dir, &me, state, target, opens_with == RECOVERY_KEY)?;
    }
    // Standard output then holds the key alone.
    if matches!(target, Some(Target::Output)) {
        return Ok(ExitCode::SUCCESS);
    }
    print(&info)?;
    stdio::write_out(format!("opens with   {opens_with}\n").as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

/// Makes a store from the `state` of a backup, under a new unlock key if there is a `target` for one.
fn create(
    dir: &Path,
    me: &Identity,
    state: Cluster,
    target: Option<Target<'_>>,
    by_recovery_key: bool,
) -> Result<()> {
    let mut due = Vec::new();
    init::restore(dir, target, |files, new_key| {
        let state = match new_key {
            Some(key) => state.under_new_key(key)?,
            None => state,
        };
        let protector = state.lock_record().map(|record| Protector::lock_record(record));
        let keyring =
            Keyring::create(&files.keys, me, protector.unwrap_or_else(Protector::none), &[])?;
        let store = Store::create(&files.log, &keyring, Options::new(LOG))?;
        let replica = Replica::restore(store, &files.audit, &state)?;
        if by_recovery_key {
            super::recovery_use::record(&**replica.audit());
        }
        if new_key.is_some() {
            // The backup's keys open its payload key, so no new secret may be sealed under that.
            due.extend(replica.maintain()?.iter().map(ToString::to_string));
            due.extend(replica.duties(replica.store()).iter().map(keys::advice::duty));
        }
        Ok(replica.close()?)
    })?;
    tell!("restored to {}: pass it as --data-dir", dir.display());
    if let Some(target) = target {
        let place = target.file().map(|file| format!(" in {}", file.display())).unwrap_or_default();
        tell!(
            "only the new unlock key{place} opens the store, which has no recovery key: pass that key from now \
             on, and keep the old one for earlier backups"
        );
    }
    due.iter().for_each(|line| tell!("{line}"));
    tell!(
        "repeat the revocations and rotations since the backup before `deliver`, or those secrets \
         come back, even payloads that have leaked"
    );
    Ok(())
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
