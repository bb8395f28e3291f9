//! Conversions between openraft's entries and stored entries.

use std::io;

use nodeseal_raft::format;
use openraft::entry::{RaftEntry, RaftPayload};
use openraft::vote::RaftCommittedLeaderId;
use openraft::{AppData, Entry, EntryPayload, Node, NodeId, RaftTypeConfig};

use crate::Types;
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
pub trait EntryData: RaftEntry {
    /// Returns the application's data, or `None` for an entry without any.
    fn into_data(self) -> Option<<Self::Payload as RaftPayload>::D>;
}

impl<L, D, N, M> EntryData for Entry<L, EntryPayload<D, N, M>>
where
    L: RaftCommittedLeaderId,
    D: AppData,
    N: NodeId,
    M: Node,
{
    fn into_data(self) -> Option<D> {
        match self.payload {
            EntryPayload::Normal(data) => Some(data),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        }
    }
}

pub(crate) fn stored<C: Types>(entry: C::Entry) -> io::Result<Stored<C>> {
    let id = log_id::<C>(&entry.log_id())?;
    let payload = match entry.get_membership() {
        Some(members) => format::Payload::Membership(membership(&members)),
        None => entry.into_data().map_or(format::Payload::Blank, format::Payload::Normal),
    };
    Ok(format::Entry { id, payload })
}

pub(crate) fn loaded<C: Types>(stored: Stored<C>) -> io::Result<C::Entry> {
    let id = to_log_id::<C>(stored.id)?;
    Ok(match stored.payload {
        format::Payload::Blank => C::Entry::new_blank(id),
        format::Payload::Normal(data) => C::Entry::new_normal(id, data),
        format::Payload::Membership(members) => {
            C::Entry::new_membership(id, to_membership(members)?)
        }
    })
}
