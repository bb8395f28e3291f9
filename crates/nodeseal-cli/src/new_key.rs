//! Handing over a new key. Nothing may be locked with it until this has succeeded.

mod output;
mod receiver;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::{fs, io};

pub(crate) use nodeseal::fs::key_place::Home;
use nodeseal::secret::SecretBytes;

use crate::fail::{Failure, Result};
use crate::stdio;

/// The number of bytes that a reader may leave: the newline.
const SPARE: u64 = 1;

/// The help of every option that names a receiving command.
pub(crate) const RECEIVER_HELP: &str = "Runs this shell command with the new key on its standard input, and continues \
    only if it succeeds.

It must store each key under a new name: the previous one is needed if the change fails, and for earlier backups.

It runs with the umask 077 and `-e -o pipefail` in /bin/sh, or else in bash, and the local file systems are \
    synced afterward. That misses a failure in a condition, before `&&` or `||`, in `$(…)`, in the background or \
    inside another script, and a remote store that loses the key.";

/// The options that say where a new key goes.
#[derive(clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Destination {
    /// The file for the new key (0600), which must not exist; `-` for standard output. Prefer --to-command to a pipe.
    #[arg(long, value_name = "FILE|-")]
    to: Option<PathBuf>,
    /// Runs this shell command with the new key on its standard input, and continues only if it succeeds.
    #[arg(long, value_name = "COMMAND", long_help = RECEIVER_HELP)]
    to_command: Option<String>,
}

impl Destination {
    pub(crate) fn target(&self) -> Target<'_> {
        // clap has already required one of them.
        Target::of(self.to.as_deref(), self.to_command.as_deref()).unwrap_or(Target::Output)
    }
}

/// The receiver of a new key.
#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    File(&'a Path),
    Output,
    Command(&'a str),
    /// A command whose output goes to standard error.
    QuietCommand(&'a str),
}

impl<'a> Target<'a> {
    /// Returns the command if there is one, or else the file.
    pub(crate) fn of(file: Option<&'a Path>, command: Option<&'a str>) -> Option<Self> {
        let file = file.map(|it| if it == Path::new("-") { Self::Output } else { Self::File(it) });
        command.map(Self::Command).or(file)
    }

    /// Returns the file that the key would end up in, as far as that is known.
    pub(crate) fn file(self) -> Option<PathBuf> {
        match self {
            Self::File(file) => Some(file.to_owned()),
            Self::Output => fs::read_link("/proc/self/fd/1").ok().filter(|it| it.is_absolute()),
            Self::Command(_) | Self::QuietCommand(_) => None,
        }
    }

    /// Refuses a place inside the directory that the key protects.
    pub(crate) fn check(self, home: Home<'_>) -> Result<()> {
        self.file().map_or(Ok(()), |file| home.check(&file).map_err(Failure::Refused))
    }

    /// Hands over the text of a key that is to protect `home`.
    pub(crate) fn save(self, key: &str, home: Home<'_>) -> Result<()> {
        self.check(home)?;
        self.write(key)
    }

    /// Like [`Target::save`], for a target that has been checked.
    pub(crate) fn write(self, key: &str) -> Result<()> {
        // In one write, so that a killed process leaves the whole key or nothing.
        let mut line = SecretBytes::with_capacity(key.len() + 1);
        line.extend_from_slice(key.as_bytes());
        line.extend_from_slice(b"\n");
        match self {
            Self::File(file) => stdio::write_new(file, &[line.expose()]),
            Self::Output => output::write(line.expose()),
            Self::Command(command) => receiver::run(command, line.expose(), Stdio::inherit()),
            Self::QuietCommand(command) => {
                receiver::run(command, line.expose(), io::stderr().into())
            }
        }
    }
}

fn not_saved(why: &str) -> Failure {
    Failure::Refused(format!(
        "{why}, so the key is not saved, and no key was changed: keep the keys that you had, and try again"
    ))
}
