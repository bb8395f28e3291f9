//! The result of reconciling a delivery directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

#[cfg(feature = "cluster")]
use crate::cluster::Unopened;
use crate::delivery::{Delivery, DeliveryError, Missing, Withdrawn};
use crate::error::{Error, Result};
use crate::id::TaskId;

/// The result of one run of a [`Reconciler`](super::Reconciler).
///
/// # Examples
///
/// The [`Reconciler` example](super::Reconciler#examples) reads a task's path from it.
#[derive(Debug, Default)]
#[non_exhaustive]
#[must_use = "a revoked secret may still be readable"]
pub struct Reconciliation {
    /// The directories of the running tasks that have secrets, and exactly those that they were granted.
    pub ready: BTreeMap<TaskId, PathBuf>,
    /// Running tasks whose files may differ from their grants. Do not start them yet. The next call tries again.
    pub pending: BTreeSet<TaskId>,
    /// The protections that the directories which were written or compared lack.
    pub missing: Vec<Missing>,
    /// The targets that were removed from running tasks.
    pub withdrawn: Vec<(TaskId, String)>,
    /// Tasks that no longer run, whose directories were wiped and removed.
    pub removed: Vec<String>,
    /// Errors, each with its task's id, or the directory's path if that could not be searched.
    /// [`DeliveryError::NotAssigned`] only means that a payload has not arrived yet.
    pub failed: Vec<(String, DeliveryError)>,
    /// The progress could not be read, so the assignment may be an old one: nothing was added. If the file is
    /// corrupted, the node's operator has to [take over](super::Reconciler::take_over).
    pub unread: Option<Error>,
    /// The progress could not be written, so after a restart an older assignment would be accepted.
    pub unrecorded: Option<Error>,
    /// The store could not get a new mark, so an earlier copy of it might not be noticed.
    #[cfg(feature = "cluster")]
    pub unmarked: Option<Error>,
    /// The store's payloads that could not be opened.
    #[cfg(feature = "cluster")]
    pub unopened: Vec<Unopened>,
}

impl Reconciliation {
    /// Returns `true` if the progress is on record and nothing failed.
    #[must_use]
    pub const fn is_ok(&self) -> bool {
        self.failed.is_empty() && self.unread.is_none() && self.unrecorded.is_none()
    }

    /// Adds an error, unless an earlier step met the same one.
    pub(super) fn fail(&mut self, name: &str, error: impl Into<DeliveryError>) {
        let error = error.into();
        let mut earlier = self.failed.iter().filter(|(other, _)| other == name);
        if !earlier.any(|(_, other)| other.to_string() == error.to_string()) {
            self.failed.push((name.to_owned(), error));
        }
    }

    pub(super) fn add_withdrawn(&mut self, task: &TaskId, withdrawn: Result<Withdrawn>) {
        match withdrawn {
            Ok(Withdrawn { gone, failed, unrecorded }) => {
                self.withdrawn.extend(gone.into_iter().map(|target| (task.clone(), target)));
                for error in failed.into_iter().map(|(_, error)| error).chain(unrecorded) {
                    self.fail(task.as_str(), error);
                }
            }
            Err(error) => self.fail(task.as_str(), error),
        }
    }

    pub(super) fn add_missing(&mut self, delivery: &Delivery) {
        for one in delivery.report().missing() {
            if !self.missing.contains(one) {
                self.missing.push(one.clone());
            }
        }
    }
}
