//! The provider against a real Vault, and against servers that misbehave.
#![allow(clippy::unwrap_used, reason = "a test that cannot set itself up fails")]

mod mock;
mod reach;
mod vault;

use std::fs::File;
use std::io::Write;
use std::path::Path;

use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::SecretKey;
use nodeseal_transit::{Login, TransitProvider};

const CONTEXT: &[u8] = b"prod m1";

fn secret() -> SecretKey {
    SecretKey::init(|bytes| bytes.fill(7))
}

fn write(path: &Path, bytes: impl AsRef<[u8]>) {
    File::create(path).unwrap().write_all(bytes.as_ref()).unwrap();
}

fn opens(provider: &TransitProvider, blob: &[u8]) -> bool {
    provider.unwrap(CONTEXT, blob).is_ok_and(|it| it.expose() == secret().expose())
}

fn is_refused<T>(result: Result<T, WayError>) -> bool {
    matches!(result, Err(WayError::Refused(_)))
}

fn is_gone<T>(result: Result<T, WayError>) -> bool {
    matches!(result, Err(WayError::Gone(_)))
}

/// Returns the error of a call as an operator sees it, which is cut short.
fn said<T>(result: Result<T, WayError>) -> String {
    result.err().unwrap().to_string()
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}
