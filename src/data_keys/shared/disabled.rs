//! The records that say since when a DEK is disabled.

use std::collections::BTreeMap;
use std::time::Duration;

use sha2::{Digest, Sha256};

use super::SharedKeys;
use super::access::{Direct, Owner, Pages, swap};
use super::database::{Database, RECORDS, RowChange};
use crate::data_keys::head::Stamp;
use crate::data_keys::{DataKeys, DekState};
use crate::error::{Error, Result};
use crate::key::DekId;
use crate::time::Time;
use crate::wire::{self, record};

const PREFIX: &str = "disabled-";
const VERSION: u8 = 1;
/// The length of the longest record, in bytes.
const MAX_LEN: usize = 1 << 20;
/// The number of records in one write.
const GROUP: usize = 1000;

#[derive(Clone, Copy)]
pub(super) struct Since {
    /// The generation that disabled the DEK.
    generation: u64,
    /// Seconds since 1970, and the database's revision, at some moment after that.
    time: u64,
    pub(super) revision: u64,
}

record!(Since { generation, time, revision });

/// The stamp of a set when the record was written, and its disabled DEKs.
type Record = (Stamp, BTreeMap<[u8; 8], Since>);

/// Stored records, by id, and the database's revision after they were read.
pub(super) struct Records {
    pub(super) stored: BTreeMap<Vec<u8>, Vec<u8>>,
    revision: u64,
}

impl Since {
    /// Returns what is left of `wait`, which is more than all of it if it begins in the future. No wait needs no clock.
    pub(super) fn left_of(&self, wait: Duration) -> Duration {
        let [start, now] = [self.time, Time::now().seconds()].map(Duration::from_secs);
        if wait.is_zero() { wait } else { start.saturating_add(wait).saturating_sub(now) }
    }
}

fn id_of(keys: &DataKeys) -> Vec<u8> {
    format!("{PREFIX}{}", keys.set.stamp.node()).into()
}

fn encode(record: &Record) -> Vec<u8> {
    let body = wire::encode(VERSION, record, 0);
    [body.expose(), &Sha256::digest(body.expose())].concat()
}

fn decode(bytes: &[u8]) -> Option<Record> {
    let (body, sum) = bytes.split_last_chunk::<32>().filter(|_| bytes.len() <= MAX_LEN)?;
    wire::decode("a record", VERSION, body).ok().filter(|_| Sha256::digest(body)[..] == sum[..])
}

/// Checks that a record with this body is refused, or is written back as it was.
#[cfg(nodeseal_fuzzing)]
pub(crate) fn parse_record(body: &[u8]) {
    let bytes = [body, &Sha256::digest(body)].concat();
    assert!(decode(&bytes).is_none_or(|record| encode(&record) == bytes));
}

impl Records {
    /// Returns each disabled DEK, and its entry if that is of this very disabling. After a restore, the same generation
    /// may stand for another change, so the keys must also continue the record's stamp.
    pub(super) fn of(&self, keys: &DataKeys) -> Vec<(DekId, Option<Since>)> {
        let record = self.stored.get(&id_of(keys)).and_then(|bytes| decode(bytes));
        let record = record.filter(|(stamp, _)| keys.set.continues(stamp));
        let entry = |dek: DekId| {
            let since = *record.as_ref()?.1.get(&dek.to_bytes())?;
            let matches = keys.set.disabled_at(dek).ok()? == since.generation;
            (matches && since.revision <= self.revision).then_some(since)
        };
        keys.deks(DekState::Disabled).into_iter().map(|dek| (dek, entry(dek))).collect()
    }

    /// Leaves out the records of all others.
    pub(super) fn narrow_to(&mut self, owners: &[Owner]) {
        self.stored =
            owners.iter().filter_map(|it| self.stored.remove_entry(&id_of(&it.keys))).collect();
    }

    /// Returns the record that `keys` should have, in which the wait begins now for each DEK without an entry.
    fn wanted(&self, keys: &DataKeys) -> Result<Option<Vec<u8>>> {
        // A clock that is far behind must not cut the wait short.
        let time = Time::now().seconds().max(keys.set.active().made_at);
        let mut deks = BTreeMap::new();
        for (dek, since) in self.of(keys) {
            let now =
                Since { generation: keys.set.disabled_at(dek)?, time, revision: self.revision };
            deks.insert(dek.to_bytes(), since.unwrap_or(now));
        }
        Ok((!deks.is_empty()).then(|| encode(&(keys.set.stamp, deks))))
    }
}

impl<D: Database> SharedKeys<D> {
    pub(super) async fn records(&self) -> Result<Records> {
        let (mut pages, mut stored) = (Pages::of(RECORDS), BTreeMap::new());
        while pages.next(&*self.db).await? {
            stored.extend(pages.rows.iter().cloned());
        }
        Ok(Records { stored, revision: self.db.revision().await.map_err(Error::Database)? })
    }

    /// Begins the wait for the DEKs that this handle has just disabled.
    pub(super) async fn start_waiting(&self) -> Result<()> {
        let owner = self.owner(&mut Direct::Unfiltered, &self.parent().await?).await?;
        let id = id_of(&owner.keys);
        let stored = self.row(RECORDS, &id).await?.map(|bytes| (id, bytes)).into_iter().collect();
        self.record(Records { stored, revision: 0 }, &[owner]).await
    }

    /// Brings `records` in line with `owners`, which were loaded after them, and removes those of no owner. A lost race
    /// can only make a wait longer.
    pub(super) async fn record(&self, mut records: Records, owners: &[Owner]) -> Result<()> {
        records.revision = self.db.revision().await.map_err(Error::Database)?;
        let mut rows = Vec::new();
        for Owner { keys, .. } in owners {
            let (id, new) = (id_of(keys), records.wanted(keys)?);
            rows.push(RowChange { old: records.stored.remove(&id), id, new });
        }
        records.stored.retain(|id, _| id.starts_with(PREFIX.as_bytes()));
        rows.extend(records.stored.into_iter().map(|(id, old)| RowChange {
            id,
            old: Some(old),
            new: None,
        }));
        rows.retain(|row| row.old != row.new);
        for group in rows.chunks(GROUP) {
            swap(&*self.db, Vec::new(), RECORDS, group.to_vec()).await?;
        }
        Ok(())
    }
}
