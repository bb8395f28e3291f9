//! A replica that owns its log, for a cluster with a single manager.

use core::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use super::log::replay;
use super::{Command, Outcome, Replica, audit};
use crate::audit::{Action, Event, Sink};
use crate::audit_file::FileSink;
use crate::cluster::{Refusal, Request, Unopened};
use crate::error::{Error, Misuse, Result};
use crate::fs::{Fs, RealFs};
use crate::seal::{Era, LogId};
use crate::store::{Change, Store};
use crate::time::Time;

impl Replica {
    /// Opens the replica whose log is `store`, and replays the log. `audit` is the path of the audit file.
    ///
    /// With an empty store, this initializes a new cluster: it creates the audit file, whose key is attached to the
    /// keyring, and the first payload key. Reopening resumes an interrupted initialization.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::RolledBack`] if the audit file has events beyond the end of the log, which means that the
    /// log is an older copy. Also fails like [`FileSink::open`], [`Replica::follow_lock`] and [`Store::read`].
    pub fn open(store: Store, audit: impl Into<PathBuf>) -> Result<Self> {
        Self::open_on(Arc::new(RealFs), store, audit.into())
    }

    /// Like [`Replica::open`], but leaves the key file unchanged if the cluster has a newer lock record, whose unlock
    /// key may be lost.
    ///
    /// [Propose](Replica::propose) another record with a key that you have, and the key file moves directly to it.
    /// Until then, its current unlock key opens it.
    ///
    /// # Errors
    ///
    /// Fails like [`Replica::open`].
    pub fn open_to_replace_lock(store: Store, audit: impl Into<PathBuf>) -> Result<Self> {
        let replica = Self::load(Arc::new(RealFs), store, audit.into())?;
        let newest = replica.cluster().lock_record().map_or(0, |record| record.version());
        if newest <= replica.keyring.lock_record().version() {
            return replica.begin();
        }
        replica.order().skipped = Some(newest);
        Ok(replica)
    }

    pub(crate) fn open_on(fs: Arc<dyn Fs>, store: Store, path: PathBuf) -> Result<Self> {
        Self::load(fs, store, path)?.begin()
    }

    fn load(fs: Arc<dyn Fs>, store: Store, path: PathBuf) -> Result<Self> {
        let audit = audit::open(fs, store.keyring(), path, Self::audit_anchor(&store)?.as_ref())?;
        audit::check_log(&audit, store.state().last.index)?;
        Self::replay(store, audit)
    }

    /// Opens the replica and replaces its corrupted or missing audit file with a new one.
    ///
    /// Also returns the path where the old file is kept, if there was one. `by` names the requester in the first line.
    ///
    /// An older log, which [`Replica::open`] refuses, is accepted as it is. Repeat the revocations that it lacks, then
    /// propose [`Cluster::next_incarnation`](super::Cluster::next_incarnation), or nodes will miss changes.
    ///
    /// # Errors
    ///
    /// Fails like [`FileSink::restart`] and [`Replica::open`]. After an error or a crash, [`Replica::open`] may refuse
    /// the audit file until this call is repeated.
    pub fn restart_audit(
        store: Store,
        audit: impl Into<PathBuf>,
        by: &str,
    ) -> Result<(Self, Option<PathBuf>)> {
        let fs = store.keyring().shared().fs();
        let (audit, aside) = audit::restart(fs, store.keyring(), audit.into(), by)?;
        let replica = Self::replay(store, audit)?;
        // Until this is saved, the previous anchor refuses the new file.
        let mut change = Change::new();
        replica.note_audit(&replica.log, change.urgent());
        replica.log.apply(change)?;
        Ok((replica.begin()?, aside))
    }

    fn replay(store: Store, audit: FileSink) -> Result<Self> {
        let (cluster, events) = replay(&store)?;
        // A process that was killed may not have recorded all of them.
        audit::with_room(store.keyring(), || audit.record_applied(&events))?;
        let keyring = store.keyring().clone();
        Ok(Self::new(store, keyring, audit, cluster))
    }

    fn begin(self) -> Result<Self> {
        self.follow_with_room()?;
        while let Some(request) = self.to_join(&self.view())? {
            self.insist(request)?;
        }
        Ok(self)
    }

    /// Writes a request to the log, applies it, and records its events. `by` names the requester in the audit file.
    ///
    /// A refused request is not an error: [`Outcome::result`] holds the reason. A request that fails [`Command::check`]
    /// is refused without reaching the log.
    ///
    /// # Errors
    ///
    /// - The errors of [`Store::apply`]. A full disk changes nothing.
    /// - [`Error::Poisoned`] after an earlier failure.
    /// - The errors of the audit file and of [`Replica::follow_lock`]. The request has then been logged and applied.
    ///   The key file follows a new lock record even if the audit file fails.
    pub fn propose(&self, by: &str, request: Request) -> Result<Outcome> {
        let mut order = self.changing()?;
        let command = Command { at: Time::now(), by: by.to_owned(), request };
        if let Err(refusal) = command.check() {
            return self.refuse(command, refusal);
        }
        self.compact_if_due(&order)?;
        if let Request::SetLock { record, .. } = &command.request
            && record.leaked() == record.version().max(1)
        {
            self.log.free_reserve();
        }
        let state = self.log.state();
        // An index can repeat after an accepted data loss, but the sequence cannot.
        let term = *order.term.get_or_insert(Era::term(state.sequence + 1));
        let id = LogId::new(state.last.index + 1, term);
        let mut change = self.log.change();
        let bytes = command.encode();
        change.push(id, |out| out.extend_from_slice(bytes.expose()))?;
        change.committed(id);
        self.log.apply(change)?;
        let outcome = self.take(&mut order, id.index, command);
        drop(order);
        // A leaked key must stop working even if the audit file cannot be written.
        let followed = self.follow_with_room();
        outcome.and_then(|outcome| followed.map(|()| outcome))
    }

    /// Like [`Replica::follow_lock`], but first drops old DEKs if the key file has no room for a new one. Each
    /// interrupted unlock key change leaves one behind.
    fn follow_with_room(&self) -> Result<()> {
        match self.follow_lock() {
            Err(Error::Misuse(Misuse::FullOfDeks { .. })) => {
                self.log.rotation().run(|_| ControlFlow::Continue(()))?;
                self.follow_lock()
            }
            followed => followed,
        }
    }

    /// Proposes an internal request, treating a refusal as an error.
    fn insist(&self, request: Request) -> Result<()> {
        let refused = |_| Misuse::State("the cluster refused a request from its own manager");
        self.propose("", request)?.result.map_err(|refusal| refused(refusal).into())
    }

    /// Performs the maintenance that is due after a change of the node's keys or the payload key. It is safe to call at
    /// any time.
    ///
    /// - Re-seals the log under the active DEK and drops the old DEKs.
    /// - Replaces the audit key if it is exposed.
    /// - Reports this node's keys to the cluster ([`Cluster::unlock_key_task`](super::Cluster::unlock_key_task)).
    /// - Replaces an exposed payload key once the cluster is locked.
    /// - Re-seals all payloads under the current payload key, and returns those that fail to open.
    ///
    /// # Errors
    ///
    /// Fails like [`Replica::follow_lock`], [`Rotation::run`](crate::store::Rotation::run), [`FileSink::rekey`] and
    /// [`Replica::propose`]. Completed steps are not undone.
    pub fn maintain(&self) -> Result<Vec<Unopened>> {
        let followed = self.follow_with_room();
        let followed = followed.and_then(|()| audit::renew_exposed(&self.keyring, &self.audit));
        // A leaked DEK is dropped even if the audit key cannot be replaced.
        let rotated = self.log.rotation().run(|_| ControlFlow::Continue(()));
        followed?;
        // Re-seal the payloads even if the rotation is waiting for another store.
        let resealed = self.propose_due();
        // Return the first error: the second may only be its consequence.
        rotated.and(resealed)
    }

    fn propose_due(&self) -> Result<Vec<Unopened>> {
        loop {
            match self.due(true)? {
                (Some(request), _) => self.insist(request)?,
                (None, unopened) => return Ok(unopened),
            }
        }
    }

    /// Refuses a command without logging it. Its event therefore has no index.
    fn refuse(&self, mut command: Command, refusal: Refusal) -> Result<Outcome> {
        let mut event = Event::new(Action::Refused, command.at);
        event.by = command.take_by();
        event.detail = Some(refusal.to_string());
        self.audit.record(&event)?;
        let index = self.cluster().applied();
        Ok(Outcome { index, result: Err(refusal), to_notify: Vec::new(), events: vec![event] })
    }

    /// Returns the store that holds the log, for re-sealing ([`Store::rotation`]) and monitoring. Do not change its
    /// entries.
    #[must_use]
    pub const fn store(&self) -> &Store {
        &self.log
    }

    /// Saves the audit file's anchor in the log, so that an older audit file is refused, and closes the replica.
    ///
    /// Dropping the replica instead loses no data, but the audit file is then checked against the anchor saved with the
    /// last snapshot.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::apply`].
    pub fn close(self) -> Result<()> {
        let order = self.changing()?;
        self.compact_if_due(&order)?;
        let mut change = Change::new();
        if self.note_audit(&self.log, &mut change) { self.log.apply(change) } else { Ok(()) }
    }
}
