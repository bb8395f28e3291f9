//! The changes that a corrupted log has lost, according to the audit file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::Replica;
use crate::audit::{Action, Event};
use crate::audit_file::{FileSink, Line};
use crate::error::{Error, ErrorKind, Result};
use crate::id::{NodeId, SecretId, ServiceId, TaskId};
use crate::store::Store;
use crate::time::Time;

/// The objects that changed at or after a log's first corrupted entry.
///
/// A [salvaged](Replica::salvage) state has their earlier values, so a removed or revoked secret reappears.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Untrusted {
    /// Secrets that were created, updated, rotated or removed.
    pub secrets: BTreeSet<SecretId>,
    /// Grants that were made or revoked.
    pub grants: BTreeSet<(ServiceId, SecretId)>,
    /// Tasks that gained or lost a secret, including by ending or through a change to their node's labels.
    pub tasks: BTreeSet<TaskId>,
    /// Nodes that were added or removed, or whose card or labels changed. Earlier releases did not record these.
    pub nodes: BTreeSet<NodeId>,
    /// Services whose labels changed. Earlier releases did not record these.
    pub services: BTreeSet<ServiceId>,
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
        let trail = Trail::read(store, audit.as_ref(), last_whole(store)?)?;
        let mut untrusted = Untrusted::default();
        trail.later.values().flatten().for_each(|event| untrusted.add(event));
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
    pub(super) fn add(&mut self, event: &Event) {
        let Event { secret, version, service, task, node, .. } = event.clone();
        match event.action {
            Action::SecretCreated
            | Action::SecretUpdated
            | Action::SecretRotated
            | Action::VersionRemoved
            | Action::SecretRemoved => self.secrets.extend(secret),
            Action::Granted | Action::Revoked => self.grants.extend(service.zip(secret)),
            Action::Assigned | Action::Released => self.tasks.extend(task),
            Action::NodeAdded | Action::NodeUpdated | Action::NodeRemoved => {
                self.nodes.extend(node)
            }
            Action::ServiceLabeled => self.services.extend(service),
            Action::PayloadKeyRotated => self.payload_key = self.payload_key.max(version),
            Action::LockChanged => self.lock_record = self.lock_record.max(version),
            _ => {}
        }
    }
}

/// The audit file's account of a log that is intact up to some index.
#[derive(Default)]
pub(super) struct Trail {
    /// The events of the later entries, by index.
    pub(super) later: BTreeMap<u64, Vec<Event>>,
    /// The name of each secret, and the index of its creation. Those removed before the loss are left out.
    pub(super) created: BTreeMap<SecretId, (String, u64)>,
    /// The file was restarted, and has no event of any entry since.
    pub(super) is_blank: bool,
}

impl Trail {
    pub(super) fn read(store: &Store, audit: &Path, whole: u64) -> Result<Self> {
        let ((key, anchor), fs) = (Replica::audit_key(store)?, store.keyring().shared().fs());
        let (mut events, mut lines, mut intact) = (Vec::new(), 0, None);
        let mut each = |line: &Line<'_>| {
            lines += 1;
            let Some(event) = event(line) else { return };
            let is_later = event.index.is_some_and(|index| index > whole);
            if event.index.is_some() && !is_later {
                intact.get_or_insert(lines);
            }
            let kept = [Action::SecretCreated, Action::SecretRemoved, Action::AuditRestarted];
            if is_later || kept.contains(&event.action) {
                events.push((lines, event));
            }
        };
        let verified = FileSink::read_on(&*fs, audit, &key, anchor.as_ref(), &mut each)?;
        // The lines from before a restart come last, and nothing vouches for them.
        events.retain(|(line, _)| *line <= verified.lines);
        let reaches_back = intact.is_some_and(|line| line <= verified.lines);
        if verified.deleted > 0 && !reaches_back {
            let what = "the audit files with the events of the lost entries were deleted";
            return Err(Error::corrupted(what).in_file(audit));
        }
        events.sort_by_key(|(_, event)| event.index);
        let mut trail = Self::default();
        for (_, event) in events {
            let Some(index) = event.index else {
                trail.is_blank |= event.action == Action::AuditRestarted;
                continue;
            };
            match (event.action, event.secret.clone()) {
                (Action::SecretCreated, Some(id)) => {
                    trail.created.insert(id, (event.detail.clone().unwrap_or_default(), index));
                }
                (Action::SecretRemoved, Some(id)) if index <= whole => {
                    _ = trail.created.remove(&id)
                }
                _ => {}
            }
            if index > whole {
                trail.later.entry(index).or_default().push(event);
            }
        }
        trail.is_blank &= !reaches_back && trail.later.is_empty();
        Ok(trail)
    }
}

/// Returns a line's event without its time and requester. The detail ends at its first quotation mark.
fn event(line: &Line<'_>) -> Option<Event> {
    Some(Event {
        index: line.index,
        secret: line.field("secret"),
        version: line.field("version"),
        service: line.field("service"),
        task: line.field("task"),
        node: line.field("node"),
        detail: line.field("detail"),
        ..Event::new(Action::named(&line.field::<String>("action")?)?, Time::default())
    })
}
