//! Applies requests for services.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::labels::difference;
use super::{Applier, Done, check_name, expect_version};
use crate::audit::Action;
use crate::cluster::map::Map;
use crate::cluster::object::Service;
use crate::cluster::outcome::{ObjectKind, Refusal, User};
use crate::cluster::policy::Labels;
use crate::cluster::small_map::SmallMap;
use crate::grant::{Follow, Reference, check_references};
use crate::id::{Folded, SecretId, ServiceId};

impl Applier<'_> {
    pub(super) fn create_service(
        &mut self,
        id: ServiceId,
        name: &str,
        labels: Labels,
        references: Vec<Reference>,
    ) -> Done {
        let folded = check_name(name)?;
        self.check_grants(name, &labels, &references, |_| true)?;
        let name: Arc<str> = name.into();
        if self.state.service_names.contains(&folded) {
            return Err(Refusal::exists(ObjectKind::Service, name));
        }
        if self.state.services.contains(&id) {
            return Err(Refusal::exists(ObjectKind::Service, id));
        }
        self.state.service_names.insert(folded, id.clone());
        let service = Service {
            id: id.clone(),
            name,
            labels,
            meta: self.created(),
            spec: references.into(),
            previous: None,
            generations: SmallMap::new(),
            last_generation: 0,
            tasks: Map::new(),
        };
        self.tell_grants(&id, &[], &service.spec);
        self.tell_labels(&id, difference(false, &Labels::new(), &service.labels));
        let mentions = service.mentions().into_iter().cloned().collect();
        self.state.services.insert(id.clone(), Arc::new(service));
        self.refer(&id, &BTreeSet::new(), &mentions);
        Ok(())
    }

    pub(super) fn update_service(
        &mut self,
        id: &ServiceId,
        version: u64,
        labels: Labels,
        references: Vec<Reference>,
    ) -> Done {
        let service = self.service(id)?;
        expect_version(&service.meta, version)?;
        // A reference that a policy has since denied must not block the removal of another.
        let is_new = |one: &Reference| labels != service.labels || !service.spec.contains(one);
        self.check_grants(&service.name, &labels, &references, is_new)?;
        // Only labels affect existing tasks. References apply to future ones.
        let affected = if labels == service.labels {
            Vec::new()
        } else {
            service.tasks.keys().cloned().collect()
        };
        let changed = difference(false, &service.labels, &labels);
        self.tell_labels(id, changed);
        let seen = self.look_at_all(affected);
        self.replace(id, references.into(), Some(labels));
        self.record_differences(seen);
        Ok(())
    }

    pub(super) fn rollback_service(&mut self, id: &ServiceId, version: u64) -> Done {
        let service = self.service(id)?;
        expect_version(&service.meta, version)?;
        let Some(previous) = service.previous.clone() else {
            let text = format!("service {} does not have a previous specification", service.name);
            return Err(Refusal::State(text));
        };
        let is_new = |one: &Reference| !service.spec.contains(one);
        self.check_grants(&service.name, &service.labels, &previous, is_new)?;
        self.replace(id, previous, None);
        Ok(())
    }

    pub(super) fn remove_service(&mut self, id: &ServiceId) -> Done {
        let service = Arc::clone(self.service(id)?);
        if !service.tasks.is_empty() {
            let by = [User::Tasks(service.name.to_string())];
            return Err(Refusal::in_use(ObjectKind::Service, &service.name, by));
        }
        self.tell_grants(id, &service.spec, &[]);
        self.tell_labels(id, difference(false, &service.labels, &Labels::new()));
        let mentions = service.mentions().into_iter().cloned().collect();
        self.refer(id, &mentions, &BTreeSet::new());
        if let Some(folded) = Folded::new(&service.name) {
            self.state.service_names.remove(&folded);
        }
        self.state.services.remove(id);
        Ok(())
    }

    /// Sets the service's references to `spec` and keeps the old ones for a rollback.
    fn replace(&mut self, id: &ServiceId, spec: Arc<[Reference]>, labels: Option<Labels>) {
        let (at, index) = (self.at, self.index);
        let mut before = None;
        self.edit_service(id, |service| {
            let old = core::mem::replace(&mut service.spec, Arc::clone(&spec));
            before = Some(Arc::clone(&old));
            service.previous = Some(old);
            service.meta.updated = at;
            service.meta.index = index;
            if let Some(labels) = labels {
                service.labels = labels;
            }
        });
        self.tell_grants(id, before.as_deref().unwrap_or_default(), &spec);
    }

    /// Edits a service and updates the user lists of its secrets.
    pub(super) fn edit_service(&mut self, id: &ServiceId, edit: impl FnOnce(&mut Service)) {
        let Some(service) = self.state.service_mut(id) else { return };
        let before: BTreeSet<SecretId> = service.mentions().into_iter().cloned().collect();
        edit(service);
        let after: BTreeSet<SecretId> = service.mentions().into_iter().cloned().collect();
        self.refer(id, &before, &after);
    }

    fn refer(&mut self, id: &ServiceId, before: &BTreeSet<SecretId>, after: &BTreeSet<SecretId>) {
        for gone in before.difference(after) {
            if let Some(secret) = self.state.secret_mut(gone) {
                secret.users.services.remove(id);
            }
        }
        for come in after.difference(before) {
            if let Some(secret) = self.state.secret_mut(come) {
                secret.users.services.insert(id.clone(), ());
            }
        }
    }

    /// Checks that every referenced secret exists under the given name, and that its policy allows this service
    /// if the reference is new.
    fn check_grants(
        &self,
        name: &str,
        labels: &Labels,
        references: &[Reference],
        is_new: impl Fn(&Reference) -> bool,
    ) -> Done {
        check_references(references).map_err(|error| Refusal::invalid(error.to_string()))?;
        let missing = references.iter().filter(|reference| {
            self.state.secrets.get(&reference.secret).is_none_or(|s| *s.name != *reference.name)
        });
        Refusal::unless_found(missing.map(|reference| &reference.name))?;
        for reference in references {
            let secret = self.secret(&reference.secret)?;
            if let Follow::Pinned(number) = reference.follow
                && !secret.versions.contains(&number)
            {
                return Err(Refusal::not_found(ObjectKind::Version, number));
            }
            if is_new(reference) && !secret.selector.allows_service(labels) {
                let (secret, name) = (secret.name.to_string(), name.to_owned());
                return Err(Refusal::Denied { secret, kind: ObjectKind::Service, name });
            }
        }
        Ok(())
    }

    fn tell_grants(&mut self, id: &ServiceId, before: &[Reference], after: &[Reference]) {
        let gone = before.iter().filter(|r| !after.contains(r)).map(|r| (Action::Revoked, r));
        let come = after.iter().filter(|r| !before.contains(r)).map(|r| (Action::Granted, r));
        for (action, reference) in gone.chain(come) {
            let event = self.event(action);
            event.service = Some(id.clone());
            event.secret = Some(reference.secret.clone());
            if let Follow::Pinned(number) = reference.follow {
                event.version = Some(number);
            }
            event.detail = Some(reference.target.to_string());
        }
    }
}
