//! Lengths in memory as lengths on disk.

/// Converts a length or a count. No supported platform has a `usize` that would saturate.
pub(crate) fn wide(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}
