//! Undoing mistakes: lost stored keys, and rows that only other keys open.

use std::sync::Arc;
use std::time::Instant;

use sha2::{Digest, Sha256};

use super::SharedKeys;
use super::access::{OnLock, Owner, swap};
use super::database::{Database, KEYS, RECORDS, RowChange};
use super::node::OnRestore;
use super::options::Permit;
use super::pass::{Row, Step};
use super::report::PassReport;
use super::survey::Survey;
use super::tenants::erasure;
use crate::data_keys::dek::number;
use crate::data_keys::head::{Head, Kind, Stamp};
use crate::data_keys::{DataKeys, KeyChange, stored};
use crate::error::{DataKeysError, Error, Misuse, Result};
use crate::key::DekId;

/// The start of the id of a record that holds damaged stored keys.
pub(super) const REPAIRED: &str = "repaired-";

const EMPTY: Misuse = Misuse::State(
    "the database is empty: wait if a backup is being restored, or else pass Permit::NoRows",
);

impl<D: Database> SharedKeys<D> {
    /// Gives the database what only this running node still has.
    ///
    /// If the stored keys are damaged or missing, it keeps the damaged bytes in a record and stores its own copy. **Key
    /// changes that it never saw must be repeated**, which a duty says until you [dismiss](SharedKeys::dismiss) it. If
    /// the keys were restored without the rows, it re-seals the rows under the DEKs that it had before.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::{Database, DatabaseDuty, SharedKeys};
    /// # async fn example(keys: &SharedKeys<impl Database>) -> nodeseal::Result<()> {
    /// for duty in keys.repair(&[]).await?.duties {
    ///     println!("{duty}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with [`DataKeysError::Outdated`] if the damaged bytes or a row show newer keys than this node's, with
    /// [`Misuse::State`] if the database is empty, as during a restore, or like [`SharedKeys::rescue`].
    pub async fn repair(&self, permits: &[Permit<'_>]) -> Result<PassReport> {
        self.check_parent()?;
        let (keys, began) = (self.node.keys(), Instant::now());
        let found = self.row(KEYS, &[]).await?;
        let bytes = found.clone().unwrap_or_default();
        let followed = self.node.follow(Arc::clone(&keys), began, bytes, OnRestore::Refuse).await;
        if matches!(followed, Err(Error::DataKeys(DataKeysError::NeedsRepair))) {
            if found.is_none()
                && !permits.contains(&Permit::NoRows)
                && self.count(&keys).await?.values().all(|counts| counts.rows == 0)
            {
                return Err(EMPTY.into());
            }
            if !permits.contains(&Permit::Outdated) {
                self.check_newest(&keys, found.as_deref().unwrap_or_default()).await?;
            }
            self.put_back(&keys, found).await?;
        }
        let mut report = PassReport::default();
        for (other, deks) in self.node.abandoned() {
            let mut survey = self.survey().await?;
            if deks.iter().any(|dek| survey.need_of(survey.parent(), *dek).is_some()) {
                self.rescue_rows(&mut survey, &other, Some(&deks), permits, &mut report).await?;
            }
        }
        report.duties = self.duties_of(&self.survey().await?).await?;
        Ok(report)
    }

    async fn check_newest(&self, keys: &DataKeys, damaged: &[u8]) -> Result<()> {
        // The stamp and the key file both have the generation, and either may have survived.
        let ours = &keys.set.stamp;
        let is_newer = !keys.is_source_of(damaged)
            && (Stamp::parse(damaged).is_ok_and(|stamp| stamp.generation >= ours.generation)
                || stored::key_file(damaged)
                    .is_ok_and(|file| file.header.epoch >= ours.generation));
        let tables = self.count(keys).await?;
        let active = keys.set.active().id();
        let mut deks = tables.values().flat_map(|counts| counts.under.keys());
        // An unknown DEK with a lower number may have been destroyed.
        if is_newer
            || deks.any(|(of_tenant, dek)| {
                !of_tenant && *dek != active && number(*dek) >= number(active)
            })
        {
            return Err(DataKeysError::Outdated.into());
        }
        Ok(())
    }

    async fn put_back(&self, keys: &DataKeys, old: Option<Vec<u8>>) -> Result<()> {
        let damaged = old.clone().unwrap_or_default();
        let hash = Sha256::digest(&damaged);
        let id = format!(
            "{REPAIRED}{}-{:x}",
            keys.set.stamp.generation,
            base16ct::HexDisplay(&hash[..8])
        );
        let record = RowChange { id: id.into(), old: None, new: Some(damaged) };
        swap(&*self.db, Vec::new(), RECORDS, vec![record]).await?;
        let row = RowChange { id: Vec::new(), old, new: Some(keys.stored.clone()) };
        swap(&*self.db, Vec::new(), KEYS, vec![row]).await.map(drop)
    }

    /// Deletes the record that [`DatabaseDuty::ReviewRepair`](super::DatabaseDuty::ReviewRepair) names, and returns the
    /// damaged bytes in it. As long as they exist, the unlock key of their day may open their DEKs.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::*;
    /// # async fn example(keys: &SharedKeys<impl Database>) -> nodeseal::Result<()> {
    /// for duty in keys.duties().await? {
    ///     if let DatabaseDuty::ReviewRepair(record) = duty {
    ///         let damaged = keys.dismiss(&record).await?;
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::State`] if there is no such record.
    pub async fn dismiss(&self, record: &str) -> Result<Vec<u8>> {
        let old =
            self.row(RECORDS, record.as_bytes()).await?.filter(|_| record.starts_with(REPAIRED));
        let damaged =
            old.clone().ok_or(Misuse::State("no repair has this record: the duties name them"))?;
        let row = RowChange { id: record.into(), old, new: None };
        swap(&*self.db, Vec::new(), RECORDS, vec![row]).await.map(|_| damaged)
    }

    /// Returns this node's copy of the stored keys, which is wrapped as it was in the database.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::*;
    /// # async fn example(keys: &SharedKeys<impl Database>, unlock_key: &nodeseal::UnlockKey) -> nodeseal::Result<()> {
    /// let for_a_rescue = nodeseal::DataKeys::unlock(&keys.stored_keys(), "prod", unlock_key)?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn stored_keys(&self) -> Vec<u8> {
        self.node.keys().stored.clone()
    }

    /// Re-seals the rows that only `other` opens: a backup's keys, a set that was made by accident, or a backup's copy
    /// of a tenant that still exists.
    ///
    /// It never brings back the keys of a tenant after [`SharedKeys::erase_tenant`]. Those of any other are listed and
    /// left without [`Permit::Tenant`], because its row may have been deleted by other means.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::{Database, SharedKeys};
    /// # async fn example(keys: &SharedKeys<impl Database>, from_backup: &[u8], its_key: &nodeseal::UnlockKey) -> nodeseal::Result<()> {
    /// let other = nodeseal::DataKeys::unlock(from_backup, "prod", its_key)?;
    /// println!("{}", keys.rescue(&other, &[]).await?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with [`DataKeysError::BeforeLeak`] unless `other` is known to be from after the last leak, with
    /// [`DataKeysError::NoTenant`] for an erased tenant, with [`Misuse::State`] if the stored keys miss a leak or
    /// the dropping of a key that `other` shows, with [`DataKeysError::Unmapped`] if this node lacks a declared label, or
    /// like [`SharedKeys::maintain`].
    pub async fn rescue(&self, other: &DataKeys, permits: &[Permit<'_>]) -> Result<PassReport> {
        let mut report = PassReport::default();
        self.rescue_rows(&mut self.survey().await?, other, None, permits, &mut report).await?;
        report.duties = self.duties().await?;
        Ok(report)
    }

    /// `abandoned` are DEKs that were in use until a restore, so the tenants under them were not erased.
    async fn rescue_rows(
        &self,
        survey: &mut Survey,
        other: &DataKeys,
        abandoned: Option<&[DekId]>,
        permits: &[Permit<'_>],
        report: &mut PassReport,
    ) -> Result<()> {
        const UNNAMED: Misuse = Misuse::State(
            "these are a tenant's keys: unless it was erased, name it with Permit::Tenant",
        );
        const DROPPED: Misuse = Misuse::State(
            "the stored keys open with a key that the other keys have dropped, or miss a leak: repeat \
             that change first; if you have, pass Permit::BeforeLeak",
        );
        let is_same = |owner: &&Owner| owner.keys.set.stamp.set == other.set.stamp.set;
        let same = survey.owners.iter().find(is_same);
        let target = same.or((!other.is_tenant()).then(|| survey.parent()));
        let target = target.ok_or(DataKeysError::NoTenant)?;
        let (set, target) = (target.keys.set.stamp.set, (target.label.clone(), target.id.clone()));
        // The leaks of another set say nothing of ours.
        let leaks = same.map_or(0, |_| other.set.leaks);
        let trusts_all = permits.contains(&Permit::BeforeLeak);
        if leaks < survey.parent().keys.set.leaks && !trusts_all {
            return Err(DataKeysError::BeforeLeak.into());
        }
        // A running node has been through this with `Restored`.
        let ours = &survey.parent().keys;
        let is_dropped = ours
            .slots
            .as_ref()
            .zip(other.slots.as_ref())
            .is_some_and(|(ours, its)| ours.has_spent(its));
        if (is_dropped || leaks > ours.set.leaks) && abandoned.is_none() && !trusts_all {
            return Err(DROPPED.into());
        }
        let records = self.records().await?.stored;
        let plan = |survey: &Survey, Row { label, id, stored }: Row<'_>| {
            let is_lost = |head: &Head| {
                head.of_tenant == other.is_tenant()
                    && survey.holders((head.of_tenant, head.dek)).is_empty()
                    && abandoned.map_or(other.set.holds(head.dek), |deks| deks.contains(&head.dek))
            };
            let Some(head) = Head::parse(stored).ok().filter(is_lost) else {
                return Ok(Step::Keep);
            };
            if number(head.dek) < other.set.exposed_below && !trusts_all {
                return Err(DataKeysError::BeforeLeak.into());
            }
            if head.kind != Kind::Tenant {
                let owner = survey.rows_of_keys.get(&target);
                let owner = owner.filter(|at| survey.owners[**at].keys.set.stamp.set == set);
                return Ok(Step::Seal(
                    *owner.ok_or(DataKeysError::NoTenant)?,
                    other.open(label, id, stored)?,
                ));
            }
            if erasure(stored).is_some_and(|record| records.contains_key(&record)) {
                return Err(DataKeysError::NoTenant.into());
            }
            if abandoned.is_none() && !permits.contains(&Permit::Tenant(id)) {
                return Err(UNNAMED.into());
            }
            let keys = Arc::new(other.tenant(label, id, stored)?);
            let tenant = Owner { label: label.to_owned(), id: id.to_owned(), keys };
            survey.parent().changed(&tenant, KeyChange::Rotate).map(Step::Store)
        };
        self.pass(survey, &plan, OnLock::Wait, report).await
    }
}
