//! The application's data in openraft's entries.

use openraft::entry::{RaftEntry, RaftPayload};
use openraft::membership::RaftMembership;
use openraft::vote::RaftCommittedLeaderId;
use openraft::{AppData, Entry, EntryPayload};

/// An entry whose application data can be extracted for storage.
///
/// openraft's own [`Entry`] implements this trait if it holds an [`EntryPayload`]. Implement it for a custom
/// entry type, which may hold any payload. Only an entry's id and its membership or data are stored.
pub trait EntryData: RaftEntry {
    /// Returns the application's data, or `None` for an entry without any.
    fn into_data(self) -> Option<<Self::Payload as RaftPayload>::D>;
}

impl<L: RaftCommittedLeaderId, D: AppData, M: RaftMembership> EntryData
    for Entry<L, EntryPayload<D, M>>
{
    fn into_data(self) -> Option<D> {
        match self.payload {
            EntryPayload::Normal(data) => Some(data),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        }
    }
}
