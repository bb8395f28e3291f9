//! The rule that the log stays bounded in bytes.

use crate::disk::Disk;
use crate::settings::{MIB, settings};

const DEFAULT_SEGMENT: u64 = 16 * MIB;

/// Whether a leader has to keep entries for a member.
#[derive(Clone, Copy)]
pub enum Members {
    CaughtUp,
    Lagging,
}

/// Returns the most bytes that the segments on this disk may have.
pub fn limit(disk: &Disk, members: Members) -> u64 {
    let segment = settings().segment.unwrap_or(DEFAULT_SEGMENT);
    let unit = segment.max(4 * MIB);
    // A snapshot is due after this much log.
    let bound = unit.max(disk.snapshot_size());
    let kept = match members {
        Members::CaughtUp => unit,
        Members::Lagging => 4 * bound,
    };
    // A purge frees only whole segments, one is open, and an entry of 1 MiB may overfill each.
    kept.max(bound) + 3 * segment.max(MIB)
}

pub fn holds(disk: &Disk, members: Members) -> bool {
    disk.log_size() <= limit(disk, members)
}
