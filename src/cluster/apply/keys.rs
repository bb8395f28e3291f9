//! Applies requests that change the lock record or the payload keys.

use std::sync::Arc;

use super::{Applier, Done};
use crate::audit::Action;
use crate::cluster::keys::{HeldKey, MAX_KEYS, retire};
use crate::cluster::map::Map;
use crate::cluster::notes::unlock_cards;
use crate::cluster::outcome::Refusal;
use crate::cluster::payload::{PayloadKey, Resealed, SealedPayload};

use crate::error::{Error, Result};
use crate::id::SecretId;
use crate::key::LockRecord;
use crate::keyring::MAX_STEP;
use crate::length::wide;
use crate::secret::SecretBytes;

impl Applier<'_> {
    pub(super) fn set_lock(&mut self, record: Arc<LockRecord>, rotation: bool) -> Done {
        let lock = self.state.keys.lock.as_deref();
        let both_locked = lock.is_some_and(LockRecord::is_locked) && record.is_locked();
        if rotation && !both_locked {
            let text = "cannot rotate because autolock is not turned on";
            return Err(Refusal::State(text.to_owned()));
        }
        let version = lock.map_or(0, LockRecord::version);
        if lock.is_some() && record.version() <= version {
            return Err(Refusal::OutOfSequence { version });
        }
        if record.version().saturating_sub(version) > MAX_STEP {
            let text = "the lock record's version is too far ahead: no key file would follow";
            return Err(Refusal::State(text.to_owned()));
        }
        self.state.keys.check_recovery(&record).map_err(|text| Refusal::State(text.to_owned()))?;
        let before = lock.map_or(0, LockRecord::leaked);
        // The first record of a new lock does not know about earlier leaks.
        let begins =
            before != 0 && record.leaked() == 0 && !lock.is_some_and(LockRecord::is_locked);
        let record = if begins { Arc::new(record.after_leak(before)) } else { record };
        if record.leaked() != before && record.leaked() != record.version() {
            let text = "the lock record does not carry the last declared leak";
            return Err(Refusal::State(text.to_owned()));
        }
        let same_key =
            lock.is_some_and(|lock| record.same_current(lock) && !record.brings_pending(lock));
        let detail = if same_key && lock.is_some_and(|lock| !record.same_recovery(lock)) {
            "recovery key"
        } else if record.has_pending() {
            "pending"
        } else if record.is_locked() {
            "locked"
        } else {
            "off"
        };
        self.replace_lock(record, detail);
        Ok(())
    }

    pub(super) fn confirm_unlock_key(&mut self, version: u64) -> Done {
        self.turn_lock(version, LockRecord::confirm, "confirmed")
    }

    pub(super) fn withdraw_unlock_key(&mut self, version: u64) -> Done {
        self.turn_lock(version, LockRecord::withdraw, "withdrawn")
    }

    fn turn_lock(
        &mut self,
        version: u64,
        turn: fn(&LockRecord) -> Result<LockRecord>,
        detail: &str,
    ) -> Done {
        let lock = self.state.keys.lock.as_deref();
        let found = lock.map_or(0, LockRecord::version);
        if found != version {
            return Err(Refusal::OutOfSequence { version: found });
        }
        let refused = |error| match error {
            // The requester did not misuse the library.
            Error::Misuse(misuse) => Refusal::State(misuse.to_string()),
            other => Refusal::State(other.to_string()),
        };
        let next = lock.map(turn).transpose().map_err(refused)?;
        let next = next.ok_or_else(|| Refusal::State("the cluster is not locked".to_owned()))?;
        self.replace_lock(Arc::new(next), detail);
        Ok(())
    }

    /// Replaces the lock record, and tracks whether its cards are stored in a log under an exposed DEK.
    fn replace_lock(&mut self, record: Arc<LockRecord>, detail: &str) {
        let exposed = !self.state.all_locked();
        let keys = &mut self.state.keys;
        let off = LockRecord::off(0);
        let before = keys.lock.as_deref().unwrap_or(&off);
        let declared = record.leaked() > before.leaked();
        let same_recovery = record.same_recovery(before);
        // An exposed recovery key may itself be known, and has opened every key file until now.
        let leak = declared || keys.recovery_exposed && !same_recovery;
        keys.recovery_exposed = record.has_recovery()
            && (declared || if same_recovery { keys.recovery_exposed } else { exposed });
        if !same_recovery && let Some(former) = before.recovery_fingerprint() {
            retire(&mut keys.former_recovery, former);
        }
        // A pending key that was only withdrawn may be added again.
        let was_declaration = before.leaked() != 0 && before.leaked() == before.version();
        let retiring = if declared || was_declaration || !record.is_locked() { 2 } else { 1 };
        for card in unlock_cards(before).into_iter().take(retiring) {
            if !unlock_cards(&record).iter().any(|kept| kept.same(card)) {
                retire(&mut keys.former_unlock, card.digest());
            }
        }
        let promoted = before.promotes(&record);
        let first = record.is_locked() && !before.is_locked();
        keys.lock_exposed = if promoted {
            keys.pending_exposed || leak
        } else if record.same_current(before) {
            keys.lock_exposed || leak
        } else {
            record.is_locked() && (exposed || leak)
        };
        keys.pending_exposed = if record.brings_pending(before) {
            exposed || leak
        } else {
            record.has_pending() && (keys.pending_exposed || leak)
        };
        if leak || first && exposed {
            // Anyone who could read the log has these keys.
            keys.payload.iter_mut().for_each(|held| held.exposed = true);
        }
        let event = self.event(Action::LockChanged);
        event.version = Some(record.version());
        event.detail = Some(detail.to_owned());
        (self.state.keys.lock, self.state.keys.lock_at) = (Some(record), self.at);
    }

    pub(super) fn add_payload_key(&mut self, key: PayloadKey, exposed: bool) -> Done {
        let last = self.state.keys.current().map_or(0, |held| held.key.version());
        if last.checked_add(1) != Some(key.version()) {
            return Err(Refusal::OutOfSequence { version: last });
        }
        if self.state.keys.payload.len() == MAX_KEYS {
            let text = "too many payload keys: re-seal the payloads under the old keys first";
            return Err(Refusal::State(text.to_owned()));
        }
        for held in &mut self.state.keys.payload {
            held.exposed |= exposed;
        }
        self.event(Action::PayloadKeyRotated).version = Some(key.version());
        // A manager that lags may have written this command under an exposed DEK.
        let (made, exposed) = (self.at, self.state.is_locking());
        self.state.keys.payload.push(HeldKey { key, made, exposed, seals: Map::new() });
        self.drop_empty_keys();
        Ok(())
    }

    pub(super) fn reseal(&mut self, payloads: Vec<Resealed>) -> Done {
        let mut scratch = SecretBytes::new();
        for step in payloads {
            self.reseal_one(step, &mut scratch);
        }
        self.drop_empty_keys();
        Ok(())
    }

    /// Compares and swaps: the payload may be gone, or under the current key already.
    fn reseal_one(&mut self, step: Resealed, scratch: &mut SecretBytes) -> Option<()> {
        let (current, old) = self.state.keys.payload.split_last_mut()?;
        let before = old.iter_mut().find(|held| held.key.version() == step.from)?;
        let secret = Arc::make_mut(self.state.secrets.get_mut(&step.secret)?);
        let version = secret.versions.get_mut(&step.number);
        let version = version.filter(|version| version.payload.key_version() == step.from)?;
        current.key.repeat(&step, &before.key, &mut version.payload, scratch)?;
        let moved = (step.secret, step.number);
        before.seals.remove(&moved);
        current.seals.insert(moved, ());
        Some(())
    }

    /// Refuses a payload that is sealed under an unknown key, or for another secret or version. It could be neither
    /// dispatched nor re-sealed.
    pub(super) fn check_payload(
        &self,
        id: &SecretId,
        number: u64,
        payload: &SealedPayload,
    ) -> Done {
        let version = payload.key_version();
        let held = self.state.keys.get(version).ok_or(Refusal::PayloadKey { version })?;
        if !self.checks_payloads || held.key.opens(id, number, payload) {
            Ok(())
        } else {
            Err(Refusal::Payload { secret: id.to_string(), number })
        }
    }

    /// Adds a payload to its key's index.
    pub(super) fn sealed(&mut self, id: &SecretId, number: u64, payload: &SealedPayload) {
        if let Some(held) = self.state.keys.get_mut(payload.key_version()) {
            held.seals.insert((id.clone(), number), ());
            self.state.counters.payload_bytes += wide(payload.sealed_len());
        }
    }

    /// Removes a payload from its key's index.
    pub(super) fn unsealed(&mut self, id: &SecretId, number: u64, payload: &SealedPayload) {
        if let Some(held) = self.state.keys.get_mut(payload.key_version()) {
            held.seals.remove(&(id.clone(), number));
            self.state.counters.payload_bytes -= wide(payload.sealed_len());
        }
    }

    /// Drops the old payload keys under which nothing is sealed.
    pub(super) fn drop_empty_keys(&mut self) {
        let current = self.state.keys.current().map_or(0, |held| held.key.version());
        let empty = |held: &HeldKey| held.seals.is_empty() && held.key.version() != current;
        let gone: Vec<_> = self.state.keys.payload.iter().filter(|held| empty(held)).collect();
        let gone: Vec<_> = gone.into_iter().map(|held| held.key.version()).collect();
        for version in gone {
            self.state.keys.payload.retain(|held| held.key.version() != version);
            self.event(Action::PayloadKeyDropped).version = Some(version);
        }
    }
}
