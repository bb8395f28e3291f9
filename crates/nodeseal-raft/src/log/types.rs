//! The check that the program's types still read all that the log holds.

use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering;

use nodeseal::{Error, Store};

use super::Log;
use crate::format::{Entry, HASHED, SnapshotMeta, TypeCheck};
use crate::{Data, NodeId, io_error, snapshot};

impl<N: NodeId> Log<N> {
    /// Checks that each entry of version 3, and the snapshot's metadata, was written with the types `M` and `D`.
    ///
    /// An adapter calls it before its engine writes anything, and so do the state machines of this crate. Otherwise a node
    /// could append entries of new types to a log that a follower later needs with the old ones, and no program would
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
        let is_wanted = TypeCheck::of(self.threads.store()) == TypeCheck::On;
        if is_wanted && !self.has_types.load(Ordering::Relaxed) {
            self.threads.run(check::<N, M, D>).await?.map_err(io_error)?;
            self.has_types.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

fn check<N: NodeId, M: Data, D: Data>(store: &Store) -> Result<(), Error> {
    if let Some((meta, _)) = snapshot::current(store)?.filter(|(meta, _)| is_hashed(meta)) {
        SnapshotMeta::<N, M>::decode(&meta)?;
    }
    let mut from = 0;
    while from <= store.state().last.index {
        let read = store.cursor(from..).and_then(|mut cursor| {
            let each = |id: nodeseal::seal::LogId, bytes: &[u8]| {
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
