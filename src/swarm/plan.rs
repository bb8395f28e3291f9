//! Write operations that can be reviewed before they are applied.

use core::fmt;

use crate::error::Result;
use crate::swarm::change::ChangeStage;

type Apply<'a, T> = Box<dyn FnOnce(&mut dyn FnMut(ChangeStage)) -> Result<T> + 'a>;

/// A write operation that has been prepared but not yet applied.
///
/// Dropping a plan changes nothing. A plan for a change, a certificate renewal or a salvage keeps dockerd from opening
/// the manager's log for as long as it exists. Cleaning, redaction and export lock the log when applied.
///
/// # Examples
///
/// ```no_run
/// use nodeseal::swarm::{ManagerChange, Directory};
///
/// let directory = Directory::open("/var/lib/docker/swarm", None)?;
/// let plan = directory.change(ManagerChange::RotateDek)?;
/// println!("{} files will be replaced", plan.report().replaced.len());
/// assert!(plan.apply()?.new_dek);
/// # Ok::<(), nodeseal::Error>(())
/// ```
#[must_use = "a plan does nothing until it is applied"]
pub struct Plan<'a, T> {
    report: T,
    apply: Apply<'a, T>,
}

impl<'a, T> Plan<'a, T> {
    pub(super) fn new(
        report: T,
        apply: impl FnOnce(&mut dyn FnMut(ChangeStage)) -> Result<T> + 'a,
    ) -> Self {
        Self { report, apply: Box::new(apply) }
    }

    /// Returns a report of the planned effects.
    pub const fn report(&self) -> &T {
        &self.report
    }

    /// Applies the plan and returns a report of its effects, which are durable on return.
    ///
    /// # Errors
    ///
    /// Fails with the errors of the method that created the plan.
    pub fn apply(self) -> Result<T> {
        self.apply_with(&mut |_| {})
    }

    /// Applies the plan like [`Plan::apply`]. A [`ManagerChange`](super::ManagerChange) calls `progress` at each stage.
    ///
    /// # Errors
    ///
    /// Fails like [`Plan::apply`].
    pub fn apply_with(self, progress: &mut dyn FnMut(ChangeStage)) -> Result<T> {
        (self.apply)(progress)
    }
}

impl<T: fmt::Debug> fmt::Debug for Plan<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plan").field("report", &self.report).finish_non_exhaustive()
    }
}
