//! Secrets on a node: kept in memory, laid out as files for each task, taken away again. Linux only.
//!
//! [`Assigned`] takes what the cluster assigns to the node and shows each task only what it was
//! granted. [`Deliveries`] is a folder below which every task has a tmpfs of its own: limited in size,
//! never swapped where the kernel takes `noswap` (6.4 and newer, not within a user namespace),
//! read-only, without devices, set-user-id and programs; one file for each grant with its own owner
//! and mode. What of this does not hold is told by [`Delivery::report`].
//!
//! A [`Delivery`] holds the files as long as it lives: dropping it overwrites and unmounts them. A
//! node's daemon that ends while its tasks go on [detaches](Delivery::detach) them, and the next one
//! [recovers](Deliveries::recover) them. So does one after a daemon that was killed: a tmpfs gets its
//! name only when it is filled, so nothing half done is found.
//!
//! # Layouts
//!
//! The files of one delivery are one set. By default they change together, as Kubernetes lets them:
//!
//! ```text
//! ..data      → ..data.7         replaced by one rename
//! ..data.7/tls/key, ..data.7/tls/cert
//! tls         → ..data/tls
//! ```
//!
//! To read several files of one set, open the folder `..data` once and the files through that handle. Two
//! paths that are opened one after the other can still meet two sets.
//!
//! With [`Options::plain_files`] the files stand in the folder itself, as Docker Swarm has them. All new ones
//! are complete before the first takes its place, but a certificate and its key can be mixed for a moment.
//!
//! In both, whoever opens a file finds the old or the new one, whole. By default a path goes through the set's
//! folder, which is removed a millisecond after its successor came: a process that is suspended in the middle
//! of `open` for longer gets `ENOENT`, and finds the file when it tries again. `inotify` on the task's folder sees each
//! change, as a rename to `..data` or to the file's name. A watch on a file ends with that file. A file that
//! is bound by itself into a container stays the old one; bind the folder.
//!
//! # Runtimes
//!
//! A task's runtime binds [`Delivery::path`] to `/run/secrets`. For runc, crun and youki it is an entry of `mounts` in
//! the bundle's `config.json`, which `Delivery::oci_mount` gives as a value (feature `oci`):
//!
//! ```json
//! {
//!   "destination": "/run/secrets", "type": "bind", "source": "/run/prod/secrets/t1",
//!   "options": ["bind", "ro", "nosuid", "nodev", "noexec"]
//! }
//! ```
//!
//! For Docker it is an option of `docker run`. Leave `readonly` and `:ro` out: with them runc drops `nosuid`,
//! `nodev` and `noexec`, and the files are read-only in any case.
//!
//! ```text
//! --mount type=bind,source=/run/prod/secrets/t1,target=/run/secrets
//! ```
//!
//! # Requirements
//!
//! An unprivileged process that forbids core dumps, as the command does, needs Linux 5.8.
//! Mounting needs Linux 5.2, `/proc`, and `CAP_SYS_ADMIN` in the user namespace that owns the mount
//! namespace; owners other than the process's own need `CAP_CHOWN`. Without them
//! [`Options::in_place`] lays files out in a folder that is memory-backed already.
//!
//! ```no_run
//! use nodeseal::Identity;
//! use nodeseal::delivery::{Assigned, Deliveries, Options};
//! use nodeseal::grant::{Assignment, NodeId};
//!
//! # fn on_a_node(received: Assignment) -> nodeseal::Result<()> {
//! let mut assigned = Assigned::new(NodeId::new("w1")?);
//! let me = Identity::new("prod", "w1")?;
//! let folder = Deliveries::open("/run/prod/secrets", &me, Options::new())?;
//!
//! let changed = assigned.take(received)?;
//! for task in &changed.tasks {
//!     let Some(secrets) = assigned.task(task) else { continue };
//!     let delivery = folder.deliver(&secrets)?;
//!     println!("bind {} to /run/secrets", delivery.path().display());
//!     for missing in delivery.report().missing() {
//!         println!("{missing}");
//!     }
//!     delivery.release()?; // once the task has ended
//! }
//! # Ok(())
//! # }
//! # fn main() {}
//! ```
//!
//! # Security
//!
//! What a task is not granted any more is taken away first, whatever comes of the rest
//! ([`Delivery::withdraw`]). Payloads are wiped from memory when they are released, and files are
//! overwritten before they are removed. The one exception is a version that another one replaced: who has its file open reads on,
//! and its pages go back to the kernel as they are. Nothing is passed through environment variables.
//! Whoever may enter the node's mount namespace as root reads every file.

use core::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use crate::audit::Sink;
use crate::error::{Error, Result};
use crate::grant::{Grant, NodeId, check_targets};
use crate::key::Identity;

mod assigned;
mod folder;
mod mount;
mod mountinfo;
#[cfg(feature = "oci")]
mod oci;
mod options;
mod recover;
mod report;
mod set;
mod task;
mod tree;

pub use assigned::{Assigned, Changed, TaskSecrets};
pub use options::Options;
pub use recover::Recovered;
pub use report::{Missing, Report};
pub use task::{Delivery, Withdrawn};

use folder::Folder;
use tree::Item;

/// A folder below which tasks have their files.
///
/// Clones are handles on the same folder. Its lock is released when the last of them, and of the
/// deliveries made from them, is dropped. A process that is forked later changes nothing in it
/// ([`Misuse::Forked`](crate::Misuse::Forked)), also when it drops a [`Delivery`].
#[derive(Clone)]
pub struct Deliveries {
    inner: Arc<Inner>,
}

struct Inner {
    folder: Folder,
    node: NodeId,
    audit: Option<Arc<dyn Sink>>,
}

impl Deliveries {
    /// Opens the folder of deliveries of the node `me`, or makes a new one (0700). Call
    /// [`Deliveries::recover`] next.
    ///
    /// # Errors
    ///
    /// [`Error::OtherIdentity`] if it is another node's or another cluster's; [`Error::Busy`] if another
    /// process has it open; [`Misuse::State`](crate::Misuse::State) if it is open to other users, or
    /// holds something else; [`Error::NotInMemory`] with [`Options::in_place`]; [`Error::Io`].
    pub fn open(dir: impl Into<PathBuf>, me: &Identity, options: Options) -> Result<Self> {
        Self::with(dir.into(), me, options, None)
    }

    /// As [`Deliveries::open`], and reports to `sink`: [`Action::Delivered`] for each file before it
    /// is put in place, [`Action::Withdrawn`] after it was taken away or replaced by another version,
    /// [`Action::Refused`] for what failed. What cannot be recorded is not delivered, but is taken away
    /// all the same. Where nothing changes, nothing is reported.
    ///
    /// [`Action::Delivered`]: crate::audit::Action::Delivered
    /// [`Action::Withdrawn`]: crate::audit::Action::Withdrawn
    /// [`Action::Refused`]: crate::audit::Action::Refused
    ///
    /// # Errors
    ///
    /// As [`Deliveries::open`].
    pub fn open_audited(
        dir: impl Into<PathBuf>,
        me: &Identity,
        options: Options,
        sink: Arc<dyn Sink>,
    ) -> Result<Self> {
        Self::with(dir.into(), me, options, Some(sink))
    }

    fn with(
        dir: PathBuf,
        me: &Identity,
        options: Options,
        audit: Option<Arc<dyn Sink>>,
    ) -> Result<Self> {
        let folder = Folder::open(dir, me, options)?;
        Ok(Self { inner: Arc::new(Inner { folder, node: NodeId::new(me.node())?, audit }) })
    }

    /// Lays out everything that a task was granted. After an error nothing of it is left.
    ///
    /// # Errors
    ///
    /// [`Error::OtherIdentity`] for another node's secrets; [`Error::NotAssigned`] if a payload is not
    /// there; [`Error::Exists`] if the task has its files already; [`Error::Unsupported`] for an owner
    /// that the user namespace does not have, without `noswap` under [`Options::require_no_swap`], or for
    /// an SELinux context; [`Error::Io`], with `StorageFull` if they do not fit and `PermissionDenied` if
    /// the process may not mount; [`Misuse::Forked`](crate::Misuse::Forked) in a process that was forked
    /// from the one that opened the folder; or the sink's error.
    pub fn deliver(&self, secrets: &TaskSecrets<'_>) -> Result<Delivery> {
        self.inner.check(secrets)?;
        Delivery::create(Arc::clone(&self.inner), secrets)
    }
}

impl Inner {
    /// Fails for what this process or folder has no business with.
    fn check(&self, secrets: &TaskSecrets<'_>) -> Result<()> {
        self.folder.own()?;
        if *secrets.node() != self.node {
            let (expected, found) = (self.node.to_string(), secrets.node().to_string());
            return Err(Error::OtherIdentity { what: "node", expected, found });
        }
        Ok(())
    }
}

impl fmt::Debug for Deliveries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Deliveries").field(&self.inner.folder.path()).finish()
    }
}

/// The files of what a task was granted.
fn items<'a>(secrets: &TaskSecrets<'a>) -> Result<Vec<Item<'a>>> {
    let grants = secrets.grants();
    check_targets(grants.iter().map(|grant| &grant.target))?;
    let item = |grant: &'a Grant| {
        let content = match secrets.get(&grant.secret, grant.version) {
            Err(Error::NotAssigned { .. }) => None,
            found => Some(found?.expose()),
        };
        Ok(Item { grant, content, is_there: false })
    };
    grants.iter().map(item).collect()
}

/// Fails for the first file that is to come and has no payload.
fn complete(secrets: &TaskSecrets<'_>, items: &[Item<'_>]) -> Result<()> {
    let lacks = |item: &&Item<'_>| !item.is_there && item.content.is_none();
    items
        .iter()
        .filter(lacks)
        .try_for_each(|Item { grant, .. }| secrets.get(&grant.secret, grant.version).map(drop))
}
