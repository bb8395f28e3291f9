//! The limits of a key file's attachments, and of its row keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::{Error, Misuse, Result};
use crate::key::{ROW_KEY, valid_name};
use crate::secret::{GuardedBytes, KEY_LEN};

/// The size of the largest attachment, in bytes.
pub(super) const MAX_ATTACHMENT: usize = 64 << 10;
/// The size of the largest sum of all attachments, in bytes.
pub(super) const MAX_ATTACHMENTS: usize = 1 << 20;
/// The number of attachments beyond which none is added, so that their names leave room for the row keys.
const MAX_COUNT: usize = 4096;
/// The number of row keys that a key file holds beside the attachments.
pub(super) const MAX_ROW_KEYS: usize = 4096;

/// The bytes that the attachments take, and those that the row keys take.
#[derive(Default)]
pub(super) struct Room([usize; 2]);

impl Room {
    /// Fails if `bytes` cannot be added to `all` as `name`, or replace what has that name.
    pub(super) fn check(
        all: &BTreeMap<String, Arc<GuardedBytes>>,
        name: &str,
        bytes: &[u8],
    ) -> Result<()> {
        let count = all.keys().filter(|other| !other.starts_with(ROW_KEY)).count();
        if !name.starts_with(ROW_KEY) && !all.contains_key(name) && count >= MAX_COUNT {
            return Err(Misuse::OutOfBounds("a key file holds at most 4096 attachments").into());
        }
        let mut room = Self::default();
        for (other, bytes) in all.iter().filter(|(other, _)| *other != name) {
            room.0[usize::from(other.starts_with(ROW_KEY))] += bytes.len();
        }
        room.take(name, bytes)
    }

    /// Counts an attachment, and fails if it does not fit.
    pub(super) fn take(&mut self, name: &str, bytes: &[u8]) -> Result<()> {
        valid_name("attachment", name)?;
        if bytes.len() > MAX_ATTACHMENT {
            return Err(Error::too_large("an attachment", bytes.len(), MAX_ATTACHMENT));
        }
        let (what, taken, limit) = match name.starts_with(ROW_KEY) {
            false => ("all attachments", &mut self.0[0], MAX_ATTACHMENTS),
            true => ("all row keys", &mut self.0[1], MAX_ROW_KEYS * KEY_LEN),
        };
        *taken += bytes.len();
        if *taken > limit { Err(Error::too_large(what, *taken, limit)) } else { Ok(()) }
    }
}
