//! Reading keys and payloads from files, standard input and terminals, each up to a limit.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use nodeseal::cluster::MAX_PAYLOAD;
use nodeseal::console::prompt;
use nodeseal::key::{MAX_SAVED, RecoveryCard, SavedKey};
use nodeseal::secret::SecretBytes;
use nodeseal::{Error, KeyTextFault, RecoveryFault, SavedFault, UnlockKey};

use crate::fail::{Failure, Result};
use crate::key::Key;

/// Standard input is a pipe or a file, and was read to its end.
static IS_USED_UP: AtomicBool = AtomicBool::new(false);

/// Returns `true` for the names of standard input.
pub(crate) fn is_stdin(path: &Path) -> bool {
    ["-", "/dev/stdin", "/dev/fd/0", "/proc/self/fd/0"].iter().any(|name| path == Path::new(name))
}

/// Returns the terminal at which a key can be asked for.
///
/// A script that redirects standard input, or hides the prompt, must fail instead of waiting. So the controlling
/// terminal is used only if standard input carried something else.
pub(crate) fn terminal() -> Option<&'static Path> {
    if io::stdin().is_terminal() {
        return Some(Path::new("-"));
    }
    // The id is 0 if the group's leader is outside our PID namespace, which rustix's `getpgrp` cannot represent.
    let group = rustix::process::Pid::from_raw(nix::unistd::getpgrp().as_raw());
    let in_foreground = group.is_some() && rustix::termios::tcgetpgrp(io::stderr()).ok() == group;
    (IS_USED_UP.load(Relaxed) && in_foreground).then_some(Path::new("/dev/tty"))
}

/// Reads an unlock key from a file as people save it, or from standard input for `-`.
pub(crate) fn unlock_key(path: &Path) -> Result<UnlockKey> {
    secret(path, "unlock key", UnlockKey::from_saved)
}

/// Like [`unlock_key`], with a prompt that cannot be mistaken for that of the current key.
pub(crate) fn new_unlock_key(path: &Path) -> Result<UnlockKey> {
    let key = secret(path, "NEW unlock key", UnlockKey::from_saved)?;
    // The operator may have saved it just now, and it is about to become the only key.
    rustix::fs::sync();
    Ok(key)
}

/// Like [`unlock_key`], and also reads a recovery key.
pub(crate) fn key(path: &Path) -> Result<Key> {
    secret(path, "unlock key", parse_key)
}

pub(super) fn parse_key(bytes: &[u8]) -> nodeseal::Result<Key> {
    match SavedKey::find(bytes)? {
        SavedKey::Unlock(key) => Ok(Key::Unlock(key)),
        SavedKey::Recovery(key) => Ok(Key::Recovery(key)),
        SavedKey::Both(..) => Err(Error::Saved(SavedFault::Several)),
    }
}

/// Reads a secret that people keep as text.
pub(crate) fn secret<T>(
    path: &Path,
    what: &str,
    from_saved: impl Fn(&[u8]) -> nodeseal::Result<T>,
) -> Result<T> {
    let refused = |why: &dyn core::fmt::Display| Failure::UnlockKey(path.into(), why.to_string());
    let was_used_up = is_stdin(path) && IS_USED_UP.load(Relaxed);
    // A terminal that is given by its name takes a key in several lines.
    let is_whole = |typed: &[u8]| {
        let is_short = matches!(
            from_saved(typed),
            Err(Error::KeyText(KeyTextFault::Length) | Error::Recovery(RecoveryFault::Length))
        );
        let continues = is_short && path != Path::new("-") && !typed.ends_with(b"\n\n");
        if continues {
            tell!("the length is wrong: enter the rest, or an empty line to stop:");
        }
        !continues
    };
    let bytes = read(path, MAX_SAVED, what, &is_whole).map_err(|error| match error.kind() {
        io::ErrorKind::Interrupted => Failure::Canceled,
        _ => refused(&error),
    })?;
    if bytes.is_empty() && was_used_up {
        return Err(refused(&"standard input carries only one input: pass the others as files"));
    }
    let key = from_saved(bytes.expose()).map_err(|error| refused(&error))?;
    if path != Path::new("-") && is_open_to_others(path) {
        tell!("{} is accessible to other users: run `chmod 600` on it", path.display());
    }
    Ok(key)
}

fn is_open_to_others(path: &Path) -> bool {
    let mode = |path: &Path| fs::metadata(path).map_or(0, |found| found.mode());
    // systemd admits a service's user with an ACL, which shows as the group's bits on the file and its directory.
    let is_credential = |path: &Path| {
        let dir = path.parent().unwrap_or(path);
        let given =
            std::env::var_os("CREDENTIALS_DIRECTORY").and_then(|it| fs::canonicalize(it).ok());
        let is_systemds = dir.starts_with("/run/credentials") || given.is_some_and(|it| it == dir);
        mode(path) & 0o777 == 0o440 && mode(dir) & if is_systemds { 0o007 } else { 0o077 } == 0
    };
    path.is_file()
        && mode(path) & 0o077 != 0
        && !fs::canonicalize(path).is_ok_and(|path| is_credential(&path))
}

/// Reads a recovery key's card.
pub(crate) fn card(path: &Path) -> Result<RecoveryCard> {
    let bytes = read(path, MAX_SAVED, "card", &|_| true).map_err(Failure::io(path))?;
    RecoveryCard::from_saved(bytes.expose()).map_err(|error| {
        let why = match error {
            Error::Saved(fault) => fault.to_string(),
            _ => "it is another file, or was changed; a card is binary, so copy it as it is or \
                  in base64"
                .to_owned(),
        };
        Failure::Refused(format!(
            "{} is not a recovery key's card: {why}; create one with `recovery card`",
            path.display()
        ))
    })
}

/// Reads a raw payload from a file, or from standard input for `-`. Stops one byte past the size limit.
pub(crate) fn payload(path: &Path) -> Result<SecretBytes> {
    let read = if path != Path::new("-") {
        read(path, MAX_PAYLOAD, "payload, then Ctrl-D", &|_| false)
    } else if io::stdin().is_terminal() {
        read(path, MAX_PAYLOAD, "payload (one line)", &|_| true).and_then(only_line)
    } else {
        read(path, MAX_PAYLOAD, "payload", &|_| true)
    };
    read.map_err(|error| match error.kind() {
        // The argument may be the payload itself, so the message does not repeat it.
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory | io::ErrorKind::InvalidFilename => {
            Failure::Refused(
                "the payload's file does not exist: pass the path of a file, or `-` for standard \
             input, but never the payload itself"
                    .to_owned(),
            )
        }
        io::ErrorKind::Interrupted => Failure::Refused(Failure::Canceled.to_string()),
        _ => Failure::Io("the payload's file".into(), error),
    })
}

fn only_line(mut typed: SecretBytes) -> io::Result<SecretBytes> {
    let len = typed.expose().iter().take_while(|byte| **byte != b'\n').count();
    if !typed.expose().iter().skip(len).all(u8::is_ascii_whitespace) {
        return Err(io::Error::other("more than one line was entered: use a file or a pipe"));
    }
    typed.resize(len);
    Ok(typed)
}

/// Reads a file without secrets. Fails if it has more than `limit` bytes.
pub(crate) fn bounded(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let (file, mut bytes) = (File::open(path)?, Vec::new());
    let is_long = file.metadata()?.len() > limit || {
        let mut file = file.take(limit);
        file.read_to_end(&mut bytes)?;
        file.into_inner().read(&mut [0])? > 0
    };
    if is_long {
        let why = format!("the file is too long: the limit is {limit} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(bytes)
}

/// Reads at most `limit + 1` bytes. On a terminal, prompts for `what`, and reads lines until the input `is_whole`.
fn read(
    path: &Path,
    limit: usize,
    what: &str,
    is_whole: &dyn Fn(&[u8]) -> bool,
) -> io::Result<SecretBytes> {
    let mut file = match path == Path::new("-") {
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from)?,
        false => File::open(path)?,
    };
    if file.is_terminal() {
        let ask = || tell!("enter the {what}; input is not shown:");
        return prompt::hidden(file, ask, limit, is_whole);
    }
    IS_USED_UP.fetch_or(is_stdin(path), Relaxed);
    let mut bytes = SecretBytes::new();
    bytes.resize(limit + 1);
    let mut len = 0;
    while let Some(rest) = bytes.expose_mut().get_mut(len..).filter(|rest| !rest.is_empty()) {
        match file.read(rest) {
            Ok(0) => break,
            Ok(read) => len += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    bytes.resize(len);
    Ok(bytes)
}
