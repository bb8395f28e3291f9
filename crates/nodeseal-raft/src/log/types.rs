//! The check that the program's types still read all that the log holds.

use core::any::TypeId;
use std::io;
use std::ops::ControlFlow;
use std::sync::{Arc, PoisonError};

use nodeseal::seal::LogId;
use nodeseal::{Error, Store};

use super::Log;
use crate::format::{Entry, HASHED, SnapshotMeta, TypeCheck};
use crate::{Data, NodeId, io_error, snapshot};

impl<N: NodeId> Log<N> {
    /// Checks that each entry of version 3, and the snapshot's metadata, was written with the types `M` and `D`.
    ///
    /// The adapters and the state machines of this crate call it at their start, and [`Log::append`] does at the latest. Otherwise
    /// a node could append entries of new types to a log that a follower later needs with the old ones, and no program would
    /// read both. It reads the whole log once, unless the store's options
    /// [ignore changed types](nodeseal::store::Options::ignore_changed_types).
    ///
    /// # Errors
    ///
    /// Fails with `InvalidData` around a [`FormatError`](crate::format::FormatError) if the types have changed. The earlier
    /// types then still read the log. Also fails if the store does, but a damaged entry fails only the call that needs it.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn start(store: nodeseal::Store) -> std::io::Result<()> {
    /// let log = nodeseal_raft::Log::<u64>::new(store)?;
    /// log.check_types::<std::net::SocketAddr, String>().await?;
    /// # Ok(()) }
    /// ```
    pub async fn check_types<M: Data, D: Data>(&self) -> io::Result<()> {
        let Some(check) = self.due_check::<M, D>() else { return Ok(()) };
        self.threads.run(check).await?.map_err(io_error)
    }

    /// Returns the check, unless it is turned off or has passed.
    pub(super) fn due_check<M: Data, D: Data>(
        &self,
    ) -> Option<impl FnOnce(&Store) -> Result<(), Error> + use<N, M, D>> {
        let (store, types) = (self.threads.store(), Some(TypeId::of::<(M, D)>()));
        let mut passed = self.types.lock().unwrap_or_else(PoisonError::into_inner);
        if *passed == types || TypeCheck::of(store) == TypeCheck::Off {
            return None;
        }
        if store.state().last == LogId::START && store.snapshot_at().is_none() {
            *passed = types;
            return None;
        }
        let passed = Arc::clone(&self.types);
        Some(move |store: &Store| {
            check::<N, M, D>(store)?;
            *passed.lock().unwrap_or_else(PoisonError::into_inner) = types;
            Ok(())
        })
    }
}

fn check<N: NodeId, M: Data, D: Data>(store: &Store) -> Result<(), Error> {
    if let Some((meta, _)) = snapshot::current(store)?.filter(|(meta, _)| is_hashed(meta)) {
        SnapshotMeta::<N, M>::decode(&meta)?;
    }
    let mut from = 0;
    while from <= store.state().last.index {
        let read = store.cursor(from..).and_then(|mut cursor| {
            let each = |id: LogId, bytes: &[u8]| {
                if is_hashed(bytes) {
                    Entry::<N, M, D>::decode(id.index, bytes)?;
                }
                Ok::<_, Error>(ControlFlow::Continue(()))
            };
            let more = cursor.read(each);
            from = cursor.position();
            more
        });
        match read {
            Ok(true) | Err(Error::Truncated { .. }) => {}
            Ok(false) => break,
            Err(Error::Compacted { upto }) => from = from.max(upto.saturating_add(1)),
            // A snapshot may cover the entry, and then the node starts without it.
            Err(Error::Unauthentic | Error::Corrupted { .. }) => from += 1,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn is_hashed(record: &[u8]) -> bool {
    record.first() == Some(&HASHED)
}
