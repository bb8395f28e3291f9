//! The result of converting a data directory.

use core::fmt;
use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::cluster::{Cluster, ClusterStats, Unopened};
use crate::grant::Target;
use crate::key::Identity;
use crate::upgrade::audit::OldAudit;

/// The result of [`DataDirUpgrade::run`](super::DataDirUpgrade::run).
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct DataDirUpgraded {
    /// `false` if the directory was in today's format already.
    pub is_needed: bool,
    /// The directory with the old files, if it exists and the conversion has finished.
    pub old_copy: Option<PathBuf>,
    /// The contents of the old files, or `None` if an earlier run has converted them.
    pub contents: Option<ClusterStats>,
    /// The number of old audit lines that were verified and kept.
    pub audit_lines: u64,
    /// Warnings for the operator, unless an earlier run has converted the files.
    pub notes: Vec<UpgradeNote>,
}

/// Something that a conversion could not carry over as it was.
#[derive(Debug)]
#[non_exhaustive]
pub enum UpgradeNote {
    /// A payload did not open in the first release either. Its version is kept.
    Unopened(Unopened),
    /// A service has a target that cannot be delivered. It is kept, and delivery refuses the service's tasks.
    #[non_exhaustive]
    Undeliverable {
        /// The service's name.
        service: String,
        /// The target.
        target: Target,
    },
    /// The key file has these names now, because a name must begin with a letter or digit.
    Renamed(Identity),
    /// The log had a change of the lock that the key file had not followed. The key file's lock stays.
    KeyChangeDropped,
    /// The removal of the lock had begun, and is finished. The directory opens without a key.
    LockRemoved,
    /// The audit file did not verify, and a new one was started.
    AuditRestarted,
    /// The key file had been converted on its own, and is converted again from `node.keys.earlier`. Changes since then
    /// are only in the old copy.
    KeyFileReplaced,
    /// The key file has a volume of its own and no lock, and the conversion copies it to the directory's volume.
    KeysCopied,
}

impl fmt::Display for UpgradeNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unopened(payload) => write!(f, "{payload}, as in the earlier release: replace it"),
            Self::Undeliverable { service, target } => write!(
                f,
                "service {service} has the target {target}, which cannot be delivered: choose another"
            ),
            Self::Renamed(me) => {
                write!(f, "a name must begin with a letter or digit, so the store is named {me}")
            }
            Self::KeyChangeDropped => f.write_str(
                "a change of the lock had not reached the key file, which stays as it is: repeat the change",
            ),
            Self::LockRemoved => {
                f.write_str("the removal of the lock had begun, so the new store is NOT locked")
            }
            Self::AuditRestarted => f.write_str(
                "the audit file does not verify, so a new one begins: nothing vouches for the old lines",
            ),
            Self::KeyFileReplaced => f.write_str(
                "the key file was converted without its store, so the upgrade starts from node.keys.earlier: repeat \
                 any later change of it",
            ),
            Self::KeysCopied => f.write_str(
                "the key file is not locked, and the upgrade copies it from its own volume to the data directory's",
            ),
        }
    }
}

impl DataDirUpgraded {
    pub(super) fn of(
        state: &Cluster,
        unopened: Vec<Unopened>,
        audit: Option<&OldAudit>,
        mut notes: Vec<UpgradeNote>,
    ) -> Self {
        notes.extend(unopened.into_iter().map(UpgradeNote::Unopened));
        for service in state.services() {
            let grants = state.tasks_of(&service.id).into_iter().flat_map(|task| task.grants);
            let references =
                service.references.into_iter().chain(service.previous.into_iter().flatten());
            let targets = references.map(|it| it.target).chain(grants.map(|it| it.target));
            for target in
                targets.filter(|it| it.check_deliverable().is_err()).collect::<BTreeSet<_>>()
            {
                notes.push(UpgradeNote::Undeliverable { service: service.name.clone(), target });
            }
        }
        let audit_lines = audit.map_or(0, |audit| audit.lines);
        Self { contents: Some(state.stats()), audit_lines, notes, ..Self::default() }
    }
}
