//! Export of a manager's directory as a native keyring and store.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use super::{CERTIFICATES, CIPHER, FERNET, FILES, LOG, MEMBER, Migrated, TLS_KEY};
use crate::error::{Error, Result};
use crate::fs::{self, Fs};
use crate::key::{Identity, LockRecord, UnlockKey};
use crate::keyring::{Keyring, Location, Protector};
use crate::seal::{Era, LogId};
use crate::secret::SecretBytes;
use crate::store::{Change, Options, Store};
use crate::swarm::certificate::{self, MAX_CERTIFICATE};
use crate::swarm::finding::Findings;
use crate::swarm::key_file::{KeyFile, NodeKeys};
use crate::swarm::layout::{Layout, is_linked};
use crate::swarm::log::{Entry, RaftMember, Visit};
use crate::swarm::record::Cipher;
use crate::swarm::redact::check_not_redacted;
use crate::swarm::replay::Passing;
use crate::swarm::snapshot::Loaded;
use crate::swarm::staging::{Staging, check_free};
use crate::swarm::state::{ManagerState, Observer, RaftFacts, gather_observed, read_key_file};

/// The longest of Docker's own files, in bytes.
const MAX_FILE: usize = 256 << 10;
/// The number of bytes of entries written per batch.
const BATCH: usize = 1 << 20;

/// Implements [`Directory::export`](crate::swarm::Directory::export). `dir` is not changed.
pub(crate) fn export(
    fs: &Arc<dyn Fs>,
    dir: &Path,
    to: &Path,
    key: Option<&UnlockKey>,
) -> Result<Migrated> {
    let layout = Layout::new(dir);
    let _locks = layout.lock_to_read(&**fs)?;
    check_free(&**fs, to)?;
    Source::read(&**fs, dir, key)?.write(fs, to, key)
}

/// Returns the summary that [`export`] would return, without writing anything.
///
/// # Errors
///
/// Fails like [`export`].
pub(crate) fn plan_export(
    fs: &dyn Fs,
    dir: &Path,
    to: &Path,
    key: Option<&UnlockKey>,
) -> Result<Migrated> {
    let _locks = Layout::new(dir).lock_to_read(fs)?;
    check_free(fs, to)?;
    Ok(Source::read(fs, dir, key)?.migrated)
}

/// The metadata and keys of an intact directory, without its contents.
struct Source {
    layout: Layout,
    file: KeyFile,
    keys: NodeKeys,
    identity: Identity,
    member: RaftMember,
    raft: RaftFacts,
    migrated: Migrated,
    attachments: Named,
    files: Named,
}

/// Contents, by the name that they are stored under.
type Named = Vec<(&'static str, SecretBytes)>;

impl Source {
    fn read(fs: &dyn Fs, dir: &Path, key: Option<&UnlockKey>) -> Result<Self> {
        let layout = Layout::new(dir);
        let state = ManagerState::load(fs, dir, key)?;
        if let Some(finding) = state.losses().next() {
            let what = "some of the state is lost; salvage what is left first";
            return Err(Error::Corrupted { what, location: finding.location.clone(), cause: None });
        }
        let file = read_key_file(fs, &layout.key_file())?;
        let keys = file.unlock(key).map_err(|error| error.in_file(&layout.key_file()))?;
        check_not_redacted(&keys.tls_key)?;
        let (attachments, files) = (attachments(fs, &layout, &keys)?, files(fs, dir)?);
        let lost = |what| Error::corrupted(what).in_file(&layout.log());
        let ManagerState { objects, raft, .. } = state;
        let member = raft.member.clone().ok_or_else(|| lost("the log names no node"))?;
        let cluster = objects.clusters.keys().next();
        let cluster = cluster.ok_or_else(|| lost("the store has no cluster object"))?;
        let identity = Identity::new(cluster, &member.node_id)?;
        let used = raft.snapshots.iter().find(|snapshot| snapshot.used);
        let snapshot = used.and_then(|snapshot| snapshot.index);
        let base = snapshot.unwrap_or(0);
        let last_index = raft.last_index.unwrap_or(0).max(base);
        let entries = last_index - base;
        let (objects, locked) = (objects.counts(), file.locked());
        let migrated = Migrated { objects, snapshot, entries, last_index, locked };
        Ok(Self { layout, file, keys, identity, member, raft, migrated, attachments, files })
    }

    fn write(self, fs: &Arc<dyn Fs>, to: &Path, key: Option<&UnlockKey>) -> Result<Migrated> {
        let disk = &**fs;
        let new = Staging::begin_native(disk, to)?;
        let protector = match key.filter(|_| self.file.locked()) {
            Some(key) => {
                let version = self.file.kek_version().unwrap_or(0);
                Protector::lock_record(&LockRecord::locked(version, key))
            }
            None => Protector::none(),
        };
        let attachments: Vec<_> =
            self.attachments.iter().map(|(name, content)| (*name, content.expose())).collect();
        let at = |dir: &Path| Location::on(Arc::clone(fs), dir);
        let keyring = Keyring::create(at(new.path()), &self.identity, protector, &attachments)?;
        let store = Store::create(at(&new.path().join(LOG)), &keyring, Options::new(LOG))?;

        let mut writer = IntoStore::new(&store);
        let mut members = Passing::default();
        let mut findings = Findings::default();
        let keys = Some(&self.keys);
        gather_observed(disk, &self.layout, keys, &mut members, &mut writer, &mut findings)?;
        writer.flush();
        let (snapshot, entries) = (writer.base, writer.entries);
        if let Some(error) = writer.failed {
            return Err(error);
        }
        store.apply(self.last(&store))?;
        let last_index = store.state().last.index;
        drop((store, keyring));
        new.finish()?;
        Ok(Migrated { snapshot, entries, last_index, ..self.migrated })
    }

    /// Returns the final change, which stores the vote, the commit index and the metadata.
    fn last(&self, store: &Store) -> Change {
        let hard_state = self.raft.hard_state.unwrap_or_default();
        let mut last = Change::new();
        last.vote(&hard_state.encode()).put_meta(MEMBER, &self.member.encode());
        if self.raft.cipher().max(self.file.cipher()) == Cipher::Fernet {
            last.put_meta(CIPHER, FERNET);
        }
        for (meta, content) in &self.files {
            last.put_meta(meta, content.expose());
        }
        if let Some(id) = store.id_at(hard_state.commit) {
            last.committed(id);
        }
        last
    }
}

fn attachments(fs: &dyn Fs, layout: &Layout, keys: &NodeKeys) -> Result<Named> {
    let held = certificate::of_key(fs, layout, Some(&keys.tls_key))?;
    let own = held.map_or_else(|| layout.certificate(), |held| held.path);
    let mut attachments = vec![(TLS_KEY, SecretBytes::from(keys.tls_key.expose()))];
    for (name, path) in CERTIFICATES.into_iter().zip([own, layout.root_certificate()]) {
        attachments.push((name, read_unlinked(fs, layout.path(), &path, MAX_CERTIFICATE)?));
    }
    Ok(attachments)
}

/// Reads Docker's own files.
fn files(fs: &dyn Fs, dir: &Path) -> Result<Named> {
    let mut files = Vec::new();
    for (name, meta) in FILES {
        match read_unlinked(fs, dir, &dir.join(name), MAX_FILE) {
            Err(Error::Missing(_)) => {}
            content => files.push((meta, content?)),
        }
    }
    Ok(files)
}

/// Reads a file that is exported verbatim. Through a link, the owner of `dir` could make root export any file.
fn read_unlinked(fs: &dyn Fs, dir: &Path, path: &Path, limit: usize) -> Result<SecretBytes> {
    if is_linked(fs, dir, path)? {
        let what = "the file is reached through a symbolic link: replace the link with a copy";
        return Err(Error::corrupted(what).in_file(path));
    }
    fs::read(fs, path, limit).map(SecretBytes::from_vec)
}

/// An observer that writes the snapshot and the entries to a store.
struct IntoStore<'a> {
    store: &'a Store,
    change: Change,
    size: usize,
    entries: u64,
    base: Option<u64>,
    failed: Option<Error>,
}

impl<'a> IntoStore<'a> {
    fn new(store: &'a Store) -> Self {
        Self { store, change: Change::new(), size: 0, entries: 0, base: None, failed: None }
    }

    fn keep(&mut self, written: Result<()>) {
        if let Err(error) = written {
            self.failed.get_or_insert(error);
        }
    }

    fn flush(&mut self) {
        let change = core::mem::take(&mut self.change);
        if self.failed.is_none() && self.size > 0 {
            self.keep(self.store.apply(change));
        }
        self.size = 0;
    }

    fn install(&self, loaded: &Loaded) -> Result<()> {
        let at = LogId::new(loaded.point.index, Era::term(loaded.point.term));
        let mut writer = self.store.write_snapshot()?;
        writer.write_all(loaded.content.expose()).map_err(Error::Stream)?;
        let snapshot = writer.finish(at, b"")?;
        let mut change = Change::new();
        change.purge(at).committed(at);
        self.store.install(snapshot, change)
    }

    fn push(&mut self, visit: &Visit<'_>, content: &SecretBytes) -> Result<()> {
        let EntryParts { id, head } = EntryParts::of(visit, content.len());
        self.change.push(id, |out| {
            out.extend_from_slice(&head);
            out.extend_from_slice(content.expose());
        })?;
        self.size += head.len() + content.len();
        self.entries += 1;
        Ok(())
    }
}

struct EntryParts {
    id: LogId,
    head: Vec<u8>,
}

impl EntryParts {
    fn of(visit: &Visit<'_>, len: usize) -> Self {
        let record = visit.entry;
        let (kind, term, index) = (record.kind, record.term, record.index);
        let head = Entry { kind, term, index, data: &[] }.head(len);
        Self { id: LogId::new(index, Era::term(term)), head }
    }
}

impl Observer for IntoStore<'_> {
    fn snapshot(&mut self, loaded: &Loaded) {
        self.base = Some(loaded.point.index);
        let installed = self.install(loaded);
        self.keep(installed);
    }

    fn entry(&mut self, visit: &Visit<'_>) {
        if self.failed.is_some() || !visit.counts {
            return;
        }
        let Some(Ok(content)) = visit.opened else { return };
        let pushed = self.push(visit, content);
        self.keep(pushed);
        if self.size >= BATCH {
            self.flush();
        }
    }
}
