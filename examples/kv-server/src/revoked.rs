//! The certificates that this machine refuses.
//!
//! A node's certificate revokes all earlier ones of its name. So a node that was down needs no news to accept a new certificate,
//! and a replacement that was interrupted can be repeated.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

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
    path: Arc<Mutex<PathBuf>>,
    cutoffs: watch::Sender<Cutoffs>,
}

impl Revoked {
    pub(crate) fn open(path: PathBuf) -> Result<Self> {
        let mut cutoffs = Cutoffs::new();
        if path.try_exists()? {
            let text = String::from_utf8_lossy(files::read(&path)?.expose()).into_owned();
            let mut words = text.split_whitespace();
            while let Some(name) = words.next() {
                let at = words.next().and_then(|at| at.parse().ok());
                let why = || files::at(&path, "a line is not a name and a time");
                cutoffs.insert(name.to_owned(), at.ok_or_else(why)?);
            }
        }
        Ok(Self { path: Arc::new(Mutex::new(path)), cutoffs: watch::Sender::new(cutoffs) })
    }

    /// Opens the file that has the name of `path`, with `suffix` at its end.
    pub(crate) fn beside(path: &Path, suffix: &str) -> Result<Self> {
        Self::open([path.as_os_str(), suffix.as_ref()].join(OsStr::new("")).into())
    }

    pub(crate) fn cutoffs(&self) -> Cutoffs {
        self.cutoffs.borrow().clone()
    }

    /// Adds cutoffs, and returns once they are durable. It blocks.
    pub(crate) fn add(&self, more: &Cutoffs) -> Result {
        let path = self.path.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = self.cutoffs();
        if merge(&mut all, more) {
            let lines = all.iter().map(|(name, at)| format!("{name} {at}\n"));
            files::replace(&path, String::from_iter(lines).as_bytes())?;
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

    /// Waits until one of the `holders` is revoked.
    pub(crate) async fn until_any(&self, holders: &[Holder]) {
        let mut changes = self.cutoffs.subscribe();
        drop(changes.wait_for(|all| holders.iter().any(|it| refuses(all, it))).await);
    }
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
