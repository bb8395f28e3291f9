//! Changes that another release has already decided on. They skip the limits and checks that it did not have.

use std::sync::Arc;

use super::Applier;
use crate::audit::Action;
use crate::cluster::{Cluster, Outcome, Refusal, Request, SealedPayload};
use crate::id::SecretId;
use crate::key::LockRecord;
use crate::time::Time;

/// The effect of a command of another release.
pub(crate) enum Adopted {
    /// A request whose size is not limited, and whose payload need not open.
    Request(Request),
    /// Whole payloads under the current key, each for a version of a secret that is still under the given key.
    Reseal(Vec<((SecretId, u64), u64, SealedPayload)>),
    /// A change of the lock record, which the caller holds until [`Cluster::adopt_lock`].
    Lock { version: u64, is_locked: bool },
}

impl Cluster {
    /// Like [`Cluster::apply`]. The caller has checked that `index` is new.
    pub(crate) fn adopt(
        &mut self,
        (index, at, by): (u64, Time, String),
        change: Result<Adopted, Refusal>,
    ) -> Outcome {
        self.applied = index;
        let mut step = Applier { checks_payloads: false, ..Applier::new(self, index, at, by) };
        let result = change.and_then(|change| match change {
            Adopted::Request(request) => step.request(request),
            Adopted::Reseal(payloads) => {
                for (version, from, payload) in payloads {
                    step.swap_payload(&version, from, &payload);
                }
                step.drop_empty_keys();
                Ok(())
            }
            Adopted::Lock { version, is_locked } => {
                let event = step.event(Action::LockChanged);
                event.version = Some(version);
                event.detail = Some(if is_locked { "locked" } else { "off" }.to_owned());
                Ok(())
            }
        });
        if let Err(refusal) = &result {
            step.event(Action::Refused).detail = Some(refusal.to_string());
        }
        Outcome { index, result, to_notify: Vec::from_iter(step.to_notify), events: step.events }
    }

    /// Sets the lock record. `exposed` marks the payload keys, so that the maintenance replaces them.
    pub(crate) fn adopt_lock(&mut self, record: Option<LockRecord>, exposed: bool) {
        self.keys.lock = record.map(Arc::new);
        self.keys.payload.iter_mut().for_each(|held| held.exposed |= exposed);
    }

    /// Authenticates every payload, and returns the versions that fail.
    pub(crate) fn unauthentic(&self) -> Vec<(SecretId, u64)> {
        let mut failed = Vec::new();
        for (id, secret) in self.secrets.iter() {
            for (number, version) in secret.versions.iter() {
                let held = self.keys.get(version.payload.key_version());
                if !held.is_some_and(|held| held.key.opens(id, *number, &version.payload)) {
                    failed.push((id.clone(), *number));
                }
            }
        }
        failed
    }
}

impl Applier<'_> {
    fn swap_payload(
        &mut self,
        (id, number): &(SecretId, u64),
        from: u64,
        payload: &SealedPayload,
    ) -> Option<()> {
        let current = self.state.keys.current()?.key.version();
        let version = self.state.secret_mut(id)?.versions.get_mut(number)?;
        let is_due = version.payload.key_version() == from && from != current;
        if is_due && payload.key_version() == current {
            let old = core::mem::replace(&mut version.payload, payload.clone());
            self.unsealed(id, *number, &old);
            self.sealed(id, *number, payload);
        }
        Some(())
    }
}
