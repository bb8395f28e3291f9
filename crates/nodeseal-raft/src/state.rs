//! The hard state, which is saved as the store's vote, and whether a node may vote from it.

use std::io;

use nodeseal::Store;
use nodeseal::store::Change;

use crate::NodeId;
use crate::format::{FormatError, HardState};
use crate::threads::Make;

/// The name in a store's metadata that marks it as exported.
pub(crate) const EXPORTED: &str = "raft-exported";

pub(crate) fn check_not_exported(store: &Store) -> io::Result<()> {
    if store.meta(EXPORTED).is_some() {
        return Err(io::Error::other(
            "the log was exported, so the node could vote twice from it: run the old program on the \
             export, or import that into a new directory with a new keyring",
        ));
    }
    Ok(())
}

pub(crate) fn check_no_loss(store: &Store) -> io::Result<()> {
    let accepted = store.accepted();
    if !accepted.is_empty() {
        return Err(io::Error::other(format!(
            "the node must not vote, because its store may lack votes and entries (accepted: \
                 {accepted:?}): replace the log with `Rejoin`, or call `accept_loss` if the other nodes \
                 do not form a majority"
        )));
    }
    Ok(())
}

pub(crate) fn of<N: NodeId>(store: &Store) -> Result<HardState<N>, FormatError> {
    HardState::decode(&store.state().vote)
}

/// A change of the state, with what belongs to the change besides.
pub(crate) fn edit<N: NodeId>(
    edit: impl FnOnce(&mut HardState<N>, &mut Change, &Store) + Send + 'static,
) -> Make {
    Box::new(|store| {
        let mut state = of(store)?;
        let mut change = store.change();
        edit(&mut state, &mut change, store);
        change.vote(&state.encode()?);
        Ok(change)
    })
}
