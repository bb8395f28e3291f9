//! One pass over all rows that gives some of them new bytes.

use std::collections::BTreeMap;

use super::SharedKeys;
use super::access::{OnLock, Pages, swap_with};
use super::database::{Database, RowChange};
use super::report::PassReport;
use super::survey::Survey;
use crate::error::{DataKeysError, Error, Result};
use crate::length::wide;
use crate::secret::SecretBytes;

/// The number of rows that a report lists.
const LISTED: usize = 1000;
/// The number of rows that are open at a time.
const GROUP: usize = 64;
/// The number of times that a page is written while its rows keep changing.
const ROUNDS: usize = 8;

#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    pub(super) label: &'a str,
    pub(super) id: &'a [u8],
    pub(super) stored: &'a [u8],
}

pub(super) enum Step {
    Keep,
    /// The position of the owner that seals this value.
    Seal(usize, SecretBytes),
    /// A tenant's keys, which the parent has sealed.
    Store(Vec<u8>),
}

/// Decides on a row. After an error, the row is listed and left.
pub(super) type Plan<'a> = dyn Fn(&Survey, Row<'_>) -> Result<Step> + Sync + 'a;

/// The work on one page.
#[derive(Default)]
struct Work {
    by_owner: BTreeMap<usize, Vec<RowChange>>,
    left: Vec<(Vec<u8>, Error)>,
}

impl<D: Database> SharedKeys<D> {
    pub(super) async fn pass(
        &self,
        survey: &mut Survey,
        plan: &Plan<'_>,
        on_lock: OnLock,
        report: &mut PassReport,
    ) -> Result<()> {
        report.total += survey.tables.values().map(|counts| counts.rows).sum::<u64>();
        let empty = survey.tables.iter().filter(|(_, counts)| counts.rows == 0);
        report.empty = empty.map(|(label, _)| label.clone()).collect();
        let labels: Vec<_> = survey.tables.keys().cloned().collect();
        for label in &labels {
            let (mut pages, mut round) = (Pages::of(label), 0);
            while pages.next(&*self.db).await? {
                let mut work = Work::default();
                for group in pages.rows.chunks(GROUP) {
                    self.prepare(survey, plan, label, group, &mut work);
                }
                if round < ROUNDS && !self.commit(survey, label, &mut work, on_lock, report).await?
                {
                    pages.rewind();
                    round += 1;
                    continue;
                }
                for row in work.by_owner.into_values().flatten() {
                    work.left.push((row.id.clone(), DataKeysError::Contended.into()));
                }
                report.left += wide(work.left.len());
                work.left.truncate(LISTED - report.listed.len());
                report
                    .listed
                    .extend(work.left.into_iter().map(|(id, why)| (label.clone(), id, why)));
                report.seen += wide(pages.rows.len());
                (self.node.options.progress)(report);
                round = 0;
            }
        }
        Ok(())
    }

    fn prepare(
        &self,
        survey: &Survey,
        plan: &Plan<'_>,
        label: &str,
        rows: &[(Vec<u8>, Vec<u8>)],
        work: &mut Work,
    ) {
        let mut add = |owner, id: &[u8], stored: &[u8], new: Result<Vec<u8>>| {
            let fits = |new: Vec<u8>| self.db.accepts(label, id, new.len()).map(|()| Some(new));
            match new.and_then(|new| fits(new).map_err(Error::Database)) {
                Ok(new) => {
                    let change = RowChange { id: id.into(), old: Some(stored.into()), new };
                    work.by_owner.entry(owner).or_default().push(change);
                }
                Err(error) => work.left.push((id.into(), self.explain(error, stored))),
            }
        };
        let mut values: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (id, stored) in rows {
            match plan(survey, Row { label, id, stored }) {
                Ok(Step::Keep) => {}
                Ok(Step::Seal(owner, value)) => {
                    values.entry(owner).or_default().push((id, stored, value))
                }
                Ok(Step::Store(new)) => add(0, id, stored, Ok(new)),
                Err(error) => add(0, id, stored, Err(error)),
            }
        }
        for (owner, values) in values {
            let keys = &survey.owners[owner].keys;
            let rows: Vec<_> =
                values.iter().map(|(id, old, value)| [id, old, value.expose()]).collect();
            let batch = keys.names.get(label).and_then(|label| keys.seal_rows(label, &rows));
            // If the batch fails, single seals show which row is at fault.
            let mut batch = batch.unwrap_or_default().into_iter();
            for [id, old, value] in rows {
                add(owner, id, old, batch.next().map_or_else(|| keys.seal(label, id, value), Ok));
            }
        }
    }

    /// Takes the changes out of `work` and writes them. Returns `false` if rows or keys changed meanwhile.
    async fn commit(
        &self,
        survey: &mut Survey,
        label: &str,
        work: &mut Work,
        on_lock: OnLock,
        report: &mut PassReport,
    ) -> Result<bool> {
        let (mut is_raced, mut is_outdated) = (false, false);
        for (owner, rows) in core::mem::take(&mut work.by_owner) {
            let (owner, count) = (&survey.owners[owner], rows.len());
            let replaced =
                swap_with(&*self.db, survey.parent().guards(owner), label, rows, on_lock).await?;
            report.replaced += wide(replaced);
            if replaced < count {
                is_raced = true;
                is_outdated |=
                    self.row(&owner.label, &owner.id).await?.as_ref() != Some(&owner.keys.stored);
            }
        }
        if is_raced || !work.left.is_empty() {
            is_outdated |= self.is_outdated(survey.parent()).await?;
        }
        if is_outdated {
            self.load_owners(survey).await?;
        }
        Ok(!is_raced && !is_outdated)
    }
}
