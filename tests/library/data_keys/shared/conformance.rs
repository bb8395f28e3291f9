//! The conformance suite, and databases that break its rules.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use nodeseal::data_keys::{DatabaseResult, GuardedWrite, Transaction};
use nodeseal_testkit::database::{Rule, Subject, check};

use super::*;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Flaw {
    /// It checks only so many guards.
    Guards(usize),
    PagesByOffset,
    OnePage,
    NoPage,
    SamePage,
    /// It cannot scan this label.
    NoScan(&'static str),
    NoLabel(&'static str),
    /// It cuts or pads the values of this label.
    Width(&'static str, usize),
    PutCuts,
    /// Only its transactions are wrong: they take no lock.
    NoLock,
}

#[derive(Clone)]
pub(super) struct Flawed(Memory, Flaw, Arc<AtomicUsize>);

pub(super) fn flawed(db: &Memory, flaw: Flaw) -> Flawed {
    Flawed(db.clone(), flaw, Arc::default())
}

impl Database for Flawed {
    fn labels(&self) -> Vec<String> {
        let is_missing = |label: &str| matches!(self.1, Flaw::NoLabel(it) if it == label);
        self.0.labels().into_iter().filter(|label| !is_missing(label)).collect()
    }

    async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        self.0.get(label, id).await
    }

    async fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
        match self.1 {
            Flaw::OnePage if after.is_some() => Ok(Vec::new()),
            Flaw::NoPage if label != RECORDS => Ok(Vec::new()),
            Flaw::NoScan(it) | Flaw::NoLabel(it) if it == label => Err("no scan".into()),
            Flaw::SamePage => self.0.page(label, None).await,
            Flaw::PagesByOffset => {
                let offset = after.map_or(0, |_| self.2.load(Relaxed));
                self.2.store(offset + 500, Relaxed);
                let rows = backup(&self.0).into_iter().filter(|((of, _), _)| of == label);
                Ok(rows.skip(offset).take(500).map(|((_, id), value)| (id, value)).collect())
            }
            _ => self.0.page(label, after).await,
        }
    }

    async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        let mut write = write.clone();
        match self.1 {
            Flaw::Guards(count) => write.guards.truncate(count),
            Flaw::PutCuts if write.overwrites => write.rows[0].new.as_mut().unwrap().truncate(255),
            Flaw::Width(label, len) if label == write.label => {
                write
                    .rows
                    .iter_mut()
                    .flat_map(|row| &mut row.new)
                    .for_each(|new| new.resize(len, 0));
            }
            _ => {}
        }
        self.0.write(&write).await
    }
}

impl Transaction<Flawed> for Flaw {
    async fn guard(
        &mut self,
        db: &Flawed,
        label: &str,
        id: &[u8],
        _: Option<&[u8]>,
    ) -> DatabaseResult<Option<Vec<u8>>> {
        db.get(label, id).await
    }
}

impl Subject for Flawed {
    type Database = Self;

    fn connect(&self) -> Self {
        self.clone()
    }

    fn put_in_transaction(
        &self,
        keys: &SharedKeys<Self>,
        id: &[u8],
        value: &[u8],
        before_commit: &mut dyn FnMut(),
    ) -> bool {
        let sealed = ok(keys.seal_in(&mut Flaw::NoLock, "secrets", id, value));
        before_commit();
        self.0.rows().insert(("secrets".into(), id.into()), sealed);
        true
    }
}

#[test]
fn the_suite_passes_a_sound_database() {
    assert_eq!(check(&Memory::default()), Ok(()));
}

#[test]
fn the_suite_fails_each_flaw() {
    for (flaw, rule) in [
        (Flaw::Guards(0), Rule::Guards),
        (Flaw::Guards(1), Rule::Guards),
        (Flaw::PagesByOffset, Rule::Pages),
        (Flaw::OnePage, Rule::Pages),
        (Flaw::SamePage, Rule::Pages),
        (Flaw::Width("secrets", 64), Rule::Swaps),
        (Flaw::PutCuts, Rule::Swaps),
        (Flaw::NoLock, Rule::Transactions),
    ] {
        assert_eq!(check(&flawed(&Memory::default(), flaw)), Err(rule));
    }
}
