//! A salvage that continues past lost entries, and fails closed.

use core::ops::RangeInclusive;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use super::log::snapshot;
use super::untrusted::{Trail, Untrusted};
use super::{Cluster, Command, Replica};
use crate::error::{Error, ErrorCause, ErrorKind, Result};
use crate::fs;
use crate::id::{SecretId, ServiceId, TaskId};
use crate::store::{Accept, Store};
use crate::time::Time;

mod mend;
mod tally;

use mend::Mend;

/// The result of [`Replica::salvage_intact`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Salvaged {
    /// The state to [back up](super::super::Backup) and [restore](Replica::restore).
    pub state: Cluster,
    /// Each run of lost entries, with the error for the first. A lost snapshot counts as the entries that it covers.
    pub lost: Vec<(RangeInclusive<u64>, Error)>,
    /// The objects that lost entries changed, or that could not be rebuilt without them. They are missing or out of
    /// date. Labels and cards whose change is lost are removed.
    pub untrusted: Untrusted,
    /// The grants that are left out because they were revoked, or may have been.
    pub withheld_grants: BTreeSet<(ServiceId, SecretId)>,
    /// The tasks that are left out, or lack a secret, for the same reason.
    pub withheld_tasks: BTreeSet<TaskId>,
    /// The names of secrets as far as they are known, including lost ones. It is empty if nothing is lost.
    pub names: BTreeMap<SecretId, String>,
    /// The audit file does not say what some lost entry did. If an earlier release wrote it, it may have changed a node
    /// or the labels of a service.
    pub unexplained: bool,
    /// The error that made the audit file unusable. If entries may be lost too, every grant is withheld, and any object
    /// may be out of date.
    pub audit_error: Option<Error>,
}

impl Replica {
    /// Returns all that is intact in a damaged store, and what is uncertain. Nothing is changed.
    ///
    /// Open `store` read-only, and [accept](crate::store::Options::accept) [`Accept::Corruption`],
    /// [`Accept::Snapshot`], [`Accept::HighWater`], [`Accept::Floor`] and [`Accept::Log`]. `audit` is the path of its
    /// audit file.
    ///
    /// Unlike [`Replica::salvage`], this continues after a lost entry or snapshot, and repeats the removals and
    /// revocations that the audit file has for it. A lost update of a secret may have tightened its selector, so all
    /// its grants are withheld. Payloads are lost with the entry or snapshot that held their payload key.
    ///
    /// The state adopts the key file's lock record if that is newer. If a change of keys may be lost, it may have
    /// followed a leak: the state then has a new payload key, and the others are marked as exposed.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::read`] and [`Cluster::new_payload_key`], except that lost data is not an error. A lack of
    /// permission or resources is one, also for the audit file.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::cluster::Replica;
    /// # use nodeseal::store::{Accept, Options};
    /// # use nodeseal::{Identity, Keyring, Protector, Store};
    /// # let dir = tempfile::tempdir()?;
    /// # let (log, audit) = (dir.path().join("log"), dir.path().join("audit.log"));
    /// # let keyring = Keyring::create(dir.path(), &Identity::new("prod", "m1")?, Protector::none(), &[])?;
    /// # Replica::open(Store::create(&log, &keyring, Options::new("cluster"))?, &audit)?.close()?;
    /// let losses = [Accept::Corruption, Accept::Snapshot, Accept::HighWater, Accept::Floor, Accept::Log];
    /// let options = losses.into_iter().fold(Options::new("cluster").read_only(), Options::accept);
    /// let salvaged = Replica::salvage_intact(&Store::open(&log, &keyring, options)?, &audit)?;
    /// for (service, secret) in &salvaged.withheld_grants {
    ///     println!("grant {secret} to {service} again if it should have it");
    /// }
    /// assert!(salvaged.lost.is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn salvage_intact(store: &Store, audit: impl AsRef<Path>) -> Result<Salvaged> {
        let mut saved = Salvaged::default();
        let mut lost = Vec::new();
        match snapshot(store) {
            Ok(state) => saved.state = state,
            Err(error) if is_loss(&error) => {
                saved.state.recall(store);
                saved.state.applied = store.snapshot_at().map_or(0, |at| at.index);
                lost.push((1..=saved.state.applied, error));
            }
            Err(error) => return Err(error),
        }
        if lost.is_empty() {
            let from = saved.state.applied.saturating_add(1);
            read(store, from, |index, command| _ = saved.state.apply_noting(index, command))?;
        }
        let (whole, last) = (saved.state.applied, store.state().last.index);
        let has_gap = !lost.is_empty() || whole < last;
        let trail = match trail(store, audit.as_ref(), whole, has_gap) {
            Ok(trail) => trail,
            Err(error) if matches!(&error, Error::Io { source, .. } if fs::lacks_means(source)) => {
                return Err(error);
            }
            Err(error) => {
                saved.audit_error = Some(error);
                Trail::default()
            }
        };
        let cuts = [Accept::HighWater, Accept::Floor, Accept::Log];
        let is_cut = store.accepted().iter().any(|it| cuts.contains(it));
        let is_blind = saved.audit_error.is_some();
        saved.unexplained = is_cut;
        if !has_gap && trail.later.is_empty() && !(is_cut && is_blind) {
            saved.state.catch_up_with(store.keyring())?;
            return Ok(saved);
        }

        let mut mend = Mend::begin(&mut saved, trail);
        let (mut next, end) = (whole.saturating_add(1), mend.last().max(last));
        while let Some((index, error)) = read(store, next, |index, it| mend.apply(index, it))? {
            mend.lose(index);
            match lost.last_mut() {
                Some((run, _)) if index > whole + 1 && *run.end() + 1 == index => {
                    *run = *run.start()..=index;
                }
                _ => lost.push((index..=index, error)),
            }
            next = index.saturating_add(1);
        }
        if end > last {
            (last + 1..=end).for_each(|index| mend.lose(index));
            lost.push((
                last + 1..=end,
                Error::rolled_back("log", last, end).because(ErrorCause::OlderLog),
            ));
        }
        mend.finish();
        (saved.lost, saved.state.applied) = (lost, end);
        saved.renew_keys(store, is_blind)?;
        // This rebuilds what is derived from the objects, and proves that the state restores.
        let rebuilt = Cluster::decode(saved.state.encode().expose())?;
        saved.state = Cluster { notes: saved.state.notes, ..rebuilt };
        Arc::make_mut(&mut saved.state.notes).is_partial = true;
        Ok(saved)
    }
}

impl Salvaged {
    fn renew_keys(&mut self, store: &Store, is_blind: bool) -> Result<()> {
        let Self { state, untrusted, .. } = self;
        state.catch_up_with(store.keyring())?;
        if is_blind || untrusted.payload_key.or(untrusted.lock_record).is_some() {
            // Also if there is no room for another key: one is then due.
            state.keys.payload.iter_mut().for_each(|held| held.exposed = true);
            let command = Command::new(Time::now(), "", state.new_payload_key(true)?);
            _ = state.apply(state.applied.saturating_add(1), command);
        }
        Ok(())
    }
}

fn trail(store: &Store, audit: &Path, whole: u64, has_gap: bool) -> Result<Trail> {
    let trail = Trail::read(store, audit, whole)?;
    if trail.is_blank && has_gap {
        return Err(
            Error::corrupted("the audit file has no entry since its restart").in_file(audit)
        );
    }
    Ok(trail)
}

/// Passes the commands from index `next` on to `each`. Returns the first one that is lost, and why.
fn read(
    store: &Store,
    mut next: u64,
    mut each: impl FnMut(u64, Command),
) -> Result<Option<(u64, Error)>> {
    let read = store.read(next.., |id, entry| {
        each(id.index, Command::decode(entry)?);
        next = id.index.saturating_add(1);
        Ok::<_, Error>(())
    });
    match read {
        Err(error) if is_loss(&error) => Ok(Some((next, error))),
        read => read.map(|()| None),
    }
}

fn is_loss(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Corrupted | ErrorKind::Missing)
}
