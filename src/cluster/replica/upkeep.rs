//! Maintenance of a node's keys and log, with or without an engine.

use core::ops::ControlFlow;

use super::{Cluster, Outcome, Replica, audit};
use crate::cluster::{Request, Unopened};
use crate::error::{Error, Misuse, Result};
use crate::fs;
use crate::key::LockRecord;
use crate::keyring::SlotKind;
use crate::store::{Change, Rotation, RotationStep, Store};

/// The number of consecutive refusals that races with other managers can explain.
const OVERTAKEN: usize = 8;

impl<L> Replica<L> {
    /// Performs all maintenance of a manager behind a blocking engine: [`Replica::upkeep`], and then the requests that
    /// [`Replica::due`] returns. Returns the payloads that could not be opened for re-sealing.
    ///
    /// Call it on every manager, periodically, once the replica has applied everything that was committed when it was
    /// opened. Until then, a leak is not finished. `leads` is `true` if this node is the raft leader. `propose` takes a
    /// request to the leader, and returns once this replica has applied it. It may deliver a request twice.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::cluster::{Command, Replica};
    /// use nodeseal::time::Time;
    /// # use nodeseal::{Identity, Keyring, Protector, Store, store::Options};
    /// # let dir = tempfile::tempdir()?;
    /// # let keyring = Keyring::create(dir.path(), &Identity::new("prod", "m1")?, Protector::none(), &[])?;
    /// # let store = Store::create(dir.path().join("raft"), &keyring, Options::new("raft"))?;
    ///
    /// let replica = Replica::for_store(&store, dir.path().join("audit.log"))?;
    /// replica.maintain_with(&store, true, |request| {
    ///     // An engine commits the command first.
    ///     let command = Command::new(Time::now(), "", request).encode();
    ///     let (index, mut outcome) = (replica.view().applied() + 1, None);
    ///     replica.apply_committed([(index, command.expose())], |it| outcome = Some(it))?;
    ///     outcome.ok_or_else(|| Box::<dyn std::error::Error>::from("not applied"))
    /// })?;
    /// assert!(replica.view().payload_key().is_some() && replica.duties(&store).is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`Replica::upkeep`], [`Replica::due`] and `propose`, or with [`Misuse::State`] if the cluster keeps
    /// refusing. Completed steps are not undone.
    pub fn maintain_with<E: From<Error>>(
        &self,
        store: &Store,
        leads: bool,
        mut propose: impl FnMut(Request) -> Result<Outcome, E>,
    ) -> Result<Vec<Unopened>, E> {
        let kept = self.upkeep(store);
        // The payloads do not wait for another store that has to be shown to the rotation.
        let mut propose_due = || -> Result<_, E> {
            let mut refused = 0;
            while refused <= OVERTAKEN {
                let (request, unopened) = self.due(leads)?;
                let Some(request) = request else { return Ok(unopened) };
                refused = if propose(request)?.result.is_ok() { 0 } else { refused + 1 };
            }
            Err(Error::from(Misuse::State("the cluster refused a request from its own manager"))
                .into())
        };
        let proposed = propose_due();
        // The first error comes first: the second may only be its consequence.
        kept?;
        proposed
    }

    /// Performs the maintenance that needs no leader. `store` holds the log. It is safe to call at any time.
    ///
    /// - The key file [follows the lock record](Replica::follow_lock), after dropping old DEKs if it is full.
    /// - An exposed audit key is replaced.
    /// - The log is re-sealed under the active DEK, and the old DEKs are dropped.
    /// - [`Replica::note_audit`] is saved, if there is space.
    ///
    /// [`Replica::maintain`] and [`Replica::maintain_with`] include it.
    ///
    /// # Errors
    ///
    /// Fails like [`Replica::follow_lock`], [`Rotation::run`] and [`Store::apply`]. Completed steps are not undone.
    pub fn upkeep(&self, store: &Store) -> Result<()> {
        self.upkeep_with(store, &mut store.rotation(), |_| ControlFlow::Continue(())).map(drop)
    }

    /// Like [`Replica::upkeep`], with a [rotation](Store::rotation) of `store` that the caller has configured. Returns
    /// `false` if `progress` has stopped it: call this again with the same rotation.
    ///
    /// # Errors
    ///
    /// Fails like [`Replica::upkeep`].
    pub fn upkeep_with(
        &self,
        store: &Store,
        rotation: &mut Rotation,
        mut progress: impl FnMut(RotationStep) -> ControlFlow<()>,
    ) -> Result<bool> {
        let mut followed = self.follow_lock();
        if is_full_of_deks(&followed) {
            if !rotation.run(&mut progress)? {
                return Ok(false);
            }
            followed = self.follow_lock();
        }
        // A leaked DEK is dropped even if the audit key cannot be replaced.
        let rotated = rotation.run(progress);
        if matches!(rotated, Ok(false)) {
            return rotated;
        }
        // A lock that is turned off takes effect only with the last old DEK.
        let followed = followed.and_then(|()| self.follow_lock());
        let mut change = Change::new();
        let noted = match self.note_audit(store, &mut change).then(|| store.apply(change)) {
            Some(Err(Error::Io { source, .. })) if fs::is_full(&source) => Ok(()),
            noted => noted.unwrap_or(Ok(())),
        };
        followed.and(rotated).and(noted).map(|()| true)
    }

    /// Returns `true` if the log in `store` has entries from before the unlock key was replaced or a payload key was
    /// dropped. Take a snapshot and purge all that it covers, so that those keys and the payloads under them leave the
    /// disk. [`Replica::maintain`] does that itself.
    ///
    /// It is also `true` while one log entry of the only manager is the last copy of the key of stored payloads.
    #[must_use]
    pub fn wants_snapshot(&self, store: &Store) -> bool {
        self.replaced_keys_end(store).is_some() || self.payloads_are_at_risk(store)
    }

    /// Returns the index up to which the log in `store` must still be purged, so that it holds no replaced key. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    #[must_use]
    pub fn replaced_keys_end(&self, store: &Store) -> Option<u64> {
        let retired = self.cluster().notes.retired;
        (store.state().purged.index < retired).then_some(retired)
    }

    /// Returns `true` if one bad bit in the log could cost every payload. A snapshot has a spare.
    pub(super) fn payloads_are_at_risk(&self, store: &Store) -> bool {
        self.payload_key_is_only_in_log(store) && {
            let cluster = self.cluster();
            let mut managers = cluster.nodes.values().filter(|node| node.keys.is_some());
            cluster.secrets.values().next().is_some() && managers.nth(1).is_none()
        }
    }

    pub(super) fn payload_key_is_only_in_log(&self, store: &Store) -> bool {
        store.snapshot_at().map_or(0, |at| at.index) < self.cluster().notes.keyed
    }

    /// Reconciles the key file with the cluster's lock record if necessary, and replaces the audit key if it was
    /// exposed. A key file that was created after a leak learns which of its slots are still exposed.
    ///
    /// [`Replica::propose`], [`Replica::apply_committed`] and [`Replica::upkeep`] do this themselves. It is safe
    /// to repeat, and reopening the replica repeats it. The engine can continue after an error, unless the repetition
    /// fails with [`Error::Poisoned`]: a write of the key file or the audit file has failed, so reopen the replica.
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::reconcile`](crate::Keyring::reconcile). The most common error is [`Misuse::Unfenced`]: one
    /// of the keyring's stores is not open.
    pub fn follow_lock(&self) -> Result<()> {
        let mut order = self.order();
        let cluster = self.view();
        let Some(record) = cluster.lock_record() else { return Ok(()) };
        // Read first, so that the next call sees any concurrent exposure.
        let now = (record.version(), self.keyring.shared().exposures());
        if order.followed != Some(now) && order.skipped != Some(now.0) {
            self.note_lag(record);
            self.reconcile(&cluster, record).inspect_err(|error| {
                if let Error::Misuse(Misuse::ConflictingLockRecord { version }) = error {
                    order.conflicting = Some(*version);
                }
            })?;
            // Reopening replaces the key of an audit file that has failed.
            if !order.poisoned {
                audit::renew_exposed(&self.keyring, &self.audit)?;
            }
            order.followed = Some(now);
        }
        self.note_followed(record)
    }

    /// Like [`Replica::follow_lock`], but first drops old DEKs if the key file has no room for a new one. Each
    /// interrupted unlock key change leaves one behind.
    pub(super) fn follow_with_room(&self, store: &Store) -> Result<()> {
        let followed = self.follow_lock();
        if !is_full_of_deks(&followed) {
            return followed;
        }
        store.rotation().run(|_| ControlFlow::Continue(()))?;
        self.follow_lock()
    }

    /// Reconciles the key file with `record`, which is that of `state`.
    pub(super) fn reconcile(&self, state: &Cluster, record: &LockRecord) -> Result<()> {
        let exposed = self.exposed_slots(state, record);
        if !exposed.is_empty() {
            self.keyring.shared().with_room(|| self.keyring.expose_slots(&exposed))?;
        }
        // A record is stale while the log is replayed, or if the key file is ahead of a restored state.
        self.keyring.reconcile(record).map(drop)
    }

    /// Returns the slots that a leak has exposed before this key file was created, by joining or by a restore.
    fn exposed_slots(&self, state: &Cluster, record: &LockRecord) -> Vec<SlotKind> {
        let held = self.keyring.lock_record();
        // A leak that the key file has yet to follow exposes all of them.
        if record.leaked() == 0 || record.leaked() > held.leaked() {
            return Vec::new();
        }
        let me = state.nodes.get(self.keyring.identity().node_id());
        // A key file that has never reported may have missed the states that would tell, so the worst is assumed.
        let is_new = me.is_none_or(|me| me.keys.is_none()) && record.version() >= held.version();
        let recovery =
            if held.same_recovery(record) { state.keys.recovery_exposed } else { is_new };
        let is_leaked = state.keys.lock_exposed && state.keys.pending_exposed;
        let unlock = is_new && held.has_pending() && (is_leaked || !held.same_current(record));
        let recovery = (recovery && held.has_recovery()).then_some(SlotKind::RecoveryKey);
        recovery.into_iter().chain(unlock.then_some(SlotKind::UnlockKey)).collect()
    }
}

const fn is_full_of_deks(followed: &Result<()>) -> bool {
    matches!(followed, Err(Error::Misuse(Misuse::FullOfDeks { .. })))
}
