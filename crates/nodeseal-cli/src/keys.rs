//! The `keys` command, and opening a key file with an operator's key.

use core::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::Subcommand;
use nodeseal::audit::Sink;
use nodeseal::console::Shown;
use nodeseal::keyring::{KeyFileInspection, SlotInfo};
use nodeseal::{Error, Keyring, LockPolicy, Opened};

use crate::fail::{Failure, Result};
use crate::key::Key;
use crate::spare::{self, at};
use crate::stdio;

#[derive(Subcommand)]
pub(crate) enum Keys {
    /// Shows the metadata of a key file. Needs no key.
    Inspect {
        /// The key file.
        file: PathBuf,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Restores a missing key file from its spare, node.keys.spare. Needs no key.
    ///
    /// A damaged key file is healed without this command. To replace one that is an older copy, move it away first.
    Restore {
        /// The directory of the key file: `keys` in a data directory.
        #[arg(long, value_name = "DIR")]
        dir: PathBuf,
    },
}

pub(crate) fn run(command: &Keys) -> Result<ExitCode> {
    match command {
        Keys::Inspect { file, json } => show(file, *json),
        Keys::Restore { dir } => restore(dir),
    }
}

fn restore(dir: &Path) -> Result<ExitCode> {
    if dir.join("keys").is_dir() && Keyring::newer_spare(dir).is_none() {
        let why = format!("this is a data directory: pass --dir {}", dir.join("keys").display());
        return Err(Failure::Usage(why));
    }
    Keyring::restore_spare(at(dir)).map_err(|error| match error {
        Error::Exists(file) => Failure::Refused(format!(
            "{} exists: to replace it with its spare, move it away first",
            file.display()
        )),
        other => other.into(),
    })?;
    say!("restored {}", dir.join("node.keys").display())?;
    Ok(ExitCode::SUCCESS)
}

#[derive(serde::Serialize)]
struct WithSpare<'a> {
    #[serde(flatten)]
    file: &'a KeyFileInspection,
    locked: bool,
    /// The path of the spare, if it is intact.
    spare: Option<String>,
}

fn show(file: &Path, json: bool) -> Result<ExitCode> {
    let dir = file.parent().filter(|_| file.ends_with("node.keys"));
    dir.map(|dir| if dir == Path::new("") { Path::new(".") } else { dir })
        .into_iter()
        .for_each(spare::report);
    let found = KeyFileInspection::read(file)?;
    let spare =
        dir.map(|dir| dir.join("node.keys.spare")).filter(|it| KeyFileInspection::read(it).is_ok());
    let spare = spare.map(|it| it.display().to_string());
    if json {
        stdio::write_json(&WithSpare { file: &found, locked: found.is_locked(), spare })?;
    } else {
        stdio::write_out(text(&found).as_bytes())?;
        spare.map_or(Ok(()), |spare| say!("spare        {spare}"))?;
    }
    if !found.is_locked() {
        tell!("this key file is NOT locked: anyone who can read it has all its keys");
    }
    Ok(ExitCode::SUCCESS)
}

/// The access that a command needs to a store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Write,
    Read,
}

/// The variable that names the directory of the devices' settings.
pub(crate) const METHODS_DIR: &str = "NODESEAL_METHODS_DIR";

pub(crate) fn methods_dir() -> Option<PathBuf> {
    std::env::var_os(METHODS_DIR).filter(|dir| !dir.is_empty()).map(PathBuf::from)
}

/// Reads the public part of the key file in `dir`, and reports on its spare.
pub(crate) fn inspect(dir: &Path) -> nodeseal::Result<KeyFileInspection> {
    spare::report(dir);
    Keyring::inspect(at(dir))
}

/// Reads the unlock key or recovery key from `file`. Without a file, prompts on a terminal if the key file in `dir` is
/// locked.
pub(crate) fn key(file: Option<&Path>, dir: &Path) -> Result<Option<Key>> {
    let is_locked = || inspect(dir).is_ok_and(|found| found.is_locked());
    let typed = || stdio::terminal().filter(|_| is_locked());
    file.or_else(typed).map(stdio::key).transpose()
}

/// Opens the key file in `dir`. Attempts to unlock it are reported to `sink`.
pub(crate) fn open(
    dir: &Path,
    key: Option<&Key>,
    access: Access,
    sink: Option<Arc<dyn Sink>>,
) -> Result<Keyring> {
    let KeyFileInspection { identity, slots, .. } = inspect(dir)?;
    // An operator who has an unlock key expects a locked file.
    let policy = if key.is_some() { LockPolicy::Locked } else { LockPolicy::Any };
    let opened = match access {
        Access::Write => Keyring::open(dir, &identity, policy)?,
        Access::Read => Keyring::open_read_only(dir, &identity, policy)?,
    };
    match opened {
        // With a device, no key is passed that would show a substituted store.
        Opened::Unlocked(_) if methods_dir().is_some() => Err(Failure::Refused(format!(
            "the key file is not locked, so it may be forged: if it has no lock on purpose, unset {METHODS_DIR}"
        ))),
        Opened::Unlocked(keyring) => Ok(keyring),
        Opened::Locked(locked) => {
            let key = key.ok_or(Error::KeyRequired)?;
            let locked = match sink {
                Some(sink) => locked.audited(sink),
                None => locked,
            };
            key.unlock(locked).map_err(|error| match (error, absent(key, &slots)) {
                (Error::WrongKey, Some(kind)) => Failure::NoSlot(kind),
                (error, _) => error.into(),
            })
        }
    }
}

/// Returns the name of this kind of key, if the key file has no slot for one.
fn absent(key: &Key, slots: &[SlotInfo]) -> Option<&'static str> {
    let lacks = |is_slot: fn(&SlotInfo) -> bool| !slots.iter().any(is_slot);
    match key {
        Key::Recovery(_) if lacks(|it| matches!(it, SlotInfo::Recovery)) => Some("recovery key"),
        Key::Passphrase(_) if lacks(|it| matches!(it, SlotInfo::Passphrase(_))) => {
            Some("passphrase")
        }
        _ => None,
    }
}

fn text(found: &KeyFileInspection) -> String {
    let mut text = String::new();
    let mut line = |name: &str, value: &dyn core::fmt::Display| {
        // Writing to a string does not fail.
        let _ = writeln!(text, "{name:<12} {}", Shown(value));
    };
    line("cluster", &found.identity.cluster());
    line("node", &found.identity.node());
    line("epoch", &found.epoch);
    line("kek-version", &found.kek_version);
    line("locked", &if found.is_locked() { "yes" } else { "NO" });
    for slot in &found.slots {
        match slot {
            SlotInfo::None => line("slot", &"none: the file key is stored unencrypted"),
            SlotInfo::Unlock => line("slot", &"unlock key"),
            SlotInfo::Recovery => line("slot", &"recovery key"),
            SlotInfo::Provider(name) => line("slot", &format_args!("provider {name}")),
            SlotInfo::Passphrase(costs) => line(
                "slot",
                &format_args!(
                    "passphrase (Argon2id, {} MiB, {} passes, {} lanes)",
                    costs.memory_kib() >> 10,
                    costs.passes(),
                    costs.lanes()
                ),
            ),
            SlotInfo::Unknown(kind) => {
                line("slot", &format_args!("{kind} (unknown to this version)"))
            }
            _ => line("slot", &"unknown to this version"),
        }
    }
    line("sealed", &format_args!("{} bytes", found.sealed_bytes));
    line("file", &format_args!("{} bytes", found.file_bytes));
    text
}
