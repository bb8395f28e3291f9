//! Migration, re-sealing and the list of duties: everything that can be undone.

use std::collections::BTreeSet;
use std::thread;
use std::time::Instant;

use super::SharedKeys;
use super::database::Database;
use super::disabled::WEEK;
use super::options::DEFAULT_MAX_AGE;
use super::pass::{Row, Step};
use super::repair::REPAIRED;
use super::report::{DatabaseDuty, PassReport};
use super::survey::Survey;
use super::tenants::erasure;
use super::worker::Worker;
use crate::data_keys::head::{self, Head, Kind};
use crate::data_keys::{DekState, KeyChange};
use crate::error::{DataKeysError, Error, Misuse, Result};
use crate::keyring::SlotKind;

impl<D: Database> SharedKeys<D> {
    /// Seals every row that [`StartOptions::unsealed`](super::StartOptions::unsealed) opens, and checks that the sealed
    /// ones open. `tenant_of` gets a row's label and id, and returns the id of its tenant, if it has one.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::{Database, SharedKeys};
    /// # async fn example(keys: &SharedKeys<impl Database>) -> nodeseal::Result<()> {
    /// // The row "acme/token" belongs to the tenant "acme".
    /// let report = keys.migrate(|_label, id| id.split(|byte| *byte == b'/').next().map(Vec::from)).await?;
    /// assert_eq!(report.left, 0, "{report}");
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`SharedKeys::maintain`], or with [`Misuse::State`] if that option is not set.
    pub async fn migrate(
        &self,
        tenant_of: impl Fn(&str, &[u8]) -> Option<Vec<u8>> + Sync,
    ) -> Result<PassReport> {
        let options = &self.node.options;
        if options.unsealed.is_none() {
            return Err(Misuse::State("a migration needs StartOptions::unsealed").into());
        }
        let plan = |survey: &Survey, row: Row<'_>| {
            if !head::is_unsealed(row.stored) || options.tenants.as_deref() == Some(row.label) {
                return open(survey, row).map(|_| Step::Keep);
            }
            let owner = match tenant_of(row.label, row.id) {
                Some(id) => survey.rows_of_keys.get(&(self.tenants_label()?.to_owned(), id)),
                None => Some(&0),
            };
            let value = options.open_unsealed(row.label, row.id, row.stored)?;
            Ok(Step::Seal(*owner.ok_or(DataKeysError::NoTenant)?, value))
        };
        let mut report = PassReport::default();
        self.pass(&mut self.survey().await?, &plan, &mut report).await?;
        report.duties = self.duties().await?;
        Ok(report)
    }

    /// Does what a key change leaves to do, short of destroying: it rotates the tenants, re-seals the rows under retired
    /// DEKs, and disables the DEKs that no row needs. After a leak it does so only once no slot is exposed.
    ///
    /// It reads every row, and holds one page and the keys of all tenants in memory. Before it disables, it gives reads
    /// that are under way two seconds to end, or [`max_age`](super::StartOptions::max_age) if that is less.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::{Database, KeyChange, SharedKeys};
    /// # async fn example(keys: &SharedKeys<impl Database>, saved_key: &nodeseal::UnlockKey) -> nodeseal::Result<()> {
    /// keys.change(KeyChange::Leaked(saved_key)).await?;
    /// for duty in keys.maintain().await?.duties {
    ///     println!("{duty}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with [`DataKeysError::Unmapped`] if this node lacks the table of a declared label, or with
    /// [`Misuse::State`] on a tenant's handle. A row that does not open is no error: the report lists it.
    pub async fn maintain(&self) -> Result<PassReport> {
        let (mut survey, mut report) = (self.survey().await?, PassReport::default());
        if survey.parent().keys.slots()?.count_exposed() == 0 {
            self.rotate_tenants(&mut survey).await?;
            let has_unreadable =
                survey.tables.values().any(|counts| survey.unreadable(counts) != 0);
            if has_unreadable || survey.retired().next().is_some() {
                self.pass(&mut survey, &reseal, &mut report).await?;
                survey = self.disable_unused(survey).await?;
            }
        }
        let records = self.records().await?;
        self.load_owners(&mut survey).await?;
        self.record(records, &survey.owners).await?;
        report.duties = self.duties_of(&survey).await?;
        Ok(report)
    }

    async fn rotate_tenants(&self, survey: &mut Survey) -> Result<()> {
        let (parent, mut changes) = (survey.parent(), Vec::new());
        for tenant in survey.owners.iter().filter(|owner| parent.must_rotate(owner)) {
            changes.push((tenant, parent.changed(tenant, KeyChange::Rotate)?));
        }
        self.replace(parent, changes).await?;
        self.load_owners(survey).await
    }

    /// Counts again. The count says nothing of a DEK that was retired after it began.
    async fn disable_unused(&self, before: Survey) -> Result<Survey> {
        let retired: BTreeSet<_> =
            before.retired().map(|(owner, dek)| (owner.keys.set.stamp.set, dek)).collect();
        drop(before);
        let (began, survey) = (Instant::now(), self.survey().await?);
        if !survey.places().is_empty() {
            return Ok(survey);
        }
        let mut changes = Vec::new();
        for owner in &survey.owners {
            let mut deks = owner.keys.deks(DekState::Retired);
            deks.retain(|dek| retired.contains(&(owner.keys.set.stamp.set, *dek)));
            deks.retain(|dek| survey.need_of(owner, *dek).is_none());
            if !deks.is_empty() {
                changes.push((owner, survey.parent().changed(owner, KeyChange::Disable(&deks))?));
            }
        }
        let grace = self.node.options.max_age.min(DEFAULT_MAX_AGE).saturating_sub(began.elapsed());
        if !changes.is_empty() {
            let wait = move || {
                thread::sleep(grace);
                Ok(())
            };
            Worker::start()?.run(wait).await?;
            self.replace(survey.parent(), changes).await?;
        }
        Ok(survey)
    }

    /// Counts every row, and returns what is left to do. It changes nothing, and opens no value.
    /// [`SharedKeys::dismiss`] has an example.
    ///
    /// # Errors
    ///
    /// Fails like [`SharedKeys::maintain`].
    pub async fn duties(&self) -> Result<Vec<DatabaseDuty>> {
        self.duties_of(&self.survey().await?).await
    }

    async fn duties_of(&self, survey: &Survey) -> Result<Vec<DatabaseDuty>> {
        let (parent, records) = (survey.parent(), self.records().await?);
        let mut duties =
            Vec::from_iter(parent.keys.slots()?.status().filter_map(|slot| match slot {
                _ if slot.exposed => Some(DatabaseDuty::ReplaceSlot(slot)),
                _ => {
                    (slot.kind == SlotKind::PendingUnlockKey).then_some(DatabaseDuty::KeepUnlockKey)
                }
            }));
        let abandoned = self.node.abandoned();
        let needs_repair =
            abandoned.iter().flat_map(|it| &it.1).any(|dek| survey.need_of(parent, *dek).is_some());
        if needs_repair {
            duties.insert(0, DatabaseDuty::Repair);
        }
        for id in records.stored.keys().filter(|id| id.starts_with(REPAIRED.as_bytes())) {
            duties.push(DatabaseDuty::ReviewRepair(String::from_utf8_lossy(id).into()));
        }
        for (label, counts) in &survey.tables {
            let mut add = |duty: fn(String, u64) -> DatabaseDuty, count| {
                duties.extend((count != 0).then(|| duty(label.clone(), count)));
            };
            add(DatabaseDuty::Migrate, counts.unsealed);
            // These may end in deleting rows that the repair would save.
            if !needs_repair {
                add(DatabaseDuty::Unreadable, survey.unreadable(counts));
                add(DatabaseDuty::Orphans, survey.orphans(counts));
            }
        }
        let (places, mut waits) = (survey.places(), Vec::new());
        let mut has_work = survey
            .retired()
            .any(|(owner, dek)| places.is_empty() || survey.need_of(owner, dek).is_some());
        for owner in &survey.owners {
            has_work |= parent.must_rotate(owner);
            if erasure(&owner.keys.stored).is_some_and(|id| records.stored.contains_key(&id)) {
                duties.push(DatabaseDuty::Erase(owner.id.clone()));
            }
            for (dek, since) in records.of(&owner.keys) {
                if survey.need_of(owner, dek).is_some() {
                    duties.push(DatabaseDuty::Enable(
                        dek,
                        owner.keys.is_tenant().then(|| owner.id.clone()),
                    ));
                }
                has_work |= since.is_none();
                waits.extend(since);
            }
        }
        duties.extend(has_work.then_some(DatabaseDuty::Maintain));
        if !places.is_empty() && survey.retired().next().is_some() {
            duties.push(DatabaseDuty::ResealPlaces(places));
        }
        let revision = waits.iter().map(|since| since.revision).max();
        if let Some(revision) = revision
            && !self.db.is_compacted(revision).await.map_err(Error::Database)?
        {
            duties.push(DatabaseDuty::Compact(revision));
        }
        duties
            .extend(waits.iter().map(|since| since.left_of(WEEK)).min().map(DatabaseDuty::Destroy));
        Ok(duties)
    }
}

fn reseal(survey: &Survey, row: Row<'_>) -> Result<Step> {
    let is_current = |head: Head| {
        let holders = survey.holders((head.of_tenant, head.dek));
        head.kind != Kind::Tenant
            && !holders.is_empty()
            && holders.iter().all(|(_, state)| *state == DekState::Active)
    };
    if head::is_unsealed(row.stored) || Head::parse(row.stored).is_ok_and(is_current) {
        return Ok(Step::Keep);
    }
    open(survey, row)
}

/// Opens a sealed row, to seal it again for the same owner. Tenants' keys are rotated instead, and orphans are counted.
fn open(survey: &Survey, Row { label, id, stored }: Row<'_>) -> Result<Step> {
    let (head, parent) = (Head::parse(stored)?, &survey.parent().keys);
    match head.kind {
        Kind::Keys => Ok(Step::Keep),
        Kind::Tenant => parent.tenant(label, id, stored).map(|_| Step::Keep),
        _ if !head.of_tenant => Ok(Step::Seal(0, parent.open(label, id, stored)?)),
        _ => {
            let open = |(at, _): &(usize, _)| {
                Ok(Step::Seal(*at, survey.owners[*at].keys.open(label, id, stored)?))
            };
            survey
                .holders((true, head.dek))
                .iter()
                .map(open)
                .reduce(Result::or)
                .unwrap_or(Ok(Step::Keep))
        }
    }
}
