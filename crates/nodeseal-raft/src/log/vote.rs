//! Saving and reading the vote and the last committed entry.

use std::io;
use std::sync::atomic::Ordering;

use super::Log;
use crate::NodeId;
use crate::format::{LogId, Vote};
use crate::state::{edit, of};
use crate::threads::{Job, Made, Make};

impl<N: NodeId> Log<N> {
    /// Saves the vote and returns once that is durable.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails.
    pub async fn save_vote(&self, vote: Vote<N>) -> io::Result<()> {
        let make = move || {
            let vote = vote.clone();
            edit(|state, _, _| state.vote = Some(vote))
        };
        self.voted.store(true, Ordering::Release);
        self.change(make, true).await
    }

    /// Returns the vote.
    ///
    /// A vote from before a restart is returned as not yet granted by a quorum. Otherwise an engine
    /// would let a former leader resume its term without an election, and serve reads from its last
    /// saved commit index, although later entries may have been acknowledged.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidData` for a vote of another format.
    pub fn vote(&self) -> io::Result<Option<Vote<N>>> {
        let voted = self.voted.load(Ordering::Acquire);
        let vote = of(self.threads.store())?.vote;
        Ok(vote.map(|vote| Vote { committed: vote.committed && voted, ..vote }))
    }

    /// Saves the last entry that is known to be committed. It is written in its order, and durable with the
    /// next fsync that something else needs: an engine tolerates losing the latest values.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails, and fails like [`LogId::check_kept`] of the entry that was saved before.
    pub async fn save_committed(&self, committed: Option<LogId<N>>) -> io::Result<()> {
        if let Some((before, now)) = self.committed()?.zip(committed.as_ref())
            && let Err(diverged) = before.check_kept(now)
            // The node's own loss may have taken that entry.
            && self.threads.store().id_at(before.index) == Some(before.sealed()?)
        {
            return Err(diverged);
        }
        let sealed = committed.as_ref().map(LogId::sealed).transpose()?;
        let make = move || {
            let committed = committed.clone();
            edit(move |state, change, store| {
                state.committed = committed;
                // An engine may save it again after it was purged, when the store knows already.
                if let Some(id) = sealed.filter(|id| store.id_at(id.index) == Some(*id)) {
                    change.committed(id);
                }
            })
        };
        self.change(make, false).await
    }

    async fn change(&self, mut make: impl FnMut() -> Make, is_durable: bool) -> io::Result<()> {
        let mut patience = self.threads.patience();
        loop {
            let written = if is_durable {
                self.threads.write_durably(make(), false).await
            } else {
                self.threads
                    .write(Job { made: Made::Then(make()), extends: false, done: None })
                    .await
            };
            let Err(error) = written else { return Ok(()) };
            self.wait_out(&mut patience, error).await?;
        }
    }

    /// Returns what [`Log::save_committed`] saved last.
    ///
    /// # Errors
    ///
    /// Fails like [`Log::vote`].
    pub fn committed(&self) -> io::Result<Option<LogId<N>>> {
        Ok(of(self.threads.store())?.committed)
    }
}
