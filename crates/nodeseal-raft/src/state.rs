//! The hard state, which is saved as the store's vote.

use nodeseal::Store;
use nodeseal::store::Change;

use crate::NodeId;
use crate::format::{FormatError, HardState};
use crate::threads::Make;

pub(crate) fn of<N: NodeId>(store: &Store) -> Result<HardState<N>, FormatError> {
    HardState::decode(&store.state().vote)
}

/// A change of the state, with what belongs to the change besides.
pub(crate) fn edit<N: NodeId>(
    edit: impl FnOnce(&mut HardState<N>, &mut Change, &Store) + Send + 'static,
) -> Make {
    Box::new(|store| {
        let mut state = of(store)?;
        let mut change = Change::new();
        edit(&mut state, &mut change, store);
        change.vote(&state.encode()?);
        Ok(change)
    })
}
