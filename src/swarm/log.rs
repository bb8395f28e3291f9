//! The raft log of a manager: segments whose entries carry sealed records.
//!
//! The log is read in two passes, so that only one entry's plaintext is in memory at a time. The first needs no key: it
//! checks the frames and the CRC chain, and finds the entries that are in effect. The second opens each entry once.

mod message;
mod open;
mod scan;

pub(crate) use message::{Entry, EntryKind, Members, MembershipChange, SnapshotPoint};
pub use message::{HardState, RaftMember};
pub use open::{EntryFacts, EntryRange};
pub(crate) use open::{Keys, Unopened, Visit, algorithm_name, open_entries};
pub use scan::SegmentFacts;
#[cfg(test)]
pub(crate) use scan::scan;
pub(crate) use scan::{EntryRecord, LogScan, Seen, scan_observed};
