//! Destruction, the step that cannot be undone.

use std::collections::BTreeMap;

use super::SharedKeys;
use super::access::Owner;
use super::database::Database;
use super::options::Permit;
use super::report::WEEK;
use super::survey::Survey;
use crate::data_keys::KeyChange;
use crate::data_keys::names::Names;
use crate::error::{DataKeysError, Error, Result};
use crate::key::DekId;

impl<D: Database> SharedKeys<D> {
    /// Counts every row, and destroys the DEKs of the parent and the tenants that have been disabled for a week. Returns
    /// their number, which is 0 only if none is disabled.
    ///
    /// The week is measured by the nodes' clocks. If no record says when a DEK was disabled, it begins now.
    ///
    /// It never begins before the active DEK was made. So after a rotation or a disabling by a node whose clock was
    /// ahead, `TooEarly` names more than a week. Correct that clock, wait as long as you meant to, and pass
    /// [`Permit::After`] with [`Duration::ZERO`](std::time::Duration::ZERO). That ends the wait of all disabled DEKs.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::{Database, Permit, SharedKeys};
    /// # async fn example(keys: &SharedKeys<impl Database>) -> nodeseal::Result<()> {
    /// let a_day = std::time::Duration::from_secs(24 * 3600);
    /// let destroyed = keys.destroy(&[Permit::After(a_day)]).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`SharedKeys::maintain`], or with one of these [`DataKeysError`]s:
    ///
    /// - `TooEarly` or `NotCompacted` if no DEK is due.
    /// - `InUse`, `NoRows`, `Strays` or `Orphans` for what it counted, and `NotScanned` for a place.
    /// - `Unmapped` if this node lacks a declared label.
    /// - `Contended` if keys changed meanwhile. Some DEKs may be destroyed then: call it again.
    pub async fn destroy(&self, permits: &[Permit<'_>]) -> Result<usize> {
        let earlier = self.records().await?;
        self.record(earlier, &self.survey().await?.owners).await?;
        // A record that is read before the count proves that the disabling was committed before it.
        let records = self.records().await?;
        let mut survey = self.survey().await?;

        let after =
            |permit: &Permit<'_>| if let Permit::After(wait) = permit { Some(*wait) } else { None };
        let wait = permits.iter().filter_map(after).max().unwrap_or(WEEK);
        let (mut compacted, mut soonest) = (BTreeMap::new(), Vec::new());
        let (mut changes, mut destroyed) = (Vec::new(), 0);
        for owner in &survey.owners {
            let mut due = Vec::new();
            for (dek, since) in records.of(&owner.keys) {
                let left = since.map_or(wait, |since| since.left_of(wait));
                let Some(since) = since.filter(|_| left.is_zero()) else {
                    soonest.push(left);
                    continue;
                };
                let is_compacted = match compacted.get(&since.revision) {
                    Some(known) => *known,
                    None => self.db.is_compacted(since.revision).await.map_err(Error::Database)?,
                };
                compacted.insert(since.revision, is_compacted);
                due.extend(is_compacted.then_some(dek));
            }
            if !due.is_empty() {
                check_unused(&survey, owner, &due, permits)?;
                changes.push((
                    owner,
                    survey.parent().changed(owner, KeyChange::DestroyUnchecked(&due))?,
                ));
                destroyed += due.len();
            }
        }
        if changes.is_empty() {
            let refusal = compacted.into_keys().max().map(DataKeysError::NotCompacted);
            let refusal = refusal.or(soonest.into_iter().min().map(DataKeysError::TooEarly));
            return refusal.map_or(Ok(0), |refusal| Err(refusal.into()));
        }
        check_complete(&survey, permits)?;
        if !self.replace(survey.parent(), changes).await? {
            return Err(DataKeysError::Contended.into());
        }
        self.load_owners(&mut survey).await?;
        self.record(records, &survey.owners).await?;
        Ok(destroyed)
    }
}

/// Fails on any sign that the count has not seen all sealed data.
fn check_complete(survey: &Survey, permits: &[Permit<'_>]) -> Result<(), DataKeysError> {
    for (name, counts) in &survey.tables {
        let (strays, orphans) =
            (counts.unsealed + survey.unreadable(counts), survey.orphans(counts));
        if strays != 0 && !permits.contains(&Permit::Strays) {
            return Err(DataKeysError::Strays { name: name.clone(), count: strays });
        }
        if orphans != 0 && !permits.contains(&Permit::Orphans) {
            return Err(DataKeysError::Orphans(name.clone()));
        }
    }
    let has_values = survey.tables.values().any(|counts| counts.values != 0);
    if has_values || permits.contains(&Permit::NoRows) {
        Ok(())
    } else {
        Err(DataKeysError::NoRows)
    }
}

fn check_unused(
    survey: &Survey,
    owner: &Owner,
    deks: &[DekId],
    permits: &[Permit<'_>],
) -> Result<()> {
    if let Some((name, count)) = deks.iter().find_map(|dek| survey.need_of(owner, *dek)) {
        return Err(DataKeysError::InUse { name: name.clone(), count }.into());
    }
    let (mut census, mut places) = (owner.keys.census(&owner.keys.stored)?, Names::default());
    places.declare(&survey.places())?;
    for permit in permits {
        match permit {
            Permit::Census(bytes) => match census.merge(bytes) {
                Err(Error::DataKeys(DataKeysError::Foreign)) => {}
                merged => merged?,
            },
            Permit::Strays => census.ignore_strays(),
            _ => {}
        }
    }
    deks.iter().try_for_each(|dek| census.clears(*dek, &owner.keys.set, &places))
}
