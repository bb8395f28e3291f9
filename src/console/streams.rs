//! Standard input and output without a buffer, which would keep a copy of a secret.

use std::fs::{File, Permissions};
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use super::prompt;
use crate::error::{Error, Result};
use crate::key::{MAX_SAVED, read_all};
use crate::keyring::Way;
use crate::secret::SecretBytes;

/// The rights of a file's group and of all other users.
const OTHERS: u32 = 0o077;

/// Reads the unlock key or the recovery key from standard input, for a node's start. At a terminal, it prompts for the key without
/// an echo, and Enter ends it. The call blocks.
///
/// # Errors
///
/// Fails like [`Way::read_saved`], or with [`Error::Stream`] around an error of [`read_stdin`].
///
/// # Examples
///
/// ```no_run
/// # fn start(dir: nodeseal::NodeDir) -> Result<(), Box<dyn std::error::Error>> {
/// let keyring = dir.unlock(Some(nodeseal::console::read_key()?), || true)?;
/// # Ok(()) }
/// ```
pub fn read_key() -> Result<Way> {
    Way::read_saved(read_stdin("unlock key").map_err(Error::Stream)?.expose())
}

/// Reads a secret of up to 64 KiB from standard input, to its end. At a terminal, it prompts for `what` on standard error, and reads
/// one line or one paste without an echo. The call blocks.
///
/// # Errors
///
/// Fails with `InvalidData` for a longer input, with `Interrupted` after Ctrl-C at the prompt, or with the error of the read.
///
/// # Examples
///
/// ```no_run
/// let token = nodeseal::console::read_stdin("join token")?;
/// # Ok::<(), std::io::Error>(())
/// ```
pub fn read_stdin(what: &str) -> io::Result<SecretBytes> {
    read(unbuffered(io::stdin())?, what)
}

/// Like [`read_stdin`], from a file, a pipe or a terminal at `path`.
///
/// # Errors
///
/// Fails like that call, or if the file does not open. No error repeats `path`, which may be the secret itself.
///
/// # Examples
///
/// ```
/// use nodeseal::UnlockKey;
///
/// # let path = tempfile::NamedTempFile::new()?;
/// # std::fs::write(&path, UnlockKey::generate()?.to_text())?;
/// let saved = nodeseal::console::read_file(&path, "new unlock key")?;
/// let key = UnlockKey::from_saved(saved.expose())?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn read_file(path: impl AsRef<Path>, what: &str) -> io::Result<SecretBytes> {
    read(File::open(path)?, what)
}

fn read(file: File, what: &str) -> io::Result<SecretBytes> {
    let bytes = if file.is_terminal() {
        let ask = || drop(writeln!(io::stderr(), "enter the {what}; input is not shown:"));
        prompt::hidden(file, ask, MAX_SAVED, &|_| true)?
    } else {
        read_all(file)?
    };
    if bytes.len() > MAX_SAVED {
        return Err(io::Error::new(ErrorKind::InvalidData, "the input has over 64 KiB"));
    }
    Ok(bytes)
}

/// Writes `text` to standard output in one piece. A reader that has left, such as `head` or `grep -q`, causes no error.
///
/// # Errors
///
/// Returns any other error of the write.
///
/// # Examples
///
/// ```
/// nodeseal::console::print("all nodes are ok\n")?;
/// # Ok::<(), std::io::Error>(())
/// ```
pub fn print(text: &str) -> io::Result<()> {
    match unbuffered(io::stdout())?.write_all(text.as_bytes()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Writes a secret to standard output. If that is a file, it first takes all rights from its group and from other users.
///
/// # Errors
///
/// Fails with `PermissionDenied`, and writes nothing, if the file stays open to others. Otherwise returns the errors of the write,
/// also that of a reader that has left.
///
/// # Examples
///
/// ```no_run
/// # let token = nodeseal::secret::SecretBytes::new();
/// nodeseal::console::print_secret(token.expose())?;
/// # Ok::<(), std::io::Error>(())
/// ```
pub fn print_secret(bytes: &[u8]) -> io::Result<()> {
    close_to_others(io::stdout())?;
    unbuffered(io::stdout())?.write_all(bytes)
}

/// Makes a regular file private to its owner, and leaves any other stream as it is. It is public for the CLI and the adapters.
///
/// # Errors
///
/// Fails like [`print_secret`].
pub fn close_to_others(stream: impl AsFd) -> io::Result<()> {
    let file = unbuffered(stream)?;
    let is_open = || file.metadata().map(|it| it.is_file() && it.mode() & OTHERS != 0);
    if is_open()? {
        // The mode is read again, because some file systems ignore the change.
        let _ = file.set_permissions(Permissions::from_mode(0o600));
    }
    if is_open()? {
        let why = "the output is a file that cannot be closed to other users: use a pipe, or set `umask 077` first";
        return Err(io::Error::new(ErrorKind::PermissionDenied, why));
    }
    Ok(())
}

fn unbuffered(stream: impl AsFd) -> io::Result<File> {
    stream.as_fd().try_clone_to_owned().map(File::from)
}
