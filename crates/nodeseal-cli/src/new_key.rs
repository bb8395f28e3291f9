//! Handing over a new key. Nothing may be locked with it until this has succeeded.

mod home;

use core::time::Duration;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use nodeseal::secret::SecretBytes;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, ioctl_fionread};

use crate::fail::{Failure, Result};
use crate::stdio;
pub(crate) use home::Home;

/// The time that a reader has to take the key. It is limited, because some read only after the command has ended.
const PATIENCE: Duration = Duration::from_secs(5);
/// The number of bytes that a reader may leave: the newline.
const SPARE: u64 = 1;

/// The options that say where a new key goes.
#[derive(clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Destination {
    /// The file for the new key (0600), which must not exist; `-` for standard output. Prefer --to-command to a pipe.
    #[arg(long, value_name = "FILE|-")]
    to: Option<PathBuf>,
    /// Runs this shell command with the new key on its standard input, and continues only if it succeeds.
    #[arg(long, value_name = "COMMAND")]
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
            Self::Command(_) => None,
        }
    }

    /// Hands over the text of a key that is to protect `home`.
    pub(crate) fn save(self, key: &str, home: Home<'_>) -> Result<()> {
        home.check(self)?;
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
            Self::Output => to_output(line.expose()),
            Self::Command(command) => to_command(command, line.expose()),
        }
    }
}

fn not_saved(why: &str) -> Failure {
    Failure::Refused(format!("{why}, so the new key is not in use: discard it, and try again"))
}

/// Writes to standard output: durably to a file, and to a pipe so that the reader has taken it.
fn to_output(line: &[u8]) -> Result<()> {
    let failed = || Failure::io(Path::new("standard output"));
    let mut out = io::stdout().as_fd().try_clone_to_owned().map(File::from).map_err(failed())?;
    // A closed standard output is reopened as /dev/null at startup.
    let null = fs::metadata("/dev/null").map(|null| null.rdev()).ok();
    let found = out.metadata().map_err(failed())?;
    if Some(found.rdev()) == null {
        let why = "standard output is closed or redirected to /dev/null, so the key would be lost: \
             write it to a file";
        return Err(Failure::Refused(why.to_owned()));
    }
    out.write_all(line).map_err(failed())?;
    let kind = found.file_type();
    if kind.is_file() {
        return out.sync_all().map_err(failed());
    }
    if kind.is_fifo() || kind.is_socket() {
        match was_read(&out, kind.is_fifo()).map_err(failed())? {
            Some(true) => {}
            Some(false) => {
                return Err(not_saved("the program on standard output ended without reading"));
            }
            None => tell!(
                "warning: the new key may not have been read from standard output yet, but is \
                 used from now on: make sure that it is saved, and prefer the option that runs \
                 the receiving command (see --help)"
            ),
        }
    }
    Ok(())
}

/// Waits until the reader of a pipe or a socket has taken everything or is gone. Returns `None` if neither happens.
fn was_read(out: &File, is_pipe: bool) -> io::Result<Option<bool>> {
    let begun = Instant::now();
    while begun.elapsed() < PATIENCE {
        let mut watched = [PollFd::new(out, PollFlags::empty())];
        match poll(&mut watched, Some(&Timespec { tv_sec: 0, tv_nsec: 5_000_000 })) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let [events] = watched.map(|it| it.revents());
        // Counted after the poll, because the reader may take the key and end at any moment.
        if is_pipe && ioctl_fionread(out)? <= SPARE {
            return Ok(Some(true));
        }
        if events.intersects(PollFlags::ERR | PollFlags::HUP) {
            // A socket that is closed with unread data resets the connection.
            return Ok(Some(!is_pipe && !events.contains(PollFlags::ERR)));
        }
    }
    Ok(None)
}

/// Runs a shell command on the key. Messages do not repeat the command, which may contain a credential.
fn to_command(command: &str, line: &[u8]) -> Result<()> {
    let ran = io::pipe().and_then(|(reader, mut writer)| {
        // A key is much smaller than a pipe's buffer.
        writer.write_all(line)?;
        drop(writer);
        let status =
            Command::new("/bin/sh").args(["-c", command]).stdin(reader.try_clone()?).status()?;
        Ok((status, ioctl_fionread(&reader)?))
    });
    match ran.map_err(Failure::io(Path::new("/bin/sh")))? {
        (status, _) if !status.success() => {
            Err(not_saved(&format!("the receiving command failed ({status})")))
        }
        (_, 0..=SPARE) => Ok(()),
        _ => Err(not_saved("the receiving command did not read its standard input")),
    }
}
