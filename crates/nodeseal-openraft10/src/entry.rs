//! The application's data in openraft's entries.

use core::any::Any;
use core::mem;

use openraft::entry::{RaftEntry, RaftPayload};
use openraft::vote::RaftCommittedLeaderId;
use openraft::{Entry, EntryPayload};

/// An entry whose application data can be extracted for storage.
///
/// openraft's own [`Entry`] implements this trait, and must hold its own [`EntryPayload`]. Implement it for a custom
/// entry type, which may hold any payload. Only an entry's id and its membership or data are stored.
pub trait EntryData: RaftEntry {
    /// Returns the application's data, or `None` for an entry without any.
    fn into_data(self) -> Option<<Self::Payload as RaftPayload>::D>;
}

/// # Panics
///
/// Panics if `P` is not an [`EntryPayload`]. [`LogStore::new`](crate::LogStore::new) refuses such types.
impl<L: RaftCommittedLeaderId, P: RaftPayload> EntryData for Entry<L, P> {
    #[allow(
        clippy::expect_used,
        clippy::unwrap_in_result,
        reason = "it depends on types, not on data"
    )]
    fn into_data(self) -> Option<P::D> {
        // `EntryPayload` has three parameters in the alpha and two in the stable releases, so no bound can name it.
        // Here they are inferred.
        let mut known = self.payload.get_membership().map(EntryPayload::Membership);
        let payload: &mut dyn Any = &mut Some(self.payload);
        mem::swap(&mut known, payload.downcast_mut().expect("the payload is an `EntryPayload`"));
        match known? {
            EntryPayload::Normal(data) => Some(data),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        }
    }
}
