//! Appending, truncating and purging entries.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use nodeseal::Store;
use nodeseal::seal::{Era, LogId as SealedId};
use nodeseal::secret::SecretBytes;
use nodeseal::store::Change;

use super::{Log, Recent};
use crate::format::{Encoding, Entry, LeaderId, LogId, Payload};
use crate::threads::{Done, Made, Patience};
use crate::{Data, NodeId, io_error, state};

impl<N: NodeId> Log<N> {
    /// Appends entries, which are readable when this returns. Calls `durable` with the result after
    /// an fsync, which concurrent appends share.
    ///
    /// Like every change, this first waits for [room](Store::room) in the store's queue. If the future
    /// is dropped during that wait, nothing is appended and `durable` is not called.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails, if the entries would leave a hole after the last one,
    /// or if an entry cannot be encoded and [decoded again](Data) (`InvalidData`). Also fails if the log's
    /// [types have changed](Log::check_types). In all cases nothing is appended.
    pub async fn append<M: Data, D: Data>(
        &self,
        entries: impl IntoIterator<Item = Entry<N, M, D>>,
        durable: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        let mut entries = Vec::from_iter(entries);
        let durable = Arc::new(Mutex::new(Some::<Done>(Box::new(durable))));
        let (mut patience, mut is_first) = (self.threads.patience(), true);
        while let Err(error) = self.try_append(&mut entries, &durable, is_first).await {
            self.wait_out(&mut patience, error).await?;
            is_first = false;
        }
        Ok(())
    }

    async fn try_append<M: Data, D: Data>(
        &self,
        entries: &mut [Entry<N, M, D>],
        durable: &Arc<Mutex<Option<Done>>>,
        is_first: bool,
    ) -> io::Result<()> {
        let encoding = Encoding::of(self.threads.store())?;
        let (mut change, mut first, mut len) = (self.threads.store().change(), u64::MAX, 0);
        let (mut encoder, mut batch) = (Encoder::new(encoding), Recent::default());
        for entry in entries {
            let read = encoder.encode(entry)?;
            if let Some(guard) = self.threads.guard().get()
                && guard.drops(entry, &read, || self.vote())?
            {
                entry.payload = Payload::Blank;
                encoder.encode(entry)?;
            }
            let (id, bytes) = encoder.push_encoded(&mut change, &entry.id)?;
            batch.push(id, bytes);
            (first, len) = (first.min(id.index), len + bytes.len());
        }
        drop(encoder);
        if is_first {
            self.threads.budget().spend(len).await;
        }
        // In the store's queue, so that no later append overtakes this one meanwhile.
        let made = match self.due_check::<M, D>() {
            Some(check) => Made::Then(Box::new(|store| check(store).map(|()| change))),
            None => Made::Already(change),
        };
        self.threads.append(first, made, self.threads.unless_repeated(durable)).await?;
        self.recent().keep(batch);
        Ok(())
    }

    /// Pauses before a change is made again, or returns `error`. The engine cannot purge meanwhile, so this removes the
    /// entries that the manager has already told it to purge.
    pub(super) async fn wait_out(
        &self,
        patience: &mut Patience<'_>,
        error: io::Error,
    ) -> io::Result<()> {
        patience.after(error).await?;
        let (given_up, store) = (self.threads.budget().given_up(), self.threads.store());
        if let Some(last) = given_up.checked_sub(1).filter(|last| store.id_at(*last).is_some())
            && let Some(id) = self.id_at(last).await?
        {
            // The next attempt shows whether this has helped.
            let _ = self.try_purge(id).await;
        }
        Ok(())
    }

    /// Removes the entries from `from` on and returns once that is durable.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails.
    pub async fn truncate(&self, from: u64) -> io::Result<()> {
        self.truncations.fetch_add(1, Ordering::SeqCst);
        *self.recent() = Recent::default();
        let make = move |_: &Store| {
            let mut change = Change::new();
            change.truncate(from);
            Ok(change)
        };
        let mut patience = self.threads.patience();
        while let Err(error) = self.threads.write_durably(Box::new(make), true).await {
            self.wait_out(&mut patience, error).await?;
        }
        Ok(())
    }

    /// Removes the entries up to and including `id`, which a snapshot covers.
    ///
    /// Does not wait for a snapshot. A purge that arrives before the covering snapshot is deferred
    /// until that snapshot is installed. Until then the entries are hidden, but they reappear after
    /// a crash. If the snapshots are [elsewhere](crate::Settings::snapshots_elsewhere), the purge takes effect at once.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails.
    pub async fn purge(&self, id: LogId<N>) -> io::Result<()> {
        let mut patience = self.threads.patience();
        while let Err(error) = self.try_purge(id.clone()).await {
            self.wait_out(&mut patience, error).await?;
        }
        Ok(())
    }

    async fn try_purge(&self, id: LogId<N>) -> io::Result<()> {
        let to = id.sealed()?;
        self.hide(&id);
        *self.recent() = Recent::default();
        let here = self.settings.snapshots_here && self.threads.has_snapshots();
        let make = state::edit(move |state, change, store| {
            if state.purged.as_ref().is_none_or(|before| before.index < id.index) {
                state.purged = Some(id);
            }
            if here {
                change.purge(to);
            } else {
                purge_elsewhere(change, store, to);
            }
        });
        if here {
            self.threads.purge(to, make).await
        } else {
            self.threads.write_durably(make, false).await
        }
    }

    fn hide(&self, to: &LogId<N>) {
        let mut purged = self.purged.lock().unwrap_or_else(PoisonError::into_inner);
        if purged.as_ref().is_none_or(|before| before.index < to.index) {
            *purged = Some(to.clone());
        }
    }
}

/// Encodes the entries of one batch.
pub(crate) struct Encoder<N> {
    encoding: Encoding,
    bytes: SecretBytes,
    /// The last entry's leader, whose era takes a hash.
    known: Option<(LeaderId<N>, Era)>,
}

impl<N: NodeId> Encoder<N> {
    pub(crate) const fn new(encoding: Encoding) -> Self {
        Self { encoding, bytes: SecretBytes::new(), known: None }
    }

    /// Adds an entry to `change`, unless it would not decode again. Returns its id and its bytes.
    pub(crate) fn push<M: Data, D: Data>(
        &mut self,
        change: &mut Change,
        entry: &Entry<N, M, D>,
    ) -> io::Result<(SealedId, &[u8])> {
        self.encode(entry)?;
        self.push_encoded(change, &entry.id)
    }

    /// Encodes an entry, and returns what it decodes to.
    fn encode<M: Data, D: Data>(&mut self, entry: &Entry<N, M, D>) -> io::Result<Entry<N, M, D>> {
        Ok(entry.round_trip(self.encoding, &mut self.bytes)?)
    }

    fn push_encoded(
        &mut self,
        change: &mut Change,
        LogId { leader, index }: &LogId<N>,
    ) -> io::Result<(SealedId, &[u8])> {
        let era = match &self.known {
            Some((known, era)) if known == leader => *era,
            _ => self.known.insert((leader.clone(), leader.era()?)).1,
        };
        let (id, bytes) = (SealedId::new(*index, era), self.bytes.expose());
        change.push(id, |out| out.extend_from_slice(bytes)).map_err(io_error)?;
        Ok((id, bytes))
    }
}

/// Purges a log whose snapshots are kept elsewhere. An engine purges what a snapshot covers, which is
/// committed.
fn purge_elsewhere(change: &mut Change, store: &Store, to: SealedId) {
    let state = store.state();
    match store.id_at(to.index) {
        Some(held) if held == to => change.committed(to).purge(to),
        // What follows another leader's entry is not in the snapshot's log.
        Some(_) => change.truncate(to.index).restart_after(to),
        None if to.index > state.last.index || state.last == SealedId::START => {
            change.restart_after(to)
        }
        // It was purged already, or comes before the first entry that there ever was.
        None => change,
    };
}
