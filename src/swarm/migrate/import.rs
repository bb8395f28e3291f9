//! Import of a native keyring and store as a manager's directory.

use std::io::Read;
use std::path::Path;

use super::{CERTIFICATES, CIPHER, FERNET, FILES, LOG, MEMBER, Migrated, TLS_KEY};
use crate::crypto::random;
use crate::error::{Error, ErrorLocation, Result};
use crate::fs::Fs;
use crate::key::UnlockKey;
use crate::keyring::{KeyFileInspection, Keyring, Location, LockPolicy, Opened};
use crate::seal::{LogId, StreamInfo};
use crate::secret::{SecretBytes, SecretKey};
use crate::store::{Options, Store};
use crate::swarm::finding::{DataLoss, Findings};
use crate::swarm::key_file::Contents;
use crate::swarm::log::{Entry, EntryKind, HardState, Members, RaftMember, SnapshotPoint};
use crate::swarm::plan::Plan;
use crate::swarm::record::{self, Cipher, Sealer};
use crate::swarm::replay::{Objects, Replay};
use crate::swarm::staging::{SIZE, Staging, check_free};
use crate::swarm::state::ManagerState;
use crate::wal::etcd::EtcdWriter;

/// The contents of an opened export.
pub(crate) trait Exported {
    /// Returns the version of the unlock key, and `true` if the export is locked.
    fn lock(&self) -> (u64, bool);
    fn attachment(&self, name: &str) -> Option<SecretBytes>;
    fn meta(&self, name: &str) -> Option<SecretBytes>;
    fn vote(&self) -> Vec<u8>;
    /// Returns the last entry that the snapshot covers, and its content.
    fn snapshot(&self) -> Result<Option<(LogId, SecretBytes)>>;
    fn read(&self, each: &mut dyn FnMut(LogId, &[u8]) -> Result<()>) -> Result<()>;
}

/// Opens the export in a directory, and passes it to the last argument.
pub(crate) type Open = fn(Location, Option<&UnlockKey>, Then<'_>) -> Result<Migrated>;
pub(crate) type Then<'a> = &'a dyn Fn(&dyn Exported) -> Result<Migrated>;

/// Implements [`Directory::import`](crate::swarm::Directory::import).
pub(crate) fn plan_import<'a>(
    open: Open,
    from: Location,
    to: &Path,
    key: Option<&'a UnlockKey>,
) -> Result<Plan<'a, Migrated>> {
    let ((fs, dir), to) = (from.clone().into_parts(), to.to_owned());
    check_free(&*fs, &to)?;
    let report = open(from.clone(), key, &|export| Native::new(&dir, export)?.plan())?;
    Ok(Plan::new(report, move |_| {
        check_free(&*fs, &to)?;
        open(from, key, &|export| Native::new(&dir, export)?.write(&*fs, &to, key))
    }))
}

/// Opens an export of the current format, without writing to it.
pub(crate) fn open(from: Location, key: Option<&UnlockKey>, then: Then<'_>) -> Result<Migrated> {
    let (facts, (fs, dir)) = (Keyring::inspect(from.clone())?, from.clone().into_parts());
    // Anyone can make an export that is not locked.
    let policy = if key.is_some() { LockPolicy::Locked } else { LockPolicy::Any };
    let keyring = match Keyring::open_read_only(from, &facts.identity, policy)? {
        Opened::Unlocked(keyring) => keyring,
        Opened::Locked(locked) => locked.unlock(key.ok_or(Error::KeyRequired)?)?,
    };
    let options = Options::new(LOG).read_only();
    let store = Store::open(Location::on(fs, dir.join(LOG)), &keyring, options)?;
    then(&Current { facts, keyring, store })
}

struct Current {
    facts: KeyFileInspection,
    keyring: Keyring,
    store: Store,
}

impl Exported for Current {
    fn lock(&self) -> (u64, bool) {
        (self.facts.kek_version, self.facts.is_locked())
    }

    fn attachment(&self, name: &str) -> Option<SecretBytes> {
        self.keyring.attachment(name).map(|bytes| bytes.expose().into())
    }

    fn meta(&self, name: &str) -> Option<SecretBytes> {
        self.store.meta(name).map(|bytes| bytes.expose().into())
    }

    fn vote(&self) -> Vec<u8> {
        self.store.state().vote
    }

    fn snapshot(&self) -> Result<Option<(LogId, SecretBytes)>> {
        self.store.snapshot()?.map(|reader| whole(reader.info().clone(), reader)).transpose()
    }

    fn read(&self, each: &mut dyn FnMut(LogId, &[u8]) -> Result<()>) -> Result<()> {
        self.store.read(.., each)
    }
}

/// Reads a snapshot into memory.
pub(crate) fn whole(info: StreamInfo, mut reader: impl Read) -> Result<(LogId, SecretBytes)> {
    let mut content = SecretBytes::new();
    content.resize(usize::try_from(info.len).map_err(|_| Error::OutOfMemory)?);
    reader.read_exact(content.expose_mut()).map_err(Error::Stream)?;
    Ok((info.at, content))
}

/// An opened export, with its parsed metadata.
struct Native<'a> {
    from: &'a Path,
    export: &'a dyn Exported,
    member: RaftMember,
    hard_state: HardState,
    cipher: Cipher,
}

impl<'a> Native<'a> {
    fn new(from: &'a Path, export: &'a dyn Exported) -> Result<Self> {
        let lost = || Error::corrupted("the node's raft member is missing").in_file(from);
        let member = RaftMember::parse(export.meta(MEMBER).ok_or_else(lost)?.expose())?;
        let hard_state = HardState::parse(&export.vote())?;
        let cipher = match export.meta(CIPHER) {
            None => Cipher::SecretBox,
            Some(name) if name.expose() == FERNET => Cipher::Fernet,
            Some(_) => return Err(Error::corrupted("an unknown cipher").in_file(from)),
        };
        Ok(Self { from, export, member, hard_state, cipher })
    }

    fn damaged(&self, what: &'static str) -> Error {
        Error::corrupted(what).in_file(self.from)
    }

    /// Passes the entries to `show`, in order.
    fn entries(&self, mut show: impl FnMut(&Entry<'_>) -> Result<()>) -> Result<()> {
        self.export.read(&mut |id, plain| {
            let entry = Entry::parse(plain).map_err(|error| error.at_index(id.index))?;
            if (entry.index, entry.term) != (id.index, id.era.get()) {
                let what = "an entry's index or term does not match its position";
                return Err(self.damaged(what).at_index(id.index));
            }
            show(&entry)
        })
    }

    fn plan(&self) -> Result<Migrated> {
        let mut migrated = Migrated { locked: self.export.lock().1, ..Migrated::default() };
        let (mut objects, mut findings) = (Objects::default(), Findings::default());
        let location =
            ErrorLocation { file: Some(self.from.to_owned()), ..ErrorLocation::default() };
        if let Some((at, content)) = self.export.snapshot()? {
            objects.load(content.expose(), &location, &mut findings);
            (migrated.snapshot, migrated.last_index) = (Some(at.index), at.index);
        }
        let commit = self.hard_state.commit.max(migrated.last_index);
        let mut alone = None;
        self.entries(|entry| {
            migrated.entries += 1;
            migrated.last_index = entry.index;
            // As in dockerd at startup, a manager that was alone at the commit index commits the entries after it.
            let is_alone = || objects.is_sole_member(self.member.raft_id);
            if entry.index <= commit || *alone.get_or_insert_with(is_alone) {
                match entry.kind {
                    EntryKind::Normal => objects.apply(entry.data, &location, &mut findings),
                    EntryKind::Membership => {
                        objects.apply_membership(entry.data, &location, &mut findings);
                    }
                    EntryKind::Other(_) => {}
                }
            }
            Ok(())
        })?;
        if findings.finish().iter().any(|finding| finding.loss == Some(DataLoss::Content)) {
            return Err(self.damaged("an object or a change that cannot be read"));
        }
        migrated.objects = objects.counts();
        Ok(migrated)
    }

    fn write(&self, fs: &dyn Fs, to: &Path, key: Option<&UnlockKey>) -> Result<Migrated> {
        let new = Staging::begin(fs, to)?;
        let dek = random::key()?;
        let with = Sealer { cipher: self.cipher, key: &dek };
        self.files(&new, &dek, key)?;
        let mut migrated = Migrated { locked: self.export.lock().1, ..Migrated::default() };
        let mut log = EtcdWriter::create(fs, &new.layout().log(), &self.member.encode(), SIZE)?;
        if let Some((at, content)) = self.export.snapshot()? {
            let point = SnapshotPoint {
                index: at.index,
                term: at.era.get(),
                voters: voters(content.expose()),
            };
            log.snapshot(point.index, &point.encode_record(Members::Voters))?;
            new.snapshot(&point, with, content)?;
            (migrated.snapshot, migrated.last_index) = (Some(point.index), point.index);
        }
        self.entries(|entry| {
            let sealed = record::seal(Some(with), SecretBytes::from(entry.data))?;
            let mut bytes = entry.head(sealed.len());
            bytes.extend_from_slice(sealed.expose());
            migrated.entries += 1;
            migrated.last_index = entry.index;
            log.entry(entry.index, &bytes)
        })?;
        if self.hard_state != HardState::default() {
            log.state(&self.hard_state.encode())?;
        }
        log.finish()?;
        // Check the result before renaming it into place.
        let state = ManagerState::load(fs, new.path(), key)?;
        if !state.is_complete() {
            return Err(self.damaged("the store does not hold a complete manager state"));
        }
        new.finish()?;
        migrated.objects = state.objects.counts();
        Ok(migrated)
    }

    /// Writes the key file, the certificates and Docker's own files.
    fn files(&self, new: &Staging<'_>, dek: &SecretKey, key: Option<&UnlockKey>) -> Result<()> {
        let attachment = |name| {
            let found = self.export.attachment(name);
            found.ok_or_else(|| self.damaged("a Swarm attachment is missing"))
        };
        for name in CERTIFICATES {
            new.file(Path::new("certificates").join(name), attachment(name)?.expose())?;
        }
        for (name, meta) in FILES {
            if let Some(content) = self.export.meta(meta) {
                new.file(name, content.expose())?;
            }
        }
        let contents = Contents {
            tls_key: &attachment(TLS_KEY)?,
            kek_version: self.export.lock().0,
            current: Some(dek),
            pending: None,
            needs_rotation: false,
            cipher: self.cipher,
        };
        new.file("certificates/swarm-node.key", contents.encode(key)?.expose())
    }
}

/// Returns the members of the raft group in a snapshot.
fn voters(content: &[u8]) -> Vec<u64> {
    let mut objects = Objects::default();
    objects.load(content, &ErrorLocation::default(), &mut Findings::default());
    objects.members.into_keys().collect()
}
