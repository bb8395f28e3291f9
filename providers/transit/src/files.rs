//! Reading tokens and certificates.

use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use nodeseal::key::decode_saved;
use nodeseal::keyring::WayError;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use crate::refused;

/// The size limit of a file or an answer, in bytes.
const MAX: usize = 1 << 20;
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";

/// Reads everything into memory that is wiped, and never moved.
pub(crate) fn read_all(from: impl Read) -> std::io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(MAX + 64));
    match from.take(MAX as u64 + 1).read_to_end(&mut bytes)? {
        ..=MAX => Ok(bytes),
        _ => Err(std::io::Error::other("it is longer than 1 MiB")),
    }
}

/// Returns a file's bytes, and its text without surrounding white space. An agent may not have written it yet, so a missing or
/// empty one is an outage. Errors name only its directory, because its name may wrongly be the secret itself.
fn read(what: &str, path: &Path) -> Result<(Zeroizing<Vec<u8>>, Zeroizing<String>), WayError> {
    let dir = path.parent().filter(|it| it.is_absolute());
    let dir = dir.map_or_else(|| "the working directory or below".into(), Path::to_string_lossy);
    let gone = |why: &dyn Display| WayError::Gone(format!("the {what} file in {dir}: {why}"));
    let bytes = File::open(path).and_then(read_all).map_err(|error| gone(&error))?;
    let (text, _) = decode_saved(&bytes);
    match str::from_utf8(text.expose()).unwrap_or_default().trim_start_matches('\u{feff}').trim() {
        "" => Err(gone(&"it is empty")),
        text => Ok((bytes, Zeroizing::new(text.to_owned()))),
    }
}

/// Returns the one word in a file.
pub(crate) fn secret(what: &str, path: &Path) -> Result<Zeroizing<String>, WayError> {
    let (_, text) = read(what, path)?;
    if !text.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"\\".contains(&byte)) {
        return Err(refused(&format!(
            "the {what} file must hold nothing but the {what}, without a name or quotes, in UTF-8 or in UTF-16 with a byte order mark"
        )));
    }
    Ok(text)
}

/// Returns the certificates of a file in PEM, with `None` for a damaged block. Any other file is taken for one in DER.
pub(crate) fn certificates(
    what: &str,
    path: &Path,
) -> Result<Vec<Option<CertificateDer<'static>>>, WayError> {
    let (bytes, text) = read(what, path)?;
    if !text.contains(BEGIN) {
        return Ok(vec![Some(bytes.to_vec().into())]);
    }
    // The file may hold a private key too.
    let blocks = text.split(BEGIN).skip(1).map(|rest| Zeroizing::new([BEGIN, rest].concat()));
    let mut found =
        Vec::from_iter(blocks.map(|block| CertificateDer::from_pem_slice(block.as_bytes()).ok()));
    // A block may have lost its first line.
    found.resize(found.len().max(text.matches("END CERTIFICATE-").count()), None);
    Ok(found)
}

/// Returns the private key of a file in PEM or DER.
pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, WayError> {
    let (bytes, text) = read("client key", path)?;
    let from_der = || PrivateKeyDer::try_from(&bytes[..]).ok().map(|key| key.clone_key());
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).ok().or_else(from_der);
    key.ok_or_else(|| {
        refused("the client key file has no private key in PEM or DER, or that key has a password")
    })
}
