//! The census of all tables, for the parent and every tenant at once.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use super::access::{Owner, Pages};
use super::database::Database;
use super::{ATTEMPTS, SharedKeys};
use crate::data_keys::head::{self, Head, Kind};
use crate::data_keys::names::has_place;
use crate::data_keys::{DataKeys, DekState};
use crate::error::{DataKeysError, ErrorKind, Result};
use crate::key::DekId;

/// A DEK as a row names it: whether it is a tenant's, and its id. The row does not say which tenant.
pub(super) type Named = (bool, DekId);

/// The rows of one label.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) under: BTreeMap<Named, u64>,
    pub(super) rows: u64,
    pub(super) values: u64,
    pub(super) unsealed: u64,
    damaged: u64,
    /// Those whose start is intact, so that only loading them shows it.
    damaged_tenants: u64,
    has_tenants: bool,
}

#[derive(Default)]
pub(super) struct Survey {
    pub(super) tables: BTreeMap<String, Counts>,
    /// The parent, and then each tenant whose row opens. They were loaded after the count.
    pub(super) owners: Vec<Owner>,
    /// The owners of each DEK. Among many tenants, two may draw the same id.
    holders: BTreeMap<Named, Vec<(usize, DekState)>>,
    /// The owner that each row of keys holds, by label and id.
    pub(super) rows_of_keys: BTreeMap<(String, Vec<u8>), usize>,
}

impl Counts {
    fn see(&mut self, stored: &[u8]) {
        self.rows += 1;
        match Head::parse(stored) {
            Ok(Head { kind: Kind::Keys, .. }) => {}
            Ok(head) => {
                *self.under.entry((head.of_tenant, head.dek)).or_default() += 1;
                self.has_tenants |= head.kind == Kind::Tenant;
                self.values += u64::from(head.kind != Kind::Tenant);
            }
            Err(_) if head::is_unsealed(stored) => self.unsealed += 1,
            Err(_) => self.damaged += 1,
        }
    }
}

impl Survey {
    pub(super) fn parent(&self) -> &Owner {
        &self.owners[0]
    }

    pub(super) fn holders(&self, dek: Named) -> &[(usize, DekState)] {
        self.holders.get(&dek).map_or(&[], Vec::as_slice)
    }

    /// Returns a label that has rows under this DEK, and their number.
    pub(super) fn need_of(&self, owner: &Owner, dek: DekId) -> Option<(&String, u64)> {
        let named = (owner.keys.is_tenant(), dek);
        self.tables.iter().find_map(|(label, counts)| Some((label, *counts.under.get(&named)?)))
    }

    /// Returns the number of rows that are damaged, or under a DEK that the parent lacks.
    pub(super) fn unreadable(&self, counts: &Counts) -> u64 {
        counts.damaged + counts.damaged_tenants + self.unknown(counts, false)
    }

    /// Returns the number of values under a DEK that no tenant has.
    pub(super) fn orphans(&self, counts: &Counts) -> u64 {
        self.unknown(counts, true)
    }

    fn unknown(&self, counts: &Counts, of_tenant: bool) -> u64 {
        let is_unknown = |dek: Named| dek.0 == of_tenant && self.holders(dek).is_empty();
        counts.under.iter().filter(|(dek, _)| is_unknown(**dek)).map(|(_, count)| count).sum()
    }

    pub(super) fn places(&self) -> Vec<String> {
        self.parent().keys.names.iter().filter(|name| has_place(name)).cloned().collect()
    }

    /// Returns the declared labels that were not counted, because this node lacks their tables.
    pub(super) fn unmapped(&self) -> Vec<String> {
        let is_unmapped = |name: &&String| !has_place(name) && !self.tables.contains_key(*name);
        self.parent().keys.names.iter().filter(is_unmapped).cloned().collect()
    }

    /// Returns `true` if no sealed data is kept where the count could not see it.
    pub(super) fn sees_all(&self) -> bool {
        self.parent().keys.names.iter().all(|name| self.tables.contains_key(name))
    }

    pub(super) fn retired(&self) -> impl Iterator<Item = (&Owner, DekId)> {
        self.owners.iter().flat_map(|owner| {
            owner.keys.deks(DekState::Retired).into_iter().map(move |dek| (owner, dek))
        })
    }

    fn set_owners(&mut self, owners: Vec<Owner>) {
        (self.holders, self.rows_of_keys) = Default::default();
        for (at, owner) in owners.iter().enumerate() {
            self.rows_of_keys.insert((owner.label.clone(), owner.id.clone()), at);
            for (dek, state) in owner.keys.set.iter() {
                self.holders.entry((at != 0, dek.id())).or_default().push((at, state));
            }
        }
        self.owners = owners;
    }
}

impl<D: Database> SharedKeys<D> {
    /// Counts every row while the parent's keys stay the same. No snapshot is needed: a guarded write adds no row under
    /// a DEK that was retired before the count began.
    pub(super) async fn survey(&self) -> Result<Survey> {
        let survey = self.survey_mapped().await?;
        self.check_all_mapped(&survey.parent().keys).map(|()| survey)
    }

    /// Like [`SharedKeys::survey`], but leaves out the labels that this node lacks.
    pub(super) async fn survey_mapped(&self) -> Result<Survey> {
        self.check_parent()?;
        for _ in 0..ATTEMPTS {
            let parent = self.parent().await?;
            let mut survey = Survey { tables: self.count_mapped().await?, ..Survey::default() };
            self.load_owners(&mut survey).await?;
            if survey.parent().keys.stamp() == parent.keys.stamp() {
                return Ok(survey);
            }
        }
        Err(DataKeysError::Contended.into())
    }

    /// Loads the parent, and the tenants under their usual label, without a count.
    pub(super) async fn owners(&self) -> Result<Vec<Owner>> {
        self.check_parent()?;
        let tables = self.node.options.tenants.iter().map(|it| (it.clone(), Counts::default()));
        let mut survey = Survey { tables: tables.collect(), ..Survey::default() };
        self.load_owners(&mut survey).await.map(|()| survey.owners)
    }

    pub(super) fn check_all_mapped(&self, keys: &DataKeys) -> Result<()> {
        keys.names.iter().filter(|name| !has_place(name)).try_for_each(|it| self.check_mapped(it))
    }

    pub(super) async fn count(&self, keys: &DataKeys) -> Result<BTreeMap<String, Counts>> {
        self.check_all_mapped(keys)?;
        self.count_mapped().await
    }

    async fn count_mapped(&self) -> Result<BTreeMap<String, Counts>> {
        let mut tables = BTreeMap::new();
        for label in &self.node.labels {
            let (mut pages, mut counts) = (Pages::of(label), Counts::default());
            while pages.next(&*self.db).await? {
                pages.rows.iter().for_each(|(_, stored)| counts.see(stored));
            }
            self.node.expects_tenants.fetch_or(counts.has_tenants, Relaxed);
            tables.insert(label.clone(), counts);
        }
        Ok(tables)
    }

    /// Loads the parent and the tenants again, and keeps the counts.
    pub(super) async fn load_owners(&self, survey: &mut Survey) -> Result<()> {
        let mut owners = vec![self.parent().await?];
        for (label, counts) in &mut survey.tables {
            counts.damaged_tenants = 0;
            let has_tenants =
                counts.has_tenants || self.node.options.tenants.as_ref() == Some(label);
            let mut pages = Pages::of(label);
            while has_tenants && pages.next(&*self.db).await? {
                for (id, stored) in &pages.rows {
                    match owners[0].tenant(label, id, stored) {
                        Ok(tenant) => owners.push(tenant),
                        Err(error) if error.kind() == ErrorKind::Io => return Err(error),
                        Err(error) if error.kind() == ErrorKind::Corrupted => {
                            let is_tenant =
                                Head::parse(stored).is_ok_and(|it| it.kind == Kind::Tenant);
                            counts.damaged_tenants += u64::from(is_tenant);
                        }
                        // Its DEK is unknown or disabled, which the counts show.
                        Err(_) => {}
                    }
                }
            }
        }
        survey.set_owners(owners);
        Ok(())
    }
}
