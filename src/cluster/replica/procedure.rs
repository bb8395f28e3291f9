//! Changes of the cluster's keys, as one node carries them out.

use std::sync::atomic::Ordering::Relaxed;

use super::Replica;
use crate::cluster::notes::unlock_cards;
use crate::cluster::procedure::{self, Facts};
use crate::cluster::{Cluster, KeyIntent, KeyRefusal, KeyStep, Request, Unopened};
use crate::error::{Misuse, Result};
use crate::id::NodeId;
use crate::key::Card;
use crate::keyring::Way;
use crate::store::Store;

/// The number of consecutive rounds of maintenance that concurrent changes can explain.
const ROUNDS: usize = 8;

impl<L> Replica<L> {
    /// Returns the next step toward `intent`, or the reason why it is refused. `store` holds this node's log.
    ///
    /// The replica must have applied everything that is committed. If the cluster refuses a step as out of sequence,
    /// another change came first: ask again.
    ///
    /// Asking changes nothing, except that it removes the slots that a [`KeyIntent::slot_leak`] names, and lets a
    /// key file that was [held back](Replica::open_to_replace_lock) follow the record that `intent` asks for.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::OutOfBounds`] if a key has used up its versions, and like
    /// [`Keyring::remove_slots`](crate::Keyring::remove_slots).
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::Store;
    /// use nodeseal::cluster::{Engine, KeyIntent, KeyRefusal, KeyStep, Outcome, Replica, Request};
    ///
    /// type Failed = Box<dyn std::error::Error>;
    ///
    /// /// `commit` proposes a request, and returns once this replica has applied it.
    /// fn change_keys(
    ///     replica: &Replica<Engine>,
    ///     store: &Store,
    ///     leads: bool,
    ///     intent: &KeyIntent,
    ///     mut commit: impl FnMut(Request) -> Result<Outcome, Failed>,
    /// ) -> Result<(), Failed> {
    ///     loop {
    ///         match replica.next_step(store, intent)?? {
    ///             KeyStep::Propose(request) => commit(request)?.result?,
    ///             KeyStep::Wait(nodes) => return Err(KeyRefusal::Lagging(nodes).into()),
    ///             KeyStep::Done => return Ok(()),
    ///             _ => drop(replica.maintain_with(store, leads, &mut commit)?),
    ///         }
    ///     }
    /// }
    /// ```
    pub fn next_step(
        &self,
        store: &Store,
        intent: &KeyIntent,
    ) -> Result<Result<KeyStep, KeyRefusal>> {
        self.next_step_by("", store, intent)
    }

    fn next_step_by(
        &self,
        by: &str,
        store: &Store,
        intent: &KeyIntent,
    ) -> Result<Result<KeyStep, KeyRefusal>> {
        // In this order: against an older view, a record that the key file has just followed would look lost.
        let (held, view) = (self.keyring.lock_record(), self.view_with(store));
        let facts = Facts {
            me: self.keyring.identity().node_id(),
            held: &held,
            is_held_back: self.is_held_back(&view),
            is_unsettled: self.is_unsettled(&view, true),
            must_stay_locked: self.must_stay_locked(),
        };
        let step = procedure::next_step(&view, &facts, intent)?;
        let declares = matches!(&step, Ok(KeyStep::Propose(Request::SetLock { record, .. }))
            if procedure::declares_leak(record));
        match (&step, intent.leaked_slots()) {
            (_, Some(which)) if declares => {
                self.revoke(by, store, which, || self.keyring.remove_slots(which))?;
            }
            // The leak was declared with the slot in place, which has therefore opened the new keys.
            (Ok(KeyStep::Done | KeyStep::Propose(_)), Some(which))
                if !self.keyring.unlock_methods(which).is_empty() =>
            {
                // The next attempt can remove slots only once a remaining one has been opened. It reports if none has.
                let _ = intent.new_key().map(|key| self.keyring.drill(Way::key(key)));
                return Ok(Err(KeyRefusal::KeyInUse));
            }
            (Ok(KeyStep::Upkeep), _) if facts.is_held_back => self.order().skipped = None,
            _ => {}
        }
        Ok(step)
    }

    /// Checks the key of the leak `intent` before a manager leaves the raft group to be evicted with it. `node` is that
    /// manager's record. Returns `true` if the leak would be a repetition. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn check_eviction(
        &self,
        store: &Store,
        intent: &KeyIntent,
        node: Option<&NodeId>,
    ) -> Result<bool, KeyRefusal> {
        procedure::check_eviction(&self.view_with(store), intent, node)
    }

    /// Checks a request before it is proposed. [`Replica::propose`] does this itself, and the steps of a [`KeyIntent`]
    /// have passed. `store` holds this node's log.
    ///
    /// The inner result is [`KeyRefusal::LeakedKey`], [`KeyRefusal::RetiredKey`], [`KeyRefusal::KeepsLeakedKey`] or
    /// [`KeyRefusal::RecoveryExposed`] for a change of the lock record that would pass exposed keys off as clean. It is
    /// [`KeyRefusal::MustStayLocked`] for one that removes a lock that this node demands.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::Forked`] for such a change in a forked process, which cannot compare keys.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{Store, cluster::{Engine, Replica, Request}};
    /// # fn example(replica: &Replica<Engine>, store: &Store, request: Request)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// replica.check_request(store, &request)??;
    /// // Hand it to the engine.
    /// # Ok(())
    /// # }
    /// ```
    pub fn check_request(
        &self,
        store: &Store,
        request: &Request,
    ) -> Result<Result<(), KeyRefusal>> {
        if !matches!(request, Request::SetLock { .. } | Request::WithdrawUnlockKey { .. }) {
            return Ok(Ok(()));
        }
        self.keyring.shared().check_process()?;
        let (held, view) = (self.keyring.lock_record(), self.view_with(store));
        let is_off = matches!(request, Request::SetLock { record, .. } if !record.is_locked());
        if is_off && held.is_locked() && self.must_stay_locked() {
            return Ok(Err(KeyRefusal::MustStayLocked));
        }
        // The key file has these keys already, and would follow no other record until the cluster adopts them.
        let is_held = |card: &Card| unlock_cards(&held).iter().any(|it| it.same(card));
        let adopts = matches!(request, Request::SetLock { record, .. }
            if record.same_current(&held) && unlock_cards(record).into_iter().all(is_held));
        Ok(if adopts && view.is_behind(&held) { Ok(()) } else { procedure::check(&view, request) })
    }

    /// Returns `true` if this node's maintenance has something to do. `leads` is `true` on the raft leader, and on a
    /// single replica. This reads no file.
    ///
    /// # Examples
    ///
    /// ```
    /// # fn example(replica: &nodeseal::cluster::Replica) -> nodeseal::Result<()> {
    /// if replica.maintenance_is_due(true) {
    ///     replica.maintain()?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn maintenance_is_due(&self, leads: bool) -> bool {
        let view = self.view();
        self.is_unsettled(&view, !self.is_held_back(&view))
            || self.keyring.has_exposed_rows()
            || leads && (view.payload_key_is_due() || view.keys.payload.len() > 1)
    }

    fn must_stay_locked(&self) -> bool {
        let usage = &self.keyring.shared().usage;
        usage.must_stay_locked.load(Relaxed) || usage.is_opened_locked.load(Relaxed)
    }

    fn is_held_back(&self, view: &Cluster) -> bool {
        view.lock_record().is_some_and(|record| self.order().skipped == Some(record.version()))
    }

    /// Returns `true` if the node has to follow the lock record, re-seal its log or report its keys.
    fn is_unsettled(&self, view: &Cluster, follows: bool) -> bool {
        let keys = self.keyring.status();
        follows && view.key_file_lags(&keys)
            || keys.deks.len() > 1
            || !matches!(self.due(false), Ok((None, _)))
    }
}

impl Replica {
    /// Changes the cluster's keys, and runs the [maintenance](Replica::maintain) that this requires. `by` names the
    /// requester in the audit file.
    ///
    /// Returns the payloads that could not be opened for re-sealing, or the reason why the change is refused.
    /// [`Replica::duties`] then lists what is left for the operator.
    ///
    /// # Errors
    ///
    /// Fails like [`Replica::next_step`], [`Replica::propose`] and [`Replica::maintain`]. The change may then have
    /// taken effect, so keep both the old and the new key, and call this again with the same intent.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{Identity, Keyring, Protector, Store, UnlockKey, store::Options};
    /// use nodeseal::cluster::{KeyIntent, KeyRefusal, Replica};
    ///
    /// # let dir = tempfile::tempdir()?;
    /// # let (me, old) = (Identity::new("prod", "m1")?, UnlockKey::generate()?);
    /// # let keyring = Keyring::create(dir.path().join("keys"), &me, Protector::unlock_key(&old), &[])?;
    /// # let store = Store::create(dir.path().join("log"), &keyring, Options::new("cluster"))?;
    /// let replica = Replica::open(store, dir.path().join("audit.log"))?;
    /// let new = UnlockKey::generate()?; // the operator saves it first
    /// replica.change_keys("alice", &KeyIntent::leak(&new))??;
    ///
    /// let refused = replica.change_keys("alice", &KeyIntent::rotate(&old))?;
    /// assert_eq!(refused.unwrap_err(), KeyRefusal::LeakedKey);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn change_keys(
        &self,
        by: &str,
        intent: &KeyIntent,
    ) -> Result<Result<Vec<Unopened>, KeyRefusal>> {
        let (mut unopened, mut rounds) = (Vec::new(), 0);
        loop {
            match self.next_step_by(by, &self.log, intent)? {
                Ok(KeyStep::Propose(request)) => match self.propose(by, request)?.result {
                    Ok(()) => rounds = 0,
                    Err(refusal) => return Ok(Err(KeyRefusal::Cluster(refusal))),
                },
                Ok(KeyStep::Done) if rounds != 0 => return Ok(Ok(unopened)),
                Ok(KeyStep::Upkeep) if rounds == ROUNDS => {
                    return Err(Misuse::State("the keys keep changing: try again").into());
                }
                // The payloads can need maintenance although this node's keys do not.
                Ok(KeyStep::Done) => return self.maintain().map(Ok),
                Ok(KeyStep::Upkeep) => (unopened, rounds) = (self.maintain()?, rounds + 1),
                Ok(KeyStep::Wait(nodes)) => return Ok(Err(KeyRefusal::Lagging(nodes))),
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
    }
}
