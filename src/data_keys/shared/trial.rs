//! Trying the old cipher's key on the unsealed rows, before anything is written.

use super::access::Pages;
use super::database::Database;
use super::options::StartOptions;
use crate::data_keys::{encoded, head};
use crate::error::Result;

/// One row in so many must open. A wrong key of AES-CBC seems to open one in 256.
const ONE_IN: u64 = 20;

/// The counts of one label.
#[derive(Default)]
pub(super) struct Trial {
    /// The number of unsealed rows.
    pub(super) rows: u64,
    /// The number of those that [`StartOptions::unsealed`] opens.
    pub(super) opened: u64,
    pub(super) has_sealed: bool,
}

impl Trial {
    pub(super) async fn of(
        db: &impl Database,
        options: &StartOptions,
        label: &str,
    ) -> Result<Self> {
        let (mut pages, mut trial) = (Pages::of(label), Self::default());
        while pages.next(db).await? {
            // An empty row, such as a column's default, says nothing about the old key.
            for (id, stored) in pages.rows.iter().filter(|(_, stored)| !stored.is_empty()) {
                if !head::is_unsealed(stored) || encoded::contains_sealed(stored) {
                    trial.has_sealed = true;
                    continue;
                }
                trial.rows += 1;
                trial.opened += u64::from(options.open_unsealed(label, id, stored).is_ok());
            }
        }
        Ok(trial)
    }

    /// Returns `true` if some rows open, but so few that a wrong key explains them.
    pub(super) const fn is_noise(&self) -> bool {
        self.opened != 0 && self.opened * ONE_IN < self.rows
    }
}
