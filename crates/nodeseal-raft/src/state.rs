//! The hard state, which is saved as the store's vote, and whether a node may vote from it.

use std::{fmt, io};

use nodeseal::Store;
use nodeseal::store::{Accept, Change};

use crate::NodeId;
use crate::format::{FormatError, HardState};
use crate::threads::Make;

/// The name in a store's metadata that marks it as exported.
pub(crate) const EXPORTED: &str = "raft-exported";

/// The reason why no engine may start on a store. It is the [inner error](io::Error::get_ref) of an [`io::Error`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogRefusal {
    /// An [`Export`](crate::Export) has marked the store.
    Exported,
    /// The store may lack votes and entries. The list is that of [`Store::accepted`].
    AcceptedLoss(Vec<Accept>),
}

impl fmt::Display for LogRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exported => f.write_str(
                "the log was exported, so the node could vote twice from it: run the old program on the \
                 export, or import that into a new directory with a new keyring",
            ),
            Self::AcceptedLoss(accepted) => write!(
                f,
                "the node must not vote, because its store may lack votes and entries (accepted: \
                 {accepted:?}): replace the log with `Rejoin`, or call `accept_loss` if the other nodes \
                 do not form a majority"
            ),
        }
    }
}

impl std::error::Error for LogRefusal {}

pub(crate) fn check_not_exported(store: &Store) -> io::Result<()> {
    if store.meta(EXPORTED).is_some() {
        return Err(io::Error::other(LogRefusal::Exported));
    }
    Ok(())
}

pub(crate) fn check_no_loss(store: &Store) -> io::Result<()> {
    let accepted = store.accepted();
    if !accepted.is_empty() {
        return Err(io::Error::other(LogRefusal::AcceptedLoss(accepted)));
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
