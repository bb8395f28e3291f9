//! Reports and duties.

use core::fmt;
use std::time::Duration;

use crate::error::Error;
use crate::key::DekId;
use crate::keyring::SlotStatus;

/// The default wait between the disabling of a DEK and its destruction.
pub(super) const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

/// The result of a migration, a re-sealing, a repair or a rescue. [`SharedKeys::maintain`](super::SharedKeys::maintain)
/// has an example.
#[derive(Debug, Default)]
#[must_use = "rows or duties may be left"]
#[non_exhaustive]
pub struct PassReport {
    /// The number of rows that the pass expects to read.
    pub total: u64,
    /// The number of rows that it has read.
    pub seen: u64,
    /// The number of rows that it sealed or re-sealed.
    pub replaced: u64,
    /// The number of rows that it had to leave unchanged.
    pub left: u64,
    /// The label and id of the first 1,000 rows that it left, and why.
    pub listed: Vec<(String, Vec<u8>, Error)>,
    /// The labels under which it found no row. If one names the wrong table, the right one's DEKs look unused.
    pub empty: Vec<String>,
    /// The steps that are left. They are filled in at the end.
    pub duties: Vec<DatabaseDuty>,
}

/// A step that is left to the operator. Its text says what to do.
/// [`SharedKeys::maintain`](super::SharedKeys::maintain) has an example.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
#[doc(alias = "pending action")]
pub enum DatabaseDuty {
    /// Rows need DEKs that a restore removed. Do not restart this node, and call `repair` on it.
    Repair,
    /// Replace or remove this slot, which a leak exposed.
    ReplaceSlot(SlotStatus),
    /// Two unlock keys are valid: keep one, with `KeyChange::KeepUnlockKey`.
    KeepUnlockKey,
    /// The stored keys were repaired. Repeat later key changes, and [dismiss](super::SharedKeys::dismiss) this record.
    ReviewRepair(String),
    /// Call `maintain`, which has tenants to rotate, rows to re-seal or DEKs to disable.
    Maintain,
    /// This label has so many unsealed rows. Call `migrate`.
    Migrate(String, u64),
    /// This label has so many rows that are damaged or under unknown DEKs.
    Unreadable(String, u64),
    /// This label has so many values of tenants whose keys are gone.
    Orphans(String, u64),
    /// The tenant with this id was erased, and its keys are back.
    Erase(Vec<u8>),
    /// Rows need this disabled DEK, of the parent or of the tenant with this id.
    Enable(DekId, Option<Vec<u8>>),
    /// Re-seal these logs and streams, and then disable the retired DEKs.
    ResealPlaces(Vec<String>),
    /// Compact the database up to this revision.
    Compact(u64),
    /// Call `destroy` after this time. It is more than a week only if [a clock was wrong](super::SharedKeys::destroy).
    Destroy(Duration),
    /// This node lacks the table of this label, so it re-seals none of its rows, and disables and destroys no DEK.
    Unmapped(String),
    /// The provider with this name has a newer key than its slot, or has not said that the slot is fresh. In an outage, wait.
    /// Otherwise, once the provider of every node has that key, call
    /// [`set_provider`](super::SharedKeys::set_provider), and only then delete the old key.
    ///
    /// The maintenance does not do that itself: it cannot know whether the providers of the other nodes, which may be
    /// down, decrypt with the new key.
    RenewSlot(String),
    /// The provider with this name no longer opens its slot, as after a deleted key or a changed policy. Restart no node
    /// that needs it. Restore its access, or call [`set_provider`](super::SharedKeys::set_provider) on a running node.
    ///
    /// The duty ends when the slot is replaced, or passes the next day's test.
    DeadSlot(String),
    /// This node has a provider with this name, which has no slot. If the provider has leaked or was removed on purpose,
    /// take it out of the node's options. Otherwise call [`set_provider`](super::SharedKeys::set_provider). It is listed
    /// after all other duties.
    MissingSlot(String),
}

impl fmt::Display for DatabaseDuty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Repair => f.write_str(
                "rows are newer than the restored keys: do not restart this node, and let it re-seal those \
                 rows",
            ),
            Self::ReplaceSlot(SlotStatus { provider: Some(name), .. }) => write!(
                f,
                "a leak exposed the slot {name}: replace it under a new key of its service, or remove it"
            ),
            Self::ReplaceSlot(slot) => {
                write!(f, "a leak exposed the slot {:?}: replace or remove it", slot.kind)
            }
            Self::RenewSlot(name) => write!(
                f,
                "the service of the slot {name} has a newer key, or has not answered: keep its earlier keys; if it has a \
                 newer one, renew the slot once every node's provider has that"
            ),
            Self::DeadSlot(name) => write!(
                f,
                "the provider {name} did not open its slot in the daily test: restart no node that needs \
                 it, and unless you shut it out on purpose, restore its access or enroll it again"
            ),
            Self::MissingSlot(name) => write!(
                f,
                "the provider {name} has no slot, so it starts no node: if it has leaked or was removed \
                 on purpose, do not enroll it, and take it out of this node's configuration; otherwise \
                 enroll it"
            ),
            Self::KeepUnlockKey => f.write_str(
                "two unlock keys are valid: give every node the new one, then drop the old one",
            ),
            Self::ReviewRepair(record) => write!(
                f,
                "the stored keys were repaired from one node's copy: repeat the key changes that it \
                 never saw, above all a leak, then dismiss the record {}",
                record.escape_debug()
            ),
            Self::Maintain => f.write_str(
                "older DEKs are still in use: run the maintenance, and deal with the rows that it \
                 leaves",
            ),
            Self::Migrate(label, count) => {
                write!(f, "{label} has unsealed rows ({count}): seal them")
            }
            Self::Unreadable(label, count) => write!(
                f,
                "{label} has rows that are damaged or under unknown DEKs ({count}): the maintenance \
                 lists them; rescue them, take them from a backup, or delete them"
            ),
            Self::Orphans(label, count) => write!(
                f,
                "{label} has values that no tenant's keys open ({count}): delete them if their tenant \
                 was erased, or else take its keys from a backup"
            ),
            Self::Erase(id) => write!(f, "the erased tenant {} is back: erase it again", id.escape_ascii()),
            Self::Enable(dek, tenant) => {
                write!(f, "rows need the disabled DEK {dek}")?;
                tenant.iter().try_for_each(|id| write!(f, " of tenant {}", id.escape_ascii()))?;
                f.write_str(": unless they may be forged, enable it and run the maintenance")
            }
            Self::ResealPlaces(names) => {
                write!(f, "re-seal {}, then disable the retired DEKs", names.join(", "))
            }
            Self::Compact(revision) => write!(
                f,
                "past revisions still hold old keys and rows: compact the database up to revision \
                 {revision}"
            ),
            Self::Unmapped(label) => write!(
                f,
                "this node has no table for the label {label}, so it cannot re-seal those rows, or \
                 disable or destroy a DEK: run the maintenance on a node that has all labels"
            ),
            Self::Destroy(Duration::ZERO) => f.write_str("DEKs are disabled: destroy them"),
            Self::Destroy(wait) => {
                let hours = wait.as_secs().div_ceil(3600);
                write!(f, "DEKs are disabled: destroy them in {hours} h")?;
                if wait.saturating_sub(WEEK).as_secs() >= 3600 {
                    f.write_str(
                        "; that is more than a week because a node's clock was ahead, or this one's is \
                         behind: correct it, and after a week destroy them without a further wait",
                    )?;
                }
                Ok(())
            }
        }
    }
}

/// Writes the counts, and then a line for each listed row and each duty.
impl fmt::Display for PassReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sealed {} rows", self.replaced)?;
        if self.seen < self.total {
            write!(f, " after reading {} of {}", self.seen, self.total)?;
        }
        if self.left != 0 {
            write!(f, ", and had to leave {}", self.left)?;
        }
        for label in &self.empty {
            write!(
                f,
                "\n  {label} has no rows: if it should, check its table before you destroy a DEK"
            )?;
        }
        for (label, id, why) in &self.listed {
            write!(f, "\n  left {} in {label}: {why}", id.escape_ascii())?;
        }
        self.duties.iter().try_for_each(|duty| write!(f, "\n  duty: {duty}"))
    }
}
