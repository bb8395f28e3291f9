//! The sets of slots that a life cycle event adds or removes.

use super::{MAX_PASSPHRASES, MAX_PROVIDERS};
use crate::key::SlotId;

/// Some slots, at most as many as one event adds or removes: the passphrases, the providers, and a recovery key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct SlotIds([Option<SlotId>; MAX_PASSPHRASES + MAX_PROVIDERS + 1]);

impl SlotIds {
    pub(crate) fn iter(&self) -> impl Iterator<Item = SlotId> {
        self.0.into_iter().flatten()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }
}

impl FromIterator<SlotId> for SlotIds {
    /// Takes the first ones, as many as there is room for.
    fn from_iter<T: IntoIterator<Item = SlotId>>(ids: T) -> Self {
        let mut all = Self::default();
        all.0.iter_mut().zip(ids).for_each(|(at, id)| *at = Some(id));
        all
    }
}

/// The slots that a lock record adds and drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct SlotChange {
    pub(crate) added: SlotIds,
    pub(crate) dropped: SlotIds,
    /// Those of the added slots whose keys may have been in use at a leak that the node missed.
    pub(crate) exposed: SlotIds,
}

impl SlotChange {
    pub(crate) fn is_empty(&self) -> bool {
        self.added.is_empty() && self.dropped.is_empty()
    }
}
