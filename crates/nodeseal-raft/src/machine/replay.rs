//! Applies the committed entries at a manager's start. openraft would take 64 at a time, with two trips to the store's
//! threads for each batch.

use std::io;

use super::{Application, Machine, WithKeys, last_index};
use crate::format::{Entry, SnapshotMeta};
use crate::{Data, Log, NodeId};

/// The most entries in a batch. The log's [read limit](crate::Settings::read_limit) bounds their size.
const BATCH: u64 = 1024;

/// Returns the next entries that are known to be committed, or `None` after the last. The engine reports a hole.
async fn next<N: NodeId, M: Data, D: Data>(
    log: &Log<N>,
    covers: &SnapshotMeta<N, M>,
) -> io::Result<Option<Vec<Entry<N, M, D>>>> {
    let start = last_index(covers).map_or(0, |last| last.saturating_add(1));
    let end = log.committed()?.map_or(0, |last| last.index.saturating_add(1));
    if start >= end {
        return Ok(None);
    }
    let entries = log.read_for_follower(start, end.min(start.saturating_add(BATCH))).await?;
    Ok(Some(entries).filter(|entries| !entries.is_empty()))
}

impl<N: NodeId, M: Data + Clone> Machine<N, M> {
    /// Applies the entries up to the commit mark, before the engine starts. It is public for the adapters.
    #[doc(hidden)]
    pub async fn replay(&mut self, log: &Log<N>) -> io::Result<()> {
        // The audit file must not be ahead of the log.
        log.threads.sync_written().await?;
        while let Some(entries) = next(log, self.covers()).await? {
            self.apply(entries).await?;
        }
        Ok(())
    }
}

impl<N: NodeId, M: Data + Clone, A: Application> WithKeys<N, M, A> {
    /// Like [`Machine::replay`].
    #[doc(hidden)]
    pub async fn replay(&mut self, log: &Log<N>) -> io::Result<()> {
        while let Some(entries) = next(log, self.covers()).await? {
            self.apply(entries).await?;
        }
        Ok(())
    }
}
