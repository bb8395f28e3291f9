//! Conversions between openraft's entries and stored entries.

use std::io;

use nodeseal_raft::format;
use openraft::entry::{FromAppData, RaftEntry, RaftPayload};
use openraft::{Entry, EntryPayload, RaftLogId, RaftTypeConfig};

use crate::convert::{log_id, membership, to_log_id, to_membership};

/// An entry as nodeseal-raft stores it.
pub(crate) type Stored<C> = format::Entry<
    <C as RaftTypeConfig>::NodeId,
    <C as RaftTypeConfig>::Node,
    <C as RaftTypeConfig>::D,
>;

/// An entry whose application data can be extracted for storage.
///
/// openraft's own [`Entry`] implements this trait. Implement it for a custom entry type. Only an
/// entry's id and its membership or data are stored.
pub trait EntryData<C: RaftTypeConfig> {
    /// Returns the application's data, or `None` for an entry without any.
    fn into_data(self) -> Option<C::D>;
}

impl<C: RaftTypeConfig> EntryData<C> for Entry<C> {
    fn into_data(self) -> Option<C::D> {
        match self.payload {
            EntryPayload::Normal(data) => Some(data),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        }
    }
}

pub(crate) fn stored<C>(entry: C::Entry) -> Stored<C>
where
    C: RaftTypeConfig,
    C::Entry: EntryData<C>,
{
    let id = log_id(entry.get_log_id());
    let members = entry.get_membership().map(membership);
    let payload = match members {
        Some(members) => format::Payload::Membership(members),
        None => entry.into_data().map_or(format::Payload::Blank, format::Payload::Normal),
    };
    format::Entry { id, payload }
}

pub(crate) fn loaded<C: RaftTypeConfig>(stored: Stored<C>) -> io::Result<C::Entry> {
    let id = to_log_id(stored.id)?;
    Ok(match stored.payload {
        format::Payload::Blank => C::Entry::new_blank(id),
        format::Payload::Membership(members) => {
            C::Entry::new_membership(id, to_membership(members))
        }
        format::Payload::Normal(data) => {
            let mut entry = C::Entry::from_app_data(data);
            entry.set_log_id(&id);
            entry
        }
    })
}
