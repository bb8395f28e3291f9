//! Unbuffered standard input and output, so that no buffer keeps a copy of a secret.

mod input;
mod phrase;

use core::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::Path;

use nodeseal::console::{Shown, in_json};
use nodeseal::fs::key_place;

use crate::fail::{Failure, Result};
pub(crate) use input::{
    bounded, card, is_stdin, key, new_unlock_key, payload, secret, terminal, unlock_key,
};
pub(crate) use phrase::{Readings, key_or_passphrase, new_passphrase, passphrase, pin};

/// Writes to standard output.
pub(crate) fn write_out(bytes: &[u8]) -> Result<()> {
    let path = Path::new("standard output");
    let mut out =
        io::stdout().as_fd().try_clone_to_owned().map(File::from).map_err(Failure::io(path))?;
    out.write_all(bytes).map_err(Failure::io(path))
}

/// Creates a file (0600) durably. Fails if it exists, and removes it if the write fails.
pub(crate) fn write_new(path: &Path, parts: &[&[u8]]) -> Result<()> {
    key_place::write_new(path, parts).map_err(Failure::io(path))
}

/// Makes an existing file and its name durable.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    let dir = path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    [path, dir].into_iter().try_for_each(|path| File::open(path)?.sync_all())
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

/// Writes a line to standard output.
pub(crate) fn say(line: impl Display) -> Result<()> {
    write_out(format!("{}\n", Shown(line)).as_bytes())
}

/// Like `println!`, for a line that may hold names, labels or paths.
macro_rules! say {
    ($($line:tt)*) => { $crate::stdio::say(format_args!($($line)*)) };
}
