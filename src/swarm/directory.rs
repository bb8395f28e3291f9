use core::fmt;
use core::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::{Error, Misuse, Result};
use crate::fs::Fs;
use crate::grant::Time;
use crate::key::UnlockKey;
use crate::keyring::Location;
use crate::secret::SecretBytes;
use crate::swarm::change::{Change, Manager, Report};
use crate::swarm::clean::{self, Leftover};
use crate::swarm::doctor::{self, Diagnosis};
use crate::swarm::finding::Finding;
use crate::swarm::folder::{Folder, names};
use crate::swarm::inspect::{self, Inspection};
use crate::swarm::listing::{self, Listing};
use crate::swarm::manifest::{self, Manifest, Verification};
use crate::swarm::migrate::{self, Migrated};
use crate::swarm::objects::ObjectKind;
use crate::swarm::plan::Plan;
use crate::swarm::redact::{self, Redacted};
use crate::swarm::salvage::{Salvage, SalvageReport, Source};
use crate::swarm::state::State;
use crate::swarm::table::{self, Table};

/// A manager's directory: the one that holds `certificates` and `raft`, for Docker `/var/lib/docker/swarm`.
///
/// What only reads may be called while dockerd runs, unless it says otherwise. What writes returns a [`Plan`], and
/// needs dockerd to be stopped.
///
/// ```no_run
/// use nodeseal::swarm::{Change, Directory};
/// use nodeseal::{Rekey, UnlockKey};
///
/// let key = UnlockKey::from_text("SWMKEY-1-Lh2nIahpm1gNl17yUYIEjb90rMgvE9CS+rrp/d1nquo")?;
/// let directory = Directory::open("/var/lib/docker/swarm", Some(&key))?;
/// for file in directory.diagnose()?.files {
///     println!("{:?} {}", file.status, file.path.display());
/// }
///
/// let new = UnlockKey::generate()?;
/// // Kept in a safe place first: from some moment on nothing else opens the directory.
/// println!("{}", &*new.to_text());
/// let plan = directory.change(Change::RotateUnlockKey { new: &new, rekey: Rekey::NewDek })?;
/// println!("{} files are replaced", plan.report().replaced.len());
/// plan.apply()?;
/// # Ok::<(), nodeseal::Error>(())
/// ```
pub struct Directory {
    fs: Arc<dyn Fs>,
    path: PathBuf,
    key: Option<UnlockKey>,
}

impl Directory {
    /// Opens a directory with the unlock key, which is not looked at where the key file is not locked. Reads nothing
    /// but what it is.
    ///
    /// # Errors
    ///
    /// [`Error::Missing`] for a directory with neither `certificates` nor `raft`;
    /// [`Misuse::State`](crate::Misuse::State) for the one above or below it; [`Error::Io`].
    pub fn open(location: impl Into<Location>, key: Option<&UnlockKey>) -> Result<Self> {
        let (fs, path) = location.into().into_parts();
        let holds = |dir: &str| Ok::<_, Error>(names(&*fs, &path.join(dir))?.is_some());
        if !holds("certificates")? && !holds("raft")? {
            return Err(if holds("swarm/certificates")? {
                Misuse::State("this is Docker's own directory: the manager's is `swarm` in it")
                    .into()
            } else if holds("../certificates")? {
                Misuse::State("this is a part of a manager's directory: give the one above").into()
            } else {
                Error::Missing(path.join("certificates"))
            });
        }
        key.map_or(Ok(()), |key| key.secret().check())?;
        let key = key.map(|key| UnlockKey::from_key(key.secret().duplicate()));
        Ok(Self { fs, path, key })
    }

    /// Finds out all that can be known. Without the unlock key of a locked directory that is everything but the
    /// entries' content.
    ///
    /// # Errors
    ///
    /// [`Error::Missing`] where there is neither key file nor log; [`Error::Io`]. A wrong key and corruption are no
    /// errors here: see [`Inspection::key_error`] and [`Inspection::findings`].
    pub fn inspect(&self) -> Result<Inspection> {
        inspect::inspect(&*self.fs, &self.path, self.key())
    }

    /// Judges every file and every record. Without the unlock key of a locked directory what is sealed is
    /// [`Status::Sealed`](super::Status::Sealed).
    ///
    /// # Errors
    ///
    /// As for [`Directory::inspect`].
    pub fn diagnose(&self) -> Result<Diagnosis> {
        doctor::doctor(&*self.fs, &self.path, self.key())
    }

    /// Reads the cluster's objects, payloads included, and what is wrong with them.
    ///
    /// # Errors
    ///
    /// [`Error::KeyRequired`] and [`Error::WrongKey`] are of the unlock key; whether it is right, the key file decides, so
    /// that everything after it is corruption and not a wrong key. [`Error::Damaged`] where the key file is corrupted or
    /// has no DEK; [`Error::Missing`] where there is no key file, or neither log nor snapshot;
    /// [`Misuse::State`](crate::Misuse::State) for a worker's directory, or a log of an older format; [`Error::Io`].
    pub fn state(&self) -> Result<State> {
        self.has_store()?;
        State::read(&*self.fs, &self.path, self.key())
    }

    /// Reads all objects of one kind, with every field that Swarm gives them.
    ///
    /// # Errors
    ///
    /// As for [`Directory::state`].
    pub fn table(&self, kind: ObjectKind) -> Result<Table> {
        self.has_store()?;
        table::read(&*self.fs, &self.path, self.key(), kind)
    }

    /// Returns a config's payload, by its name or id, and what was found: if something is lost, the config may be.
    ///
    /// # Errors
    ///
    /// As for [`Directory::state`].
    pub fn config(&self, name: &str) -> Result<(Option<SecretBytes>, Vec<Finding>)> {
        self.has_store()?;
        table::config(&*self.fs, &self.path, self.key(), name)
    }

    /// Lists the log's entries with these indices, in the order in which they stand, and what each changes.
    ///
    /// # Errors
    ///
    /// As for [`Directory::state`].
    pub fn log(&self, indices: RangeInclusive<u64>) -> Result<Listing> {
        self.has_store()?;
        listing::read(&*self.fs, &self.path, self.key(), indices)
    }

    /// Makes an integrity manifest of a manager that is stopped.
    ///
    /// ```no_run
    /// use nodeseal::swarm::{Directory, Manifest};
    ///
    /// let directory = Directory::open("/var/lib/docker/swarm", None)?;
    /// let kept = directory.manifest()?.to_text();
    /// // Later, from where it was kept:
    /// let manifest = Manifest::parse(kept.as_bytes())?;
    /// for fault in directory.verify(&manifest)?.faults() {
    ///     eprintln!("{fault}");
    /// }
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::KeyRequired`], [`Error::WrongKey`]; [`Error::Damaged`] with the first place that is corrupted;
    /// [`Error::Busy`] while a dockerd runs; [`Error::Missing`] and [`Error::Io`].
    pub fn manifest(&self) -> Result<Manifest> {
        self.has_store()?;
        manifest::create_manifest(&*self.fs, &self.path, self.key())
    }

    /// Compares a manager that is stopped with an integrity manifest.
    ///
    /// A daemon that ran in between has written more behind the records of the manifest, and may have removed segments
    /// that a snapshot covers. That is told and is no fault; what is still there must be as it was.
    ///
    /// # Errors
    ///
    /// [`Error::WrongKey`] if the directory has none of the keys that the manifest was made under, or the unlock key is
    /// wrong; [`Error::KeyRequired`]; [`Error::Unauthentic`] if the manifest was altered; [`Error::Damaged`] if the key
    /// file is corrupted; [`Error::Busy`] while a dockerd runs; [`Error::Missing`] and [`Error::Io`].
    pub fn verify(&self, manifest: &Manifest) -> Result<Verification> {
        self.has_store()?;
        manifest::verify(&*self.fs, &self.path, self.key(), manifest)
    }

    /// Changes keys or membership, or repairs. What a running dockerd, or an earlier run, did not finish is finished
    /// first.
    ///
    /// If applying it fails, the directory is as it was, or opens with the new unlock key, and a second run or
    /// [`Change::FinishRotation`] finishes.
    ///
    /// # Errors
    ///
    /// [`Error::Busy`] while a dockerd runs; [`Error::KeyRequired`] and [`Error::WrongKey`]; [`Error::Missing`] where
    /// there is no key file or no log; [`Error::Damaged`] if something in log or snapshots would be lost, or the node
    /// has no certificate; [`Misuse::State`](crate::Misuse::State) if the change does not fit the state, as locking
    /// what is locked, or is not one that a member of a larger cluster can make on its own; [`Error::Io`].
    pub fn change<'a>(&self, change: Change<'a>) -> Result<Plan<'a, Report>> {
        let mut manager = self.manager()?;
        let report = manager.plan(change)?;
        Ok(Plan::new(report, move |progress| manager.apply(change, progress)))
    }

    /// Signs the node's certificate anew with the cluster's own CA, whose key is in the store. It holds for as long as
    /// the cluster's certificates do, from an hour before `now`. The report is until when.
    ///
    /// A manager whose certificate has expired does not start, and nothing of Docker's renews it then. There need not be
    /// one: it says what those say that Swarm makes.
    ///
    /// # Errors
    ///
    /// [`Error::Damaged`] if the store cannot be read; [`Error::Unsupported`] if the CA is an external one, which must
    /// sign it then, or if its root is being rotated; otherwise as for [`Directory::change`].
    pub fn renew_certificate(&self, now: Time) -> Result<Plan<'static, Time>> {
        let renewal = self.manager()?.renewal(now)?;
        Ok(Plan::new(renewal.until(), move |_| renewal.write()))
    }

    /// Removes what crashes, repairs and upgrades left behind; folders stay, empty.
    ///
    /// | file | removed |
    /// |---|---|
    /// | `.tmp-*`, `*.tmp` | always: a file that a crash left half-written |
    /// | `*.broken` | if the state is whole and has all its entries: else it may hold what is missing |
    /// | all in `wal-v3`, `snap-v3`, `wal`, `snap` | if the state is whole: else it may not have been taken over |
    /// | `.swarm-node.crt`, `.swarm-node.key` | never: Swarm may need them at its start |
    ///
    /// A file's bytes are overwritten with zeros before it is unlinked.
    ///
    /// # Security
    ///
    /// Overwriting is a best effort. File systems that copy on write, snapshots, journals, backups and a disk's own
    /// spare blocks may keep what was there: what stood in the clear is to be counted as exposed, and changed.
    ///
    /// # Errors
    ///
    /// [`Error::KeyRequired`] and [`Error::WrongKey`]: without the keys it is not known whether the state is whole.
    /// [`Error::Missing`], [`Error::Damaged`] for the key file, [`Error::Io`]; when it is applied [`Error::Busy`] while
    /// a dockerd runs. After a failure some files are removed and the others are whole, but for one that may be
    /// overwritten in part.
    pub fn clean(&self) -> Result<Plan<'_, Vec<Leftover>>> {
        let left = clean::leftovers(&*self.fs, &self.path, self.key())?;
        Ok(Plan::new(left, |_| clean::clean(&*self.fs, &self.path, self.key())))
    }

    /// Saves all that still opens into a new directory `to`, from which dockerd starts whatever is missing in the
    /// middle. `to` must not exist or be empty, and has its name only once all of it is durable.
    ///
    /// It holds a snapshot of the whole state and a log that goes on from it. The objects keep their bytes. The
    /// snapshot is sealed under a new DEK, the key file locked with the same unlock key, the certificates and the rest
    /// are copied; a certificate that is missing or has expired is signed anew, if the store has the CA's key. The raft
    /// index is beyond all that was ever seen, so that no version is given twice. Where the key file cannot be used, has no
    /// DEK, or has one that opens less, one that a crash left beside it is taken.
    ///
    /// What the log lacks is taken from `others`, directories of the same cluster's managers or older copies of this one;
    /// what it has is not replaced. One that is of no use or of another cluster is left out, as is what one got after a
    /// force-new-cluster had parted the two: the report tells. Where a log's end is damaged, entries count as lost until so
    /// many other managers' logs are there that every majority has one among them.
    ///
    /// # Errors
    ///
    /// [`Error::KeyRequired`], [`Error::WrongKey`]; [`Error::Damaged`] if no key file can be used, or nothing opens;
    /// [`Error::Busy`] while a dockerd runs; [`Error::Exists`], [`Error::Missing`] and [`Error::Io`].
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

    /// Copies a manager that is stopped to `to` without payloads and keys. `to` must not exist or be empty.
    ///
    /// The copy is a directory that this crate reads as any other: unlocked, sealed under a throw-away DEK that stands
    /// in its key file. Log, indices, terms, snapshots, names, labels, versions, times, references and states are as
    /// they were, so that findings and lists are the same. Payloads of secrets and configs, unlock keys, network keys,
    /// the CA's key and join tokens are zeros of the same length; the TLS key is another. Of services and tasks only
    /// image, user, references and states stay: no environment, commands, mounts, labels of containers. Fields that
    /// this version does not know are left out. What does not open becomes random bytes, and corrupted places of the
    /// log are left out; what was found before stands in the copy's `redacted.txt`.
    ///
    /// # Security
    ///
    /// Names and labels of objects, host names and addresses stay. `worker/tasks.db`, which holds the environment of
    /// tasks, is not copied.
    ///
    /// # Errors
    ///
    /// [`Error::KeyRequired`], [`Error::WrongKey`], [`Error::Damaged`] for the key file; [`Error::Exists`];
    /// [`Error::Busy`] while a dockerd runs; [`Error::Missing`] and [`Error::Io`]. Nothing is at `to` then.
    pub fn redact(&self, to: impl AsRef<Path>) -> Result<Plan<'_, Redacted>> {
        let to = to.as_ref().to_owned();
        self.has_store()?;
        let report = redact::plan_redact(&*self.fs, &self.path, &to, self.key())?;
        Ok(Plan::new(report, move |_| redact::redact(&*self.fs, &self.path, &to, self.key())))
    }

    /// Makes a native keyring and store of a manager that is stopped, in `to`, which must not exist or be empty.
    ///
    /// Entries and snapshot are carried over byte for byte, so that nothing in them is lost, known to this version or
    /// not; [`Directory::import`] gives them back. They are locked with the same unlock key, or with none.
    /// `docs/design.md` has the form.
    ///
    /// # Errors
    ///
    /// [`Error::KeyRequired`], [`Error::WrongKey`]; [`Error::Damaged`] if something is lost: salvage it first.
    /// [`Error::Exists`]; [`Error::Busy`] while a dockerd runs; [`Error::Missing`] and [`Error::Io`]. Nothing is at
    /// `to` then.
    pub fn export(&self, to: impl AsRef<Path>) -> Result<Plan<'_, Migrated>> {
        let to = to.as_ref().to_owned();
        self.has_store()?;
        let report = migrate::plan_export(&*self.fs, &self.path, &to, self.key())?;
        Ok(Plan::new(report, move |_| migrate::export(&self.fs, &self.path, &to, self.key())))
    }

    /// Makes a manager's directory, from which dockerd starts, of what [`Directory::export`] made, in `to`, which must
    /// not exist or be empty. `from` is opened read-only.
    ///
    /// Snapshot and entries are sealed under a new DEK, and the key file is locked with the same unlock key, or with
    /// none.
    ///
    /// # Errors
    ///
    /// [`Error::KeyRequired`], [`Error::WrongKey`]; those of opening a keyring and a store; [`Error::Damaged`] if what
    /// they hold was not made by [`Directory::export`]; [`Error::Exists`] and [`Error::Io`]. Nothing is at `to` then.
    pub fn import<'a>(
        from: impl Into<Location>,
        to: impl AsRef<Path>,
        key: Option<&'a UnlockKey>,
    ) -> Result<Plan<'a, Migrated>> {
        let ((fs, from), to) = (from.into().into_parts(), to.as_ref().to_owned());
        let report = migrate::plan_import(&fs, &from, &to, key)?;
        Ok(Plan::new(report, move |_| migrate::import(&fs, &from, &to, key)))
    }

    /// # Errors
    ///
    /// [`Misuse::State`] for a directory that has none which is read here.
    fn has_store(&self) -> Result<()> {
        match Folder::new(&self.path).kind(&*self.fs)?.without_store() {
            Some(why) => Err(Misuse::State(why).into()),
            None => Ok(()),
        }
    }

    fn manager(&self) -> Result<Manager> {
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
