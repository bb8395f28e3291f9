//! Keys that exist only during a call, for the search of a process's memory.
//!
//! The process notes what each one is derived from. The searcher derives it with another implementation, so that the
//! test itself puts no copy into the process.

use std::sync::{Mutex, OnceLock};

use serde::{Deserialize, Serialize};

/// Set only in a process that is to be searched.
pub(crate) static DERIVED: OnceLock<Mutex<Vec<Derived>>> = OnceLock::new();

/// The use of a key.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Use {
    Salsa20([u8; 8]),
    XSalsa20([u8; 24]),
    XChaCha20([u8; 24]),
    Hkdf,
    XWing,
}

/// A [masked](mask) key and its use.
pub(crate) type Derived = (Vec<u8>, Use);

/// Notes that keys are derived from `key`.
pub(crate) fn note(key: &[u8], used: Use) {
    if let Some(derived) = DERIVED.get() {
        derived.lock().unwrap().push((mask(key), used));
    }
}

/// Keeps the search from finding the list of secrets itself.
pub(crate) fn mask(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().map(|byte| byte ^ 0x5a).collect()
}
