//! The names that `swarm` had before [`Directory`](crate::swarm::Directory).
#![expect(deprecated, reason = "the old names refer to each other")]

use core::fmt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use crate::error::Result;
use crate::fs::{Fs, RealFs};
use crate::key::UnlockKey;
use crate::keyring::Location;
// An alias would lack the constructor.
pub use crate::swarm::objects::SwarmTaskState as TaskState;
pub use crate::swarm::objects::{
    ClusterFacts, ClusterUnlockKey, Driver, FileTarget, Meta, Node, NodeRole, Secret, SecretFacts,
    SecretReference, Service, Task, Timestamp,
};
use crate::swarm::objects::{SwarmCluster, SwarmObjectKind};
use crate::swarm::{
    self as new, ChangeReport, ChangeStage, DataLoss, Diagnosis, FileDiagnosis, FindingKind,
    Health, Leftover, ManagerChange, ManagerInspection, ManagerState, Manifest, Migrated, Plan,
    RecordReport, Redacted, SalvageReport, Verification,
};

renamed! {
    Change<'a> = ManagerChange<'a>;
    Cluster = SwarmCluster;
    FileVerdict = FileDiagnosis;
    Inspection = ManagerInspection;
    Loss = DataLoss;
    ObjectKind = SwarmObjectKind;
    Progress = ChangeStage;
    RecordVerdict = RecordReport;
    Report = ChangeReport;
    State = ManagerState;
    Verdict = Health;
}

variants!(Health { Damaged = Corrupted, });
variants!(FindingKind {
    AttestedAltered = AlteredSinceManifest,
    AttestedInserted = InsertedSinceManifest,
    AttestedKeyFile = KeyFileChangedSinceManifest,
    AttestedMissing = MissingSinceManifest,
    ChangeMisfit = ChangeConflict,
    ChecksumDamaged = ChecksumCorrupted,
    ContentDamaged = ContentCorrupted,
    FrameDamaged = FrameCorrupted,
    LegacyFolder = LegacyDirectory,
    RecordDamaged = RecordCorrupted,
    SnapshotDamaged = SnapshotCorrupted,
});

/// Declares pairs of functions: one for the real file system, and one for a given one.
macro_rules! functions {
    ($of:ty, $real:expr; $(
        $plain:ident, $within:ident($fs:ident, $($path:ident),+; $key:ident) -> $out:ty $body:block
    )*) => {$(
        #[doc(hidden)]
        #[deprecated = "use `Directory`"]
        pub fn $plain($($path: impl AsRef<Path>,)+ $key: Option<&UnlockKey>) -> Result<$out> {
            $within($real, $($path.as_ref(),)+ $key)
        }

        #[doc(hidden)]
        #[deprecated = "use `Directory`"]
        pub fn $within($fs: $of, $($path: &Path,)+ $key: Option<&UnlockKey>) -> Result<$out> $body
    )*};
}

functions! {
    &dyn Fs, &RealFs;
    attest, attest_in(fs, dir; key) -> Attestation {
        new::manifest::create_manifest(fs, dir, key).map(Attestation)
    }
    clean, clean_in(fs, dir; key) -> Vec<Leftover> { new::clean::clean(fs, dir, key) }
    doctor, doctor_in(fs, dir; key) -> Diagnosis { new::doctor::doctor(fs, dir, key) }
    inspect, inspect_in(fs, dir; key) -> ManagerInspection { new::inspect::inspect(fs, dir, key) }
    leftovers, leftovers_in(fs, dir; key) -> Vec<Leftover> { new::clean::leftovers(fs, dir, key) }
    plan_export, plan_export_in(fs, dir, to; key) -> Migrated {
        new::migrate::plan_export(fs, dir, to, key)
    }
    plan_redact, plan_redact_in(fs, dir, to; key) -> Redacted {
        new::redact::plan_redact(fs, dir, to, key)
    }
    redact, redact_in(fs, dir, to; key) -> Redacted { new::redact::redact(fs, dir, to, key) }
}

functions! {
    &Arc<dyn Fs>, &real();
    export, export_in(fs, dir, to; key) -> Migrated { new::migrate::export(fs, dir, to, key) }
    import, import_in(fs, from, to; key) -> Migrated { importing(fs, from, to, key)?.apply() }
    plan_import, plan_import_in(fs, from, to; key) -> Migrated {
        Ok(importing(fs, from, to, key)?.report().clone())
    }
}

fn real() -> Arc<dyn Fs> {
    Arc::new(RealFs)
}

/// A program of that release has exports of that release, which only the feature `upgrade` reads.
fn importing<'a>(
    fs: &Arc<dyn Fs>,
    from: &Path,
    to: &Path,
    key: Option<&'a UnlockKey>,
) -> Result<Plan<'a, Migrated>> {
    #[cfg(feature = "upgrade")]
    let import = crate::upgrade::import_swarm_export;
    #[cfg(not(feature = "upgrade"))]
    let import = new::Directory::import;
    import(Location::on(Arc::clone(fs), from), to, key)
}

#[doc(hidden)]
#[deprecated = "use `Directory::verify`"]
pub fn verify(
    dir: impl AsRef<Path>,
    key: Option<&UnlockKey>,
    attestation: &Attestation,
) -> Result<Verification> {
    verify_in(&RealFs, dir.as_ref(), key, attestation)
}

#[doc(hidden)]
#[deprecated = "use `Directory::verify`"]
pub fn verify_in(
    fs: &dyn Fs,
    dir: &Path,
    key: Option<&UnlockKey>,
    attestation: &Attestation,
) -> Result<Verification> {
    new::manifest::verify(fs, dir, key, &attestation.0)
}

/// A manifest. It is no alias, because with the feature `upgrade` it parses what that release wrote.
#[doc(hidden)]
#[deprecated = "use `Manifest`"]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attestation(Manifest);

#[doc(hidden)]
impl Attestation {
    pub fn parse(text: &[u8]) -> Result<Self> {
        #[cfg(feature = "upgrade")]
        let parse = crate::upgrade::read_attestation;
        #[cfg(not(feature = "upgrade"))]
        let parse = Manifest::parse;
        parse(text).map(Self)
    }

    #[must_use]
    pub fn last_index(&self) -> Option<u64> {
        self.0.last_index()
    }

    #[must_use]
    pub fn records(&self) -> u64 {
        self.0.records()
    }

    #[must_use]
    pub fn to_text(&self) -> String {
        self.0.to_text()
    }
}

#[doc(hidden)]
#[deprecated = "use `Directory::change`"]
pub struct Manager(Mutex<new::change::Manager>);

#[doc(hidden)]
impl Manager {
    pub fn open(dir: impl AsRef<Path>, key: Option<&UnlockKey>) -> Result<Self> {
        Self::open_in(real(), dir.as_ref(), key)
    }

    pub fn open_in(fs: Arc<dyn Fs>, dir: &Path, key: Option<&UnlockKey>) -> Result<Self> {
        Ok(Self(Mutex::new(new::Directory::open(Location::on(fs, dir), key)?.manager()?)))
    }

    pub fn plan(&self, change: ManagerChange<'_>) -> Result<ChangeReport> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).plan(change)
    }

    pub fn apply(
        self,
        change: ManagerChange<'_>,
        progress: &mut dyn FnMut(ChangeStage),
    ) -> Result<ChangeReport> {
        self.0.into_inner().unwrap_or_else(PoisonError::into_inner).apply(change, progress)
    }
}

impl fmt::Debug for Manager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Manager").finish_non_exhaustive()
    }
}

#[doc(hidden)]
#[deprecated = "use `Directory::salvage`"]
pub struct Salvage(new::salvage::Salvage);

#[doc(hidden)]
impl Salvage {
    pub fn read(dir: impl AsRef<Path>, key: Option<&UnlockKey>) -> Result<Self> {
        Self::read_in(&RealFs, dir.as_ref(), key)
    }

    pub fn read_in(fs: &dyn Fs, dir: &Path, key: Option<&UnlockKey>) -> Result<Self> {
        new::salvage::Salvage::read(&new::salvage::Source { fs, dir, key }, &[]).map(Self)
    }

    #[must_use]
    pub const fn report(&self) -> &SalvageReport {
        self.0.report()
    }

    pub fn write(self, to: impl AsRef<Path>) -> Result<SalvageReport> {
        self.write_in(&RealFs, to.as_ref())
    }

    pub fn write_in(self, fs: &dyn Fs, to: &Path) -> Result<SalvageReport> {
        self.0.write(fs, to)
    }
}

impl fmt::Debug for Salvage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Salvage").field("report", self.report()).finish_non_exhaustive()
    }
}

impl ManagerState {
    #[doc(hidden)]
    #[deprecated = "use `Directory::state`"]
    pub fn read(dir: impl AsRef<Path>, key: Option<&UnlockKey>) -> Result<Self> {
        Self::load(&RealFs, dir.as_ref(), key)
    }

    #[doc(hidden)]
    #[deprecated = "use `Directory::state`"]
    pub fn read_in(fs: &dyn Fs, dir: &Path, key: Option<&UnlockKey>) -> Result<Self> {
        Self::load(fs, dir, key)
    }
}

impl Diagnosis {
    #[doc(hidden)]
    #[deprecated = "use `is_healthy`"]
    #[must_use]
    pub fn is_well(&self) -> bool {
        self.is_healthy()
    }
}
