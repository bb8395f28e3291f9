//! Reading tokens and certificates.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use nodeseal::keyring::WayError;
use zeroize::Zeroizing;

use crate::refused;

/// The size limit of a file or an answer, in bytes.
const MAX: usize = 1 << 20;

/// Reads everything into memory that is wiped, and never moved.
pub(crate) fn read_all(from: impl Read) -> std::io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(MAX + 64));
    match from.take(MAX as u64 + 1).read_to_end(&mut bytes)? {
        ..=MAX => Ok(bytes),
        _ => Err(std::io::Error::other("it is longer than 1 MiB")),
    }
}

/// Returns a text file without a byte order mark and surrounding white space. An agent may not have written it yet, so
/// a missing or empty one is an outage. Errors name only its directory, because its name may wrongly be the secret
/// itself.
pub(crate) fn text(what: &str, path: &Path) -> Result<Zeroizing<String>, WayError> {
    let dir = path.parent().filter(|it| it.is_absolute()).unwrap_or(Path::new(".")).display();
    let gone =
        |why: &dyn std::fmt::Display| WayError::Gone(format!("the {what} file in {dir}: {why}"));
    let bytes = File::open(path).and_then(read_all).map_err(|error| gone(&error))?;
    let text = str::from_utf8(&bytes)
        .map_err(|_| refused(&format!("the {what} file is not UTF-8: save it in that encoding")))?;
    match text.trim_start_matches('\u{feff}').trim() {
        "" => Err(gone(&"it is empty")),
        text => Ok(Zeroizing::new(text.to_owned())),
    }
}

/// Returns the one word in a file.
pub(crate) fn secret(what: &str, path: &Path) -> Result<Zeroizing<String>, WayError> {
    let text = text(what, path)?;
    if !text.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"\\".contains(&byte)) {
        return Err(refused(&format!("the {what} file must hold nothing but the {what}")));
    }
    Ok(text)
}
