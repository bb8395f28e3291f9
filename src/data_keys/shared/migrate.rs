//! The passes that give rows their owner.

use super::SharedKeys;
use super::access::OnLock;
use super::database::Database;
use super::maintain::open;
use super::pass::{Plan, Row, Step};
use super::report::PassReport;
use super::survey::Survey;
use super::trial::Trial;
use crate::data_keys::head::{self, Head};
use crate::error::{DataKeysError, Misuse, Result};

impl<D: Database> SharedKeys<D> {
    /// Seals every row that [`StartOptions::unsealed`](super::StartOptions::unsealed) opens, and checks that the sealed
    /// ones open. `tenant_of` gets a row's label and id, and returns the id of its tenant, if it has one. A sealed row keeps
    /// its owner: see [`SharedKeys::move_to_tenants`].
    ///
    /// It first tries all unsealed rows. If some of a label open, but fewer than one in twenty, that looks like a wrong
    /// key of a cipher without authentication. It then seals nothing, and lists those rows with
    /// [`DataKeysError::NoRowOpens`]. If you are sure of the key, seal each with [`SharedKeys::get`] and
    /// [`SharedKeys::put`].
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
    /// Fails like [`SharedKeys::maintain`], with [`DataKeysError::Unmapped`] if this node lacks a declared label, or with
    /// [`Misuse::State`] if that option is not set.
    pub async fn migrate(
        &self,
        tenant_of: impl Fn(&str, &[u8]) -> Option<Vec<u8>> + Sync,
    ) -> Result<PassReport> {
        let options = &self.node.options;
        if options.unsealed.is_none() {
            return Err(Misuse::State("a migration needs StartOptions::unsealed").into());
        }
        self.check_parent()?;
        let mut is_noise = false;
        for label in &self.node.labels {
            is_noise |= Trial::of(&*self.db, options, label).await?.is_noise();
        }
        let plan = |survey: &Survey, row: Row<'_>| {
            if !head::is_unsealed(row.stored) || options.tenants.as_deref() == Some(row.label) {
                return open(survey, row).map(|_| Step::Keep);
            }
            let owner =
                tenant_of(row.label, row.id).map_or(Ok(0), |id| self.position_of(survey, id));
            let value = options.open_unsealed(row.label, row.id, row.stored)?;
            if is_noise {
                return Err(DataKeysError::NoRowOpens.into());
            }
            Ok(Step::Seal(owner?, value))
        };
        self.migrate_by(&plan).await
    }

    /// Re-seals values of the cluster for the existing tenant that `tenant_of` names, so that
    /// [erasing it](SharedKeys::erase_tenant) erases them. Only that tenant's handle opens them afterwards.
    ///
    /// `tenant_of` is as for [`SharedKeys::migrate`]. A row for which it returns `None` stays as it is. The report lists
    /// each other row that is not its tenant's in the end: the tenant does not exist, or the row is another tenant's,
    /// unsealed or damaged. After an interruption, call it again.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::{Database, SharedKeys};
    /// # async fn example(keys: &SharedKeys<impl Database>) -> nodeseal::Result<()> {
    /// keys.create_tenant("acme").await?;
    /// let report = keys.move_to_tenants(|_label, id| id.starts_with(b"acme/").then(|| "acme".into())).await?;
    /// assert_eq!(report.left, 0, "{report}");
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`SharedKeys::maintain`], with [`DataKeysError::Unmapped`] if this node lacks a declared label, or with
    /// [`Misuse::State`] unless [`StartOptions::tenants`](super::StartOptions::tenants) is set.
    pub async fn move_to_tenants(
        &self,
        tenant_of: impl Fn(&str, &[u8]) -> Option<Vec<u8>> + Sync,
    ) -> Result<PassReport> {
        let tenants = self.tenants_label()?;
        let plan = |survey: &Survey, Row { label, id, stored }: Row<'_>| {
            let Some(tenant) = (label != tenants).then(|| tenant_of(label, id)).flatten() else {
                return Ok(Step::Keep);
            };
            let owner = self.position_of(survey, tenant)?;
            let (head, keys) = (Head::parse(stored)?, &survey.owners[owner].keys);
            if !head.of_tenant {
                Ok(Step::Seal(owner, survey.parent().keys.open(label, id, stored)?))
            } else if keys.set.holds(head.dek) {
                keys.open(label, id, stored).map(|_| Step::Keep)
            } else {
                Err(DataKeysError::Foreign.into())
            }
        };
        self.migrate_by(&plan).await
    }

    fn position_of(&self, survey: &Survey, tenant: Vec<u8>) -> Result<usize> {
        let position = survey.rows_of_keys.get(&(self.tenants_label()?.to_owned(), tenant));
        Ok(*position.ok_or(DataKeysError::NoTenant)?)
    }

    async fn migrate_by(&self, plan: &Plan<'_>) -> Result<PassReport> {
        let mut report = PassReport::default();
        self.pass(&mut self.survey().await?, plan, OnLock::Wait, &mut report).await?;
        report.duties = self.duties().await?;
        Ok(report)
    }
}
