//! The two parts of a wrapped state machine's snapshot. The module is public for the fuzzer.
//!
//! `"\xffnodeseal-with-keys\0" · version 1 (0x01) · length 8 · the cluster's state · the application's bytes`
//!
//! A snapshot that does not begin with that marker is the application's alone.

use std::io::{self, Read, Write};

use nodeseal::secret::SecretBytes;

use super::buffered::Reader;
use super::{FormatError, ValueKind};

/// No UTF-8 text begins like this.
const MARKER: &[u8; 20] = b"\xffnodeseal-with-keys\0";
const VERSION: u8 = 1;
const WHAT: ValueKind = ValueKind::Snapshot;
/// The bytes that are allocated before the stream has shown that it has them.
const STEP: usize = 64 << 10;

/// Writes all that comes before the application's bytes.
pub fn write(cluster: &[u8], to: &mut dyn Write) -> io::Result<()> {
    let len = (cluster.len() as u64).to_le_bytes();
    [&MARKER[..], &[VERSION], &len, cluster].iter().try_for_each(|part| to.write_all(part))
}

/// Returns the cluster's state, if the snapshot has one, and a reader of the application's bytes.
pub fn split(mut from: impl Read) -> io::Result<(Option<SecretBytes>, impl Read)> {
    let mut start = SecretBytes::new();
    read_up_to(&mut from, MARKER.len() as u64, &mut start)?;
    let mut cluster = None;
    if start.expose() == MARKER {
        start.clear();
        let mut head = [0; 9];
        from.read_exact(&mut head)?;
        let [found, len @ ..] = head;
        if found != VERSION {
            return Err(FormatError::Version { what: WHAT, found }.into());
        }
        if !read_up_to(&mut from, u64::from_le_bytes(len), cluster.insert(SecretBytes::new()))? {
            return Err(FormatError::corrupted(WHAT, "it ends within the cluster's state").into());
        }
    }
    Ok((cluster, Reader::after(start, from)))
}

/// Appends `left` bytes, or returns `false` at the end of the stream. `io::copy` would leave keys in its buffer.
fn read_up_to(from: &mut impl Read, mut left: u64, to: &mut SecretBytes) -> io::Result<bool> {
    while left > 0 {
        let at = to.len();
        to.resize(at + usize::try_from(left).map_or(STEP, |left| left.min(STEP)));
        let count = from.read(to.expose_mut().get_mut(at..).unwrap_or_default())?;
        to.resize(at + count);
        if count == 0 {
            return Ok(false);
        }
        left -= count as u64;
    }
    Ok(true)
}
