//! Writes and verifies the new files of a data directory.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use super::read::Old;
use super::{
    AUDIT, AUDIT_KEY, DataDirUpgrade, DataDirUpgraded, KEYS, LOG, NAME, UpgradeNote, step,
};
use crate::audit::{Action, Event, Sink};
use crate::audit_file::{AuditKey, FileSink};
use crate::cluster::{Cluster, Replica};
use crate::crypto::verdict;
use crate::error::{Error, Result};
use crate::fs;
use crate::key::Identity;
use crate::keyring::{Keyring, LockPolicy, Opened};
use crate::seal::{Era, LogId};
use crate::store::{Change, Options, Store};
use crate::time::Time;
use crate::upgrade::audit::OldAudit;
use crate::upgrade::switch::{UpgradeProgress, UpgradeStep};

/// The directory in which the new files wait for the switch.
pub(super) struct New<'a> {
    pub(super) of: &'a DataDirUpgrade<'a>,
    pub(super) dir: PathBuf,
}

impl New<'_> {
    pub(super) fn fill(
        &self,
        keyring: Keyring,
        old: Old,
        progress: &mut dyn FnMut(UpgradeProgress),
    ) -> Result<DataDirUpgraded> {
        let (record, me) = (keyring.lock_record(), keyring.identity().clone());
        let record = (record.is_locked() || record.version() > 0).then_some(record);
        let (state, unopened) = old.cluster.locked_with(record)?;
        let report = DataDirUpgraded::of(&state, unopened, old.audit.as_ref(), old.notes);

        let store = Store::create(self.of.at(&self.dir, LOG), &keyring, Options::new(NAME))?;
        install(&store, &state)?;
        let mut change = Change::new();
        for (name, value) in &old.meta {
            change.put_meta(name, value.expose());
        }
        if old.audit.is_none() {
            Replica::note_loss(&store, &mut change);
        }
        store.apply(change)?;
        self.continue_audit(&keyring, old.audit, old.untold, &report.notes)?;
        drop((store, keyring));

        progress(step(UpgradeStep::Verify));
        self.verify(&me, &state, report.audit_lines).map(|()| report)
    }

    /// Starts the audit file, under a new key: the old copy keeps the old one.
    fn continue_audit(
        &self,
        keyring: &Keyring,
        old: Option<OldAudit>,
        mut events: Vec<Event>,
        notes: &[UpgradeNote],
    ) -> Result<()> {
        let (fs, path) = (&self.of.fs, self.dir.join(AUDIT));
        let node = Some(keyring.identity().node_id().clone());
        let event = |action| Event { node: node.clone(), ..Event::new(action, Time::now()) };
        let lock = if keyring.lock_record().is_locked() { "locked" } else { "off" };
        // The state shows these for as long as they matter, and there may be many.
        let is_shown = |note: &UpgradeNote| {
            matches!(note, UpgradeNote::Unopened(_) | UpgradeNote::Undeliverable { .. })
        };
        let notes = notes.iter().filter(|note| !is_shown(note)).map(ToString::to_string);
        // A leak's assessment takes the lock from the last one.
        let details = notes.chain([lock.to_owned()]).map(Some);
        let upgraded =
            Vec::from_iter(details.map(|detail| Event { detail, ..event(Action::Upgraded) }));
        let keep = |key: &AuditKey| keyring.attach(AUDIT_KEY, key.expose());
        if let Some(old) = old {
            let key = AuditKey::generate()?;
            events.extend(upgraded);
            old.continue_in(&**fs, &path, &key, &events)?;
            return keep(&key);
        }
        match fs::copy(&**fs, &self.of.dir.join(AUDIT), &path) {
            Ok(()) | Err(Error::Missing(_)) => {}
            Err(error) => return Err(error),
        }
        let first = event(Action::AuditRestarted);
        let sink = FileSink::restart_on(Arc::clone(fs), path, &first, keep)?.0;
        upgraded.iter().try_for_each(|event| sink.record(event))
    }

    /// Opens the new files as a command would, and finishes any rotation of the payload key.
    fn verify(&self, me: &Identity, state: &Cluster, old_lines: u64) -> Result<()> {
        let keyring = match Keyring::open(self.of.at(&self.dir, KEYS), me, LockPolicy::Any)? {
            Opened::Unlocked(keyring) => keyring,
            Opened::Locked(locked) => {
                locked.unlock(self.of.unlock_key.ok_or(Error::KeyRequired)?)?
            }
        };
        let store = Store::open(self.of.at(&self.dir, LOG), &keyring, Options::new(NAME))?;
        let stored = Replica::read(&store)?;
        let is_same = verdict::same(stored.encode().expose(), state.encode().expose());

        let audit = self.dir.join(AUDIT);
        let replica = Replica::open_on(Arc::clone(&self.of.fs), store, audit.clone())?;
        replica.maintain()?;
        let contents = |state: &Cluster| {
            let stats = state.stats();
            (stats.secrets, stats.versions, stats.services, stats.tasks, state.unauthentic())
        };
        let is_whole = contents(&Replica::read(replica.store())?) == contents(state);
        let (key, _) = Replica::audit_key(replica.store())?;
        let lines =
            FileSink::verify_on(&*self.of.fs, &audit, &key, Some(&replica.audit().anchor()))?;
        if !is_same || !is_whole || lines.deleted > 0 || lines.lines <= old_lines {
            return Err(Error::corrupted("the converted files differ from the old ones"));
        }
        replica.close()
    }
}

/// Stores `state` as the snapshot of a log that continues at its index.
fn install(store: &Store, state: &Cluster) -> Result<()> {
    if state.applied() == 0 {
        return Ok(());
    }
    let (at, mut writer) = (LogId::new(state.applied(), Era::term(1)), store.write_snapshot()?);
    writer.write_all(state.encode().expose()).map_err(Error::Stream)?;
    let mut change = Change::new();
    change.purge(at);
    store.install(writer.finish(at, b"")?, change)
}
