//! The changes that a corrupted log has lost, according to the audit file.

use std::collections::BTreeSet;
use std::path::Path;

use super::Replica;
use crate::audit::Action;
use crate::audit_file::{FileSink, Line};
use crate::error::{Error, ErrorKind, Result};
use crate::id::{SecretId, ServiceId, TaskId};
use crate::store::Store;

/// The objects that changed at or after a log's first corrupted entry.
///
/// A [salvaged](Replica::salvage) state has their earlier values, so a removed or revoked secret reappears. A change
/// to a node, or to a service's labels, has no audit event and is not listed: check those labels, the cards and labels
/// of all nodes, and that no node has returned.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Untrusted {
    /// Secrets that were created, updated, rotated or removed.
    pub secrets: BTreeSet<SecretId>,
    /// Grants that were made or revoked.
    pub grants: BTreeSet<(ServiceId, SecretId)>,
    /// Tasks that gained or lost a secret, including by ending or through a change to their node's labels.
    pub tasks: BTreeSet<TaskId>,
    /// The version of the newest payload key that was installed. Earlier ones were replaced, perhaps after a leak.
    pub payload_key: Option<u64>,
    /// The version of the newest lock record that was installed. The unlock key or recovery key of earlier ones may
    /// have been replaced, perhaps after a leak.
    pub lock_record: Option<u64>,
}

impl Replica {
    /// Returns the objects that cannot be trusted in a store that was opened with
    /// [`Options::accept`](crate::store::Options::accept). `audit` is the path of the node's audit file, on the file
    /// system of the keyring. Nothing is changed.
    ///
    /// The audit file has the events of every command that this node applied, including commands that are now
    /// unreadable or truncated. The log may belong to a raft engine. Call this before the audit file is
    /// [restarted](Replica::restart_audit): a new file has no record of what was lost with the old one.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::cluster::{Replica, Untrusted};
    /// # use nodeseal::store::{Accept, Options};
    /// # use nodeseal::{Identity, Keyring, Protector, Store};
    /// # let dir = tempfile::tempdir()?;
    /// # let (log, audit) = (dir.path().join("log"), dir.path().join("audit.log"));
    /// # let keyring = Keyring::create(dir.path(), &Identity::new("prod", "m1")?, Protector::none(), &[])?;
    /// # Replica::open(Store::create(&log, &keyring, Options::new("cluster"))?, &audit)?.close()?;
    /// let store = Store::open(&log, &keyring, Options::new("cluster").read_only().accept(Accept::Corruption))?;
    /// for (service, secret) in Replica::untrusted(&store, &audit)?.grants {
    ///     println!("check whether {service} may have {secret}");
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`Store::snapshot`] and [`FileSink::verify`], or with [`Error::Corrupted`] if the audit files of that
    /// time were deleted. No object can be trusted then.
    pub fn untrusted(store: &Store, audit: impl AsRef<Path>) -> Result<Untrusted> {
        let whole = last_whole(store)?;
        let ((key, anchor), fs) = (Self::audit_key(store)?, store.keyring().shared().fs());
        let (mut untrusted, mut reaches_back) = (Untrusted::default(), false);
        let mut each = |line: &Line<'_>| match line.index {
            Some(index) if index > whole => untrusted.add(line),
            index => reaches_back |= index.is_some(),
        };
        let verified = FileSink::read_on(&*fs, audit.as_ref(), &key, anchor.as_ref(), &mut each)?;
        if verified.deleted > 0 && !reaches_back {
            let what = "the audit files with the events of the lost entries were deleted";
            return Err(Error::corrupted(what).in_file(audit.as_ref()));
        }
        Ok(untrusted)
    }
}

/// Returns the index up to which the snapshot and the log are intact.
fn last_whole(store: &Store) -> Result<u64> {
    store.snapshot()?;
    let mut whole = store.snapshot_at().map_or(0, |at| at.index);
    let read = store.read(whole.saturating_add(1).., |id, _| {
        whole = id.index;
        Ok::<_, Error>(())
    });
    match read {
        Err(error) if error.kind() != ErrorKind::Corrupted => Err(error),
        _ => Ok(whole),
    }
}

impl Untrusted {
    fn add(&mut self, line: &Line<'_>) {
        use Action::{
            Assigned, Granted, LockChanged, PayloadKeyRotated, Released, Revoked, SecretCreated,
            SecretRemoved, SecretRotated, SecretUpdated, VersionRemoved,
        };
        let name = line.field::<String>("action").unwrap_or_default();
        let is = |actions: &[Action]| actions.iter().any(|action| action.name() == name);
        if is(&[SecretCreated, SecretUpdated, SecretRotated, VersionRemoved, SecretRemoved]) {
            self.secrets.extend(line.field::<SecretId>("secret"));
        } else if is(&[Granted, Revoked]) {
            self.grants.extend(line.field("service").zip(line.field("secret")));
        } else if is(&[Assigned, Released]) {
            self.tasks.extend(line.field::<TaskId>("task"));
        } else if is(&[PayloadKeyRotated]) {
            self.payload_key = self.payload_key.max(line.field("version"));
        } else if is(&[LockChanged]) {
            self.lock_record = self.lock_record.max(line.field("version"));
        }
    }
}
