//! The certificates that this machine refuses.
//!
//! A node's certificate revokes all earlier ones of its name. So a node that was down needs no news to accept a new certificate,
//! and a replacement that was interrupted can be repeated.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use nodeseal::hazmat::sha256;
use tokio::sync::watch;

use crate::authority::{Holder, Role};
use crate::{Result, files};

/// For each name, the time before which its certificates are revoked.
pub(crate) type Cutoffs = BTreeMap<String, u64>;

/// The name whose cutoff holds for every node.
pub(crate) const ALL_NODES: &str = "node";

/// The cutoffs are in the raft log, and also in a file: right after a start, the state may lack the latest entries.
#[derive(Clone)]
pub(crate) struct Revoked {
    files: Arc<Mutex<Files>>,
    /// Without such a file, they are kept in memory.
    may_forget: bool,
    cutoffs: watch::Sender<Cutoffs>,
}

struct Files {
    /// The files that keep the cutoffs. One that can be written is enough.
    paths: Vec<PathBuf>,
    /// They lack a cutoff that already holds.
    are_behind: bool,
}

impl Revoked {
    pub(crate) fn open(paths: impl IntoIterator<Item = PathBuf>) -> Result<Self> {
        let (paths, mut cutoffs) = (Vec::from_iter(paths), Cutoffs::new());
        for path in &paths {
            merge(&mut cutoffs, &read(path)?);
        }
        Ok(Self {
            files: Arc::new(Mutex::new(Files { paths, are_behind: false })),
            may_forget: false,
            cutoffs: watch::Sender::new(cutoffs),
        })
    }

    /// Opens the list of an operator or a client. Its `identity` may be a pipe or in a read-only directory, so the
    /// user's home directory has a copy.
    pub(crate) fn of_caller(identity: &Path, role: Role, ca: &[u8]) -> Result<Self> {
        let ca = String::from_iter(sha256(ca)[..8].iter().map(|byte| format!("{byte:02x}")));
        let home = env::home_dir()
            .filter(|it| it.read_dir().is_ok())
            .map(|it| it.join(format!(".kv-server-{ca}.revoked")));
        let own = (identity.is_file() && identity != Path::new("/dev/stdin"))
            .then(|| beside(identity, ".revoked"));
        // A client sends no unlock key, and one that forgets is like a new one.
        Ok(Self { may_forget: role == Role::Client, ..Self::open(own.into_iter().chain(home))? })
    }

    pub(crate) fn cutoffs(&self) -> Cutoffs {
        self.cutoffs.borrow().clone()
    }

    /// Adds cutoffs from the raft log. They hold at once, and if they cannot be saved, the next [`Revoked::add`] tries again.
    /// An error would stop raft, as on a full disk. It blocks.
    pub(crate) fn adopt(&self, more: &Cutoffs) {
        let mut kept = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        kept.are_behind |= self.cutoffs.send_if_modified(|all| merge(all, more));
        drop(kept);
        let _ = self.add(&Cutoffs::new());
    }

    /// Adds cutoffs, and returns once all are durable. It blocks.
    pub(crate) fn add(&self, more: &Cutoffs) -> Result {
        let mut kept = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = self.cutoffs();
        if merge(&mut all, more) || kept.are_behind {
            let text = String::from_iter(all.iter().map(|(name, at)| format!("{name} {at}\n")));
            let saved = kept
                .paths
                .iter()
                .map(|path| files::replace(path, text.as_bytes()))
                .reduce(Result::or);
            if !self.may_forget {
                saved.ok_or(
                    "set HOME to a writable directory, for the list of revoked certificates",
                )??;
            }
            kept.are_behind = false;
            self.cutoffs.send_replace(all);
        }
        Ok(())
    }

    /// Refuses a revoked certificate, and lets a node's newer one revoke the others.
    pub(crate) fn admit(&self, holder: &Holder) -> Result {
        if refuses(&self.cutoffs.borrow(), holder) {
            return Err(format!("this certificate of {} is revoked", holder.name).into());
        }
        if holder.role == Role::Node
            && self.cutoffs.borrow().get(&holder.name) < Some(&holder.issued)
        {
            tokio::task::block_in_place(|| {
                self.add(&[(holder.name.clone(), holder.issued)].into())
            })?;
        }
        Ok(())
    }

    pub(crate) fn refuses_any(&self, holders: &[Holder]) -> bool {
        holders.iter().any(|it| refuses(&self.cutoffs.borrow(), it))
    }

    /// Waits until one of the `holders` is revoked.
    pub(crate) async fn until_any(&self, holders: &[Holder]) {
        let mut changes = self.cutoffs.subscribe();
        drop(changes.wait_for(|all| holders.iter().any(|it| refuses(all, it))).await);
    }
}

/// Returns `path` with `suffix` at its end.
pub(crate) fn beside(path: &Path, suffix: &str) -> PathBuf {
    [path.as_os_str(), suffix.as_ref()].join(OsStr::new("")).into()
}

fn read(path: &Path) -> Result<Cutoffs> {
    let mut cutoffs = Cutoffs::new();
    if path.try_exists().map_err(|it| files::at(path, it))? {
        let text = String::from_utf8_lossy(files::read(path)?.expose()).into_owned();
        let mut words = text.split_whitespace();
        while let Some(name) = words.next() {
            let at = words.next().and_then(|at| at.parse().ok());
            let why = || files::at(path, "a line is not a name and a time");
            cutoffs.insert(name.to_owned(), at.ok_or_else(why)?);
        }
    }
    Ok(cutoffs)
}

fn refuses(cutoffs: &Cutoffs, holder: &Holder) -> bool {
    let is_cut_off = |name: &str| cutoffs.get(name).is_some_and(|at| holder.issued < *at);
    is_cut_off(&holder.name) || holder.role == Role::Node && is_cut_off(ALL_NODES)
}

/// Returns `true` if `more` has changed anything.
pub(crate) fn merge(all: &mut Cutoffs, more: &Cutoffs) -> bool {
    let later =
        Cutoffs::from_iter(more.clone().into_iter().filter(|(name, at)| all.get(name) < Some(at)));
    let has_changed = !later.is_empty();
    all.extend(later);
    has_changed
}
