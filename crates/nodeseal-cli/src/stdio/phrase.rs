//! Reading passphrases and PINs.

use std::path::Path;

use nodeseal::key::decode_saved;
use nodeseal::secret::SecretBytes;
use nodeseal::{Misuse, Passphrase};

use super::input::{is_stdin, parse_key, secret};
use crate::fail::{Failure, Result};
use crate::key::Key;

/// The passphrases that a file may hold. UTF-16 without a letter of ASCII is also one line of bytes, and a slot may be for either.
pub(crate) struct Readings {
    pub(crate) bytes: Passphrase,
    pub(crate) text: Passphrase,
    pub(crate) differ: bool,
}

impl Readings {
    pub(crate) fn of(file: &[u8]) -> nodeseal::Result<Self> {
        let (bytes, text) = (Passphrase::new(line(file)?)?, Passphrase::new(text_line(file)?)?);
        Ok(Self { bytes, text, differ: matches!(file, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) })
    }
}

/// Reads a passphrase from a file, or from standard input for `-`.
pub(crate) fn passphrase(path: &Path) -> Result<Readings> {
    unnamed("the passphrase's file", secret(path, "passphrase", Readings::of))
}

/// Like [`passphrase`], for one that is typed twice, and that the prompt would not take for a key.
pub(crate) fn new_passphrase(path: &Path, was_typed: bool) -> Result<Passphrase> {
    let read = |what| unnamed("the new passphrase's file", secret(path, what, text_line));
    let new = read("NEW passphrase")?;
    if is_key(new.expose()) {
        return Err(Failure::Refused("a key cannot be the passphrase: choose another".to_owned()));
    }
    if was_typed && read("NEW passphrase again")?.expose() != new.expose() {
        return Err(Failure::Refused("the passphrases differ: try again".to_owned()));
    }
    if str::from_utf8(new.expose()).is_err() {
        tell!(
            "warning: the passphrase is not UTF-8, so the same words will not work if they are typed \
             in that encoding: keep these very bytes, or run `unlock-method rm` and add it in UTF-8"
        );
    }
    Ok(Passphrase::new(new)?)
}

/// Asks for a passphrase, an unlock key or a recovery key.
pub(crate) fn key_or_passphrase(terminal: &Path) -> Result<Key> {
    secret(terminal, "passphrase or the unlock key", |bytes| match is_key(bytes) {
        true => parse_key(bytes),
        false => Passphrase::new(line(bytes)?).map(Key::Passphrase),
    })
}

/// Reads a token's PIN. Every later command reads the same path, so it cannot be a stream.
pub(crate) fn pin(path: &Path) -> Result<SecretBytes> {
    if is_stdin(path) || !path.is_file() {
        return Err(Failure::Refused(
            "the PIN's file is missing, or not a regular file".to_owned(),
        ));
    }
    secret(path, "PIN", line)
}

fn is_key(bytes: &[u8]) -> bool {
    parse_key(bytes).is_ok() || str::from_utf8(bytes).is_ok_and(nodeseal::console::holds_key)
}

/// Returns the only line, without what an editor adds to it.
fn line(bytes: &[u8]) -> nodeseal::Result<SecretBytes> {
    let (text, is_malformed) = decode_saved(bytes);
    // A slot may be for any line of bytes, even one that begins like UTF-16, so the bytes take precedence.
    let line = only_line(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes))
        .or_else(|| only_line(text.expose()).filter(|_| !is_malformed));
    let expected =
        "expected one line of 1 to 1024 bytes, in UTF-8 or in UTF-16 with a byte order mark";
    Ok(line.ok_or(Misuse::OutOfBounds(expected))?.into())
}

/// Like [`line()`], but well-formed text takes precedence.
fn text_line(bytes: &[u8]) -> nodeseal::Result<SecretBytes> {
    let (text, is_malformed) = decode_saved(bytes);
    only_line(text.expose())
        .filter(|_| !is_malformed)
        .map_or_else(|| line(bytes), |it| Ok(it.into()))
}

fn only_line(bytes: &[u8]) -> Option<&[u8]> {
    let line = bytes.get(..=bytes.iter().rposition(|byte| !b"\r\n".contains(byte))?)?;
    (line.len() <= 1024 && !line.iter().any(|byte| b"\0\r\n".contains(byte))).then_some(line)
}

/// Leaves the path out of a failure, because the argument may be the secret itself.
fn unnamed<T>(name: &str, read: Result<T>) -> Result<T> {
    read.map_err(|failure| match failure {
        Failure::UnlockKey(_, why) => Failure::UnlockKey(name.into(), why),
        other => other,
    })
}
