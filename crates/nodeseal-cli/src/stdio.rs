//! Unbuffered standard input and output, so that no buffer keeps a copy of a secret.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use nodeseal::cluster::MAX_PAYLOAD;
use nodeseal::secret::SecretBytes;
use nodeseal::{RecoveryKey, UnlockKey};

use crate::fail::{Failure, Result};
use crate::keys::Key;
use crate::prompt;
use crate::shown::in_json;

/// Longest file with a key, or with a printed share of one, in bytes.
const MAX_KEY_FILE: usize = 1024;
/// The prefix of a recovery key's text.
const RECOVERY: &str = "NSRECOVERY";

/// Returns `true` if the text contains a key or a key share.
pub(crate) fn is_secret(text: &str) -> bool {
    text.contains("SWMKEY-")
        || ["NSRECOVERY-1-", "NSSHARE-1-"].iter().any(|name| find(text, name).is_some())
}

/// Finds `name` in `text`, ignoring case, without copying what may be a secret.
pub(crate) fn find(text: &str, name: &str) -> Option<usize> {
    text.as_bytes().windows(name.len()).position(|at| at.eq_ignore_ascii_case(name.as_bytes()))
}

/// Reads an unlock key from a file, or from standard input for `-`. White space around it and a byte order
/// mark are ignored.
pub(crate) fn unlock_key(path: &Path) -> Result<UnlockKey> {
    secret(path, "unlock key", UnlockKey::from_text)
}

/// Like [`unlock_key`], and also reads a recovery key.
pub(crate) fn key(path: &Path) -> Result<Key> {
    secret(path, "unlock key", |text| match find(text, RECOVERY) {
        Some(0) => RecoveryKey::from_text(text).map(Key::Recovery),
        _ => UnlockKey::from_text(text).map(Key::Unlock),
    })
}

/// Reads a secret that people keep as text.
pub(crate) fn secret<T>(
    path: &Path,
    what: &str,
    from_text: impl FnOnce(&str) -> nodeseal::Result<T>,
) -> Result<T> {
    if is_secret(&path.to_string_lossy()) {
        // The message must not reveal the key.
        let why = format!(
            "the {what} itself was given instead of a file name: put it in a file and pass \
             the path"
        );
        return Err(Failure::Usage(why));
    }
    let refused = |why: &dyn core::fmt::Display| Failure::UnlockKey(path.into(), why.to_string());
    let bytes = read(path, MAX_KEY_FILE, what).map_err(|error| refused(&error))?;
    if bytes.len() > MAX_KEY_FILE {
        return Err(refused(&format_args!("not a valid {what}: the file is too long")));
    }
    let text = core::str::from_utf8(bytes.expose());
    let text =
        text.map_err(|_| refused(&format_args!("not a valid {what}: the file is not text")))?;
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    let key = from_text(text).map_err(|error| refused(&error))?;
    let open_to_others = |found: fs::Metadata| found.is_file() && found.mode() & 0o077 != 0;
    if path != Path::new("-") && fs::metadata(path).is_ok_and(open_to_others) {
        tell!("{} is accessible to other users: run `chmod 600` on it", path.display());
    }
    Ok(key)
}

/// Reads a raw payload from a file, or from standard input for `-`. Stops one byte past the size limit.
pub(crate) fn payload(path: &Path) -> Result<SecretBytes> {
    read(path, MAX_PAYLOAD, "payload (one line)").map_err(|error| match error.kind() {
        // The argument may be the payload itself, so the message does not repeat it.
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory | io::ErrorKind::InvalidFilename => {
            Failure::Refused(
                "the payload's file does not exist: pass the path of a file, or `-` for standard \
             input, but never the payload itself"
                    .to_owned(),
            )
        }
        _ => Failure::io(path)(error),
    })
}

/// Reads at most `limit + 1` bytes. On a terminal, prompts for `what`.
fn read(path: &Path, limit: usize, what: &str) -> io::Result<SecretBytes> {
    let mut file = open(path)?;
    if path == Path::new("-") && file.is_terminal() {
        return prompt::hidden_line(file, what);
    }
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

fn parent_dir(path: &Path) -> &Path {
    match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir,
        _ => Path::new("."),
    }
}

fn open(path: &Path) -> io::Result<File> {
    if path == Path::new("-") {
        io::stdin().as_fd().try_clone_to_owned().map(File::from)
    } else {
        File::open(path)
    }
}

/// Writes to standard output.
pub(crate) fn write_out(bytes: &[u8]) -> Result<()> {
    let path = Path::new("standard output");
    let mut out =
        io::stdout().as_fd().try_clone_to_owned().map(File::from).map_err(Failure::io(path))?;
    out.write_all(bytes).map_err(Failure::io(path))
}

/// Creates a file (0600) durably. Fails if it exists, and removes it if the write fails.
pub(crate) fn write_new(path: &Path, parts: &[&[u8]]) -> Result<()> {
    let mut options = File::options();
    let mut file =
        options.write(true).create_new(true).mode(0o600).open(path).map_err(Failure::io(path))?;
    let written = parts
        .iter()
        .try_for_each(|part| file.write_all(part))
        .and_then(|()| file.sync_all())
        .and_then(|()| File::open(parent_dir(path))?.sync_all());
    written.map_err(|error| {
        // Do not leave a partial file behind.
        let _ = fs::remove_file(path);
        Failure::Io(path.to_owned(), error)
    })
}

/// Makes an existing file and its name durable.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    [path, parent_dir(path)].into_iter().try_for_each(|path| File::open(path)?.sync_all())
}

/// Writes public facts as JSON to standard output.
pub(crate) fn write_json(value: &impl serde::Serialize) -> Result<()> {
    let text = serde_json::to_string_pretty(value).map_err(not_json)?;
    write_out(format!("{}\n", in_json(&text)).as_bytes())
}

/// Like [`write_json`], with the Docker CLI's indentation.
pub(crate) fn write_json_as_docker(value: &impl serde::Serialize) -> Result<()> {
    let mut text = Vec::new();
    let form = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    value
        .serialize(&mut serde_json::Serializer::with_formatter(&mut text, form))
        .map_err(not_json)?;
    let text = String::from_utf8(text).unwrap_or_default();
    write_out(format!("{}\n", in_json(&text)).as_bytes())
}

pub(crate) fn not_json(error: serde_json::Error) -> Failure {
    Failure::Io(Path::new("standard output").to_owned(), error.into())
}
