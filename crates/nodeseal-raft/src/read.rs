//! Reading entries from a log that changes concurrently.

use std::num::NonZeroUsize;
use std::ops::ControlFlow;

use nodeseal::{Error, Store};

use crate::format::FormatError;

/// Reads the entries of `from..end` that the log holds, up to `limit` bytes of them, but at least
/// one: all out of one state of the log. `decode` gets the index and the bytes of each.
pub(crate) fn entries<E>(
    store: &Store,
    mut from: u64,
    end: u64,
    limit: Option<NonZeroUsize>,
    decode: impl Fn(u64, &[u8]) -> Result<E, FormatError>,
) -> Result<Vec<E>, Error> {
    loop {
        match once(store, from, end, limit, &decode) {
            // The later entries still exist.
            Err(Error::Compacted { upto }) => from = from.max(upto.saturating_add(1)),
            // The entries have been replaced.
            Err(Error::Truncated { .. }) => {}
            read => return read,
        }
    }
}

fn once<E>(
    store: &Store,
    from: u64,
    end: u64,
    limit: Option<NonZeroUsize>,
    decode: impl Fn(u64, &[u8]) -> Result<E, FormatError>,
) -> Result<Vec<E>, Error> {
    let mut cursor = store.cursor(from..end)?;
    if let Some(limit) = limit {
        cursor = cursor.limit_bytes(u64::try_from(limit.get()).unwrap_or(u64::MAX));
    }
    let mut found = Vec::new();
    loop {
        let more = cursor.read(|id, plain| {
            found.push(decode(id.index, plain)?);
            Ok::<_, Error>(ControlFlow::Continue(()))
        })?;
        if !more || limit.is_some() {
            return Ok(found);
        }
    }
}
