//! Converts a data directory of the first release's command.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::key_file::OldKeyFile;
use super::keys::KeyFileUpgrade;
use super::switch::{Part, Stage, Switch, UpgradeProgress, UpgradeStep};
use crate::error::{Error, Misuse, Result};
use crate::fs::{self, Fs};
use crate::id::is_name;
use crate::key::{Identity, Mode, Passphrase, UnlockKey};
use crate::keyring::format::MAX_FILE;
use crate::keyring::{Keyring, Location};
use crate::secret::SecretBytes;

mod read;
mod report;
mod write;

use read::Old;
pub use report::{DataDirUpgraded, UpgradeNote};
use write::New;

/// The name of the store, in both releases.
const NAME: &str = "cluster";
const LOG: &str = "log";
const KEYS: &str = "keys";
const AUDIT: &str = "audit.log";
/// Names the audit key: in the store's metadata then, and among the key file's attachments today.
const AUDIT_KEY: &str = "audit-key";

/// The files that an earlier `audit restart` has moved aside stay where they are.
const PARTS: &[Part] = &[
    Part::store(LOG),
    Part {
        dir: "",
        lock: "audit.log.lock",
        owns: |name| matches!(name, AUDIT | "audit.log.end" | "audit.log.1"),
    },
    Part { dir: KEYS, lock: "node.keys.lock", owns: |name| name.starts_with("node.keys") },
];

/// The conversion of a data directory that the first release's command made, as `nodeseal upgrade` does it.
///
/// It keeps every object with its id and versions, the audit history, and the unlock key. The new files are written
/// beside the old ones and verified before they replace them. After an error or a crash either are whole, and running
/// it again finishes. Remove nothing from the directory until then.
///
/// # Security
///
/// The old files are kept in [`DataDirUpgraded::old_copy`]. They still open with the present unlock key, or without
/// one, and keep the secrets that are removed later. Remove them.
///
/// # Examples
///
/// ```no_run
/// use nodeseal::upgrade::DataDirUpgrade;
///
/// # let key = nodeseal::UnlockKey::generate()?;
/// let upgrade = DataDirUpgrade::new("data").unlock_key(&key);
/// let upgraded = upgrade.run_with_notes(|_| (), |note| eprintln!("{note}"))?;
/// if let Some(copy) = upgraded.old_copy {
///     println!("once all is well, remove {}", copy.display());
/// }
/// # Ok::<(), nodeseal::Error>(())
/// ```
#[derive(Debug)]
#[must_use]
pub struct DataDirUpgrade<'a> {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    keys: KeyFileUpgrade<'a>,
    unlock_key: Option<&'a UnlockKey>,
    restarts_audit: bool,
    is_dry_run: bool,
}

impl<'a> DataDirUpgrade<'a> {
    /// Prepares the conversion of a data directory.
    pub fn new(at: impl Into<Location>) -> Self {
        let ((fs, dir), keys) = (at.into().into_parts(), KeyFileUpgrade::new());
        let (restarts_audit, is_dry_run) = (false, false);
        Self { fs, dir, keys, unlock_key: None, restarts_audit, is_dry_run }
    }

    /// Sets the unlock key of a locked directory.
    pub fn unlock_key(self, key: &'a UnlockKey) -> Self {
        Self { keys: self.keys.unlock_key(key), unlock_key: Some(key), ..self }
    }

    /// Adds a passphrase that a program gave the key file. It converts only with its secret.
    pub fn passphrase(self, passphrase: &'a Passphrase) -> Self {
        Self { keys: self.keys.passphrase(passphrase), ..self }
    }

    /// Drops the passphrases that were not given, instead of refusing.
    pub fn drop_other_passphrases(self) -> Self {
        Self { keys: self.keys.drop_other_passphrases(), ..self }
    }

    /// Accepts an audit file that does not verify, or that is ahead of the log, like
    /// [`Replica::restart_audit`](crate::cluster::Replica::restart_audit). Nothing then vouches for its lines.
    pub fn restart_audit(self) -> Self {
        Self { restarts_audit: true, ..self }
    }

    /// Reads and checks everything, and writes nothing.
    pub fn dry_run(self) -> Self {
        Self { is_dry_run: true, ..self }
    }

    /// Converts the directory. One in today's format is left alone.
    ///
    /// # Errors
    ///
    /// - [`Error::KeyRequired`], [`Error::WrongKey`] or [`Error::ExpectedLocked`] without the right key.
    /// - [`Error::Busy`] if another process has the directory open.
    /// - [`Error::Corrupted`], [`Error::Missing`] or [`Error::RolledBack`] if the old files are not intact.
    /// - [`Misuse::State`] if root runs it on another user's directory, a passphrase was not given, the name
    ///   `before-upgrade` is taken, or the new files of an interrupted run were removed.
    /// - [`Error::Io`] if reading or writing fails.
    pub fn run(self, progress: impl FnMut(UpgradeProgress)) -> Result<DataDirUpgraded> {
        self.run_with_notes(progress, |_| ())
    }

    /// Like [`DataDirUpgrade::run`], and passes each of the [notes](DataDirUpgraded::notes) to `note` before the switch.
    /// A run that finishes an interrupted switch no longer has them.
    ///
    /// # Errors
    ///
    /// Fails like [`DataDirUpgrade::run`].
    ///
    /// # Examples
    ///
    /// The [type's example](DataDirUpgrade#examples) prints them.
    pub fn run_with_notes(
        self,
        mut progress: impl FnMut(UpgradeProgress),
        mut note: impl FnMut(&UpgradeNote),
    ) -> Result<DataDirUpgraded> {
        let switch = Switch::begin(Arc::clone(&self.fs), &self.dir, PARTS, self.is_dry_run)?;
        let is_needed = !matches!(switch.stage(), Stage::Current);
        let found = match switch.stage() {
            Stage::Current => Keyring::inspect(self.at(&self.dir, KEYS)).map(|_| None)?,
            Stage::Switching if self.is_dry_run => None,
            Stage::Switching => switch.finish().map(|()| None)?,
            Stage::Old => Some(self.convert(&switch, &mut progress, &mut note)?),
        };
        Ok(DataDirUpgraded { is_needed, old_copy: switch.old_copy()?, ..found.unwrap_or_default() })
    }

    fn convert(
        mut self,
        switch: &Switch,
        progress: &mut dyn FnMut(UpgradeProgress),
        note: &mut dyn FnMut(&UpgradeNote),
    ) -> Result<DataDirUpgraded> {
        let (file, replaced) = self.key_file()?;
        let me = Identity::new(&valid(&file.cluster), &valid(&file.node))?;
        let keys = core::mem::take(&mut self.keys);
        let keyring = keys.open(&file)?;
        keyring.check(&me, false)?;
        let mut old = Old::read(&self, &keyring.keys, progress)?;
        old.notes.extend(replaced);
        if !matches!(keyring.mode, Mode::Locked) && self.has_keys_apart() {
            old.notes.push(UpgradeNote::KeysCopied);
        }
        if (me.cluster(), me.node()) != (&*file.cluster, &*file.node) {
            old.notes.push(UpgradeNote::Renamed(me.clone()));
        }
        let mut version = file.kek_version;
        if let Mode::Unlocking { target } = keyring.mode {
            version = target;
            old.notes.push(UpgradeNote::LockRemoved);
        }
        let later = old.cluster.lock().filter(|(later, _)| *later > version);
        old.notes.extend(later.map(|_| UpgradeNote::KeyChangeDropped));
        if self.is_dry_run {
            let (state, unopened) = old.cluster.locked_with(None)?;
            let report = DataDirUpgraded::of(&state, unopened, old.audit.as_ref(), old.notes);
            report.notes.iter().for_each(note);
            return Ok(report);
        }
        let new = New { of: &self, dir: switch.prepare()? };
        progress(step(UpgradeStep::Write));
        let created = keyring.create(self.at(&new.dir, KEYS), &me, false);
        let report = created.and_then(|keyring| new.fill(keyring, old, progress));
        let report = report.inspect_err(|_| switch.discard())?;
        report.notes.iter().for_each(note);
        progress(step(UpgradeStep::Switch));
        switch.commit().map(|()| report)
    }

    fn at(&self, root: &Path, part: &str) -> Location {
        Location::on(Arc::clone(&self.fs), root.join(part))
    }

    /// Reads the old key file, which a [`KeyFileUpgrade`] may have set aside.
    fn key_file(&self) -> Result<(OldKeyFile, Option<UpgradeNote>)> {
        match OldKeyFile::read(&self.at(&self.dir, KEYS)) {
            Err(Error::Misuse(Misuse::State(_))) => {}
            read => return read.map(|file| (file, None)),
        }
        let kept = self.dir.join(KEYS).join("node.keys.earlier");
        let bytes = SecretBytes::from_vec(fs::read(&*self.fs, &kept, MAX_FILE)?);
        let file = OldKeyFile::parse(bytes).map_err(|error| error.in_file(&kept))?;
        Ok((file, Some(UpgradeNote::KeyFileReplaced)))
    }

    /// Returns `true` if the key file has a volume of its own.
    fn has_keys_apart(&self) -> bool {
        let id = |part: &str| self.fs.id_of(&self.dir.join(part).join(".")).ok().flatten();
        id("").zip(id(KEYS)).is_some_and(|(dir, keys)| dir.device() != keys.device())
    }
}

/// Returns the beginning of a step that is not divided.
const fn step(step: UpgradeStep) -> UpgradeProgress {
    UpgradeProgress { step, done: 0, of: 1 }
}

/// The first release let a name begin with `.`, `_` or `-`.
fn valid(name: &str) -> String {
    if is_name(name) { name.to_owned() } else { "x".chars().chain(name.chars()).take(64).collect() }
}
