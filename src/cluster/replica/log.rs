//! The log of a replica that owns it: snapshots, reading beside the replica, and the start from a backup.

use core::num::NonZeroUsize;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use super::{Cluster, Command, Order, Replica, audit};
use crate::audit::{Action, Anchor, AuditKey, Event, Sink};
use crate::cluster::Request;
use crate::error::{Error, ErrorKind, Misuse, Result};
use crate::fs;
use crate::grant::Time;
use crate::seal::{Era, LogId};
use crate::secret::SecretBytes;
use crate::store::{Change, Store};

/// In the store's metadata: how far the audit file had come.
const ANCHOR: &str = "audit-anchor";
/// Entries after which a snapshot replaces the log.
const ENTRIES: u64 = 1000;
/// Bytes after which it does, if they are also twice as many as the snapshot's: payloads that were rotated or removed
/// take room until then.
const BYTES: u64 = 4 << 20;

impl Replica {
    /// Returns the state that the log in `store` makes, and changes nothing. With a store and a keyring that
    /// are opened read-only, this works beside the process that has the replica open.
    ///
    /// # Errors
    ///
    /// Like [`Store::read`].
    pub fn read(store: &Store) -> Result<Cluster> {
        replay(store).map(|(cluster, _)| cluster)
    }

    /// As [`Replica::read`], of a log with [damage](crate::store::Accept::Damage): returns the state up to the first
    /// entry that is missing or corrupted, and the error about that entry. To go on from there, make a
    /// [backup](super::super::Backup) of the state and [restore](Replica::restore) it. [`Replica::untrusted`]
    /// names what is out of date in it.
    ///
    /// If the lock record in use is lost, the state gets that of the key file: it opens with the
    /// present unlock key, and not with one that was given up.
    ///
    /// # Errors
    ///
    /// Like [`Store::read`], but for damage behind the snapshot.
    pub fn salvage(store: &Store) -> Result<(Cluster, Option<Error>)> {
        let mut cluster = snapshot(store)?;
        let lost = match follow(store, &mut cluster, &mut Vec::new()) {
            Err(error) if error.kind() == ErrorKind::Damaged => Some(error),
            followed => followed.map(|()| None)?,
        };
        // Also where the log only ends too early.
        let (record, known) = (store.keyring().lock_record(), cluster.lock_record());
        if known.map_or(0, |known| known.version()) < record.version() {
            let request = Request::SetLock { record: Arc::new(record), rotation: false };
            let command = Command { at: Time::now(), by: String::new(), request };
            if cluster.apply(cluster.applied() + 1, command).result.is_err() {
                return Err(Error::damaged("the log does not take the key file's lock record"));
            }
        }
        Ok((cluster, lost))
    }

    /// Returns the audit file's key, and where the file ended when that was last noted: to check it with
    /// [`FileSink::peek`](crate::audit::FileSink::peek) or
    /// [`FileSink::verify`](crate::audit::FileSink::verify).
    ///
    /// # Errors
    ///
    /// [`Misuse::State`] if `store` is not a replica's.
    pub fn audit_key(store: &Store) -> Result<(AuditKey, Option<Anchor>)> {
        Ok((audit::key(store.keyring())?, Self::audit_anchor(store)?))
    }

    /// Returns where the audit file ended when [`Replica::note_audit`] last noted it in this store.
    ///
    /// # Errors
    ///
    /// [`Error::Damaged`] if the note is of another form.
    pub fn audit_anchor(store: &Store) -> Result<Option<Anchor>> {
        store.meta(ANCHOR).map(|bytes| Anchor::from_bytes(bytes.expose())).transpose()
    }

    /// Begins a cluster that takes up the state of a [backup](super::super::Backup). `store` must be empty, and
    /// its keyring a new one: made with
    /// [`Protector::lock_record`](crate::Protector::lock_record) of the state's lock record, it opens with the
    /// same unlock key as before.
    ///
    /// The log continues behind the state's last index, in the next incarnation: nodes take its assignments
    /// for newer than all that they have seen.
    ///
    /// # Errors
    ///
    /// [`Misuse::State`] if the store is not empty; like [`Store::install`] and [`Replica::open`]. If a crash
    /// interrupts this, the store is still empty or [`Replica::open`] opens it.
    pub fn restore(store: Store, audit: impl Into<PathBuf>, state: &Cluster) -> Result<Self> {
        let replica = Self::open(Self::take_up(store, state)?, audit)?;
        let mut event = audit::event(&replica.keyring, Action::Restored);
        event.detail = Some(format!("entry {}", state.applied()));
        replica.audit.record(&event)?;
        Ok(replica)
    }

    /// Fills an empty store with `state` in the next incarnation, in one write.
    pub(super) fn take_up(store: Store, state: &Cluster) -> Result<Store> {
        if store.state().last != LogId::START {
            return Err(Misuse::State("only an empty store takes up a backup").into());
        }
        let request = state.next_incarnation()?;
        let (mut state, index) = (state.clone(), state.applied() + 1);
        let begun = state.apply(index, Command { at: Time::now(), by: String::new(), request });
        debug_assert!(begun.result.is_ok() && begun.events.is_empty());
        let at = LogId::new(index, Era::term(1));
        let mut snapshot = store.write_snapshot()?;
        snapshot.write_all(state.encode().expose()).map_err(Error::Stream)?;
        let mut change = Change::new();
        change.purge(at);
        store.install(snapshot.finish(at, b"")?, change)?;
        Ok(store)
    }

    /// Puts a snapshot in the place of a long log. Without room for it the log goes on growing.
    pub(super) fn compact_if_due(&self, _order: &Order) -> Result<()> {
        let state = self.log.state();
        let entries = state.last.index - state.purged.index;
        let (log, snapshot) = self.log.sizes()?;
        if entries < ENTRIES && log < BYTES.max(2 * snapshot) {
            return Ok(());
        }
        match self.compact(state.last) {
            Err(Error::Io { source, .. } | Error::Stream(source)) if fs::is_full(&source) => Ok(()),
            done => done,
        }
    }

    pub(super) fn compact(&self, last: LogId) -> Result<()> {
        let mut snapshot = self.log.write_snapshot()?;
        let bytes = self.view().encode();
        snapshot.write_all(bytes.expose()).map_err(Error::Stream)?;
        let mut change = Change::new();
        change.purge(last);
        self.note_audit(&self.log, &mut change);
        self.log.install(snapshot.finish(last, b"")?, change)
    }
}

impl<L> Replica<L> {
    /// Adds to a change of `store` how far the audit file has come, unless the store says so already. What it says
    /// is for [`Replica::audit_anchor`].
    pub fn note_audit(&self, store: &Store, change: &mut Change) -> bool {
        let anchor = self.audit.anchor().to_bytes();
        let noted = store.meta(ANCHOR);
        let new = noted.is_none_or(|noted| noted.expose() != anchor);
        if new {
            change.put_meta(ANCHOR, &anchor);
        }
        new
    }
}

/// Returns what the snapshot and the log make, and the events of the entries behind the snapshot.
pub(super) fn replay(store: &Store) -> Result<(Cluster, Vec<Event>)> {
    let (mut cluster, mut events) = (snapshot(store)?, Vec::new());
    follow(store, &mut cluster, &mut events)?;
    Ok((cluster, events))
}

fn snapshot(store: &Store) -> Result<Cluster> {
    let Some(mut snapshot) = store.snapshot()? else { return Ok(Cluster::new()) };
    let mut bytes = SecretBytes::new();
    snapshot.copy_to(&mut bytes, NonZeroUsize::MIN)?;
    Cluster::decode(bytes.expose())
}

/// Applies the entries behind the snapshot. After an error those before it are applied.
fn follow(store: &Store, cluster: &mut Cluster, events: &mut Vec<Event>) -> Result<()> {
    store.read(cluster.applied() + 1.., |id, entry| {
        events.extend(cluster.apply(id.index, Command::decode(entry)?).events);
        Ok(())
    })
}
