//! The first release's Swarm exports and attestations.

use std::path::Path;

use super::key_file::OldKeyFile;
use super::keys::{KeyFileUpgrade, OldKeyring};
use super::store::{OldStore, StoreUpgrade, StoreUpgraded};
use crate::error::{Error, Result};
use crate::key::{Identity, UnlockKey};
use crate::keyring::{Keyring, Location};
use crate::seal::LogId;
use crate::secret::SecretBytes;
use crate::store::Options;
use crate::swarm::manifest::{EARLIER_HEAD, Form};
use crate::swarm::migrate::LOG;
use crate::swarm::migrate::import::{self, Exported, Then};
use crate::swarm::{Manifest, Migrated, Plan};

/// An attestation differs from a manifest only in these.
const ATTESTATION: Form = Form {
    head: EARLIER_HEAD,
    id_label: "nodeseal/v1/swarm-attest-id",
    tag_label: "nodeseal/v1/swarm-attest",
};

/// Reads an attestation of the first release, or a manifest, for [`Directory::verify`](crate::swarm::Directory::verify).
///
/// # Errors
///
/// Fails like [`Manifest::from_saved`], but never with [`Error::EarlierRelease`].
///
/// # Examples
///
/// ```no_run
/// let attestation = nodeseal::upgrade::read_attestation(&std::fs::read("m1.attestation")?)?;
/// let directory = nodeseal::swarm::Directory::open("/var/lib/docker/swarm", None)?;
/// assert!(directory.verify(&attestation)?.is_intact());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn read_attestation(bytes: &[u8]) -> Result<Manifest> {
    match Manifest::from_saved(bytes) {
        Err(Error::EarlierRelease { .. }) => Manifest::from_saved_as(bytes, ATTESTATION),
        other => other,
    }
}

/// Plans an import like [`Directory::import`](crate::swarm::Directory::import), and also takes an export of the first
/// release. It does not write to `from`.
///
/// # Errors
///
/// Fails like that function, [`KeyFileUpgrade::read`] or [`OldStore::open`].
///
/// # Examples
///
/// ```no_run
/// nodeseal::upgrade::import_swarm_export("export", "/var/lib/docker/swarm", None)?.apply()?;
/// # Ok::<(), nodeseal::Error>(())
/// ```
pub fn import_swarm_export<'a>(
    from: impl Into<Location>,
    to: impl AsRef<Path>,
    key: Option<&'a UnlockKey>,
) -> Result<Plan<'a, Migrated>> {
    import::plan_import(open, from.into(), to.as_ref(), key)
}

/// Converts an export of the first release in place: its key file, and then its store. After a crash or an error, run
/// it again: until then, the export may not import.
///
/// The key file holds the old DEKs until [`Keyring::release_earlier_deks`].
///
/// # Errors
///
/// Fails like [`KeyFileUpgrade::run`] or [`StoreUpgrade::run_with`]. A store that is missing or damaged is found before
/// anything is written.
///
/// # Examples
///
/// ```no_run
/// if let Some(old) = nodeseal::upgrade::convert_swarm_export("export", None)?.old_copy {
///     println!("once all is well, remove {}", old.display());
/// }
/// # Ok::<(), nodeseal::Error>(())
/// ```
pub fn convert_swarm_export(
    at: impl Into<Location>,
    key: Option<&UnlockKey>,
) -> Result<StoreUpgraded> {
    let at = at.into();
    let identity = match Keyring::inspect(at.clone()) {
        Err(Error::EarlierRelease { .. }) => {
            let (file, upgrade) = (OldKeyFile::read(&at)?, with(key));
            let old = upgrade.open(&file)?;
            // No release reads a new key file with an old store.
            let store = OldStore::open(log(at.clone()), &old.keys, LOG)?;
            store.read(|_, _| Ok(()))?;
            if let Some(mut snapshot) = store.snapshot()? {
                snapshot.verify()?;
            }
            Identity::new(&file.cluster, &file.node)?
        }
        current => current?.identity,
    };
    let keyring = with(key).run(at.clone(), &identity)?;
    StoreUpgrade::new(log(at), &keyring, Options::new(LOG)).run_with(|old, new| new.copy(old))
}

fn with(key: Option<&UnlockKey>) -> KeyFileUpgrade<'_> {
    key.into_iter().fold(KeyFileUpgrade::new(), KeyFileUpgrade::unlock_key)
}

fn log(export: Location) -> Location {
    let (fs, dir) = export.into_parts();
    Location::on(fs, dir.join(LOG))
}

fn open(from: Location, key: Option<&UnlockKey>, then: Then<'_>) -> Result<Migrated> {
    if !matches!(Keyring::inspect(from.clone()), Err(Error::EarlierRelease { .. })) {
        return import::open(from, key, then);
    }
    let (file, upgrade) = (OldKeyFile::read(&from)?, with(key));
    let keyring = upgrade.open(&file)?;
    let store = OldStore::open(log(from), &keyring.keys, LOG)?;
    then(&OldExport { file: &file, keyring: &keyring, store })
}

struct OldExport<'a> {
    file: &'a OldKeyFile,
    keyring: &'a OldKeyring<'a>,
    store: OldStore<'a>,
}

impl Exported for OldExport<'_> {
    fn lock(&self) -> (u64, bool) {
        (self.file.kek_version, self.file.is_locked())
    }

    fn attachment(&self, name: &str) -> Option<SecretBytes> {
        let found = self.keyring.attachments.iter().find(|(other, ..)| other == name);
        found.map(|(_, bytes, _)| bytes.expose().into())
    }

    fn meta(&self, name: &str) -> Option<SecretBytes> {
        self.store.meta().find(|(other, _)| *other == name).map(|(_, bytes)| bytes.into())
    }

    fn vote(&self) -> Vec<u8> {
        self.store.state().vote.clone()
    }

    fn snapshot(&self) -> Result<Option<(LogId, SecretBytes)>> {
        let reader = self.store.snapshot()?;
        reader.map(|reader| import::whole(reader.info().clone(), reader)).transpose()
    }

    fn read(&self, each: &mut dyn FnMut(LogId, &[u8]) -> Result<()>) -> Result<()> {
        self.store.read(each)
    }
}

/// Reads `data` as an attestation, with and without a first line of its own.
#[cfg(all(any(test, nodeseal_fuzzing), feature = "cluster"))]
pub(super) fn fuzz(data: &[u8]) {
    for text in [data, &[EARLIER_HEAD.as_bytes(), data].concat()] {
        if let Ok(read) = read_attestation(text) {
            assert_eq!(read_attestation(read.to_text().as_bytes()).ok(), Some(read));
        }
    }
}
