//! The entry point for reading and changing a manager's directory.

use core::fmt;
use core::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::{Error, Misuse, Result};
use crate::fs::Fs;
use crate::key::UnlockKey;
use crate::keyring::Location;
use crate::secret::SecretBytes;
use crate::swarm::change::{ChangeReport, Manager, ManagerChange};
use crate::swarm::clean::{self, Leftover};
use crate::swarm::doctor::{self, Diagnosis};
use crate::swarm::finding::Finding;
use crate::swarm::inspect::{self, ManagerInspection};
use crate::swarm::layout::{Layout, names};
use crate::swarm::listing::{self, Listing};
use crate::swarm::manifest::{self, Manifest, Verification};
use crate::swarm::migrate::{self, Migrated, import};
use crate::swarm::objects::SwarmObjectKind;
use crate::swarm::plan::Plan;
use crate::swarm::redact::{self, Redacted};
use crate::swarm::salvage::{Salvage, SalvageReport, Source};
use crate::swarm::state::ManagerState;
use crate::swarm::table::{self, Table};
use crate::time::Time;

/// A Swarm manager's state directory.
///
/// This is the directory that contains `certificates` and `raft`, which for Docker is `/var/lib/docker/swarm`.
///
/// Read-only methods may be called while dockerd is running, unless documented otherwise. Methods that write return a
/// [`Plan`] and require dockerd to be stopped.
///
/// # Examples
///
/// ```no_run
/// use nodeseal::swarm::{ManagerChange, Directory};
/// use nodeseal::{Rekey, UnlockKey};
///
/// let key = UnlockKey::from_text("SWMKEY-1-Lh2nIahpm1gNl17yUYIEjb90rMgvE9CS+rrp/d1nquo")?;
/// let directory = Directory::open("/var/lib/docker/swarm", Some(&key))?;
/// for file in directory.diagnose()?.files {
///     println!("{:?} {}", file.status, file.path.display());
/// }
///
/// let new = UnlockKey::generate()?;
/// // Store the new key safely first: partway through the change, the old one stops working.
/// println!("{}", &*new.to_text());
/// let plan = directory.change(ManagerChange::RotateUnlockKey { new: &new, rekey: Rekey::NewDek })?;
/// println!("{} files will be replaced", plan.report().replaced.len());
/// plan.apply()?;
/// # Ok::<(), nodeseal::Error>(())
/// ```
pub struct Directory {
    fs: Arc<dyn Fs>,
    path: PathBuf,
    key: Option<UnlockKey>,
}

impl zeroize::ZeroizeOnDrop for Directory {}

impl Directory {
    /// Opens a manager's directory, checking only its layout.
    ///
    /// The unlock key is ignored if the key file is not locked.
    ///
    /// # Errors
    ///
    /// - [`Error::Missing`] if the directory contains neither `certificates` nor `raft`.
    /// - [`Misuse::State`](crate::Misuse::State) if it is the parent or a subdirectory of a manager's directory.
    /// - [`Error::Io`] if an I/O operation fails.
    pub fn open(location: impl Into<Location>, key: Option<&UnlockKey>) -> Result<Self> {
        let (fs, path) = location.into().into_parts();
        let holds = |dir: &str| Ok::<_, Error>(names(&*fs, &path.join(dir))?.is_some());
        if !holds("certificates")? && !holds("raft")? {
            return Err(if holds("swarm/certificates")? {
                Misuse::State("this is Docker's own directory: the manager's is `swarm` in it")
                    .into()
            } else if holds("../certificates")? {
                Misuse::State("this is a subdirectory of a manager's directory: use its parent")
                    .into()
            } else {
                Error::Missing(path.join("certificates"))
            });
        }
        key.map_or(Ok(()), |key| key.secret().check())?;
        let key = key.map(|key| UnlockKey::from_key(key.secret().duplicate()));
        Ok(Self { fs, path, key })
    }

    /// Reports everything that can be determined about the directory.
    ///
    /// For a locked directory without its unlock key, that is everything except the contents of the entries.
    ///
    /// # Errors
    ///
    /// - [`Error::Missing`] if there is neither a key file nor a log.
    /// - [`Error::Io`] if an I/O operation fails.
    ///
    /// A wrong key and corruption are not errors here: see [`ManagerInspection::key_error`] and [`ManagerInspection::findings`].
    pub fn inspect(&self) -> Result<ManagerInspection> {
        inspect::inspect(&*self.fs, &self.path, self.key())
    }

    /// Reports the status of every file and every record.
    ///
    /// For a locked directory without its unlock key, sealed data is reported as
    /// [`Status::Sealed`](super::Health::Sealed).
    ///
    /// # Errors
    ///
    /// Fails like [`Directory::inspect`].
    pub fn diagnose(&self) -> Result<Diagnosis> {
        doctor::doctor(&*self.fs, &self.path, self.key())
    }

    /// Reads the cluster's objects, including payloads, and reports any problems with them.
    ///
    /// # Errors
    ///
    /// - [`Error::KeyRequired`] or [`Error::WrongKey`] if the unlock key is missing or wrong. The key file alone
    ///   decides this, so any later failure to open a record is corruption.
    /// - [`Error::Corrupted`] if the key file is corrupted or has no DEK.
    /// - [`Error::Missing`] if there is no key file, or neither a log nor a snapshot.
    /// - [`Misuse::State`](crate::Misuse::State) for a worker's directory or a log in an older format.
    /// - [`Error::Io`] if an I/O operation fails.
    pub fn state(&self) -> Result<ManagerState> {
        self.has_store()?;
        ManagerState::load(&*self.fs, &self.path, self.key())
    }

    /// Reads all objects of one kind, with every field that Swarm stores.
    ///
    /// # Errors
    ///
    /// Fails like [`Directory::state`].
    pub fn table(&self, kind: SwarmObjectKind) -> Result<Table> {
        self.has_store()?;
        table::read(&*self.fs, &self.path, self.key(), kind)
    }

    /// Returns the payload of the config with the given name or id, and the findings.
    ///
    /// If a finding reports a loss, the config may be among the lost data.
    ///
    /// # Errors
    ///
    /// Fails like [`Directory::state`].
    pub fn config(&self, name: &str) -> Result<(Option<SecretBytes>, Vec<Finding>)> {
        self.has_store()?;
        table::config(&*self.fs, &self.path, self.key(), name)
    }

    /// Lists the log entries with the given indices, in on-disk order, with the changes that each one makes.
    ///
    /// # Errors
    ///
    /// Fails like [`Directory::state`].
    pub fn log(&self, indices: RangeInclusive<u64>) -> Result<Listing> {
        self.has_store()?;
        listing::read(&*self.fs, &self.path, self.key(), indices)
    }

    /// Creates an integrity manifest of a stopped manager.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use nodeseal::swarm::{Directory, Manifest};
    ///
    /// let directory = Directory::open("/var/lib/docker/swarm", None)?;
    /// let kept = directory.manifest()?.to_text();
    /// // Later, after loading the stored text:
    /// let manifest = Manifest::parse(kept.as_bytes())?;
    /// for fault in directory.verify(&manifest)?.faults() {
    ///     eprintln!("{fault}");
    /// }
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// - [`Error::KeyRequired`] or [`Error::WrongKey`] if the unlock key is missing or wrong.
    /// - [`Error::Corrupted`], with the first corrupted location, if the directory is corrupted.
    /// - [`Error::Busy`] if dockerd is running.
    /// - [`Error::Missing`] or [`Error::Io`] if a file is missing or an I/O operation fails.
    pub fn manifest(&self) -> Result<Manifest> {
        self.has_store()?;
        manifest::create_manifest(&*self.fs, &self.path, self.key())
    }

    /// Verifies a stopped manager against an integrity manifest.
    ///
    /// If dockerd has run since the manifest was created, it has appended records and may have removed segments that a
    /// snapshot covers. This is reported but is not a fault. The remaining records must be unchanged. The manifest does
    /// not cover later records: among those, only copies of sealed records are detected.
    ///
    /// # Errors
    ///
    /// - [`Error::KeyRequired`] or [`Error::WrongKey`] if the unlock key is missing or wrong.
    /// - [`Error::WrongKey`] also if the directory has none of the keys that the manifest was created with.
    /// - [`Error::Unauthentic`] if the manifest was altered.
    /// - [`Error::Corrupted`] if the key file is corrupted.
    /// - [`Error::Busy`] if dockerd is running.
    /// - [`Error::Missing`] or [`Error::Io`] if a file is missing or an I/O operation fails.
    pub fn verify(&self, manifest: &Manifest) -> Result<Verification> {
        self.has_store()?;
        manifest::verify(&*self.fs, &self.path, self.key(), manifest)
    }

    /// Plans a key change, a membership change or a repair.
    ///
    /// Any change that dockerd or an earlier run left unfinished is finished first. If applying the plan fails, the
    /// directory is either unchanged or opens with the new unlock key. A second run or [`ManagerChange::FinishRotation`]
    /// finishes the change.
    ///
    /// # Errors
    ///
    /// - [`Error::Busy`] if dockerd is running.
    /// - [`Error::KeyRequired`] or [`Error::WrongKey`] if the unlock key is missing or wrong.
    /// - [`Error::Missing`] if there is no key file or no log.
    /// - [`Error::Corrupted`] if data in the log or snapshots would be lost, or the node has no certificate.
    /// - [`Error::Misuse`] if the change does not fit the state, such as locking a locked
    ///   manager, or if one of several managers cannot make it alone.
    /// - [`Error::Io`] if an I/O operation fails.
    pub fn change<'a>(&self, change: ManagerChange<'a>) -> Result<Plan<'a, ChangeReport>> {
        let mut manager = self.manager()?;
        let report = manager.plan(change)?;
        Ok(Plan::new(report, move |progress| manager.apply(change, progress)))
    }

    /// Plans a renewal of the node's certificate by the cluster's own CA, whose key is in the store.
    ///
    /// The new certificate has the cluster's certificate lifetime and is valid from an hour before `now`. The plan's
    /// report is its expiry time.
    ///
    /// A manager with an expired certificate does not start, and Docker then has no way to renew it. The old
    /// certificate need not exist: the new one has the same fields as those that Swarm issues. If
    /// `swarm-root-ca.crt` is not the certificate of the store's CA, it is replaced too.
    ///
    /// # Errors
    ///
    /// - [`Error::Corrupted`] if the store cannot be read.
    /// - [`Error::Unsupported`] if the CA is external, in which case that CA must sign the certificate, or if the CA's
    ///   key does not match `swarm-root-ca.crt`, as can happen during a root rotation.
    /// - The errors of [`Directory::change`].
    pub fn renew_certificate(&self, now: Time) -> Result<Plan<'static, Time>> {
        let renewal = self.manager()?.renewal(now)?;
        Ok(Plan::new(renewal.until(), move |_| renewal.write()))
    }

    /// Plans the removal of files left behind by crashes, repairs and upgrades.
    ///
    /// | file | removed |
    /// |---|---|
    /// | `.tmp-*.key*`, `swarm-node.key.tmp` | if the state is complete: otherwise it may hold the key that opens the log |
    /// | all in `wal-v3-encrypted.tmp`, `snap-v3-encrypted.tmp` | if the state is complete: otherwise it may be the only log |
    /// | other `.tmp-*`, `*.tmp` | always: a file that a crash left half-written |
    /// | `*.broken` | if the state is complete and has all its entries: otherwise it may hold what is missing |
    /// | all in `wal-v3`, `snap-v3`, `wal`, `snap` | if the state is complete: otherwise it may not be migrated yet |
    /// | `.swarm-node.crt`, `.swarm-node.key` | never: Swarm may need them at startup |
    ///
    /// Each file is overwritten with zeros before it is unlinked, unless it has another hard link. Files that are
    /// reached through a symbolic link are kept, and so are emptied directories.
    ///
    /// # Security
    ///
    /// Overwriting is best effort. Copy-on-write file systems, snapshots, journals, backups and a disk's spare blocks
    /// may retain the old contents. Treat any secret that was stored unencrypted as exposed, and change it.
    ///
    /// Links are checked by path, so a user who can write to the directory can still swap one in while this runs. Clean
    /// another user's directory as that user, not as root.
    ///
    /// # Errors
    ///
    /// - [`Error::KeyRequired`] or [`Error::WrongKey`] if the unlock key is missing or wrong. The keys are needed to
    ///   determine whether the state is complete.
    /// - [`Error::Corrupted`] if the key file is corrupted.
    /// - [`Error::Busy`] if dockerd is running when the plan is applied.
    /// - [`Error::Missing`] or [`Error::Io`] if a file is missing or an I/O operation fails.
    ///
    /// After a failure, some files have been removed and the rest are intact, except for one that may be partly
    /// overwritten.
    pub fn clean(&self) -> Result<Plan<'_, Vec<Leftover>>> {
        let left = clean::leftovers(&*self.fs, &self.path, self.key())?;
        Ok(Plan::new(left, |_| clean::clean(&*self.fs, &self.path, self.key())))
    }

    /// Plans a salvage of everything that can still be opened into the new directory `to`.
    ///
    /// dockerd starts from the result even if entries are missing from the middle of the log. `to` must be empty or not
    /// exist, and appears under that name only once all of it is durable.
    ///
    /// - It contains a snapshot of the whole state and a log that continues from it. Objects are kept byte for byte.
    /// - The snapshot is sealed under a new DEK, and the key file is locked with the same unlock key.
    /// - Certificates and other files are copied. A certificate that is missing, expired or another node's is reissued
    ///   if the store has the CA's key. [`Directory::diagnose`] on the result finds those that still do not fit.
    /// - It belongs to the log's node, unless the cluster's members include the certificate's node and not the log's.
    /// - The raft index is beyond every index seen, so no version is assigned twice.
    /// - A key file left behind by a crash is used if the regular one is unusable, has no DEK, or opens less data.
    ///
    /// Gaps in the log are filled from `others`, which are directories of the same cluster's managers or older copies
    /// of this one. Existing entries are never replaced. Directories that are unusable or belong to another cluster are
    /// skipped, as are entries written after a force-new-cluster made two histories diverge. The report lists these. If
    /// the end of a log is corrupted, entries count as lost unless the other managers' logs include one from every
    /// majority. Entries that no directory knows to be committed are not applied, unless this is the only manager. They
    /// count as lost if they are in one of `others`, or if the end of any log is corrupted.
    ///
    /// # Errors
    ///
    /// - [`Error::KeyRequired`] or [`Error::WrongKey`] if the unlock key is missing or wrong.
    /// - [`Error::Corrupted`] if no key file is usable or nothing can be opened.
    /// - [`Misuse::State`](crate::Misuse::State) if this directory is unlocked and one of `others` is locked, unless
    ///   autolock has been turned off since. Also if this directory is a redacted copy. One among `others` is skipped.
    /// - [`Error::Busy`] if dockerd is running.
    /// - [`Error::Exists`] if `to` exists and is not an empty directory.
    /// - [`Error::Missing`] or [`Error::Io`] if a file is missing or an I/O operation fails.
    pub fn salvage(
        &self,
        to: impl AsRef<Path>,
        others: &[Self],
    ) -> Result<Plan<'_, SalvageReport>> {
        self.has_store()?;
        let others: Vec<_> = others.iter().map(Self::source).collect();
        let (salvage, to) = (Salvage::read(&self.source(), &others)?, to.as_ref().to_owned());
        Ok(Plan::new(salvage.report().clone(), move |_| salvage.write(&*self.fs, &to)))
    }

    /// Plans a copy of a stopped manager, without payloads and keys, in `to`, which must be empty or not exist.
    ///
    /// This crate reads the copy like any other directory. It is unlocked, and sealed under a throwaway DEK that is
    /// stored in its key file.
    ///
    /// - The log, indices, terms, snapshots, names, versions, times, references and states are preserved, so findings
    ///   are the same. Labels keep their keys, and lose their values.
    /// - Secret and config payloads, unlock keys, network keys, the CA's key and join tokens become zeros of the same
    ///   length. The TLS key is replaced.
    /// - Services and tasks keep only their image, user, references and states. Environment, commands, mounts and
    ///   container labels are dropped.
    /// - Fields that this version does not know are dropped, unless they are numbers.
    /// - Entries that cannot be opened become random bytes. Such snapshots, and corrupted ranges of the log, are
    ///   omitted.
    /// - Certificates and address files that are reached through a symbolic link are omitted.
    /// - The findings about the original are written to `redacted.txt` in the copy.
    ///
    /// # Security
    ///
    /// Object names, the keys of labels, host names and addresses are preserved. `worker/tasks.db`, which holds the
    /// environment of tasks, is not copied.
    ///
    /// # Errors
    ///
    /// - [`Error::KeyRequired`] or [`Error::WrongKey`] if the unlock key is missing or wrong.
    /// - [`Error::Corrupted`] if the key file is corrupted.
    /// - [`Error::Exists`] if `to` exists and is not an empty directory.
    /// - [`Error::Busy`] if dockerd is running.
    /// - [`Error::Missing`] or [`Error::Io`] if a file is missing or an I/O operation fails.
    ///
    /// After an error, nothing is left at `to`.
    pub fn redact(&self, to: impl AsRef<Path>) -> Result<Plan<'_, Redacted>> {
        let to = to.as_ref().to_owned();
        self.has_store()?;
        let report = redact::plan_redact(&*self.fs, &self.path, &to, self.key())?;
        Ok(Plan::new(report, move |_| redact::redact(&*self.fs, &self.path, &to, self.key())))
    }

    /// Plans an export of a stopped manager as a native keyring and store in `to`, which must be empty or not exist.
    ///
    /// The entries and the snapshot are copied byte for byte, so even fields unknown to this version are preserved.
    /// [`Directory::import`] converts them back. The result is locked with the same unlock key, if there is one.
    /// `docs/formats.md` describes the layout.
    ///
    /// # Errors
    ///
    /// - [`Error::KeyRequired`] or [`Error::WrongKey`] if the unlock key is missing or wrong.
    /// - [`Error::Corrupted`] if part of the state is lost. Salvage the directory first.
    /// - [`Error::Exists`] if `to` exists and is not an empty directory.
    /// - [`Error::Busy`] if dockerd is running.
    /// - [`Error::Missing`] or [`Error::Io`] if a file is missing or an I/O operation fails.
    ///
    /// After an error, nothing is left at `to`.
    pub fn export(&self, to: impl AsRef<Path>) -> Result<Plan<'_, Migrated>> {
        let to = to.as_ref().to_owned();
        self.has_store()?;
        let report = migrate::plan_export(&*self.fs, &self.path, &to, self.key())?;
        Ok(Plan::new(report, move |_| migrate::export(&self.fs, &self.path, &to, self.key())))
    }

    /// Plans a conversion of the output of [`Directory::export`] into a manager's directory that dockerd can start
    /// from.
    ///
    /// `from` is opened read-only, and `to` must be empty or not exist. The snapshot and the entries are sealed under a
    /// new DEK. The key file is locked with the same unlock key, if there is one.
    ///
    /// # Errors
    ///
    /// - [`Error::KeyRequired`] or [`Error::WrongKey`] if the unlock key is missing or wrong.
    /// - Any error from opening a keyring or a store. With an unlock key, an export that is not locked is refused.
    /// - [`Error::EarlierRelease`] for an export of release ad94381, which `upgrade::import_swarm_export` takes.
    /// - [`Error::Corrupted`] if their contents were not written by [`Directory::export`].
    /// - [`Error::Exists`] if `to` exists and is not an empty directory.
    /// - [`Error::Io`] if an I/O operation fails.
    ///
    /// After an error, nothing is left at `to`.
    pub fn import<'a>(
        from: impl Into<Location>,
        to: impl AsRef<Path>,
        key: Option<&'a UnlockKey>,
    ) -> Result<Plan<'a, Migrated>> {
        import::plan_import(import::open, from.into(), to.as_ref(), key)
    }

    /// Fails with [`Misuse::State`] if the directory has no store that this crate can read.
    fn has_store(&self) -> Result<()> {
        match Layout::new(&self.path).kind(&*self.fs)?.without_store() {
            Some(why) => Err(Misuse::State(why).into()),
            None => Ok(()),
        }
    }

    pub(crate) fn manager(&self) -> Result<Manager> {
        self.has_store()?;
        Manager::open(Arc::clone(&self.fs), &self.path, self.key())
    }

    fn source(&self) -> Source<'_> {
        Source { fs: &*self.fs, dir: &self.path, key: self.key() }
    }

    const fn key(&self) -> Option<&UnlockKey> {
        self.key.as_ref()
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Directory").field("path", &self.path).finish_non_exhaustive()
    }
}
