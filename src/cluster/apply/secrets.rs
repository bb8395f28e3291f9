//! Applies requests for secrets and their versions.

use std::sync::Arc;

use super::{Applier, Done, check_name, expect_version};
use crate::audit::Action;
use crate::cluster::object::{Secret, Users, Version};
use crate::cluster::outcome::{ObjectKind, Refusal, User};
use crate::cluster::payload::SealedPayload;
use crate::cluster::request::{NewSecret, SecretChange};
use crate::cluster::small_map::SmallMap;
use crate::grant::{Follow, Reference};
use crate::id::{Folded, SecretId, TaskId};

impl Applier<'_> {
    pub(super) fn create_secret(&mut self, secret: NewSecret, payload: SealedPayload) -> Done {
        let NewSecret { id, name, labels, internal, dates, selector } = secret;
        let folded = check_name(&name)?;
        let name: Arc<str> = name.into();
        if self.state.secret_names.contains(&folded) {
            return Err(Refusal::exists(ObjectKind::Secret, name));
        }
        if self.state.secrets.contains(&id) {
            return Err(Refusal::exists(ObjectKind::Secret, id));
        }
        self.check_payload(&id, 1, &payload)?;
        self.sealed(&id, 1, &payload);
        let meta = self.created();
        let versions = SmallMap::one(1, Version { created: self.at, payload });
        self.state.secret_names.insert(folded, id.clone());
        let event = self.event(Action::SecretCreated);
        event.secret = Some(id.clone());
        event.version = Some(1);
        event.detail = Some(name.to_string());
        let secret = Secret {
            id: id.clone(),
            name,
            labels,
            internal,
            dates,
            selector,
            meta,
            current: 1,
            last: 1,
            versions,
            users: Users::default(),
        };
        self.state.secrets.insert(id, Arc::new(secret));
        Ok(())
    }

    pub(super) fn update_secret(
        &mut self,
        id: &SecretId,
        version: u64,
        change: SecretChange,
    ) -> Done {
        let secret = self.secret(id)?;
        expect_version(&secret.meta, version)?;
        let mut action = Action::SecretUpdated;
        let mut seen = Vec::new();
        match &change {
            SecretChange::Labels(_) | SecretChange::Dates(_) => {}
            SecretChange::Selector(selector) if *selector == secret.selector => {}
            SecretChange::Selector(_) => {
                let services: Vec<_> = secret.users.services.keys().cloned().collect();
                let tasks: Vec<TaskId> = services
                    .iter()
                    .filter_map(|service| self.state.services.get(service))
                    .flat_map(|service| service.tasks.keys().cloned())
                    .collect();
                seen = self.look_at_all(tasks);
            }
            SecretChange::Current(number) => {
                if !secret.versions.contains(number) {
                    return Err(Refusal::not_found(ObjectKind::Version, number));
                }
                action = Action::SecretRotated;
            }
        }
        let mut meta = self.secret(id)?.meta;
        self.touch(&mut meta);
        if let Some(secret) = self.state.secret_mut(id) {
            secret.meta = meta;
            match change {
                SecretChange::Labels(labels) => secret.labels = labels,
                SecretChange::Dates(dates) => secret.dates = dates,
                SecretChange::Selector(selector) => secret.selector = selector,
                SecretChange::Current(number) => secret.current = number,
            }
            let current = (action == Action::SecretRotated).then_some(secret.current);
            let event = self.event(action);
            event.secret = Some(id.clone());
            event.version = current;
        }
        self.record_differences(seen);
        Ok(())
    }

    pub(super) fn add_version(
        &mut self,
        id: &SecretId,
        number: u64,
        payload: SealedPayload,
        current: bool,
    ) -> Done {
        let secret = self.secret(id)?;
        if secret.last.checked_add(1) != Some(number) {
            return Err(Refusal::OutOfSequence { version: secret.last });
        }
        let mut meta = secret.meta;
        self.touch(&mut meta);
        self.check_payload(id, number, &payload)?;
        self.sealed(id, number, &payload);
        let version = Version { created: self.at, payload };
        if let Some(secret) = self.state.secret_mut(id) {
            secret.meta = meta;
            secret.last = number;
            secret.versions.insert(number, version);
            if current {
                secret.current = number;
            }
        }
        let event = self.event(Action::SecretRotated);
        event.secret = Some(id.clone());
        event.version = Some(number);
        Ok(())
    }

    pub(super) fn remove_version(&mut self, id: &SecretId, number: u64) -> Done {
        let secret = self.secret(id)?;
        let Some(version) = secret.versions.get(&number) else {
            return Err(Refusal::not_found(ObjectKind::Version, number));
        };
        if secret.current == number {
            let text = format!("version {number} of secret '{}' is the current one", secret.name);
            return Err(Refusal::State(text));
        }
        let mut by = self.users(secret, Some(number)).peekable();
        if by.peek().is_some() {
            let name = format!("{} version {number}", secret.name);
            return Err(Refusal::in_use(ObjectKind::Secret, name, by));
        }
        drop(by);
        let (payload, mut meta) = (version.payload.clone(), secret.meta);
        self.touch(&mut meta);
        if let Some(secret) = self.state.secret_mut(id) {
            secret.meta = meta;
            secret.versions.remove(&number);
        }
        let event = self.event(Action::VersionRemoved);
        event.secret = Some(id.clone());
        event.version = Some(number);
        self.unsealed(id, number, &payload);
        self.drop_empty_keys();
        Ok(())
    }

    pub(super) fn remove_secret(&mut self, id: &SecretId) -> Done {
        let secret = Arc::clone(self.secret(id)?);
        if !secret.users.is_empty() {
            return Err(Refusal::in_use(
                ObjectKind::Secret,
                &secret.name,
                self.users(&secret, None),
            ));
        }
        if let Some(folded) = Folded::new(&secret.name) {
            self.state.secret_names.remove(&folded);
        }
        self.state.secrets.remove(id);
        let event = self.event(Action::SecretRemoved);
        event.secret = Some(id.clone());
        event.detail = Some(secret.name.to_string());
        for (number, version) in secret.versions.iter() {
            self.unsealed(id, *number, &version.payload);
        }
        self.drop_empty_keys();
        Ok(())
    }

    /// Returns the users of a secret or of one of its versions. Each service appears once.
    fn users<'a>(
        &'a self,
        secret: &'a Secret,
        version: Option<u64>,
    ) -> impl Iterator<Item = User> + 'a {
        let wants = move |reference: &Reference| {
            reference.secret == secret.id
                && version.is_none_or(|number| reference.follow == Follow::Pinned(number))
        };
        let services = secret.users.services.keys().filter_map(|id| self.state.services.get(id));
        let services = services.filter_map(move |service| {
            let name = service.name.to_string();
            if service.spec.iter().any(wants) {
                Some(User::Service(name))
            } else if service.previous.iter().flat_map(|spec| &**spec).any(wants) {
                Some(User::Previous(name))
            } else if version.is_none_or(|number| service.needs(&secret.id, number)) {
                Some(User::Tasks(name))
            } else {
                None
            }
        });
        let referrers = secret.users.referrers.keys().filter(move |_| version.is_none());
        services.chain(referrers.cloned().map(User::Referrer))
    }
}
