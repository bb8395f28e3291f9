//! Naming a field that stored JSON lacks. serde's other messages quote the value, which may be a secret.

use std::cell::Cell;
use std::io::Write;

use nodeseal::secret::SecretBytes;

use super::error::MISSING;
pub(crate) use super::error::lacks;

thread_local! {
    /// The field that the last `Json` on this thread has lacked. postcard discards the message of a value's own error.
    pub(crate) static IN_POSTCARD: Cell<Option<String>> = const { Cell::new(None) };
}

/// Returns the name of the field if `error` is about a missing one. That name comes from the program.
pub(crate) fn field(error: &serde_json::Error) -> Option<String> {
    let mut said = SecretBytes::new();
    write!(said, "{error}").ok()?;
    let (name, _) = str::from_utf8(said.expose()).ok()?.strip_prefix(MISSING)?.split_once('`')?;
    Some(name.to_owned())
}
