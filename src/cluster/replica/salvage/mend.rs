//! Continues a replay past lost entries, and then withholds what the audit file does not vouch for.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::super::untrusted::Trail;
use super::Salvaged;
use super::tally::Tally;
use crate::audit::Action;
use crate::cluster::{Command, Request, SecretChange};
use crate::id::SecretId;

pub(super) struct Mend<'a> {
    saved: &'a mut Salvaged,
    trail: Trail,
    /// The true final holdings of services and tasks. It is empty without an audit file.
    tally: Tally,
    /// The secrets whose selector may have been tightened.
    doubted: BTreeSet<SecretId>,
    /// The versions that were removed. They go last, because a later version may keep their secret alive.
    removed: BTreeSet<(SecretId, u64)>,
}

impl<'a> Mend<'a> {
    /// Begins at the last intact state, which lacks everything up to its index if the snapshot is lost.
    pub(super) fn begin(saved: &'a mut Salvaged, trail: Trail) -> Self {
        let mut tally = Tally::default();
        if saved.audit_error.is_none() {
            tally = Tally::of(&saved.state);
            trail.later.values().flatten().for_each(|event| tally.add(event));
        }
        let mut doubted = BTreeSet::new();
        for (id, (name, index)) in &trail.created {
            saved.names.insert(id.clone(), name.clone());
            if *index <= saved.state.applied && !saved.state.secrets.contains(id) {
                doubted.insert(id.clone());
            }
        }
        saved.untrusted.secrets.clone_from(&doubted);
        Self { saved, trail, tally, doubted, removed: BTreeSet::new() }
    }

    /// Returns the last index that the audit file has.
    pub(super) fn last(&self) -> u64 {
        self.trail.later.last_key_value().map_or(0, |(index, _)| *index)
    }

    pub(super) fn lose(&mut self, index: u64) {
        // Earlier releases recorded a change of labels only by its effect on tasks.
        let effects = [Action::Assigned, Action::Released];
        let mut events = self.trail.later.get(&index).into_iter().flatten();
        self.saved.unexplained |= events.all(|event| effects.contains(&event.action));
        // Revocations are logged even while the audit file fails.
        if index > self.last() {
            self.doubted.extend(self.saved.state.secrets.iter().map(|(id, _)| id.clone()));
        }
        self.make_up_for(index);
    }

    pub(super) fn apply(&mut self, index: u64, command: Command) {
        let mut events = self.trail.later.get(&index).into_iter().flatten();
        // It could succeed now. If that is unknown, the key file has the lock record that counts.
        if events.any(|event| event.action == Action::Refused)
            || self.saved.audit_error.is_some() && changes_lock(&command.request)
        {
            return;
        }
        let (state, request) = (&mut self.saved.state, command.request.clone());
        let is_recreated = matches!(&request, Request::AddVersion { secret, .. } if !state.secrets.contains(secret));
        match (state.apply_after_loss(index, command, &self.saved.names), request) {
            (true, Request::CreateSecret { secret, .. }) => {
                self.doubted.remove(&secret.id);
                self.removed.retain(|(id, _)| *id != secret.id);
            }
            (true, Request::AddVersion { secret, .. }) if is_recreated => {
                self.saved.untrusted.secrets.insert(secret.clone());
                self.doubted.insert(secret);
            }
            (true, Request::UpdateSecret { secret, change: SecretChange::Selector(_), .. }) => {
                self.doubted.remove(&secret);
            }
            (true, _) => {}
            (false, Request::CreateSecret { secret, .. }) => {
                self.saved.untrusted.secrets.insert(secret.id.clone());
                self.saved.names.insert(secret.id, secret.name);
            }
            (false, Request::AddVersion { secret, .. }) => {
                self.saved.untrusted.secrets.insert(secret);
                self.make_up_for(index);
            }
            (false, _) => self.make_up_for(index),
        }
    }

    fn make_up_for(&mut self, index: u64) {
        for event in self.trail.later.get(&index).into_iter().flatten() {
            self.saved.untrusted.add(event);
            self.saved.state.make_up_for(event);
            let secret = event.secret.clone();
            match event.action {
                Action::SecretUpdated => self.doubted.extend(secret),
                Action::VersionRemoved => self.removed.extend(secret.zip(event.version)),
                Action::Revoked => {
                    self.saved.withheld_grants.extend(event.service.clone().zip(secret));
                }
                _ => {}
            }
        }
    }

    pub(super) fn finish(mut self) {
        for (id, number) in &self.removed {
            self.saved.state.purge_version(id, *number);
        }
        self.withhold_grants();
        self.withhold_tasks();
        let left = Tally::of(&self.saved.state);
        self.saved.untrusted.grants.extend(self.tally.grants_beyond(&left));
        self.saved.untrusted.tasks.extend(self.tally.tasks_beyond(&left));
    }

    fn withhold_grants(&mut self) {
        let Salvaged { state, withheld_grants: withheld, .. } = &mut *self.saved;
        for service in state.services.values().map(Arc::clone).collect::<Vec<_>>() {
            let id = &service.id;
            let unsure = service.spec.iter().filter(|one| !self.tally.grants(id, one));
            let unsure: BTreeSet<_> = unsure.map(|one| &one.secret).collect();
            let keeps =
                |secret: &SecretId| !unsure.contains(secret) && !self.doubted.contains(secret);
            state.keep_references(id, |one| keeps(&one.secret));
            for one in service.spec.iter() {
                let grant = (id.clone(), one.secret.clone());
                // A later entry may have made a revoked grant again.
                _ = if keeps(&one.secret) {
                    withheld.remove(&grant)
                } else {
                    withheld.insert(grant)
                };
            }
        }
    }

    fn withhold_tasks(&mut self) {
        let Salvaged { state, untrusted, withheld_tasks: withheld, .. } = &mut *self.saved;
        let before = state.clone();
        for (id, task) in before.tasks.iter().filter(|(_, task)| !task.state.has_ended()) {
            let (held, effective) =
                (self.tally.held(id), before.effective(task).unwrap_or_default());
            let spec = before.services.get(&task.service).map(|service| &*service.spec);
            let is_cut = state.keep_grants(id, |grant| {
                // No event follows a grant that is not in effect, so it stays only if a refresh would make it again.
                let is_dormant = !effective.contains(grant)
                    && spec.unwrap_or_default().iter().any(|one| one.secret == grant.secret);
                let is_held = held.contains(&(&grant.secret, grant.version));
                (is_held || is_dormant) && !self.doubted.contains(&grant.secret)
            });
            // It may have ended, and a refresh would give it everything back.
            let is_over = held.is_empty() && (is_cut || untrusted.tasks.contains(id));
            if is_over {
                state.purge_task(id);
            }
            if is_cut || is_over {
                withheld.insert(id.clone());
            }
        }
    }
}

const fn changes_lock(request: &Request) -> bool {
    matches!(
        request,
        Request::SetLock { .. }
            | Request::ConfirmUnlockKey { .. }
            | Request::WithdrawUnlockKey { .. }
    )
}
