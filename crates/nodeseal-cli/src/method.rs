//! Unlock methods: a passphrase, or a device with a slot in the key file.
//!
//! The slots decide which methods there are. A device's settings are written before its slot and removed after it, so
//! an interruption leaves at most a file that nothing reads.

pub(crate) mod device;
pub(crate) mod link;
pub(crate) mod settings;
pub(crate) mod transit;
mod trust;

use std::io;
use std::path::{Path, PathBuf};

use nodeseal::keyring::{SlotInfo, WayError};
use nodeseal::{Keyring, LockPolicy, Opened};
use serde::Serialize;

use crate::fail::{Failure, Result};
use crate::key::Key;
use crate::keys;
use crate::stdio::{self, Readings};
use settings::Saved;

/// The name of the passphrase among the methods.
pub(crate) const PASSPHRASE: &str = "passphrase";
/// The kind of a device whose settings cannot be read.
pub(crate) const UNKNOWN: &str = "unknown";
/// The library's provider for peer unlock, which is no method.
pub(crate) const PEERS: &str = "peers";

const IF_LOST: &str =
    "if the unlock key is lost, first get a new one with a plain `unlock-key rotate`";

/// The options that open a store.
#[derive(clap::Args, Clone)]
pub(crate) struct Unlock {
    /// The file that holds the passphrase, `-` for standard input. NODESEAL_UNLOCK_KEY_FILE does not apply then.
    #[arg(long, value_name = "FILE|-")]
    pub(crate) passphrase_file: Option<PathBuf>,
    #[arg(skip)]
    pub(crate) allowed: Allowed,
}

/// The methods that may open the store for a command.
#[derive(Clone, Default)]
pub(crate) enum Allowed {
    #[default]
    All,
    /// The command removes this one.
    AllBut(String),
    /// The command needs the unlock key or the recovery key.
    None,
}

impl Unlock {
    /// Returns what opens the key file in `dir`: the file that was named, or else the first device that answers, or
    /// else what is typed at a terminal.
    pub(crate) fn key(&self, key_file: Option<&Path>, dir: &Path) -> Result<Option<Key>> {
        if let Some(file) = &self.passphrase_file {
            // For clap, the variable would conflict, too.
            let variable = std::env::var_os("NODESEAL_UNLOCK_KEY_FILE");
            if key_file.map(Path::as_os_str) != variable.as_deref() {
                let why = "pass either --unlock-key-file or --passphrase-file";
                return Err(Failure::Usage(why.to_owned()));
            }
            if !self.allows(PASSPHRASE) {
                tell!(
                    "the passphrase does not count for this command: omit --passphrase-file; {IF_LOST}"
                );
                return Err(nodeseal::Error::KeyRequired.into());
            }
            return passphrase(file, dir).map(Some);
        }
        // Opening the key file reports why it cannot be read.
        let all = if key_file.is_none() { names(dir).unwrap_or_default() } else { Vec::new() };
        let (allowed, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| self.allows(it));
        for name in allowed.iter().filter(|name| *name != PASSPHRASE) {
            match link::ask(dir, name, false) {
                Ok(device) => return Ok(Some(Key::Device(device))),
                Err(WayError::File(error)) => return Err(error.into()),
                Err(error) => tell!("unlock method {name}: {error}"),
            }
        }
        if !others.is_empty() {
            tell!("this command cannot use the unlock method {}; {IF_LOST}", others.join(", or "));
        }
        if allowed.iter().any(|name| name == PASSPHRASE) {
            if let Some(terminal) = stdio::terminal() {
                return stdio::key_or_passphrase(terminal).map(Some);
            }
            tell!("the store has a passphrase: a script can pass it with --passphrase-file");
        }
        keys::key(key_file, dir)
    }

    fn allows(&self, name: &str) -> bool {
        match &self.allowed {
            Allowed::All => true,
            Allowed::AllBut(other) => other != name,
            Allowed::None => false,
        }
    }
}

/// Reads a passphrase from `file`. If that has two readings, it returns the one that opens the key file in `dir`.
pub(crate) fn passphrase(file: &Path, dir: &Path) -> Result<Key> {
    let Readings { bytes, text, differ } = stdio::passphrase(file)?;
    let opens = || {
        let opened =
            Keyring::open_read_only(dir, &keys::inspect(dir).ok()?.identity, LockPolicy::Locked);
        let Ok(Opened::Locked(locked)) = opened else { return None };
        locked.unlock(&text).ok()
    };
    Ok(Key::Passphrase(if differ && opens().is_some() { text } else { bytes }))
}

/// Returns the names of the methods of the key file in `dir`, in the order of their slots.
pub(crate) fn names(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for slot in keys::inspect(dir)?.slots {
        let name = match slot {
            SlotInfo::Passphrase(_) => PASSPHRASE.to_owned(),
            SlotInfo::Provider(name) if name != PEERS => name,
            _ => continue,
        };
        if !names.contains(&name) {
            names.push(name);
        }
    }
    Ok(names)
}

/// A method, as far as it is known without asking its device.
#[derive(Serialize)]
pub(crate) struct Method {
    pub(crate) name: String,
    pub(crate) kind: &'static str,
    pub(crate) settings: String,
    /// The reason why this command would not ask the device.
    pub(crate) problem: Option<String>,
}

/// Describes the methods of the key file in `dir`.
pub(crate) fn list(dir: &Path) -> Result<Vec<Method>> {
    let describe = |name: String| {
        let (kind, settings, problem) = if name == PASSPHRASE {
            (PASSPHRASE, String::new(), None)
        } else {
            match Saved::read(&name) {
                Ok(saved) => {
                    let usable = device::hardware().and_then(|_| saved.check_pin());
                    (saved.device.kind(), saved.device.to_string(), usable.err())
                }
                Err(error) => (UNKNOWN, String::new(), Some(error)),
            }
        };
        Method { name, kind, settings, problem: problem.as_ref().map(io::Error::to_string) }
    };
    Ok(names(dir)?.into_iter().map(describe).collect())
}
